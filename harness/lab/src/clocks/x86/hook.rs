//! The code that stands in for a `syscall` instruction when clocks run fast.
//!
//! It is entered with the registers of the call, and with the address after the instruction in rcx. A call that involves
//! no time goes back to that instruction. Any other is made here, with its times converted to real time, and the times
//! that it reports are converted back. As with the instruction, only rax, rcx and r11 change.
//!
//! A wait is rounded up, so it never ends before its time on the process's clock.

#![expect(clippy::useless_conversion, reason = "`dynasm!` converts every register number")]

use dynasmrt::{DynasmApi, DynasmLabelApi, dynasm};
use nix::libc::{self, c_long};

use super::calls::{CALLS, Kind, Unit};
use super::code::{Assembler, SECOND};
use crate::clocks::Speed;
use crate::seccomp::Condition;

/// The numbers of the registers that hold a call's arguments: rdi, rsi, rdx, r10, r8 and r9.
const REGISTERS: [u8; 6] = [7, 6, 2, 10, 8, 9];
/// The part of the stack that the calling function may use without reserving it.
const RED_ZONE: i32 = 128;
/// r14 points to a frame with two converted times, the call's arguments and its number.
const TIME_BYTES: i32 = 16;
const ARGUMENTS: i32 = 2 * TIME_BYTES;
const NUMBER: i32 = ARGUMENTS + 48;
/// Longer times count as this one, 285 years, whose nanoseconds still fit into a register.
const SECONDS_MAX: i64 = 9_000_000_000;
/// A timer does not reveal its clock. A deadline after this many seconds, in 2004, is on the wall clock.
const WALL_SECONDS_MIN: i32 = 1 << 30;

/// Emits the hook, starting with its entry point. It calls the functions of `code`.
pub(super) fn emit(ops: &mut Assembler, page: u64, speed: Speed) {
    dynasm!(ops ; .arch x64 ; lea rsp, [rsp - RED_ZONE] ; push rcx ; pushfq);
    let handlers = Vec::from_iter(CALLS.iter().map(|_| ops.new_dynamic_label()));
    for (call, &handler) in CALLS.iter().zip(&handlers) {
        dynasm!(ops ; .arch x64 ; cmp eax, number(call.number) ; jne >next_call);
        call.conditions.iter().for_each(|&condition| require(ops, condition));
        dynasm!(ops ; .arch x64 ; lea r11, [=>handler] ; jmp ->enter_hook ; next_call:);
    }
    dynasm!(ops
        ; .arch x64
        ; ->pass:
        ; popfq ; pop rcx ; lea rsp, [rsp + RED_ZONE] ; lea rcx, [rcx - 2] ; jmp rcx
        ; ->enter_hook:
        ; push rbx ; push rbp ; push r12 ; push r13 ; push r14 ; push r15
        ; push rax ; push r9 ; push r8 ; push r10 ; push rdx ; push rsi ; push rdi
        ; sub rsp, ARGUMENTS ; mov r14, rsp ; and rsp, -16
        ; mov rbp, QWORD page.cast_signed()
        ; jmp r11
        // The result is in r15.
        ; ->leave_hook:
        ; mov rax, r15 ; lea rsp, [r14 + ARGUMENTS]
        ; pop rdi ; pop rsi ; pop rdx ; pop r10 ; pop r8 ; pop r9 ; pop rcx
        ; pop r15 ; pop r14 ; pop r13 ; pop r12 ; pop rbp ; pop rbx
        ; popfq ; pop rcx ; lea rsp, [rsp + RED_ZONE] ; jmp rcx
        ; ->reload:
        ; mov rax, [r14 + NUMBER]
    );
    (0..6).for_each(|index| dynasm!(ops ; .arch x64 ; mov Rq(register(index)), [r14 + argument(index)]));
    dynasm!(ops ; .arch x64 ; ret);
    for (call, handler) in CALLS.iter().zip(handlers) {
        dynasm!(ops ; .arch x64 ; =>handler);
        handle(ops, call.kind);
        dynasm!(ops ; .arch x64 ; jmp ->leave_hook);
    }
    emit_arithmetic(ops, speed.factor().cast_signed());
}

