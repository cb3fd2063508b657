//! Completes a blocking transfer that a stop has cut short, on x86-64.
//!
//! A blocking `write` to a pipe, a socket or a terminal returns early only if a signal arrives, and so does a request for
//! random bytes. A traced thread is also woken by its tracer, and by signals that the program ignores, so a correct program
//! would see a short count that it does not expect.
//!
//! The thread is therefore sent to a [stub](STUB), which makes the call again for the rest, adds the two counts and
//! restores the registers. The stub needs no tracer, because the call may block for longer than the thread is traced.

use std::fs;

use nix::libc::{self, user_regs_struct};
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use rustix::fs::{AtFlags, CWD, FileType, StatxFlags, statx};

use super::RESTART_UNLESS_HANDLED;
use crate::procfs::has_signal;
use crate::tracer::tracee::{Memory, find_mapping};

/// It pops a [`Frame`].
const STUB: [u8; 22] = [
    0x0f, 0x05, // syscall
    0x48, 0x85, 0xc0, // test rax, rax
    0x79, 0x02, // jns over the next instruction
    0x31, 0xc0, // xor eax, eax: as in the kernel, an error after some progress gives a short count
    0x59, // pop rcx
    0x48, 0x01, 0xc8, // add rax, rcx
    0x5f, // pop rdi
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
/// The major and minor numbers of `/dev/zero`, `/dev/full`, `/dev/random` and `/dev/urandom`, which fill every buffer.
const ENDLESS_DEVICES: [(u32, u32); 4] = [(1, 5), (1, 7), (1, 8), (1, 9)];

/// The progress of a call, and the registers with which the program made it.
#[derive(Clone, Copy)]
struct Frame {
    done: u64,
    rdi: u64,
    rsi: u64,
    rdx: u64,
    r10: u64,
    rip: u64,
    rsp: u64,
}

/// A file on which a signal can cut a call short.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Channel {
    /// A pipe, a socket or a character device, in blocking mode. A read returns what has arrived.
    Stream,
    /// One of [`ENDLESS_DEVICES`].
    Endless,
}

/// The free part of a thread's stack.
struct Stack<'a> {
    memory: &'a Memory,
    top: u64,
}

/// Returns the registers with which a thread completes its call, if that has returned a short count.
pub(super) fn complete(thread: Pid, registers: user_regs_struct) -> Option<user_regs_struct> {
    if registers.rax.cast_signed() <= 0 || !is_whole_transfer(thread, &registers) {
        return None;
    }
    // Only Go catches this signal as a rule. Its stacks have no room for a frame, and its runtime expects short counts.
    if has_signal(thread, "SigCgt", Signal::SIGURG) {
        return None;
    }
    let memory = Memory::open(thread).ok()?;
    let stub = find_mapping(thread, |_, line| line.ends_with("[vdso]"))?.end - PADDING_BYTES;

    // A call that the stub has made keeps its frame.
    let user_regs_struct { rdi, rsi, rdx, r10, rip, rsp, .. } = registers;
    let mut frame = Frame { done: 0, rdi, rsi, rdx, r10, rip, rsp };
    if rip == stub + SYSCALL_BYTES {
        let [done, rdi, rsi, rdx, r10, rip, rsp] = read_words(&memory, rsp, 7)?[..] else { return None };
        frame = Frame { done, rdi, rsi, rdx, r10, rip, rsp };
    }
    frame.done += registers.rax;

    let mut stack =
        Stack { memory: &memory, top: frame.rsp.checked_sub(RED_ZONE_BYTES)? & !(WORD_BYTES - 1) };
    let mut rest = remaining_call(registers, frame, &mut stack)?;
    install_stub(&memory, stub)?;
    rest.rsp = stack.push(&[frame.done, frame.rdi, frame.rsi, frame.rdx, frame.r10, frame.rip, frame.rsp])?;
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

/// Returns whether a call goes on until it has transferred all its bytes, unless a signal or an error comes first.
fn is_whole_transfer(thread: Pid, registers: &user_regs_struct) -> bool {
    let has = |flags: u64, flag: i32| flags & u64::from(flag.cast_unsigned()) != 0;
    let waits_for_all =
        |flags: u64| has(flags, libc::MSG_WAITALL) && !has(flags, libc::MSG_DONTWAIT | libc::MSG_PEEK);
    let (is_whole, needed) = match registers.orig_rax.cast_signed() {
        libc::SYS_getrandom => return true,
        libc::SYS_read | libc::SYS_readv => (true, Channel::Endless),
        libc::SYS_write | libc::SYS_writev | libc::SYS_sendfile => (true, Channel::Stream),
        libc::SYS_pwritev2 => (!has(registers.r9, libc::RWF_NOWAIT), Channel::Stream),
        libc::SYS_sendto => (!has(registers.r10, libc::MSG_DONTWAIT), Channel::Stream),
        libc::SYS_sendmsg => (!has(registers.rdx, libc::MSG_DONTWAIT), Channel::Stream),
        libc::SYS_recvfrom => (waits_for_all(registers.r10), Channel::Stream),
        libc::SYS_recvmsg => (waits_for_all(registers.rdx), Channel::Stream),
        _ => return false,
    };
    is_whole && channel(thread, registers.rdi) == Some(needed)
}

/// Classifies a descriptor by the type of its file. A signal cuts no call on a regular file short.
fn channel(thread: Pid, descriptor: u64) -> Option<Channel> {
    let descriptor = descriptor & u64::from(u32::MAX);
    // With this flag, the kernel answers from its cache. The harness must never wait for its own simulated disks.
    let path = format!("/proc/{thread}/fd/{descriptor}");
    let file = statx(CWD, path, AtFlags::STATX_DONT_SYNC, StatxFlags::TYPE).ok()?;
    match FileType::from_raw_mode(file.stx_mode.into()) {
        FileType::CharacterDevice
            if ENDLESS_DEVICES.contains(&(file.stx_rdev_major, file.stx_rdev_minor)) =>
        {
            Some(Channel::Endless)
        }
        FileType::Fifo | FileType::Socket | FileType::CharacterDevice if is_blocking(thread, descriptor) => {
            Some(Channel::Stream)
        }
        _ => None,
    }
}

fn is_blocking(thread: Pid, descriptor: u64) -> bool {
    let info = fs::read_to_string(format!("/proc/{thread}/fdinfo/{descriptor}")).unwrap_or_default();
    let flags =
        info.lines().find_map(|line| i32::from_str_radix(line.strip_prefix("flags:")?.trim(), 8).ok());
    flags.is_some_and(|flags| flags & libc::O_NONBLOCK == 0)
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
        libc::SYS_getrandom => {
            registers.rsi = left_of(frame.rsi)?;
            registers.rdi = frame.rdi.wrapping_add(frame.done);
        }
        libc::SYS_writev | libc::SYS_pwritev2 | libc::SYS_readv => {
            let buffers = remaining_buffers(stack.memory, frame.rsi, frame.rdx, frame.done)?;
            registers.rsi = stack.push(buffers.as_flattened())?;
            registers.rdx = buffers.len() as u64;
        }
        number @ (libc::SYS_sendmsg | libc::SYS_recvmsg) => {
            let [name, name_length, first, count, control] = read_words(stack.memory, frame.rsi, 5)?[..]
            else {
                return None;
            };
            // A second call would lose the control messages that come with the rest.
            if number == libc::SYS_recvmsg && control != 0 {
                return None;
            }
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
