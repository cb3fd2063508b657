//! The waits that the kernel cannot restart with the rest of their timeout, on x86-64.

use std::time::Duration;

use nix::libc::{self, user_regs_struct};
use nix::sys::ptrace;
use nix::unistd::Pid;
use rustix::net::sockopt::{Timeout, socket_timeout};
use rustix::process::{PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};

use super::is_interrupted;
use crate::procfs::status_field;
use crate::tracer::tracee::Memory;

/// Returns the timeout of the wait that a thread's stop has interrupted, if it has one.
pub(crate) fn interrupted_timeout(thread: Pid) -> Option<Duration> {
    let registers = ptrace::getregs(thread).ok().filter(is_interrupted)?;
    match registers.orig_rax.cast_signed() {
        libc::SYS_epoll_wait | libc::SYS_epoll_pwait => {
            let milliseconds = lower_half(registers.r10);
            Some(Duration::from_millis(milliseconds.try_into().ok()?))
        }
        libc::SYS_epoll_pwait2 | libc::SYS_semtimedop => read_timespec(thread, registers.r10),
        libc::SYS_rt_sigtimedwait => read_timespec(thread, registers.rdx),
        libc::SYS_io_getevents => read_timespec(thread, registers.r8),
        libc::SYS_read
        | libc::SYS_readv
        | libc::SYS_recvfrom
        | libc::SYS_recvmsg
        | libc::SYS_accept
        | libc::SYS_accept4 => timeout_of_socket(thread, registers.rdi, Timeout::Recv),
        libc::SYS_write | libc::SYS_writev | libc::SYS_sendto | libc::SYS_sendmsg => {
            timeout_of_socket(thread, registers.rdi, Timeout::Send)
        }
        _ => None,
    }
}

/// Makes an interrupted wait return as if its time were over.
pub(crate) fn time_out(thread: Pid) {
    let Ok(registers) = ptrace::getregs(thread) else { return };
    let result = match registers.orig_rax.cast_signed() {
        libc::SYS_epoll_wait | libc::SYS_epoll_pwait | libc::SYS_epoll_pwait2 | libc::SYS_io_getevents => 0,
        _ => -i64::from(libc::EAGAIN),
    };
    let _ = ptrace::setregs(thread, user_regs_struct { rax: result.cast_unsigned(), ..registers });
}

/// Returns whether a thread that is stopped at a system call leaves it with a result for the program.
pub(crate) fn has_result(thread: Pid) -> bool {
    // The kernel sets this error before each call.
    let is_entering = |registers: &user_regs_struct| registers.rax.cast_signed() == -i64::from(libc::ENOSYS);
    ptrace::getregs(thread).is_ok_and(|registers| !is_entering(&registers) && !is_interrupted(&registers))
}

/// An argument of the type `int`.
fn lower_half(register: u64) -> i32 {
    let [a, b, c, d, ..] = register.to_le_bytes();
    i32::from_le_bytes([a, b, c, d])
}

/// A null pointer, which stands for no timeout, cannot be read.
fn read_timespec(thread: Pid, at: u64) -> Option<Duration> {
    let bytes = Memory::open(thread).ok()?.read(at, 16).ok()?;
    let [seconds, nanoseconds] = bytes.as_chunks().0 else { return None };
    let fraction = Duration::from_nanos(u64::from_le_bytes(*nanoseconds));
    Duration::from_secs(u64::from_le_bytes(*seconds)).checked_add(fraction)
}

fn timeout_of_socket(thread: Pid, descriptor: u64, direction: Timeout) -> Option<Duration> {
    let descriptor = lower_half(descriptor);
    // Closing the copy of a file would flush it.
    let target = std::fs::read_link(format!("/proc/{thread}/fd/{descriptor}")).ok()?;
    if !target.to_string_lossy().starts_with("socket:") {
        return None;
    }
    let process = rustix::process::Pid::from_raw(status_field(thread, "Tgid")?.parse().ok()?)?;
    let handle = pidfd_open(process, PidfdFlags::empty()).ok()?;
    let socket = pidfd_getfd(handle, descriptor, PidfdGetfdFlags::empty()).ok()?;
    socket_timeout(socket, direction).ok()?
}