/// Passes the call on unless the condition holds.
fn require(ops: &mut Assembler, condition: Condition) {
    match condition {
        Condition::NotNull(at) => {
            dynasm!(ops ; .arch x64 ; test Rq(register(at)), Rq(register(at)) ; jz ->pass);
        }
        Condition::Positive(at) => {
            dynasm!(ops ; .arch x64 ; test Rd(register(at)), Rd(register(at)) ; jle ->pass);
        }
        Condition::OneOf { argument, mask, values } => {
            dynasm!(ops ; .arch x64 ; mov ecx, Rd(register(argument)) ; and ecx, mask.cast_signed());
            values
                .iter()
                .for_each(|value| dynasm!(ops ; .arch x64 ; cmp ecx, value.cast_signed() ; je >holds));
            dynasm!(ops ; .arch x64 ; jmp ->pass ; holds:);
        }
        Condition::AnyBit(..) | Condition::CalledOutside { .. } => {
            unreachable!("no timed call has this condition")
        }
    }
}

/// Makes a call, and leaves its result in r15.
fn handle(ops: &mut Assembler, kind: Kind) {
    match kind {
        Kind::Timeout(at, unit) => {
            convert_duration(ops, at, 0, unit);
            call_with_converted(ops, at);
        }
        Kind::UpdatedTimeout(at, unit) => {
            handle(ops, Kind::Timeout(at, unit));
            dynasm!(ops ; .arch x64 ; mov rsi, r14 ; mov rdi, [r14 + argument(at)] ; mov ecx, unit as i32 ; call ->lengthen);
        }
        Kind::Deadline(at, clock) => {
            dynasm!(ops ; .arch x64 ; xor ebx, ebx);
            clock.into_iter().for_each(|clock| dynasm!(ops ; .arch x64 ; mov ebx, Rd(register(clock))));
            convert_deadline(ops, at);
            call_with_converted(ops, at);
        }
        Kind::Reports(at, unit, count) => {
            dynasm!(ops ; .arch x64 ; syscall ; mov r15, rax);
            report(ops, 0, at, unit, count);
        }
        Kind::Sleep => {
            handle(ops, Kind::Timeout(0, Unit::Nanos));
            report(ops, -libc::EINTR, 1, Unit::Nanos, 1);
        }
        Kind::ClockSleep => {
            dynasm!(ops ; .arch x64 ; test esi, libc::TIMER_ABSTIME ; jnz >absolute);
            handle(ops, Kind::Timeout(2, Unit::Nanos));
            report(ops, -libc::EINTR, 3, Unit::Nanos, 1);
            dynasm!(ops ; .arch x64 ; jmp ->leave_hook ; absolute: ; mov ebx, edi);
            convert_deadline(ops, 2);
            dynasm!(ops ; .arch x64 ; call ->reload ; mov edi, ebx ; mov rdx, r14 ; syscall ; mov r15, rax);
        }
        Kind::Futex => futex(ops),
        Kind::SetTimer => set_timer(ops),
        Kind::SetIntervalTimer => {
            convert_duration(ops, 1, TIME_BYTES, Unit::Micros);
            handle(ops, Kind::Timeout(1, Unit::Micros));
            report(ops, 0, 2, Unit::Micros, 2);
        }
        Kind::Alarm => alarm(ops),
        Kind::Poll => {
            convert_millis(ops, 2, libc::SYS_ppoll);
            dynasm!(ops ; .arch x64 ; xor r10d, r10d ; syscall ; mov r15, rax);
        }
        Kind::Epoll { has_mask } => {
            convert_millis(ops, 3, libc::SYS_epoll_pwait2);
            if !has_mask {
                dynasm!(ops ; .arch x64 ; xor r8d, r8d);
            }
            dynasm!(ops ; .arch x64 ; syscall ; mov r15, rax);
        }
        Kind::ClockGetTime => dynasm!(ops ; .arch x64 ; call ->clock_gettime ; movsxd r15, eax),
        Kind::GetTimeOfDay => dynasm!(ops ; .arch x64 ; call ->gettimeofday ; movsxd r15, eax),
        Kind::Time => dynasm!(ops ; .arch x64 ; call ->time ; mov r15, rax),
    }
}

