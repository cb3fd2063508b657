//! Reads the status of a process or a thread, and the load of the processors, from `/proc`.
//!
//! The crate `procfs` cannot serve here or elsewhere in the lab. It fails on a program or a path whose name is not UTF-8,
//! and drops the numbers of processors and the timers of sockets.

use std::fmt::Display;

use nix::libc;
use nix::sched::sched_getaffinity;
use nix::unistd::Pid;

/// The system calls that create a thread or a process, and can have the effect of `vfork`.
pub const FORK_CALLS: &[libc::c_long] = &[
    libc::SYS_clone,
    libc::SYS_clone3,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_vfork,
];

/// The times that `/proc/stat` gives for the processors on which this process may run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Ticks {
    pub processors: u64,
    pub idle: u64,
    pub total: u64,
}

impl Ticks {
    pub fn read() -> Option<Ticks> {
        let allowed = sched_getaffinity(Pid::this()).ok()?;
        let text = std::fs::read_to_string("/proc/stat").ok()?;
        Some(Ticks::parse(&text, |processor| allowed.is_set(processor).unwrap_or(false)))
    }

    fn parse(text: &str, is_allowed: impl Fn(usize) -> bool) -> Ticks {
        let mut ticks = Ticks::default();
        for line in text.lines() {
            let mut words = line.split_whitespace();
            let processor = words.next().and_then(|name| name.strip_prefix("cpu")?.parse().ok());
            if processor.is_some_and(&is_allowed) {
                // User, nice, system, idle, iowait, irq, softirq and steal. The later columns are part of those.
                let times = Vec::from_iter(words.take(8).map(|word| word.parse().unwrap_or(0_u64)));
                ticks.processors += 1;
                ticks.idle += times.iter().skip(3).take(2).sum::<u64>();
                ticks.total += times.iter().sum::<u64>();
            }
        }
        ticks
    }

    /// Returns the mean number of idle processors since an earlier reading.
    pub fn idle_cores_since(self, before: Ticks) -> Option<f64> {
        let total = self.total.checked_sub(before.total).filter(|total| *total > 0)?;
        Some((self.processors * self.idle.saturating_sub(before.idle)) as f64 / total as f64)
    }
}

/// Returns a field of `/proc/PID/status`, or `None` if the process is gone. `pid` may be `self`.
pub fn status_field(pid: impl Display, name: &str) -> Option<String> {
    // The name of a program need not be UTF-8.
    let text = std::fs::read(format!("/proc/{pid}/status")).ok()?;
    let value = |line: &str| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim().to_owned());
    String::from_utf8_lossy(&text).lines().find_map(value)
}

/// Returns the permissions that a new file of this process lacks.
pub fn umask() -> u32 {
    status_field("self", "Umask").and_then(|digits| u32::from_str_radix(&digits, 8).ok()).unwrap_or(0)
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

    #[test]
    fn only_the_allowed_processors_count() {
        let text = "cpu 9 9 9 9 9\ncpu0 60 0 10 20 5 0 0 5 50 0\ncpu1 0 0 0 100 0 0 0 0 0 0\nintr 7\n";
        let ticks = Ticks::parse(text, |processor| processor == 0);
        assert_eq!(ticks.idle_cores_since(Ticks::default()), Some(0.25));
        assert_eq!(ticks.idle_cores_since(ticks), None);
    }
}
