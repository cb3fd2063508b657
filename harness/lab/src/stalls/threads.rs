//! Reads the state of a process's threads from `/proc`, without stopping them.

use std::fs;
use std::time::Duration;

use nix::sys::signal::Signal;
use nix::unistd::{Pid, gettid};

use crate::procfs::{FORK_CALLS, has_signal, signal_set, status_field};
use crate::tracer::tracee;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Activity {
    /// It runs, or nothing is known.
    Running,
    /// It waits inside a call that creates a thread or a process.
    Forking,
    /// It waits for anything else, or is stopped.
    Blocked,
}

pub(super) fn of(process: Pid) -> Vec<Pid> {
    let entries = fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok().map(Pid::from_raw)).collect()
}

/// Returns a thread that has not exited. Once the first has, `/proc` describes a process only under the others.
pub(super) fn living(process: Pid) -> Pid {
    if !tracee::is_ending(process) {
        return process;
    }
    of(process).into_iter().find(|thread| !tracee::is_ending(*thread)).unwrap_or(process)
}

pub(super) fn activity(thread: Pid) -> Activity {
    let call = fs::read_to_string(format!("/proc/{thread}/syscall")).unwrap_or_default();
    match call.split(' ').next().and_then(|number| number.parse().ok()) {
        Some(number) if FORK_CALLS.contains(&number) => Activity::Forking,
        Some(_) => Activity::Blocked,
        None => Activity::Running,
    }
}

pub(super) fn process(thread: Pid) -> Option<Pid> {
    id(thread, "Tgid")
}

pub(super) fn parent(thread: Pid) -> Option<Pid> {
    id(thread, "PPid")
}

/// Returns whether the calling thread is its tracer.
pub(super) fn is_traced(thread: Pid) -> bool {
    id(thread, "TracerPid") == Some(gettid())
}

pub(super) fn is_paused(thread: Pid) -> bool {
    status_field(thread, "State").is_some_and(|state| state.starts_with('T'))
}

/// Returns whether it has hit a breakpoint, and has not reported that yet.
pub(super) fn has_pending_trap(thread: Pid) -> bool {
    has_signal(thread, "SigPnd", Signal::SIGTRAP)
}

/// Returns the other threads of the process that may be on their way to take a signal that has no handler.
pub(super) fn signal_takers(thread: Pid) -> Vec<Pid> {
    let pending = signal_set(thread, "ShdPnd");
    if pending == 0 {
        return Vec::new();
    }
    let unhandled = pending & !signal_set(thread, "SigCgt");
    let is_running = |other: Pid| status_field(other, "State").is_some_and(|state| state.starts_with('R'));
    let may_take = |other: &Pid| is_running(*other) && unhandled & !signal_set(*other, "SigBlk") != 0;
    of(thread).into_iter().filter(may_take).collect()
}

/// Returns how long a thread has had a processor, if the kernel counts that.
pub(super) fn processor_time(thread: Pid) -> Option<Duration> {
    let counters = std::fs::read_to_string(format!("/proc/{thread}/task/{thread}/schedstat")).ok()?;
    counters.split(' ').next()?.parse().ok().map(Duration::from_nanos)
}

/// Returns how often a thread has gone to sleep or stopped.
pub(super) fn sleeps(thread: Pid) -> Option<u64> {
    status_field(thread, "voluntary_ctxt_switches")?.parse().ok()
}

/// Like [`sleeps`], but only for a thread that waits.
pub(super) fn sleeps_if_waiting(thread: Pid) -> Option<u64> {
    let count = sleeps(thread)?;
    status_field(thread, "State")?.starts_with('S').then_some(count)
}

fn id(thread: Pid, field: &str) -> Option<Pid> {
    status_field(thread, field)?.parse().ok().map(Pid::from_raw)
}
