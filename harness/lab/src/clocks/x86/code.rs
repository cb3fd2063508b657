//! The x86-64 replacements for the vDSO's time functions, assembled for the addresses of one process.
//!
//! ```text
//!   read(clock):  retry: read the page's generation; wait while it is odd
//!                        raw = the kernel's clock_gettime(clock), in nanoseconds
//!                        raw = epoch + (raw - epoch) × speed
//!                        seen = raw + ahead + (raw - from) × slope / 2³² (+ swing, while strobing)
//!                        seen = max(seen, raw + least); retry if the generation has changed
//! ```
//!
//! With this seqlock, any reading under the old parameters precedes the start of the new ones. A monotonic
//! clock therefore never goes backwards, even across threads.

use anyhow::Context;
use dynasmrt::x64::X64Relocation;
use dynasmrt::{DynasmApi, DynasmLabelApi, VecAssembler, dynasm};
use nix::time::ClockId;

use super::hook;
use crate::clocks::Speed;
use crate::clocks::epoch::{EPOCH, MONOTONIC, WALL};
use crate::clocks::page::{
    AMPLITUDE, CLOCKS, DRIFT, FROM, GENERATION, HALF_PERIOD, OFFSET, OFFSET_MIN, RAW, READY, REQUEST, SEEN,
    SLOTS,
};

/// Nanoseconds per second.
pub(super) const SECOND: i32 = 1_000_000_000;

/// Functions, ready to be written to their addresses.
#[derive(Debug)]
pub(super) struct Code {
    /// The machine code.
    pub(super) bytes: Vec<u8>,
    /// Address of `int clock_gettime(clockid_t, struct timespec *)`.
    pub(super) clock_gettime: u64,
    /// Address of `int gettimeofday(struct timeval *, struct timezone *)`.
    pub(super) gettimeofday: u64,
    /// Address of `time_t time(time_t *)`.
    pub(super) time: u64,
}

/// The addresses that the code refers to.
#[derive(Debug, Clone, Copy)]
pub(super) struct Addresses {
    /// The address of the replacement code.
    pub(super) code: u64,
    /// The address of the shared page.
    pub(super) page: u64,
    /// The kernel's own `clock_gettime`.
    pub(super) clock_gettime: u64,
    /// The kernel's own `gettimeofday`.
    pub(super) gettimeofday: u64,
}

pub(super) type Assembler = VecAssembler<X64Relocation>;

/// Assembles the functions. At a higher speed, the hook comes before them.
pub(super) fn assemble(addresses: Addresses, speed: Speed) -> anyhow::Result<Code> {
    let base = usize::try_from(addresses.code).context("the address of the code")?;
    let mut ops = Assembler::new(base);
    let address = |ops: &Assembler| addresses.code + ops.offset().0 as u64;
    if speed.is_fast() {
        hook::emit(&mut ops, addresses.page, speed);
    }
    read_clock(&mut ops, addresses.clock_gettime, speed);
    report_reading(&mut ops);
    let clock_gettime = address(&ops);
    emit_clock_gettime(&mut ops, addresses.page);
    let gettimeofday = address(&ops);
    emit_gettimeofday(&mut ops, addresses.page, addresses.gettimeofday);
    let time = address(&ops);
    emit_time(&mut ops, addresses.page);
    let bytes = ops.finalize().map_err(|error| anyhow::anyhow!("assemble the clocks: {error}"))?;
    Ok(Code { bytes, clock_gettime, gettimeofday, time })
}

/// Takes the clock in ebx and the page in rbp. Returns 0 or the kernel's error in eax, the true time in r12
/// and the skewed time in r13. At a higher speed, ebx becomes the clock that was read, and r9 the kernel's time.
fn read_clock(ops: &mut Assembler, clock_gettime: u64, speed: Speed) {
    dynasm!(ops ; .arch x64 ; ->read_clock:);
    if speed.is_fast() {
        choose_source(ops);
    }
    dynasm!(ops
        ; .arch x64
        ; sub rsp, 24
        ; retry:
        ; movzx r15d, BYTE [rbp + GENERATION]
        ; test r15b, 1
        ; jz >stable
        ; pause
        ; jmp <retry
        ; stable:
        ; mov edi, ebx
        ; mov rsi, rsp
        ; mov rax, QWORD clock_gettime.cast_signed()
        ; call rax
        // The generation must be re-read after the time.
        ; lfence
        ; test eax, eax
        ; jnz >done
        ; imul r12, [rsp], SECOND
        ; add r12, [rsp + 8]
    );
    if speed.is_fast() {
        speed_up(ops, speed);
    }
    dynasm!(ops
        ; .arch x64
        ; mov r13, r12
        // Clocks outside the table measure CPU time and are not skewed.
        ; cmp ebx, CLOCKS
        ; jae >done
        ; mov r8d, ebx
        ; shl r8, 6
        ; lea r8, [rbp + r8 + SLOTS]
        ; mov rcx, r12
        ; sub rcx, [r8 + FROM]
        ; mov rax, rcx
        ; imul QWORD [r8 + DRIFT]
        ; shrd rax, rdx, 32
        ; add r13, rax
        ; add r13, [r8 + OFFSET]
        ; test [r8 + HALF_PERIOD], rcx
        ; jz >no_strobe
        ; add r13, [r8 + AMPLITUDE]
        ; no_strobe:
        ; mov rax, [r8 + OFFSET_MIN]
        ; add rax, r12
        ; cmp r13, rax
        ; cmovl r13, rax
        ; cmp r15b, [rbp + GENERATION]
        ; jne <retry
        ; xor eax, eax
        ; done:
        ; add rsp, 24
        ; ret
        // r13 as seconds in rax and nanoseconds in rdx.
        ; ->split:
        ; mov rax, r13
        ; xor edx, edx
        ; mov ecx, SECOND
        ; div rcx
        ; ret
    );
}

