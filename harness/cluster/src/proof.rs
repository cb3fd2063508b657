//! Reads process states from `/proc`, to verify that a signal had its effect.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ordeal_lab::procfs::FORK_CALLS;

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Thread counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Threads {
    pub(super) stopped: usize,
    /// The threads that wait in `vfork` for a child that was stopped before its `exec`. They cannot reach state T, and
    /// cannot run either.
    in_vfork: usize,
    pub(super) all: usize,
}

impl Threads {
    /// Returns whether no thread can run before a SIGCONT.
    pub(super) fn are_paused(self) -> bool {
        self.stopped + self.in_vfork == self.all
    }
}

impl fmt::Display for Threads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Threads { stopped, in_vfork, all } = *self;
        if stopped == all {
            return write!(f, "all {all} threads are in state T");
        }
        write!(f, "{stopped} of {all} threads are in state T")?;
        if in_vfork > 0 { write!(f, ", and {in_vfork} in vfork for a stopped child") } else { Ok(()) }
    }
}

/// Returns whether a process has exited and been reaped.
pub(super) fn is_gone(pid: i32) -> bool {
    !PathBuf::from(format!("/proc/{pid}")).exists()
}

/// Counts the live threads of some processes. Returns `None` if there are none.
pub(super) fn threads(pids: impl IntoIterator<Item = i32>) -> Option<Threads> {
    let mut count = Threads::default();
    let (mut parents_of_stopped, mut blocked) = (BTreeSet::new(), Vec::new());
    for pid in pids {
        for task in std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten() {
            // A thread may exit between the two reads.
            let Ok(stat) = std::fs::read_to_string(task.path().join("stat")) else { continue };
            match state_of(&stat) {
                Some('Z' | 'X') => continue,
                Some('T') => {
                    count.stopped += 1;
                    parents_of_stopped.extend(parent_of(&stat));
                }
                Some('D') => blocked.push((pid, task.path())),
                _ => {}
            }
            count.all += 1;
        }
    }
    count.in_vfork =
        blocked.iter().filter(|(pid, task)| parents_of_stopped.contains(pid) && is_forking(task)).count();
    (count.all > 0).then_some(count)
}

/// Returns whether a blocked thread is in a system call that creates a process.
fn is_forking(task: &Path) -> bool {
    let call = std::fs::read_to_string(task.join("syscall")).unwrap_or_default();
    call.split(' ').next().and_then(|number| number.parse().ok()).is_some_and(|it| FORK_CALLS.contains(&it))
}

/// Returns how long each thread of some processes has run and has waited for a processor, if the kernel counts that.
pub(super) fn cpu_times(pids: impl IntoIterator<Item = i32>) -> BTreeMap<PathBuf, [Duration; 2]> {
    let tasks = pids.into_iter().filter_map(|pid| std::fs::read_dir(format!("/proc/{pid}/task")).ok());
    let times = |task: std::fs::DirEntry| {
        let text = std::fs::read_to_string(task.path().join("schedstat")).ok()?;
        let mut times = text.split_whitespace().map(|ns| ns.parse().ok().map(Duration::from_nanos));
        Some((task.path(), [times.next()??, times.next()??]))
    };
    tasks.flatten().flatten().filter_map(times).collect()
}

pub(super) fn parent(pid: i32) -> Option<i32> {
    parent_of(&std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

fn parent_of(stat: &str) -> Option<i32> {
    stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()
}

/// Returns the state letter. It follows the name, which is in parentheses and may contain some.
fn state_of(stat: &str) -> Option<char> {
    stat.rsplit_once(')')?.1.trim_start().chars().next()
}

/// Polls `poll` until `is_done` holds or the time is up. Returns the last observation and whether `is_done` held.
pub fn until<T>(timeout: Duration, mut poll: impl FnMut() -> T, is_done: impl Fn(&T) -> bool) -> (T, bool) {
    let start = Instant::now();
    loop {
        let seen = poll();
        let has_succeeded = is_done(&seen);
        if has_succeeded || start.elapsed() >= timeout {
            return (seen, has_succeeded);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_follows_the_last_parenthesis() {
        assert_eq!(state_of("12 (node) T 1 2"), Some('T'));
        assert_eq!(state_of("12 (a ) T (b) S 1"), Some('S'));
        assert_eq!(state_of("12"), None);
    }

    #[test]
    fn this_process_runs_and_an_impossible_pid_is_gone() {
        let own = i32::try_from(std::process::id()).unwrap();
        let threads = threads([own]).unwrap();
        assert!(threads.all >= 1);
        assert_eq!(threads.stopped, 0);
        assert!(!is_gone(own));
        assert!(is_gone(i32::MAX));
        assert!(super::threads([i32::MAX]).is_none());
    }
}
