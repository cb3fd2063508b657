//! Limits a node's CPU time, file descriptors or memory. A node may exit when it runs out of memory, or out
//! of descriptors while it starts.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use anyhow::{Context, ensure};
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_lab::limits::ResourceLimit;
use ordeal_lab::procfs::status_field;
use rustix::process::{Pid, Rlimit, prlimit};

use crate::active_limit::{ActiveLimit, Limited, Throttle};
use crate::disks::NodeDisks;
use crate::environment::Environment;
use crate::per_node::PerNode;
use crate::process::{ExitAllowance, Process};
use crate::processes::{KILL_TIME_MAX, Processes};
use crate::{NodeState, Supervisor, Verification, describe_state};

/// The resource limits that are in force. A node's entry is locked before its actions.
pub(crate) struct Limits {
    env: Arc<Environment>,
    processes: Arc<Processes>,
    disks: Arc<NodeDisks>,
    active: PerNode<Mutex<Option<ActiveLimit>>>,
}

impl Limits {
    pub(crate) fn new(env: Arc<Environment>, processes: Arc<Processes>, disks: Arc<NodeDisks>) -> Limits {
        Limits { env, processes, disks, active: PerNode::new() }
    }

    pub(crate) fn add(&self, node: NodeId) {
        self.active.insert(node, Mutex::default());
    }

    pub(crate) fn remove(&self, node: NodeId) {
        self.active.remove(node);
    }

    pub(crate) fn is_limited(&self, node: NodeId) -> bool {
        self.active.known(node).locked().is_some()
    }

    /// Forgets the limit of a node that is about to exit. That ends CPU throttling.
    pub(crate) fn forget(&self, node: NodeId) {
        drop(self.active.known(node).locked().take());
    }

    pub(crate) fn set(&self, node: NodeId, resource_limit: ResourceLimit) -> Verification {
        let process = self.processes.get(node)?;
        let active = self.active.get(node)?;
        let mut active_limit = active.locked();
        ensure!(active_limit.is_none(), "it is already limited");
        // A thread that waits for its disk does not stop.
        self.disks.hold_sync(node, None);
        match resource_limit {
            ResourceLimit::Cpu { percent } => {
                ensure!((1..100).contains(&percent), "invalid CPU share {percent} %");
                let pid = process.running_pid()?;
                let (throttle, verification) = Throttle::start(&process, percent)?;
                let applied = self.env.now_ns();
                let proof = verification.recv().context("the throttling thread has exited")??;
                *active_limit = Some(ActiveLimit::Time(throttle));
                Ok((applied, format!("pid {pid}: {proof} for {} % of the time", 100 - percent)))
            }
            ResourceLimit::Files { more } => {
                let _guard = process.lock_actions();
                let pid = process.running_pid()?;
                // Any server needs some descriptors to start.
                if !self.env.capabilities.survives_descriptor_limit || self.env.hub.is_starting(node) {
                    process.allow_exit(ExitAllowance::Resources);
                }
                // The limit applies to descriptor numbers, so it must leave `more` gaps below it.
                let limit_for = |pid| {
                    let open = descriptors(pid)?;
                    let mut free = (0..).filter(|number| !open.contains(number));
                    free.nth(more as usize).context("a free descriptor")
                };
                let open = descriptors(pid)?.len();
                let (limited, limit) = lower_all(&process, pid, Limited::Files, limit_for)?;
                *active_limit = Some(limited);
                let proof = format!("pid {pid} has {open} descriptors open, and gets none from {limit} on");
                Ok((self.env.now_ns(), proof))
            }
            ResourceLimit::Memory { more_mb } => {
                let _guard = process.lock_actions();
                let pid = process.running_pid()?;
                process.allow_exit(ExitAllowance::Resources);
                let has = address_space(pid)?;
                let limit_for = |pid| Ok(address_space(pid)? + (u64::from(more_mb) << 20));
                *active_limit = Some(lower_all(&process, pid, Limited::Memory, limit_for)?.0);
                let proof =
                    format!("pid {pid} has {} MB of address space, and gets {more_mb} more", has >> 20);
                Ok((self.env.now_ns(), proof))
            }
        }
    }

