//! Completes a blocking transfer that a stop has cut short, on x86-64.
//!
//! A blocking `write` to a pipe or a socket returns early only if a signal arrives. A traced thread is also woken by its
//! tracer, and by signals that the program ignores, so a correct program would see a short count that it does not expect.
//!
//! The thread is therefore sent to a [stub](STUB), which makes the call again for the rest, adds the two counts and
//! restores the registers. The stub needs no tracer, because the call may block for longer than the thread is traced.

use std::fs;

use nix::libc::{self, user_regs_struct};
use nix::sys::signal::Signal;
use nix::unistd::Pid;

use super::RESTART_UNLESS_HANDLED;
use crate::procfs::has_signal;
use crate::tracer::tracee::{Memory, find_mapping};

/// It pops a [`Frame`].
const STUB: [u8; 21] = [
    0x0f, 0x05, // syscall
    0x48, 0x85, 0xc0, // test rax, rax
    0x79, 0x02, // jns over the next instruction
    0x31, 0xc0, // xor eax, eax: as in the kernel, an error after some progress gives a short count
    0x59, // pop rcx
    0x48, 0x01, 0xc8, // add rax, rcx
    0x5e, // pop rsi
    0x5a, // pop rdx
    0x41, 0x5a, // pop r10
    0x59, // pop rcx, which a system call overwrites anyway
    0x5c, // pop rsp
    0xff, 0xe1, // jmp rcx
];
const SYSCALL_BYTES: u64 = 2;
/// The stub goes into the zeros that pad the vDSO. An image ends in a section header of this size, which has other bytes.
const PADDING_BYTES: u64 = 64;
/// A function may keep its variables in this many bytes below the stack pointer.
const RED_ZONE_BYTES: u64 = 128;
/// The kernel's limit on the buffers of one call.
const BUFFERS_MAX: u64 = 1_024;
const WORD_BYTES: u64 = 8;

/// The progress of a call, and the registers with which the program made it.
#[derive(Clone, Copy)]
struct Frame {
    done: u64,
    rsi: u64,
    rdx: u64,
    r10: u64,
    rip: u64,
    rsp: u64,
}

/// The free part of a thread's stack.
struct Stack<'a> {
    memory: &'a Memory,
    top: u64,
}

/// Returns the registers with which a thread completes its call, if that has returned a short count.
pub(super) fn complete(thread: Pid, registers: user_regs_struct) -> Option<user_regs_struct> {
    if registers.rax.cast_signed() <= 0 || !is_whole_transfer(&registers) || !can_block(thread, registers.rdi)
    {
        return None;
    }
    // Only Go catches this signal as a rule. Its stacks have no room for a frame, and its runtime expects short counts.
    if has_signal(thread, "SigCgt", Signal::SIGURG) {
        return None;
    }
    let memory = Memory::open(thread).ok()?;
    let stub = find_mapping(thread, |_, line| line.ends_with("[vdso]"))?.end - PADDING_BYTES;

    // A call that the stub has made keeps its frame.
    let user_regs_struct { rsi, rdx, r10, rip, rsp, .. } = registers;
    let mut frame = Frame { done: 0, rsi, rdx, r10, rip, rsp };
    if rip == stub + SYSCALL_BYTES {
        let [done, rsi, rdx, r10, rip, rsp] = read_words(&memory, rsp, 6)?[..] else { return None };
        frame = Frame { done, rsi, rdx, r10, rip, rsp };
    }
    frame.done += registers.rax;

    let mut stack =
        Stack { memory: &memory, top: frame.rsp.checked_sub(RED_ZONE_BYTES)? & !(WORD_BYTES - 1) };
    let mut rest = remaining_call(registers, frame, &mut stack)?;
    install_stub(&memory, stub)?;
    rest.rsp = stack.push(&[frame.done, frame.rsi, frame.rdx, frame.r10, frame.rip, frame.rsp])?;
    // The kernel steps back to the stub's call. If a handler runs first, the program gets the short count, as it should.
    rest.rip = stub + SYSCALL_BYTES;
    rest.rax = RESTART_UNLESS_HANDLED.cast_unsigned();
    Some(rest)
}

impl Stack<'_> {
    /// Returns the address of the words.
    fn push(&mut self, words: &[u64]) -> Option<u64> {
        let bytes = Vec::from_iter(words.iter().flat_map(|word| word.to_le_bytes()));
        self.top = self.top.checked_sub(bytes.len() as u64)?;
        self.memory.write(self.top, &bytes).ok()?;
        Some(self.top)
    }
}

