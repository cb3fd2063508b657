//! Reads and changes the registers of a stopped thread on x86-64. A request fails only if the thread was killed.

#[path = "short_count.rs"]
mod short_count;
#[path = "timed_wait.rs"]
mod timed_wait;

use nix::libc::{self, user_regs_struct};
use nix::sys::ptrace;
use nix::unistd::Pid;

pub(crate) use self::timed_wait::{has_result, interrupted_timeout, time_out};

/// `ERESTARTNOHAND`, with which a call is made again unless a signal handler runs.
const RESTART_UNLESS_HANDLED: i64 = -514;

/// Returns the address of the `int3` that has stopped a thread, unless its SIGTRAP has another cause.
pub(crate) fn breakpoint_address(thread: Pid) -> Option<u64> {
    ptrace::getsiginfo(thread).ok().filter(|signal| signal.si_code == libc::SI_KERNEL)?;
    ptrace::getregs(thread).ok()?.rip.checked_sub(1)
}

/// Makes a thread continue at an address.
pub(crate) fn jump(thread: Pid, rip: u64) {
    let _ = ptrace::getregs(thread).and_then(|old| ptrace::setregs(thread, user_regs_struct { rip, ..old }));
}

/// Makes a thread go on with a call that the stop has ended, although no signal has come. `epoll_wait` and a few others
/// would otherwise fail with `EINTR`, and a `write` would return a short count.
pub(crate) fn hide_interruption(thread: Pid) {
    let Ok(registers) = ptrace::getregs(thread) else { return };
    if is_interrupted(&registers) {
        let rax = RESTART_UNLESS_HANDLED.cast_unsigned();
        let _ = ptrace::setregs(thread, user_regs_struct { rax, ..registers });
    } else if let Some(registers) = short_count::complete(thread, registers) {
        let _ = ptrace::setregs(thread, registers);
    }
}

/// Returns whether a call has ended without a result, and would begin again with its whole timeout.
fn is_interrupted(registers: &user_regs_struct) -> bool {
    let number = registers.orig_rax.cast_signed();
    // A `close` that fails has still closed.
    if number < 0 || number == libc::SYS_close {
        return false;
    }
    [-i64::from(libc::EINTR), RESTART_UNLESS_HANDLED].contains(&registers.rax.cast_signed())
}