/// `FUTEX_WAIT` has a duration. The other waits have a deadline, on the clock that their flag or their kind names.
fn futex(ops: &mut Assembler) {
    dynasm!(ops ; .arch x64 ; and esi, 127 ; jnz >absolute);
    handle(ops, Kind::Timeout(3, Unit::Nanos));
    dynasm!(ops
        ; .arch x64
        ; jmp ->leave_hook
        ; absolute:
        ; xor ebx, ebx
        ; cmp esi, libc::FUTEX_LOCK_PI ; je >has_clock
        ; test DWORD [r14 + argument(1)], libc::FUTEX_CLOCK_REALTIME ; jnz >has_clock
        ; inc ebx
        ; has_clock:
    );
    convert_deadline(ops, 3);
    call_with_converted(ops, 3);
}

/// Sets a timer with an interval and a first expiry. A deadline becomes a duration, which is right on any clock.
fn set_timer(ops: &mut Assembler) {
    convert_duration(ops, 2, 0, Unit::Nanos);
    convert_duration(ops, 2, TIME_BYTES, Unit::Nanos);
    dynasm!(ops
        ; .arch x64
        ; test DWORD [r14 + argument(1)], libc::TIMER_ABSTIME ; jz >converted
        // Zero disarms the timer.
        ; call ->load_time ; test rax, rax ; jle >converted
        ; xor ebx, ebx ; cmp QWORD [rsi], WALL_SECONDS_MIN ; setl bl
        ; call ->time_left
        ; inc rax ; lea rdi, [r14 + TIME_BYTES] ; mov ecx, 1 ; call ->store_time
        ; converted:
        ; call ->reload ; and esi, !libc::TIMER_ABSTIME ; mov rdx, r14 ; syscall ; mov r15, rax
    );
    report(ops, 0, 3, Unit::Nanos, 2);
}

/// Sets the interval timer instead, which has fractions of a second.
fn alarm(ops: &mut Assembler) {
    dynasm!(ops
        ; .arch x64
        ; mov QWORD [r14], 0 ; mov QWORD [r14 + 8], 0
        ; mov eax, edi ; imul rax, rax, SECOND ; call ->shorten
        ; lea rdi, [r14 + TIME_BYTES] ; mov ecx, Unit::Micros as i32 ; call ->store_time
        ; mov eax, number(libc::SYS_setitimer) ; xor edi, edi ; mov rsi, r14 ; mov rdx, r14 ; syscall
        ; lea rsi, [r14 + TIME_BYTES] ; mov rdi, rsi ; mov ecx, Unit::Micros as i32 ; call ->lengthen
        // The seconds that were left, rounded up.
        ; mov r15, [rdi] ; cmp QWORD [rdi + 8], 1 ; sbb r15, -1
    );
}

/// Stores the real length of the duration at `offset` from an argument, at that offset in the frame.
fn convert_duration(ops: &mut Assembler, at: u8, offset: i32, unit: Unit) {
    dynasm!(ops
        ; .arch x64
        ; mov rsi, [r14 + argument(at)] ; add rsi, offset ; lea rdi, [r14 + offset] ; mov ecx, unit as i32
        ; call ->real_duration
    );
}

/// Stores the real time of a deadline on the clock in ebx in the frame. ebx becomes the kernel's clock for that.
fn convert_deadline(ops: &mut Assembler, at: u8) {
    convert_duration(ops, at, 0, Unit::Nanos);
    dynasm!(ops
        ; .arch x64
        ; call ->load_time ; test rax, rax ; js >converted
        ; call ->time_left ; add rax, r9 ; mov rdi, r14 ; mov ecx, 1 ; call ->store_time
        ; converted:
    );
}

