//! Nodes run short of processor time, descriptors or memory, and have enough again. One that ends because it gets no memory was invited to.
//!
//! Processor time is taken by a thread of the harness that stops and continues the node. It holds the node's turn while the node is stopped,
//! so that no other action, and no look at all nodes, ever meets it half way.

use std::collections::BTreeSet;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use nix::sys::signal::Signal;
use ordeal_client::wire::NodeId;
use rustix::process::{Pid, Resource, Rlimit, prlimit};

use super::{Proven, in_words};
use crate::cluster::process::{Excuse, Process};
use crate::cluster::running::Seat;
use crate::cluster::{Cluster, NodeState, proof};
use crate::lab::limits::Strain;

/// A node that gets a part of the time is stopped once in so long.
const ROUND: Duration = Duration::from_millis(50);
/// How long a process may take to stop or to go on: a thread in the middle of a disk write stops after it.
const STOP_TIME_MAX: Duration = Duration::from_secs(2);

/// What was taken from a node.
#[derive(Debug)]
pub(crate) enum Taken {
    /// Processor time. It is given back when this is dropped.
    Time(Slowing),
    /// Descriptors or memory; this is how much it could have before.
    Limited(Limited, Rlimit),
}

/// What the kernel limits for a process.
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

/// A thread that lets a node run for a part of the time.
#[derive(Debug)]
pub(crate) struct Slowing {
    /// Never sent to: it ends the thread by being dropped.
    end: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Cluster {
    pub(crate) fn strain(&self, node: NodeId, strain: Strain) -> Proven {
        let seat = self.seat(node)?;
        let mut taken = seat.taken.lock().unwrap_or_else(PoisonError::into_inner);
        ensure!(taken.is_none(), "it is short of something already");
        // A thread that waits for its disk does not stop.
        self.hold_sync(node, None);
        match strain {
            Strain::Cpu { percent } => {
                ensure!((1..100).contains(&percent), "{percent} % is no part of the time");
                let pid = running(seat)?;
                let (slowing, proven) = Slowing::start(seat, percent)?;
                *taken = Some(Taken::Time(slowing));
                let applied = (self.clock)();
                let proof = proven.recv().context("the thread that stops it has ended")??;
                Ok((applied, format!("pid {pid}: {proof} for {} % of the time", 100 - percent)))
            }
            Strain::Files { more } => {
                let _turn = seat.turn.lock().unwrap_or_else(PoisonError::into_inner);
                let pid = running(seat)?;
                let open = descriptors(pid)?;
                // Below it are those that are open, wherever they are, and so many free ones.
                let free = (0..).filter(|number| !open.contains(number)).nth(usize::try_from(more)?);
                let limit = free.context("a free descriptor")?;
                *taken = Some(lower(pid, Limited::Files, limit)?);
                let proof =
                    format!("pid {pid} has {} descriptors open, and gets none from {limit} on", open.len());
                Ok(((self.clock)(), proof))
            }
            Strain::Memory { more_mb } => {
                let _turn = seat.turn.lock().unwrap_or_else(PoisonError::into_inner);
                let pid = running(seat)?;
                seat.process.invite(Excuse::Memory);
                let has = address_space(pid)?;
                *taken = Some(lower(pid, Limited::Memory, has + (u64::from(more_mb) << 20))?);
                let proof =
                    format!("pid {pid} has {} MB of address space, and gets {more_mb} more", has >> 20);
                Ok(((self.clock)(), proof))
            }
        }
    }

    pub(crate) fn relieve(&self, node: NodeId) -> Proven {
        let seat = self.seat(node)?;
        let taken = seat.taken.lock().unwrap_or_else(PoisonError::into_inner).take();
        let limited = match taken.context("it is short of nothing")? {
            // It waits for its turn, so it must end before we take ours.
            Taken::Time(slowing) => {
                drop(slowing);
                None
            }
            Taken::Limited(what, before) => Some((what, before)),
        };
        let _turn = seat.turn.lock().unwrap_or_else(PoisonError::into_inner);
        let applied = (self.clock)();
        if limited.is_some_and(|(what, _)| what == Limited::Memory) {
            seat.process.uninvite(Excuse::Memory);
            if seat.process.has_left() {
                return self.start_again(node);
            }
        }
        let pid = match seat.process.state() {
            NodeState::Up { pid } => pid,
            state @ (NodeState::Down | NodeState::Paused { .. } | NodeState::Crashed { .. }) => {
                if let (NodeState::Paused { pid }, Some((what, before))) = (&state, limited) {
                    set_limit(*pid, what, before)?;
                }
                return Ok((applied, format!("nothing is kept from it any more; {}", in_words(&state))));
            }
        };
        if let Some((what, before)) = limited {
            set_limit(pid, what, before)?;
            let now = limit_of(pid, what)?;
            ensure!(now == before, "pid {pid} has another limit than before: {:?}", now.current);
            return Ok((applied, format!("pid {pid} has its limits as before")));
        }
        Ok((applied, proof::goes_on(pid, STOP_TIME_MAX)?))
    }
}

/// Sets a limit, and sees to it that it is one.
fn lower(pid: i32, what: Limited, limit: u64) -> anyhow::Result<Taken> {
    let before = limit_of(pid, what)?;
    set_limit(pid, what, Rlimit { current: Some(limit), maximum: before.maximum })?;
    let now = limit_of(pid, what)?.current;
    ensure!(now == Some(limit), "{} of pid {pid} is {now:?} instead of {limit}", what.name());
    Ok(Taken::Limited(what, before))
}

impl Slowing {
    /// The second one tells once whether the node was seen to stop.
    fn start(seat: &Seat, percent: u32) -> anyhow::Result<(Slowing, Receiver<anyhow::Result<String>>)> {
        let ((end, ended), (tell, proven)) = (mpsc::channel(), mpsc::channel());
        let (process, turn) = (Arc::clone(&seat.process), Arc::clone(&seat.turn));
        let thread = std::thread::Builder::new().name("slow a node".to_owned());
        let thread = thread.spawn(move || slow(&process, &turn, percent, &ended, &tell))?;
        Ok((Slowing { end: Some(end), thread: Some(thread) }, proven))
    }
}

impl Drop for Slowing {
    fn drop(&mut self) {
        self.end.take();
        if let Some(thread) = self.thread.take() {
            // It has nothing to say.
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
            // One that is paused, or down, is slow enough.
            let pid = match process.state() {
                NodeState::Up { .. } => process.signal(Signal::SIGSTOP),
                state @ (NodeState::Down | NodeState::Paused { .. } | NodeState::Crashed { .. }) => {
                    Err(anyhow::anyhow!("{}", in_words(&state)))
                }
            };
            if round == 0 {
                // Whoever asked may have gone.
                let _ = tell.send(
                    pid.as_ref().map_err(|error| anyhow::anyhow!("{error:#}")).and_then(|&pid| stops(pid)),
                );
            }
            let over = is_over(ROUND - runs);
            if pid.is_ok() {
                // One that has just ended says no, as it should.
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

/// The proof that it stands still.
fn stops(pid: i32) -> anyhow::Result<String> {
    let (threads, all) = proof::until(
        STOP_TIME_MAX,
        || proof::threads(pid),
        |seen| seen.is_some_and(|threads| threads.stopped == threads.all),
    );
    let threads = threads.context("it has ended")?;
    ensure!(all, "{} of {} threads are in state T", threads.stopped, threads.all);
    Ok(format!("all {} threads are in state T", threads.all))
}

fn running(seat: &Seat) -> anyhow::Result<i32> {
    match seat.process.state() {
        NodeState::Up { pid } => Ok(pid),
        state @ (NodeState::Down | NodeState::Paused { .. } | NodeState::Crashed { .. }) => {
            bail!("it does not run: {}", in_words(&state))
        }
    }
}

/// The numbers of its open files and connections.
fn descriptors(pid: i32) -> anyhow::Result<BTreeSet<u64>> {
    let entries =
        std::fs::read_dir(format!("/proc/{pid}/fd")).with_context(|| format!("open files of pid {pid}"))?;
    Ok(entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect())
}

/// How much memory it has mapped, in bytes.
fn address_space(pid: i32) -> anyhow::Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))
        .with_context(|| format!("memory of pid {pid}"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmSize:"));
    let kb = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    Ok(kb.with_context(|| format!("no size of pid {pid}"))? << 10)
}

/// A limit, as the kernel tells it.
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
    Ok(())
}
