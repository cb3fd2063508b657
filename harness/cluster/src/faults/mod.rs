//! Performs an [`Action`] and verifies its effect. An effect that cannot be verified is an error.

pub(super) mod clock;
pub(super) mod corruption;
pub(super) mod disk;
pub(super) mod files;
pub(super) mod limits;
pub(super) mod membership;
mod packets;
mod parts;
pub(super) mod power;
pub(super) mod stop;

use std::collections::BTreeSet;
use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use nix::sys::signal::Signal;
use ordeal_base::node_id::NodeId;
use ordeal_base::threads::Lock;
use ordeal_lab::{Impairment, Link, PROBE_TIMEOUT, all_links};

use super::failed_start::FailedStart;
use super::process::describe;
use super::running::KILL_TIME_MAX;
use super::{Action, Cluster, Evidence, NodeState, NotVerified, Unmet, describe_state, format_links, proof};
use crate::observe::Release;

/// The time at which an action was applied, and the evidence.
pub(super) type Verification = anyhow::Result<(u64, String)>;

impl Cluster {
    /// Performs an action and verifies its effect. Actions on different nodes may overlap.
    ///
    /// # Errors
    /// If the action was refused or had no observable effect.
    pub fn act(&self, action: &Action) -> Result<Evidence, NotVerified> {
        self.try_act(action).map_err(|error| NotVerified::from_error(action, &error))
    }

    /// Like [`Cluster::act`], but an error keeps its type.
    pub fn try_act(&self, action: &Action) -> anyhow::Result<Evidence> {
        let asked_ns = (self.clock)();
        let _calm = self.calm_for(action);
        // These faults are verified inside a node that runs.
        if let Action::SetClocks { node, .. }
        | Action::ResetClocks { node }
        | Action::Limit { node, .. }
        | Action::ClearDiskFault { node } = action
        {
            self.hub.release(*node, Release::Proceed);
        }
        let verification = match action {
            Action::Kill { node } => self.with_node_lock(*node, Self::kill),
            Action::Start { node } => self.with_node_lock(*node, Self::start_again),
            Action::Pause { node } => self.with_node_lock(*node, Self::pause),
            Action::Resume { node } => self.with_node_lock(*node, Self::resume),
            Action::LosePower { nodes, loss } => self.lose_power(nodes, loss),
            Action::StartAll { nodes } => self.start_all(nodes),
            Action::DiskFault { node, fault } => {
                self.with_node_lock(*node, |this, node| this.inject_disk_fault(node, *fault))
            }
            Action::ClearDiskFault { node } => self.with_node_lock(*node, Self::clear_disk_fault),
            Action::Damage { node, corruption, seed } => {
                self.with_node_lock(*node, |this, node| this.damage(node, *corruption, *seed))
            }
            Action::StartDamaged { node } => self.with_node_lock(*node, Self::start_damaged),
            Action::SetClocks { node, fault: clock_fault } => {
                self.with_node_lock(*node, |this, node| this.set_clocks(node, *clock_fault))
            }
            Action::ResetClocks { node } => self.with_node_lock(*node, Self::reset_clocks),
            // These lock the node themselves.
            Action::Limit { node, limit } => self.set_resource_limit(*node, *limit),
            Action::ClearLimit { node } => self.clear_resource_limit(*node),
            Action::Cut { links } => self.cut(links),
            Action::Heal => self.cut(&BTreeSet::new()),
            Action::Impair { links, impairment, seed } => self.set_impairment(links, impairment, *seed),
            Action::Add { node } => self.add(*node),
            Action::Remove { node } => self.remove(*node),
            Action::Transfer { group, to } => self.transfer(*group, *to),
            Action::MoveShard { shard, steps } => self.move_shard(*shard, *steps),
            Action::Settle { shard } => self.reconfigure(|admin, contact| admin.settle(contact, *shard)),
            Action::Leave { group } => self.reconfigure(|admin, contact| admin.leave(contact, *group)),
            Action::Join { group } => self.reconfigure(|admin, contact| admin.join(contact, *group)),
        };
        match verification {
            Ok((applied_ns, proof)) => {
                Ok(Evidence { asked_ns, applied_ns, verified_ns: (self.clock)(), proof })
            }
            Err(error) if !error.is::<Unmet>() && self.has_lost_victim(action) => {
                Err(error.context(Unmet("the node has exited over an earlier fault")))
            }
            Err(error) => Err(error),
        }
    }

    /// Returns whether the node that a fault aims at has exited because of another fault.
    fn has_lost_victim(&self, action: &Action) -> bool {
        let (Action::Kill { node }
        | Action::Pause { node }
        | Action::DiskFault { node, .. }
        | Action::Damage { node, .. }
        | Action::SetClocks { node, .. }
        | Action::Limit { node, .. }) = action
        else {
            return false;
        };
        self.slots.get(node).is_some_and(|slot| {
            slot.process.is_exit_allowed() && slot.process.wait_for_end(KILL_TIME_MAX).is_some()
        })
    }