/// Prepares the call `replacement`, which has a pointer to a duration in place of the milliseconds.
fn convert_millis(ops: &mut Assembler, at: u8, replacement: c_long) {
    dynasm!(ops
        ; .arch x64
        ; mov eax, Rd(register(at)) ; imul rax, rax, 1_000_000 ; call ->shorten
        ; mov rdi, r14 ; mov ecx, 1 ; call ->store_time
        ; call ->reload ; mov Rq(register(at)), r14 ; mov eax, number(replacement)
    );
}

fn call_with_converted(ops: &mut Assembler, at: u8) {
    dynasm!(ops ; .arch x64 ; call ->reload ; mov Rq(register(at)), r14 ; syscall ; mov r15, rax);
}

/// If the call has returned `result`, converts the durations to which an argument points, unless that is null.
fn report(ops: &mut Assembler, result: i32, at: u8, unit: Unit, count: i32) {
    dynasm!(ops ; .arch x64 ; cmp r15, result ; jne >reported ; mov rsi, [r14 + argument(at)] ; test rsi, rsi ; jz >reported);
    for _ in 0..count {
        dynasm!(ops ; .arch x64 ; mov rdi, rsi ; mov ecx, unit as i32 ; call ->lengthen ; add rsi, TIME_BYTES);
    }
    dynasm!(ops ; .arch x64 ; reported:);
}

/// Emits the conversions. They read a time at rsi and write one at rdi, with the unit in ecx, and hold nanoseconds in
/// rax. All but `time_left` keep those three registers and r9.
fn emit_arithmetic(ops: &mut Assembler, factor: i32) {
    dynasm!(ops
        ; .arch x64
        // An invalid time is -1.
        ; ->load_time:
        ; mov rax, [rsi] ; mov rdx, [rsi + 8]
        ; test rax, rax ; js >invalid
        ; cmp rdx, SECOND ; jae >invalid
        ; mov r8, QWORD SECONDS_MAX ; cmp rax, r8 ; cmovg rax, r8
        ; imul rax, rax, SECOND ; imul rdx, rcx ; add rax, rdx
        ; ret
        ; invalid:
        ; or rax, -1
        ; ret

        ; ->store_time:
        ; lea rax, [rax + rcx - 1]
        ; xor edx, edx ; mov r8d, SECOND ; div r8 ; mov [rdi], rax
        ; mov eax, edx ; xor edx, edx ; div ecx ; mov [rdi + 8], rax
        ; ret

        // Takes a deadline on the clock in ebx. Returns the real time until then, and the kernel's time in r9.
        ; ->time_left:
        ; push rax ; call ->read_clock ; pop rax
        ; sub rax, r13 ; jg ->shorten
        ; xor eax, eax
        ; ->shorten:
        ; add rax, factor - 1 ; xor edx, edx ; mov r8d, factor ; div r8
        ; ret

        ; ->real_duration:
        ; call ->load_time ; test rax, rax ; js >copy
        ; call ->shorten ; jmp ->store_time
        // The kernel refuses it.
        ; copy:
        ; mov rax, [rsi] ; mov [rdi], rax ; mov rax, [rsi + 8] ; mov [rdi + 8], rax
        ; ret

        ; ->lengthen:
        ; call ->load_time ; test rax, rax ; js <copy
        ; mov r8, QWORD SECONDS_MAX * i64::from(SECOND) ; imul rax, rax, factor ; cmovo rax, r8
        ; jmp ->store_time
    );
}

fn register(argument: u8) -> u8 {
    REGISTERS[usize::from(argument)]
}

/// Returns the offset of an argument in the frame.
fn argument(index: u8) -> i32 {
    ARGUMENTS + 8 * i32::from(index)
}

fn number(call: c_long) -> i32 {
    call.try_into().expect("a call number")
}