/// Returns whether a call waits until it has transferred all its bytes, unless its file is non-blocking.
fn is_whole_transfer(registers: &user_regs_struct) -> bool {
    let has = |flags: u64, flag: i32| flags & u64::from(flag.cast_unsigned()) != 0;
    match registers.orig_rax.cast_signed() {
        libc::SYS_write | libc::SYS_writev => true,
        libc::SYS_sendto => !has(registers.r10, libc::MSG_DONTWAIT),
        libc::SYS_sendmsg => !has(registers.rdx, libc::MSG_DONTWAIT),
        libc::SYS_sendfile => true,
        libc::SYS_recvfrom => {
            has(registers.r10, libc::MSG_WAITALL) && !has(registers.r10, libc::MSG_DONTWAIT | libc::MSG_PEEK)
        }
        _ => false,
    }
}

/// Returns whether a descriptor is a pipe or a socket in blocking mode. A signal cuts no call on a file short.
fn can_block(thread: Pid, descriptor: u64) -> bool {
    let descriptor = descriptor & u64::from(u32::MAX);
    let path = format!("/proc/{thread}/fd/{descriptor}");
    let Ok(target) = fs::read_link(&path) else { return false };
    // A `stat` would find named pipes too, but the harness must never wait for its own simulated disks.
    let target = target.to_string_lossy();
    let is_stream = target.starts_with("pipe:") || target.starts_with("socket:");
    let info = fs::read_to_string(format!("/proc/{thread}/fdinfo/{descriptor}")).unwrap_or_default();
    let flags =
        info.lines().find_map(|line| i32::from_str_radix(line.strip_prefix("flags:")?.trim(), 8).ok());
    is_stream && flags.is_some_and(|flags| flags & libc::O_NONBLOCK == 0)
}

/// Returns the arguments for the bytes that remain, or `None` if there are none.
fn remaining_call(
    mut registers: user_regs_struct,
    frame: Frame,
    stack: &mut Stack<'_>,
) -> Option<user_regs_struct> {
    let left_of = |length: u64| length.checked_sub(frame.done).filter(|left| *left > 0);
    match registers.orig_rax.cast_signed() {
        // The kernel has advanced the offset.
        libc::SYS_sendfile => registers.r10 = left_of(frame.r10)?,
        libc::SYS_writev => {
            let buffers = remaining_buffers(stack.memory, frame.rsi, frame.rdx, frame.done)?;
            registers.rsi = stack.push(buffers.as_flattened())?;
            registers.rdx = buffers.len() as u64;
        }
        libc::SYS_sendmsg => {
            let [name, name_length, first, count] = read_words(stack.memory, frame.rsi, 4)?[..] else {
                return None;
            };
            let buffers = remaining_buffers(stack.memory, first, count, frame.done)?;
            let first = stack.push(buffers.as_flattened())?;
            // The control messages went with the first byte.
            registers.rsi = stack.push(&[name, name_length, first, buffers.len() as u64, 0, 0, 0])?;
        }
        _ => {
            registers.rdx = left_of(frame.rdx)?;
            registers.rsi = frame.rsi.wrapping_add(frame.done);
        }
    }
    Some(registers)
}

/// Returns the address and the length of each `iovec` after the first `done` bytes, or `None` if nothing is left.
fn remaining_buffers(memory: &Memory, first: u64, count: u64, mut done: u64) -> Option<Vec<[u64; 2]>> {
    let words = read_words(memory, first, 2 * count.min(BUFFERS_MAX))?;
    let mut buffers = Vec::new();
    for &[address, length] in words.as_chunks().0 {
        if done < length {
            buffers.push([address.wrapping_add(done), length - done]);
        }
        done = done.saturating_sub(length);
    }
    if buffers.is_empty() { None } else { Some(buffers) }
}

fn install_stub(memory: &Memory, at: u64) -> Option<()> {
    let padding = memory.read(at, PADDING_BYTES).ok()?;
    if padding.starts_with(&STUB) {
        return Some(());
    }
    if padding.iter().any(|byte| *byte != 0) {
        return None;
    }
    memory.write(at, &STUB).ok()
}

fn read_words(memory: &Memory, at: u64, count: u64) -> Option<Vec<u64>> {
    let bytes = memory.read(at, count * WORD_BYTES).ok()?;
    Some(bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect())
}