    pub(super) fn with_node_lock(
        &self,
        node: NodeId,
        work: impl FnOnce(&Self, NodeId) -> Verification,
    ) -> Verification {
        let slot = self.slot(node)?;
        let _guard = slot.action_lock.locked();
        work(self, node)
    }

    pub(super) fn kill(&self, node: NodeId) -> Verification {
        let process = &self.slot(node)?.process;
        let pid = match process.state() {
            NodeState::Up { pid } | NodeState::Paused { pid } => pid,
            NodeState::Down => bail!("it is down"),
            NodeState::Crashed { how: cause, .. } => bail!("it has crashed before: {cause}"),
        };
        process.end(Signal::SIGKILL, Duration::ZERO);
        // A thread cannot die while its call is held.
        self.hub.release(node, Release::Abort);
        let status = process.wait_for_end(KILL_TIME_MAX);
        let applied = (self.clock)();
        let status = status.with_context(|| format!("pid {pid} did not end within {KILL_TIME_MAX:?}"))?;
        ensure!(
            status.signal() == Some(Signal::SIGKILL as i32),
            "pid {pid} had already exited: {}",
            describe(status)
        );
        ensure!(proof::is_gone(pid), "pid {pid} is still in /proc");
        Ok((applied, format!("pid {pid} is gone (signal 9)")))
    }

    pub(super) fn start_again(&self, node: NodeId) -> Verification {
        let process = &self.slot(node)?.process;
        if self.lost().contains(&node) {
            return Ok(((self.clock)(), format!("{node} has failed, and stays down")));
        }
        let proof = match self.lifecycle().restart(self, node) {
            Err(error) if process.is_corrupted() && error.is::<FailedStart>() => {
                "it refuses to start on its corrupted files".to_owned()
            }
            Ok(_) if self.hub.is_start_struck() => "it was still starting when a trigger fired".to_owned(),
            proof => proof?,
        };
        Ok(((self.clock)(), proof))
    }

    fn pause(&self, node: NodeId) -> Verification {
        let process = &self.slot(node)?.process;
        process.running_pid()?;
        let pid = process.signal(Signal::SIGSTOP)?;
        // A thread that is blocked on a held sync cannot stop.
        self.hold_sync(node, None);
        self.hub.release(node, Release::Proceed);
        let applied = (self.clock)();
        // Do not leave the node half stopped.
        let proof = process.verify_stopped().inspect_err(|_| _ = process.signal(Signal::SIGCONT))?;
        process.set_paused(true);
        Ok((applied, format!("pid {pid}: {proof}")))
    }

    fn resume(&self, node: NodeId) -> Verification {
        let process = &self.slot(node)?.process;
        let state = process.state();
        ensure!(matches!(state, NodeState::Paused { .. }), "it is not paused: {}", describe_state(&state));
        let pid = process.signal(Signal::SIGCONT)?;
        let applied = (self.clock)();
        let proof = format!("pid {pid}: {}", process.verify_running()?);
        process.set_paused(false);
        Ok((applied, proof))
    }

    fn cut(&self, links: &BTreeSet<Link>) -> Verification {
        let _guard = self.network.locked();
        self.lab.cut(links)?;
        let applied = (self.clock)();
        let arrived = self.lab.survey(links, PROBE_TIMEOUT)?;
        let all = all_links(&self.all_nodes());
        let leaking = links & &arrived;
        ensure!(leaking.is_empty(), "cut, but probes still arrive: {}", format_links(&leaking));
        let others = &all - links;
        let silent = &others - &arrived;
        ensure!(silent.is_empty(), "not cut, but no probe arrives: {}", format_links(&silent));
        let (cut, open) = (links.len(), others.len());
        let proof = match (cut, open) {
            (0, 0) => "a single node has no links".to_owned(),
            (0, _) => format!("all {open} links answer"),
            (_, 0) => format!("all {cut} links are cut and silent"),
            _ => format!("{cut} of {cut} cut links are silent, {open} of {open} others answer"),
        };
        let heal = self.lab.heal_evidence().map(|heal| format!("; {heal}"));
        Ok((applied, proof + &heal.unwrap_or_default()))
    }

    fn set_impairment(&self, links: &BTreeSet<Link>, impairment: &Impairment, seed: u64) -> Verification {
        let _guard = self.network.locked();
        let result = self.lab.impair_alike(links, impairment, seed);
        let applied = (self.clock)();
        let verification = result.and_then(|()| self.lab.prove_impairment(links, impairment));
        if let Err(refused) = &verification {
            // Roll back an impairment that could not be verified.
            let undone = self.lab.impair_alike(&BTreeSet::new(), &Impairment::default(), seed);
            undone.with_context(|| format!("{refused:#}; and it cannot be undone"))?;
        }
        Ok((applied, verification?))
    }
}
