//! Threads that the calling thread traces, and the memory of their processes.
//!
//! Stops and exits are only peeked at. An exit thus stays for the real parent, and when the tracer ends, the kernel
//! releases each thread with the signal that it was about to receive.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use nix::errno::Errno;
use nix::libc;
use nix::sys::ptrace::{self, Options};
use nix::sys::signal::Signal;
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;

pub(crate) use super::registers::{
    breakpoint_address, has_result, hide_interruption, interrupted_timeout, jump, time_out,
};
use crate::procfs::status_field;
use crate::seccomp::{Listener, Notification};

pub(crate) const POLL_INTERVAL: Duration = Duration::from_micros(100);
const OWN_TRACEES: WaitPidFlag = WaitPidFlag::__WALL.union(WaitPidFlag::__WNOTHREAD);

/// Why a thread has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stop {
    /// It is at the end of a successful `execve`.
    Exec,
    /// It enters or leaves a system call.
    Call,
    /// The tracer has interrupted it, or its process was stopped or continued.
    Interrupt,
    Signal(Signal),
}

/// Attaches to a thread without stopping it.
pub(crate) fn seize(thread: Pid) -> nix::Result<()> {
    seize_with(thread, Options::PTRACE_O_TRACEEXEC | Options::PTRACE_O_TRACESYSGOOD)
}

pub(crate) fn seize_with(thread: Pid, options: Options) -> nix::Result<()> {
    // An earlier tracer of ours may not have finished exiting.
    while status_field(thread, "TracerPid").is_some_and(|it| Path::new("/proc/self/task").join(it).exists()) {
        std::thread::sleep(POLL_INTERVAL);
    }
    ptrace::seize(thread, options)
}

/// Attaches to the thread that made a call. Returns `None` if the call no longer waits, since its id may be reused.
pub(crate) fn seize_caller(listener: &Listener, call: &Notification) -> anyhow::Result<Option<Pid>> {
    let thread = Pid::from_raw(call.thread.cast_signed());
    let seized = seize(thread);
    if !listener.is_waiting(call) || seized == Err(Errno::ESRCH) || is_ending(thread) {
        return Ok(None);
    }
    seized.with_context(|| format!("attach to {} with ptrace", name(thread)))?;
    Ok(Some(thread))
}

/// Waits until a thread stops, and returns its id, which an `execve` may have changed. It fails if the thread exits.
pub(crate) fn wait(thread: Id<'_>) -> anyhow::Result<(Pid, Stop)> {
    peek(thread, WaitPidFlag::empty())?.context("it has not stopped")
}

/// Like [`wait`], but returns at once.
pub(crate) fn try_wait(thread: Pid) -> anyhow::Result<Option<Stop>> {
    Ok(peek(Id::Pid(thread), WaitPidFlag::WNOHANG)?.map(|(_, stop)| stop))
}

/// Peeks at the next stop or exit. It fails with `EINVAL` for a real-time signal.
pub(crate) fn status(thread: Id<'_>, more: WaitPidFlag) -> nix::Result<WaitStatus> {
    waitid(thread, OWN_TRACEES | WaitPidFlag::WSTOPPED | WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT | more)
}

/// Takes a stop or an exit, so that it is not reported again.
pub(crate) fn collect(thread: Pid, kind: WaitPidFlag) {
    // It may have been killed.
    let _ = waitid(Id::Pid(thread), OWN_TRACEES | WaitPidFlag::WNOHANG | kind);
}

fn peek(thread: Id<'_>, more: WaitPidFlag) -> anyhow::Result<Option<(Pid, Stop)>> {
    Ok(Some(match status(thread, more)? {
        WaitStatus::StillAlive => return Ok(None),
        WaitStatus::PtraceSyscall(thread) => (thread, Stop::Call),
        WaitStatus::PtraceEvent(thread, _, libc::PTRACE_EVENT_EXEC) => {
            // If the thread's id has changed, the kernel accepts no request until this stop is collected.
            collect(thread, WaitPidFlag::WSTOPPED);
            (thread, Stop::Exec)
        }
        WaitStatus::PtraceEvent(thread, signal, 0) => (thread, Stop::Signal(signal)),
        WaitStatus::PtraceEvent(thread, ..) => (thread, Stop::Interrupt),
        status => bail!("it has ended: {status:?}"),
    }))
}

/// Lets a stopped thread go on.
pub(crate) fn release(thread: Pid, stop: Stop) {
    // It may have been killed.
    let _ = ptrace::detach(thread, if let Stop::Signal(signal) = stop { Some(signal) } else { None });
}

/// Returns whether a thread has exited.
pub(crate) fn is_ending(thread: Pid) -> bool {
    status_field(thread, "State").is_none_or(|state| state.starts_with(['Z', 'X']))
}

/// Names a thread in a message.
pub(crate) fn name(thread: Pid) -> String {
    format!("the program {:?}", status_field(thread, "Name").unwrap_or_default())
}

/// The memory of a process. Its tracer can also write to code.
pub(crate) struct Memory(File);

impl Memory {
    pub(crate) fn open(thread: Pid) -> anyhow::Result<Memory> {
        let file = File::options().read(true).write(true).open(format!("/proc/{thread}/mem"));
        file.map(Memory).context("open its memory")
    }

    pub(crate) fn read(&self, at: u64, count: u64) -> anyhow::Result<Vec<u8>> {
        let mut bytes = vec![0; count.try_into()?];
        self.0.read_exact_at(&mut bytes, at).context("read its memory")?;
        Ok(bytes)
    }

    /// Reads the words from `at` to the end of its page.
    pub(crate) fn words(&self, at: u64) -> anyhow::Result<Vec<u64>> {
        let bytes = self.read(at, 4096 - at % 4096)?;
        Ok(bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect())
    }

    pub(crate) fn write(&self, at: u64, bytes: &[u8]) -> anyhow::Result<()> {
        self.0.write_all_at(bytes, at).context("write its memory")
    }
}

/// Returns the range of the first mapping of a process that is wanted, given its range and its line in `maps`.
pub(crate) fn find_mapping(
    thread: Pid,
    is_wanted: impl Fn(&std::ops::Range<u64>, &str) -> bool,
) -> Option<std::ops::Range<u64>> {
    let maps = fs::read(format!("/proc/{thread}/maps")).ok()?;
    String::from_utf8_lossy(&maps).lines().find_map(|line| {
        let mut bounds = line.split([' ', '-']).map(|text| u64::from_str_radix(text, 16).ok());
        Some(bounds.next()??..bounds.next()??).filter(|range| is_wanted(range, line))
    })
}
