//! Stands in for the registers on other architectures than x86-64, where stalls are refused before a run begins.

use nix::unistd::Pid;

pub(crate) fn breakpoint_address(_thread: Pid) -> Option<u64> {
    None
}

pub(crate) fn jump(_thread: Pid, _address: u64) {}

pub(crate) fn hide_interruption(_thread: Pid) {}

pub(crate) fn interrupted_timeout(_thread: Pid) -> Option<std::time::Duration> {
    None
}

pub(crate) fn time_out(_thread: Pid) {}

pub(crate) fn has_result(_thread: Pid) -> bool {
    true
}
