//! Plans how the code before a `syscall` instruction is sent to the hook.
//!
//! Exactly one instruction is replaced by a jump, so every jump target and every stopped thread stays at the start of an
//! instruction. The jump leads to a trampoline, which runs a copy of the instructions up to the call and enters the hook:
//!
//! ```text
//!   mov eax, 202  ──▶  jmp trampoline        trampoline: mov eax, 202
//!   mov rdi, rbx       mov rdi, rbx                      mov rdi, rbx
//!   syscall            syscall                           mov rcx, after
//!   after:             after:                            jmp hook
//! ```
//!
//! An instruction that is too short for that jumps to the padding between two functions, which then holds the jump.

use iced_x86::{Decoder, DecoderOptions, FlowControl, Instruction, Mnemonic};

use super::vdso::{ABSOLUTE_JUMP, NEAR_JUMP, NEAR_JUMP_BYTES};

/// How much code is decoded on either side of a call. A short jump reaches half as far.
pub(super) const WINDOW_BYTES: u64 = 256;
pub(super) const TRAMPOLINE_BYTES: usize = 64;

const SYSCALL_BYTES: u64 = 2;
const INSTRUCTION_BYTES_MAX: usize = 15;
const SHORT_JUMP: u8 = 0xeb;
const SHORT_JUMP_BYTES: usize = 2;
const NOP: u8 = 0x90;
/// `mov rcx, imm64`, which the value follows.
const LOAD_RCX: [u8; 2] = [0x48, 0xb9];
/// The room for copied instructions in a trampoline.
const COPY_BYTES_MAX: usize = TRAMPOLINE_BYTES - LOAD_RCX.len() - ABSOLUTE_JUMP.len() - 16;

/// A call that can be patched.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Site {
    /// The address and the length of the instruction that is replaced.
    at: u64,
    length: usize,
    /// The padding that holds the jump to the trampoline, if the instruction cannot.
    padding: Option<u64>,
    /// The instructions from that one up to the call.
    copy: Vec<u8>,
}

impl Site {
    /// Finds a way to patch the call that ends at `after`, in `code` that begins at `start`.
    pub(super) fn find(code: &[u8], start: u64, after: u64) -> Option<Site> {
        let instructions = decode(code, start);
        let call =
            instructions.iter().position(|it| it.next_ip() == after && it.mnemonic() == Mnemonic::Syscall)?;
        let call_at = after - SYSCALL_BYTES;
        let offset = |address: u64| usize::try_from(address - start).expect("the code is short");
        let fits = |it: &Instruction| offset(call_at) - offset(it.ip()) <= COPY_BYTES_MAX;
        let straight = instructions[..call].iter().rev().take_while(|it| fits(it) && is_movable(it));
        let site = |instruction: &Instruction, padding| Site {
            at: instruction.ip(),
            length: instruction.len(),
            padding,
            copy: code[offset(instruction.ip())..offset(call_at)].to_vec(),
        };
        let direct = straight.clone().find(|it| it.len() >= NEAR_JUMP_BYTES).map(|it| site(it, None));
        direct.or_else(|| {
            let short = straight.clone().find(|it| it.len() >= SHORT_JUMP_BYTES)?;
            Some(site(short, Some(find_padding(&instructions, short.ip())?)))
        })
    }

    /// Returns the addresses and the bytes to write, in an order in which the code always works. Returns `None` if the
    /// trampoline is out of reach.
    pub(super) fn writes(&self, trampoline: u64, hook: u64) -> Option<Vec<(u64, Vec<u8>)>> {
        let after = self.at + self.copy.len() as u64 + SYSCALL_BYTES;
        let code =
            [&self.copy[..], &LOAD_RCX, &after.to_le_bytes(), &ABSOLUTE_JUMP, &hook.to_le_bytes()].concat();
        let jump_at = self.padding.unwrap_or(self.at);
        let near = i32::try_from(distance(jump_at, NEAR_JUMP_BYTES, trampoline)).ok()?;
        let mut writes =
            vec![(trampoline, code), (jump_at, [&[NEAR_JUMP][..], &near.to_le_bytes()].concat())];
        if let Some(padding) = self.padding {
            let short = i8::try_from(distance(self.at, SHORT_JUMP_BYTES, padding)).ok()?;
            writes.push((self.at, vec![SHORT_JUMP, short.cast_unsigned()]));
        }
        // The rest of the instruction is never run, but later calls are decoded across it.
        writes.last_mut()?.1.resize(self.length, NOP);
        Some(writes)
    }
}

