//! Reads the status of a process or a thread from `/proc`.

use std::fmt::Display;

use nix::libc;

/// The system calls that create a thread or a process, and can have the effect of `vfork`.
pub const FORK_CALLS: &[libc::c_long] = &[
    libc::SYS_clone,
    libc::SYS_clone3,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_vfork,
];

/// Returns a field of `/proc/PID/status`, or `None` if the process is gone. `pid` may be `self`.
pub fn status_field(pid: impl Display, name: &str) -> Option<String> {
    // The name of a program need not be UTF-8.
    let text = std::fs::read(format!("/proc/{pid}/status")).ok()?;
    let value = |line: &str| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim().to_owned());
    String::from_utf8_lossy(&text).lines().find_map(value)
}

/// Returns whether a set of signals in the status of a process, such as `SigIgn`, has `signal`.
pub fn has_signal(pid: impl Display, set: &str, signal: nix::sys::signal::Signal) -> bool {
    signal_set(pid, set) & 1 << (signal as i32 - 1) != 0
}

/// Returns the bits of such a set, or none if the process is gone.
pub(crate) fn signal_set(pid: impl Display, set: &str) -> u64 {
    status_field(pid, set).and_then(|hex| u64::from_str_radix(&hex, 16).ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use nix::sys::signal::Signal;

    use super::*;

    #[test]
    fn fields_and_sets_of_signals_are_read() {
        assert_eq!(status_field("self", "Tgid"), Some(std::process::id().to_string()));
        assert_eq!(status_field("self", "Tg"), None);
        // Rust ignores SIGPIPE, and nothing can ignore SIGKILL.
        assert!(has_signal("self", "SigIgn", Signal::SIGPIPE));
        assert!(!has_signal("self", "SigIgn", Signal::SIGKILL));
    }
}
