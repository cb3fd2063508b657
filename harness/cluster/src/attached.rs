//! The nodes of a cluster that was already running. The deployment carries out each action, and this keeps their states.
//!
//! Such a node has no process here, so a signal of the harness reaches nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use anyhow::{bail, ensure};
use ordeal_system::running::{NodeAction, RunningSystem, Sighting};

use crate::environment::Environment;
use crate::process::Process;
use crate::{Action, NodeState, Processes, Verification, describe_state};

/// A pid tells one start of a node from the next. These are above any that Linux gives out.
static NEXT_PID: AtomicI32 = AtomicI32::new(1 << 30);

pub(crate) struct Attached<'a> {
    env: &'a Environment,
    system: &'a RunningSystem,
}

impl<'a> Attached<'a> {
    pub(crate) fn of(env: &'a Environment) -> Option<Attached<'a>> {
        Some(Attached { env, system: env.system.running()? })
    }

    /// Takes all nodes as running, and begins to follow them.
    pub(crate) fn boot(&self, processes: &Processes) -> anyhow::Result<()> {
        let nodes = processes.all();
        for process in nodes.values() {
            process.note_start(NEXT_PID.fetch_add(1, Ordering::Relaxed));
        }
        // The deployment belongs to the system, which each process holds.
        let nodes = Vec::from_iter(nodes.values().map(Arc::downgrade));
        // One that sees exits also knows whether a fault excuses them.
        let matches_patterns = !self.system.deployment().sees_everything();
        let observer = move |node, sighting: Sighting<'_>| {
            let Some(process) = nodes.iter().filter_map(|it| it.upgrade()).find(|it| it.node() == node)
            else {
                return;
            };
            match sighting {
                Sighting::Line(line) if matches_patterns => process.take_line(line),
                Sighting::Line(line) => process.store_line(line),
                Sighting::Crash(cause) => process.note_crash(cause),
            }
        };
        self.system.attach(&self.env.dir, Arc::new(observer))
    }

    /// Performs any action but a start, which is the supervisor's.
    pub(crate) fn perform(&self, action: &Action, processes: &Processes) -> Verification {
        let on_node = |node, action| processes.with_lock(node, |process| self.act(process, action));
        let proof = match action {
            Action::Kill { node } => return on_node(*node, NodeAction::Kill),
            Action::Pause { node } => return on_node(*node, NodeAction::Pause),
            Action::Resume { node } => return on_node(*node, NodeAction::Resume),
            Action::Cut { links } => self.system.cut(links)?,
            Action::Heal => self.system.cut(&Default::default())?,
            Action::Impair { impairment, .. } if impairment.is_none() => {
                "the run has impaired no link".to_owned()
            }
            _ => bail!("a running cluster takes only kills, pauses and partitions"),
        };
        Ok((self.env.now_ns(), proof))
    }

    /// The caller holds the node's action lock.
    pub(crate) fn act(&self, process: &Process, action: NodeAction) -> Verification {
        let state = process.state();
        let is_possible = match state {
            NodeState::Up { .. } => matches!(action, NodeAction::Kill | NodeAction::Pause),
            NodeState::Paused { .. } => matches!(action, NodeAction::Kill | NodeAction::Resume),
            NodeState::Down | NodeState::Crashed { .. } => action == NodeAction::Start,
        };
        ensure!(is_possible, "{}", describe_state(&state));
        // The moment of the effect is not known, so a fault counts from its command to the proof of its end.
        let asked_ns = self.env.now_ns();
        let proof = self.system.act(process.node(), action)?;
        match action {
            NodeAction::Kill => process.note_kill(),
            NodeAction::Start => process.note_start(NEXT_PID.fetch_add(1, Ordering::Relaxed)),
            NodeAction::Pause | NodeAction::Resume => process.set_paused(action == NodeAction::Pause),
        }
        let is_fault = matches!(action, NodeAction::Kill | NodeAction::Pause);
        Ok((if is_fault { asked_ns } else { self.env.now_ns() }, proof))
    }
}
