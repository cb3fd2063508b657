//! Kills or stops one process of a node, while the others carry on.

use std::collections::BTreeSet;
use std::process::Child;
use std::sync::Arc;

use anyhow::{Context, ensure};
use nix::sys::signal::Signal;
use ordeal_base::threads::Lock;

use super::{END_TIME_MAX, Process};
use crate::proof::Threads;
use crate::tree::send;
use crate::{NodeState, proof};

/// The one process that a fault has halted.
pub(super) struct Halted {
    index: usize,
    /// It and its descendants.
    pids: BTreeSet<i32>,
    is_killed: bool,
}

impl Process {
    pub(crate) fn root_count(&self) -> usize {
        self.life.locked().current.roots.len()
    }

    /// Sends SIGKILL or SIGSTOP to the process at `index` and its descendants, and returns the evidence.
    pub(crate) fn halt_one(&self, index: usize, signal: Signal) -> anyhow::Result<String> {
        let (mut life, is_killed) = (self.life.locked(), signal == Signal::SIGKILL);
        ensure!(
            matches!(life.state, NodeState::Up { .. }) && life.current.halted.is_none(),
            "it is not running"
        );
        let (root, tree) =
            life.current.roots.get(index).copied().zip(self.tree.as_ref()).context("no such process")?;
        // Stopping them first keeps them from forking, and from reacting to each other's death.
        let pids = tree.signal_family(root, Signal::SIGSTOP);
        self.interrupt_tracer();
        if is_killed {
            send(&pids, signal);
            life.current.ignored_exits.insert(root);
        }
        life.current.halted = Some(Halted { index, pids: pids.clone(), is_killed });
        drop(life);
        self.await_tracer();
        let is_done = |threads: &Option<Threads>| threads.is_none_or(|it| !is_killed && it.are_paused());
        let (_, has_obeyed) = proof::until(END_TIME_MAX, || proof::threads(pids.iter().copied()), is_done);
        ensure!(has_obeyed, "pid {root} did not obey {signal}");
        Ok(format!(
            "pid {root} and its {} descendants {}",
            pids.len() - 1,
            if is_killed { "are gone" } else { "are in state T" }
        ))
    }

    /// Continues the halted process, or replaces it by the result of `spawn`.
    pub(crate) fn restore_one(
        self: &Arc<Self>,
        spawn: impl FnOnce(usize) -> anyhow::Result<Child>,
    ) -> anyhow::Result<()> {
        let mut life = self.life.locked();
        let Some((halted, watchers)) = life.current.halted.take().zip(life.current.watchers.clone()) else {
            return Ok(());
        };
        if !halted.is_killed {
            send(&halted.pids, Signal::SIGCONT);
            return Ok(());
        }
        let mut child = spawn(halted.index)?;
        let pid = child.id().cast_signed();
        let _ = self.log.locked().note(&format!(
            "process {} of {} starts as pid {pid}",
            halted.index + 1,
            self.node
        ));
        let watched = self.watch(&mut child, &watchers);
        let _ = std::mem::replace(&mut life.current.children[halted.index], child).wait();
        life.current.roots[halted.index] = pid;
        life.state = NodeState::Up { pid: life.current.roots[0] };
        watched
    }
}