/// Returns the instructions whose boundaries are certain.
///
/// Code cannot be decoded backwards, and the window may begin within an instruction. One of its first 15 bytes does begin
/// one, so an instruction is real if decoding from each of them arrives at it.
fn decode(code: &[u8], start: u64) -> Vec<Instruction> {
    let from = |skip: usize| {
        let rest = code.get(skip..).unwrap_or_default();
        Decoder::with_ip(64, rest, start + skip as u64, DecoderOptions::NONE).into_iter()
    };
    let mut instructions = Vec::from_iter(from(0));
    let meeting = |skip| {
        let met = from(skip).find_map(|it| instructions.binary_search_by_key(&it.ip(), Instruction::ip).ok());
        met.unwrap_or(instructions.len())
    };
    let first_certain = (1..INSTRUCTION_BYTES_MAX).map(meeting).max().unwrap_or(0);
    instructions.split_off(first_certain)
}

/// Returns whether an instruction does the same at another address, and is not merely padding or a mark.
fn is_movable(instruction: &Instruction) -> bool {
    instruction.flow_control() == FlowControl::Next
        && !instruction.is_ip_rel_memory_operand()
        && !matches!(instruction.mnemonic(), Mnemonic::Nop | Mnemonic::Endbr64)
}

/// Returns the end of a run of breakpoints that a short jump at `from` reaches. The start of a run may be real code.
fn find_padding(instructions: &[Instruction], from: u64) -> Option<u64> {
    let runs = instructions.split(|it| it.mnemonic() != Mnemonic::Int3);
    let ends =
        runs.filter(|run| run.len() > NEAR_JUMP_BYTES).map(|run| run[run.len() - NEAR_JUMP_BYTES].ip());
    ends.into_iter().find(|&at| i8::try_from(distance(from, SHORT_JUMP_BYTES, at)).is_ok())
}

/// Returns the operand of a jump of this length.
fn distance(from: u64, length: usize, to: u64) -> i64 {
    to.wrapping_sub(from + length as u64).cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 0x40_0000;
    /// The address of the code under test, which follows enough returns for decoding to be certain.
    const AT: u64 = START + 32;
    const MOV_EAX: &[u8] = &[0xb8, 0xca, 0, 0, 0];
    const MOV_RDI: &[u8] = &[0x48, 0x89, 0xdf];

    fn find(before: &[&[u8]], padding: usize) -> Option<Site> {
        let code = [&[0xc3; 32][..], &before.concat(), &[0x0f, 0x05]].concat();
        let after = START + code.len() as u64;
        Site::find(&[code, vec![0xc3], vec![0xcc; padding]].concat(), START, after)
    }

    #[test]
    fn one_long_instruction_becomes_the_jump() {
        let site = find(&[MOV_EAX, MOV_RDI], 0).unwrap();
        let writes = site.writes(AT + 0x105, 0x10_0040).unwrap();
        assert_eq!(writes[0].1[..10], [MOV_EAX, MOV_RDI, &LOAD_RCX].concat());
        assert_eq!(writes[0].1[10..18], (AT + 10).to_le_bytes());
        assert_eq!(writes[1..], [(AT, vec![NEAR_JUMP, 0, 1, 0, 0])]);
        assert_eq!(site.writes(AT + (1 << 32), 0x10_0040), None);
    }

    #[test]
    fn a_short_instruction_jumps_through_padding() {
        let writes = find(&[MOV_RDI], 8).unwrap().writes(START, 0x10_0040).unwrap();
        assert_eq!((writes[1].0, writes[1].1[0]), (AT + 9, NEAR_JUMP));
        assert_eq!(writes[2], (AT, vec![SHORT_JUMP, 7, NOP]));
        assert_eq!(find(&[MOV_RDI], 5), None);
    }

    #[test]
    fn bytes_that_only_look_like_an_instruction_are_left_alone() {
        // `movabs rax, …`, whose operand ends with the bytes of `mov eax, 202`.
        let site = find(&[&[0x48, 0xb8, 1, 2, 3], MOV_EAX], 0).unwrap();
        assert_eq!((site.at, site.length), (AT, 10));
    }

    #[test]
    fn branches_and_relative_operands_are_never_copied() {
        let (branch, relative) = ([0x75, 0x10], [0x48, 0x8d, 0x3d, 1, 0, 0, 0]);
        assert_eq!(find(&[MOV_EAX, &branch, MOV_RDI], 0), None);
        assert_eq!(find(&[MOV_EAX, &relative], 0), None);
    }
}