    /// Lifts the limit, and has the node restarted if it exited because of it.
    pub(crate) fn clear(&self, node: NodeId, supervisor: &Supervisor) -> Verification {
        let process = self.processes.get(node)?;
        let active = self.active.get(node)?;
        let active_limit = active.locked().take();
        let limited = match active_limit.context("it is not limited")? {
            // The thread takes the node's lock, so it must end before we do.
            ActiveLimit::Time(throttle) => {
                drop(throttle);
                None
            }
            ActiveLimit::Limited { resource_kind, main, before } => Some((resource_kind, main, before)),
        };
        let _guard = process.lock_actions();
        let applied = self.env.now_ns();
        if limited.is_some() {
            process.withdraw_allowance(ExitAllowance::Resources);
            if process.liveness().is_excused_exit() {
                return supervisor.restart(&process);
            }
        }
        let proof = match (process.state(), limited) {
            // A node that has restarted since has its original limits.
            (NodeState::Up { pid } | NodeState::Paused { pid }, Some((resource_kind, main, before)))
                if pid == main =>
            {
                for member in process.pids() {
                    // A process that was forked during the fault has inherited the lower limit.
                    let restored =
                        set_limit(member, resource_kind, *before.get(&member).unwrap_or(&before[&main]));
                    let is_exiting = || process.wait_for_end(KILL_TIME_MAX).is_some();
                    if member == main && restored.is_err() && !is_exiting() {
                        restored?;
                    }
                }
                format!("pid {pid} has its limits as before")
            }
            (NodeState::Up { pid }, None) => format!("pid {pid}: {}", process.verify_running()?),
            (state, _) => format!("the limit is lifted; {}", describe_state(&state)),
        };
        Ok((applied, proof))
    }
}

/// Lowers a limit for every process of a node. Also returns the new limit of `main`.
fn lower_all(
    process: &Process,
    main: i32,
    resource_kind: Limited,
    limit_for: impl Fn(i32) -> anyhow::Result<u64>,
) -> anyhow::Result<(ActiveLimit, u64)> {
    let lower = |pid| -> anyhow::Result<_> {
        let (before, limit) = (limit_of(pid, resource_kind)?, limit_for(pid)?);
        set_limit(pid, resource_kind, Rlimit { current: Some(limit), ..before })?;
        Ok((before, limit))
    };
    let (original, limit) =
        lower(main).inspect_err(|_| process.withdraw_allowance(ExitAllowance::Resources))?;
    // The other processes may exit at any time.
    let others = process.pids().into_iter().filter(|&pid| pid != main);
    let before = others.filter_map(|pid| Some((pid, lower(pid).ok()?.0))).chain([(main, original)]).collect();
    Ok((ActiveLimit::Limited { resource_kind, main, before }, limit))
}

/// Returns a process's open file descriptors.
fn descriptors(pid: i32) -> anyhow::Result<BTreeSet<u64>> {
    let entries =
        std::fs::read_dir(format!("/proc/{pid}/fd")).with_context(|| format!("open files of pid {pid}"))?;
    Ok(entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect())
}

/// Returns the size of a process's address space, in bytes.
fn address_space(pid: i32) -> anyhow::Result<u64> {
    let kb = status_field(pid, "VmSize").and_then(|size| size.strip_suffix(" kB")?.parse::<u64>().ok());
    Ok(kb.with_context(|| format!("cannot read the size of pid {pid}"))? << 10)
}

/// Reads a limit from `/proc`.
fn limit_of(pid: i32, resource_kind: Limited) -> anyhow::Result<Rlimit> {
    let limits = std::fs::read_to_string(format!("/proc/{pid}/limits"))
        .with_context(|| format!("limits of pid {pid}"))?;
    let line = limits.lines().find_map(|line| line.strip_prefix(resource_kind.name()));
    let mut numbers = line.with_context(|| format!("no `{}`", resource_kind.name()))?.split_whitespace();
    let mut next = || numbers.next().and_then(|word| word.parse().ok());
    Ok(Rlimit { current: next(), maximum: next() })
}

fn set_limit(pid: i32, resource_kind: Limited, limit: Rlimit) -> anyhow::Result<()> {
    let process = Pid::from_raw(pid).context("a pid")?;
    prlimit(Some(process), resource_kind.resource(), limit)
        .with_context(|| format!("set `{}` of pid {pid}", resource_kind.name()))?;
    let now = limit_of(pid, resource_kind)?.current;
    ensure!(
        now == limit.current,
        "`{}` of pid {pid} is {now:?} instead of {:?}",
        resource_kind.name(),
        limit.current
    );
    Ok(())
}
