//! Limits a node's CPU time, file descriptors or memory. A node may exit when it runs out of memory.
//!
//! A harness thread throttles the CPU with SIGSTOP and SIGCONT. It holds the node's lock while the node is
//! stopped, so that no other action sees the node in that state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use nix::sys::signal::Signal;
use rustix::process::{Pid, Resource, Rlimit, prlimit};

use super::{Proven, in_words};
use crate::cluster::process::{Excuse, Process};
use crate::cluster::running::Seat;
use crate::cluster::{Cluster, NodeState};
use crate::lab::limits::ResourceLimit;
use crate::node_id::NodeId;

/// The period of CPU throttling.
const ROUND: Duration = Duration::from_millis(50);

/// An active resource limit.
#[derive(Debug)]
pub(crate) enum ActiveLimit {
    /// CPU throttling, which ends when this is dropped.
    Time(Throttle),
    /// A lowered rlimit, with the main pid and each process's previous limit.
    Limited { what: Limited, main: i32, before: BTreeMap<i32, Rlimit> },
}

/// A resource that has an rlimit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Limited {
    Files,
    Memory,
}

impl Limited {
    fn resource(self) -> Resource {
        match self {
            Limited::Files => Resource::Nofile,
            Limited::Memory => Resource::As,
        }
    }

    /// As the kernel names it in `/proc/PID/limits`.
    fn name(self) -> &'static str {
        match self {
            Limited::Files => "Max open files",
            Limited::Memory => "Max address space",
        }
    }
}

