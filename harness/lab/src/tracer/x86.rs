//! Reads and changes the registers of a stopped thread on x86-64. A request fails only if the thread was killed.

use nix::libc::{self, user_regs_struct};
use nix::sys::ptrace;
use nix::unistd::Pid;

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

/// Makes a thread repeat a wait that the stop has ended. `epoll_wait` and a few others would otherwise fail with `EINTR`,
/// although no signal has come.
pub(crate) fn hide_interruption(thread: Pid) {
    let was_interrupted = |it: &user_regs_struct| {
        let number = it.orig_rax.cast_signed();
        // A `close` that fails has still closed.
        it.rax.cast_signed() == -i64::from(libc::EINTR) && number >= 0 && number != libc::SYS_close
    };
    if let Some(registers) = ptrace::getregs(thread).ok().filter(was_interrupted) {
        let _ = ptrace::setregs(
            thread,
            user_regs_struct { rax: RESTART_UNLESS_HANDLED.cast_unsigned(), ..registers },
        );
    }
}
