//! The x86-64 replacements for the vDSO's time functions, assembled for the addresses of one process.
//!
//! ```text
//!   look(clock):  retry: read the page's generation; wait while it is odd
//!                        raw = the kernel's clock_gettime(clock), in nanoseconds
//!                        seen = raw + ahead + (raw - from) × slope / 2³² (+ swing, every other beat)
//!                        seen = max(seen, raw + least); retry if the generation has changed
//! ```
//!
//! With this seqlock, any reading under the old parameters precedes the start of the new ones. A monotonic
//! clock therefore never goes backwards, even across threads.

use anyhow::Context;
use dynasmrt::x64::X64Relocation;
use dynasmrt::{DynasmApi, DynasmLabelApi, VecAssembler, dynasm};

use super::page::{
    AHEAD, ASKED, BEAT, CLOCKS, FROM, GENERATION, LEAST, RAW, SEEN, SLOPE, SLOTS, SWING, TOLD,
};

/// Nanoseconds of a second.
const SECOND: i32 = 1_000_000_000;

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
    /// Address of an instruction that stops a traced process.
    pub(super) trap: u64,
}

/// The addresses that the code refers to.
#[derive(Debug, Clone, Copy)]
pub(super) struct Places {
    /// Where the code will be.
    pub(super) code: u64,
    /// Where the page is.
    pub(super) page: u64,
    /// The kernel's own `clock_gettime`.
    pub(super) clock_gettime: u64,
    /// The kernel's own `gettimeofday`.
    pub(super) gettimeofday: u64,
}

type Assembler = VecAssembler<X64Relocation>;

pub(super) fn assemble(places: Places) -> anyhow::Result<Code> {
    let base = usize::try_from(places.code).context("the address of the code")?;
    let mut ops = Assembler::new(base);
    let address = |ops: &Assembler| places.code + ops.offset().0 as u64;
    look(&mut ops, places.clock_gettime);
    answer(&mut ops);
    let clock_gettime = address(&ops);
    of_clock_gettime(&mut ops, places.page);
    let gettimeofday = address(&ops);
    of_gettimeofday(&mut ops, places.page, places.gettimeofday);
    let time = address(&ops);
    of_time(&mut ops, places.page);
    let trap = address(&ops);
    dynasm!(ops ; .arch x64 ; int3);
    let bytes = ops.finalize().map_err(|error| anyhow::anyhow!("assemble the clocks: {error}"))?;
    Ok(Code { bytes, clock_gettime, gettimeofday, time, trap })
}

/// Takes the clock in ebx and the page in rbp. Returns 0 or the kernel's error in eax, the true time in r12
/// and the skewed time in r13.
fn look(ops: &mut Assembler, clock_gettime: u64) {
    dynasm!(ops
        ; .arch x64
        ; ->look:
        ; sub rsp, 24
        ; again:
        ; movzx r15d, BYTE [rbp + GENERATION]
        ; test r15b, 1
        ; jz >whole
        ; pause
        ; jmp <again
        ; whole:
        ; mov edi, ebx
        ; mov rsi, rsp
        ; mov rax, QWORD clock_gettime.cast_signed()
        ; call rax
        // The generation must be re-read after the time.
        ; lfence
        ; test eax, eax
        ; jnz >over
        ; imul r12, [rsp], SECOND
        ; add r12, [rsp + 8]
        ; mov r13, r12
        // Clocks outside the table measure CPU time and are not skewed.
        ; cmp ebx, CLOCKS
        ; jae >over
        ; mov r8d, ebx
        ; shl r8, 6
        ; lea r8, [rbp + r8 + SLOTS]
        ; mov rcx, r12
        ; sub rcx, [r8 + FROM]
        ; mov rax, rcx
        ; imul QWORD [r8 + SLOPE]
        ; shrd rax, rdx, 32
        ; add r13, rax
        ; add r13, [r8 + AHEAD]
        ; test [r8 + BEAT], rcx
        ; jz >calm
        ; add r13, [r8 + SWING]
        ; calm:
        ; mov rax, [r8 + LEAST]
        ; add rax, r12
        ; cmp r13, rax
        ; cmovl r13, rax
        ; cmp r15b, [rbp + GENERATION]
        ; jne <again
        ; xor eax, eax
        ; over:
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

/// Answers the harness's request for a reading. The first thread to see the request takes it.
fn answer(ops: &mut Assembler) {
    dynasm!(ops
        ; .arch x64
        ; ->answer:
        ; sub rsp, 8
        ; xor eax, eax
        ; xchg [rbp + ASKED], al
        ; test al, al
        ; jz >over
        ; movzx ebx, al
        ; dec ebx
        ; call ->look
        ; test eax, eax
        ; jnz >over
        ; mov [rbp + RAW], r12
        ; mov [rbp + SEEN], r13
        ; mov BYTE [rbp + TOLD], 1
        ; over:
        ; add rsp, 8
        ; ret
    );
}

fn of_clock_gettime(ops: &mut Assembler, page: u64) {
    enter(ops, page);
    dynasm!(ops
        ; .arch x64
        ; mov ebx, edi
        ; mov r14, rsi
        ; call ->look
        ; test eax, eax
        ; jnz >over
        ; call ->split
        ; mov [r14], rax
        ; mov [r14 + 8], rdx
        ; cmp BYTE [rbp + ASKED], 0
        ; je >told
        ; call ->answer
        ; told:
        ; xor eax, eax
        ; over:
    );
    leave(ops);
}

fn of_gettimeofday(ops: &mut Assembler, page: u64, gettimeofday: u64) {
    enter(ops, page);
    dynasm!(ops
        ; .arch x64
        ; mov r14, rdi
        // The kernel fills in the time zone.
        ; xor edi, edi
        ; mov rax, QWORD gettimeofday.cast_signed()
        ; call rax
        ; test r14, r14
        ; jz >over
        ; xor ebx, ebx
        ; call ->look
        ; call ->split
        ; mov [r14], rax
        ; mov eax, edx
        ; xor edx, edx
        ; mov ecx, 1000
        ; div ecx
        ; mov [r14 + 8], rax
        ; cmp BYTE [rbp + ASKED], 0
        ; je >over
        ; call ->answer
        ; over:
        ; xor eax, eax
    );
    leave(ops);
}

fn of_time(ops: &mut Assembler, page: u64) {
    enter(ops, page);
    dynasm!(ops
        ; .arch x64
        ; mov r14, rdi
        ; xor ebx, ebx
        ; call ->look
        ; call ->split
        ; test r14, r14
        ; jz >over
        ; mov [r14], rax
        ; over:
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_of_it_fits_into_a_page() {
        let places =
            Places { code: 0x7f00_0000_2000, page: 0x7f00_0000_3000, clock_gettime: 1, gettimeofday: 2 };
        let code = assemble(places).unwrap();
        assert!(code.bytes.len() <= 4096, "{} bytes", code.bytes.len());
        assert_eq!(code.bytes.last(), Some(&0xcc), "the trap stands last");
        assert_eq!(code.trap, places.code + code.bytes.len() as u64 - 1);
    }
}
