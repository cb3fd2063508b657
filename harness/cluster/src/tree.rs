//! Finds and signals all processes of a node.
//!
//! A process group is not enough: PostgreSQL's children each start a session, and daemons leave their parent.
//! They do stay in the node's network namespace, so that defines membership.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getpid};

use super::proof;

/// Bounds the search for processes that were forked while their parent was being signalled.
const ROUNDS_MAX: usize = 16;

/// The processes in one network namespace.
#[derive(Debug)]
pub(super) struct ProcessTree {
    /// The namespace as `/proc` names it: `net:[4026532281]`.
    namespace: PathBuf,
}

impl ProcessTree {
    pub(super) fn new(namespace: &Path) -> anyhow::Result<ProcessTree> {
        Ok(ProcessTree { namespace: fs::read_link(namespace).context("identify a network namespace")? })
    }

    /// Returns `roots`, which the harness started, and every process that they started.
    pub(super) fn members(&self, roots: &[i32]) -> BTreeSet<i32> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
        let is_member = |&pid: &i32| {
            fs::read_link(format!("/proc/{pid}/ns/net")).is_ok_and(|namespace| namespace == self.namespace)
                // The harness also runs iptables in the namespace.
                && proof::parent(pid).is_some_and(|parent| parent != getpid().as_raw())
        };
        pids.filter(is_member).chain(roots.iter().copied()).collect()
    }

    /// Signals every member and returns them.
    pub(super) fn signal(&self, roots: &[i32], signal: Signal) -> BTreeSet<i32> {
        if signal == Signal::SIGKILL {
            // No process may get the chance to react to another's death.
            self.signal(roots, Signal::SIGSTOP);
        }
        signal_all(&|| self.members(roots), signal)
    }

    /// Signals `root` and those members that descend from it, and returns them.
    pub(super) fn signal_family(&self, root: i32, signal: Signal) -> BTreeSet<i32> {
        let descends =
            |&pid: &i32| std::iter::successors(Some(pid), |&pid| proof::parent(pid)).any(|it| it == root);
        signal_all(&|| self.members(&[root]).into_iter().filter(descends).collect(), signal)
    }

    /// Kills every member, and waits until they and the `dying` processes have released their files.
    pub(super) fn destroy(&self, roots: &[i32], mut dying: BTreeSet<i32>, timeout: Duration) {
        let survivors = || {
            dying.extend(self.signal(roots, Signal::SIGKILL));
            proof::threads(dying.iter().copied())
        };
        proof::until(timeout, survivors, Option::is_none);
    }
}

pub(super) fn send(pids: &BTreeSet<i32>, signal: Signal) {
    for &pid in pids {
        // It may have just exited.
        let _ = kill(Pid::from_raw(pid), signal);
    }
}

fn signal_all(find: &dyn Fn() -> BTreeSet<i32>, signal: Signal) -> BTreeSet<i32> {
    let mut signalled = BTreeSet::new();
    for _ in 0..ROUNDS_MAX {
        let new = &find() - &signalled;
        if new.is_empty() {
            break;
        }
        send(&new, signal);
        signalled.extend(new);
    }
    signalled
}