/// Replaces the clock in ebx by the first of its kind.
fn choose_source(ops: &mut Assembler) {
    dynasm!(ops ; .arch x64 ; cmp ebx, CLOCKS ; jae >chosen);
    for clocks in [&WALL[..], &MONOTONIC] {
        let mask = clocks.iter().fold(0, |mask: i32, clock| mask | 1 << clock.as_raw());
        dynasm!(ops ; .arch x64 ; mov eax, mask ; bt eax, ebx ; mov eax, clocks[0].as_raw() ; cmovc ebx, eax);
    }
    dynasm!(ops ; .arch x64 ; chosen:);
}

/// Turns the kernel's time in r12 into the time at this speed, unless it is processor time.
fn speed_up(ops: &mut Assembler, speed: Speed) {
    dynasm!(ops
        ; .arch x64
        ; mov r9, r12
        ; cmp ebx, ClockId::CLOCK_MONOTONIC.as_raw()
        ; ja >sped_up
        ; mov rax, QWORD EPOCH[0]
        ; mov rcx, QWORD EPOCH[1]
        ; cmove rax, rcx
        ; sub r12, rax
        ; imul r12, r12, speed.factor().cast_signed()
        ; add r12, rax
        ; sped_up:
    );
}

/// Answers the harness's request for a reading. The first thread to see the request takes it.
fn report_reading(ops: &mut Assembler) {
    dynasm!(ops
        ; .arch x64
        ; ->report_reading:
        ; sub rsp, 8
        ; xor eax, eax
        ; xchg [rbp + REQUEST], al
        ; test al, al
        ; jz >done
        ; movzx ebx, al
        ; dec ebx
        ; call ->read_clock
        ; test eax, eax
        ; jnz >done
        ; mov [rbp + RAW], r12
        ; mov [rbp + SEEN], r13
        ; mov BYTE [rbp + READY], 1
        ; done:
        ; add rsp, 8
        ; ret
    );
}

fn emit_clock_gettime(ops: &mut Assembler, page: u64) {
    dynasm!(ops ; .arch x64 ; ->clock_gettime:);
    enter(ops, page);
    dynasm!(ops
        ; .arch x64
        ; mov ebx, edi
        ; mov r14, rsi
        ; call ->read_clock
        ; test eax, eax
        ; jnz >done
        ; call ->split
        ; mov [r14], rax
        ; mov [r14 + 8], rdx
        ; cmp BYTE [rbp + REQUEST], 0
        ; je >done_reporting
        ; call ->report_reading
        ; done_reporting:
        ; xor eax, eax
        ; done:
    );
    leave(ops);
}

fn emit_gettimeofday(ops: &mut Assembler, page: u64, gettimeofday: u64) {
    dynasm!(ops ; .arch x64 ; ->gettimeofday:);
    enter(ops, page);
    dynasm!(ops
        ; .arch x64
        ; mov r14, rdi
        // The kernel fills in the time zone.
        ; xor edi, edi
        ; mov rax, QWORD gettimeofday.cast_signed()
        ; call rax
        ; test r14, r14
        ; jz >done
        ; xor ebx, ebx
        ; call ->read_clock
        ; call ->split
        ; mov [r14], rax
        ; mov eax, edx
        ; xor edx, edx
        ; mov ecx, 1000
        ; div ecx
        ; mov [r14 + 8], rax
        ; cmp BYTE [rbp + REQUEST], 0
        ; je >done
        ; call ->report_reading
        ; done:
        ; xor eax, eax
    );
    leave(ops);
}

fn emit_time(ops: &mut Assembler, page: u64) {
    dynasm!(ops ; .arch x64 ; ->time:);
    enter(ops, page);
    dynasm!(ops
        ; .arch x64
        ; mov r14, rdi
        ; xor ebx, ebx
        ; call ->read_clock
        ; call ->split
        ; test r14, r14
        ; jz >done
        ; mov [r14], rax
        ; done:
    );
    leave(ops);
}

/// Saves the callee-saved registers and aligns the stack to 16 bytes.
fn enter(ops: &mut Assembler, page: u64) {
    dynasm!(ops
        ; .arch x64
        ; push rbx
        ; push rbp
        ; push r12
        ; push r13
        ; push r14
        ; push r15
        ; sub rsp, 8
        ; mov rbp, QWORD page.cast_signed()
    );
}

fn leave(ops: &mut Assembler) {
    dynasm!(ops
        ; .arch x64
        ; add rsp, 8
        ; pop r15
        ; pop r14
        ; pop r13
        ; pop r12
        ; pop rbp
        ; pop rbx
        ; ret
    );
}