/// A thread that throttles a node.
#[derive(Debug)]
pub(crate) struct Throttle {
    /// Dropping this stops the thread.
    end: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Cluster {
    pub(crate) fn strain(&self, node: NodeId, strain: ResourceLimit) -> Proven {
        let seat = self.seat(node)?;
        let mut taken = seat.taken.lock().unwrap_or_else(PoisonError::into_inner);
        ensure!(taken.is_none(), "it is already limited");
        // A thread that waits for its disk does not stop.
        self.hold_sync(node, None);
        match strain {
            ResourceLimit::Cpu { percent } => {
                ensure!((1..100).contains(&percent), "invalid CPU share {percent} %");
                let pid = running(seat)?;
                let (throttle, proven) = Throttle::start(seat, percent)?;

                let applied = (self.clock)();
                let proof = proven.recv().context("the throttling thread has exited")??;
                *taken = Some(ActiveLimit::Time(throttle));
                Ok((applied, format!("pid {pid}: {proof} for {} % of the time", 100 - percent)))
            }
            ResourceLimit::Files { more } => {
                let _turn = seat.turn.lock().unwrap_or_else(PoisonError::into_inner);
                let pid = running(seat)?;
                if !self.capabilities.survives_descriptor_limit {
                    seat.process.excuse(Excuse::Resources);
                }
                // The limit applies to descriptor numbers, so it must leave `more` gaps below it.
                let limit_for = |pid| {
                    let open = descriptors(pid)?;
                    (0..)
                        .filter(|number| !open.contains(number))
                        .nth(more as usize)
                        .context("a free descriptor")
                };
                let open = descriptors(pid)?.len();
                let (limited, limit) = lower_all(&seat.process, pid, Limited::Files, limit_for)?;
                *taken = Some(limited);
                let proof = format!("pid {pid} has {open} descriptors open, and gets none from {limit} on");
                Ok(((self.clock)(), proof))
            }
            ResourceLimit::Memory { more_mb } => {
                let _turn = seat.turn.lock().unwrap_or_else(PoisonError::into_inner);
                let pid = running(seat)?;
                seat.process.excuse(Excuse::Resources);
                let has = address_space(pid)?;
                let limit_for = |pid| Ok(address_space(pid)? + (u64::from(more_mb) << 20));
                *taken = Some(lower_all(&seat.process, pid, Limited::Memory, limit_for)?.0);
                let proof =
                    format!("pid {pid} has {} MB of address space, and gets {more_mb} more", has >> 20);
                Ok(((self.clock)(), proof))
            }
        }
    }

    pub(crate) fn relieve(&self, node: NodeId) -> Proven {
        let seat = self.seat(node)?;
        let taken = seat.taken.lock().unwrap_or_else(PoisonError::into_inner).take();
        let limited = match taken.context("it is not limited")? {
            // The thread takes the node's lock, so it must end before we do.
            ActiveLimit::Time(throttle) => {
                drop(throttle);
                None
            }
            ActiveLimit::Limited { what, main, before } => Some((what, main, before)),
        };
        let _turn = seat.turn.lock().unwrap_or_else(PoisonError::into_inner);
        let applied = (self.clock)();
        if limited.is_some() {
            seat.process.withdraw(Excuse::Resources);
            if seat.process.has_failed_stop() {
                return self.start_again(node);
            }
        }
        let proof = match (seat.process.state(), limited) {
            // A node that has restarted since has its original limits.
            (NodeState::Up { pid } | NodeState::Paused { pid }, Some((what, main, before)))
                if pid == main =>
            {
                for member in seat.process.pids() {
                    // A process that was forked during the fault has inherited the lower limit.
                    let restored = set_limit(member, what, *before.get(&member).unwrap_or(&before[&main]));
                    if member == main && !seat.process.is_excused() {
                        restored?;
                    }
                }
                format!("pid {pid} has its limits as before")
            }
            (NodeState::Up { pid }, None) => format!("pid {pid}: {}", seat.process.verify_running()?),
            (state, _) => format!("the limit is lifted; {}", in_words(&state)),
        };
        Ok((applied, proof))
    }
}

/// Lowers a limit for every process of a node. Also returns the new limit of `main`.
fn lower_all(
    process: &Process,
    main: i32,
    what: Limited,
    limit_for: impl Fn(i32) -> anyhow::Result<u64>,
) -> anyhow::Result<(ActiveLimit, u64)> {
    let lower = |pid| -> anyhow::Result<_> {
        let (before, limit) = (limit_of(pid, what)?, limit_for(pid)?);
        set_limit(pid, what, Rlimit { current: Some(limit), ..before })?;
        Ok((before, limit))
    };
    let (original, limit) = lower(main).inspect_err(|_| process.withdraw(Excuse::Resources))?;
    // The other processes may exit at any time.
    let others = process.pids().into_iter().filter(|&pid| pid != main);
    let before = others.filter_map(|pid| Some((pid, lower(pid).ok()?.0))).chain([(main, original)]).collect();
    Ok((ActiveLimit::Limited { what, main, before }, limit))
}

impl Throttle {
    /// The receiver gets the evidence of the first stop.
    fn start(seat: &Seat, percent: u32) -> anyhow::Result<(Throttle, Receiver<anyhow::Result<String>>)> {
        let ((end, ended), (tell, proven)) = (mpsc::channel(), mpsc::channel());
        let (process, turn) = (Arc::clone(&seat.process), Arc::clone(&seat.turn));
        let thread = std::thread::Builder::new().name("slow a node".to_owned());
        let thread = thread.spawn(move || slow(&process, &turn, percent, &ended, &tell))?;
        Ok((Throttle { end: Some(end), thread: Some(thread) }, proven))
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        self.end.take();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn slow(
    process: &Process,
    turn: &Mutex<()>,
    percent: u32,
    ended: &Receiver<()>,
    tell: &Sender<anyhow::Result<String>>,
) {
    let runs = ROUND * percent / 100;
    let is_over = |pause| ended.recv_timeout(pause) != Err(RecvTimeoutError::Timeout);
    for round in 0u64.. {
        {
            let _turn = turn.lock().unwrap_or_else(PoisonError::into_inner);
            // A node that is paused or down needs no throttling.
            let pid = match process.state() {
                NodeState::Up { .. } => process.signal(Signal::SIGSTOP),
                state @ (NodeState::Down | NodeState::Paused { .. } | NodeState::Crashed { .. }) => {
                    Err(anyhow::anyhow!("{}", in_words(&state)))
                }
            };
            if round == 0 {
                // The receiver may be gone.
                let _ = tell.send(
                    pid.as_ref()
                        .map_err(|error| anyhow::anyhow!("{error:#}"))
                        .and_then(|_| process.verify_stopped()),
                );
            }
            let over = is_over(ROUND - runs);
            if pid.is_ok() {
                // The node may have just exited.
                let _ = process.signal(Signal::SIGCONT);
            }
            if over {
                return;
            }
        }
        if is_over(runs) {
            return;
        }
    }
}

fn running(seat: &Seat) -> anyhow::Result<i32> {
    match seat.process.state() {
        NodeState::Up { pid } => Ok(pid),
        state @ (NodeState::Down | NodeState::Paused { .. } | NodeState::Crashed { .. }) => {
            bail!("it is not running: {}", in_words(&state))
        }
    }
}

/// Returns a process's open file descriptors.
fn descriptors(pid: i32) -> anyhow::Result<BTreeSet<u64>> {
    let entries =
        std::fs::read_dir(format!("/proc/{pid}/fd")).with_context(|| format!("open files of pid {pid}"))?;
    Ok(entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect())
}

/// Returns the size of a process's address space, in bytes.
fn address_space(pid: i32) -> anyhow::Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))
        .with_context(|| format!("memory of pid {pid}"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmSize:"));
    let kb = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    Ok(kb.with_context(|| format!("cannot read the size of pid {pid}"))? << 10)
}

/// Reads a limit from `/proc`.
fn limit_of(pid: i32, what: Limited) -> anyhow::Result<Rlimit> {
    let limits = std::fs::read_to_string(format!("/proc/{pid}/limits"))
        .with_context(|| format!("limits of pid {pid}"))?;
    let line = limits.lines().find_map(|line| line.strip_prefix(what.name()));
    let mut numbers = line.with_context(|| format!("no `{}`", what.name()))?.split_whitespace();
    let mut next = || numbers.next().and_then(|word| word.parse().ok());
    Ok(Rlimit { current: next(), maximum: next() })
}

fn set_limit(pid: i32, what: Limited, limit: Rlimit) -> anyhow::Result<()> {
    let process = Pid::from_raw(pid).context("a pid")?;
    prlimit(Some(process), what.resource(), limit)
        .with_context(|| format!("set `{}` of pid {pid}", what.name()))?;
    let now = limit_of(pid, what)?.current;
    ensure!(now == limit.current, "`{}` of pid {pid} is {now:?} instead of {:?}", what.name(), limit.current);
    Ok(())
}
