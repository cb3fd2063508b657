//! Reads the state of a process's threads from `/proc`, without stopping them.

use std::fs;

use nix::sys::signal::Signal;
use nix::unistd::{Pid, gettid};

use crate::procfs::{FORK_CALLS, has_signal, status_field};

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

fn id(thread: Pid, field: &str) -> Option<Pid> {
    status_field(thread, field)?.parse().ok().map(Pid::from_raw)
}
