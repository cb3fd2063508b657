//! Hands an [`Action`] to the part of the cluster that performs it. An effect that cannot be verified is an error.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::observe::Release;
use crate::processes::KILL_TIME_MAX;
use crate::{Action, Cluster, Evidence, NotVerified, Replacement, Unmet};

/// The time for each request of a replacement, which may have to wait for an election.
const REPLACEMENT_TIME_MAX: Duration = Duration::from_secs(10);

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
        let asked_ns = self.now_ns();
        let _calm = self.stalls().calm_for(action);
        // These faults are verified inside a node that runs.
        if let Action::SetClocks { node, .. }
        | Action::ResetClocks { node }
        | Action::Limit { node, .. }
        | Action::ClearDiskFault { node } = action
        {
            self.hub().release(*node, Release::Proceed);
        }
        match self.dispatch(action, asked_ns) {
            Err(error) if !error.is::<Unmet>() && self.has_lost_victim(action) => {
                Err(error.context(Unmet("the node has exited over an earlier fault")))
            }
            result => result,
        }
    }

    /// Returns the actions that clear all remaining clock and resource faults.
    #[must_use]
    pub fn remedies(&self) -> Vec<Action> {
        let mut remedies = Vec::new();
        for node in self.all_nodes() {
            if self.limits().is_limited(node) {
                remedies.push(Action::ClearLimit { node });
            }
            if self.clocks().is_faulty(node) {
                remedies.push(Action::ResetClocks { node });
            }
        }
        remedies
    }

    fn dispatch(&self, action: &Action, asked_ns: u64) -> anyhow::Result<Evidence> {
        let processes = self.processes();
        let supervisor = self.supervisor();
        let membership = self.membership();
        let is_replaced = || !self.system().capabilities().admits_spares;
        let replacement = |node| Replacement { cluster: self, node, limit: REPLACEMENT_TIME_MAX };
        let is_start = matches!(action, Action::Start { .. } | Action::StartAll { .. });
        let (applied_ns, proof) = match action {
            _ if !is_start && let Some(attached) = self.attached() => attached.perform(action, processes),
            Action::Kill { node } => processes.with_lock(*node, |process| processes.kill(process)),
            Action::Pause { node } => processes.with_lock(*node, |process| processes.pause(process)),
            Action::Resume { node } => processes.with_lock(*node, |process| processes.resume(process)),
            Action::LosePower { nodes, loss } => {
                return processes.lose_power(nodes, loss, asked_ns, |node| self.guests().kill(node));
            }
            Action::Start { node } => supervisor.start(*node),
            Action::StartAll { nodes } => supervisor.start_all(nodes),
            Action::DiskFault { node, fault } => {
                processes.with_lock(*node, |process| self.disks().inject(process, *fault))
            }
            Action::ClearDiskFault { node } => {
                processes.with_lock(*node, |process| match self.disks().clear(process)? {
                    Some(verified) => Ok(verified),
                    None => supervisor.restart(process),
                })
            }
            Action::Damage { node, corruption, seed } => {
                processes.with_lock(*node, |process| self.files().damage(process, *corruption, *seed))
            }
            Action::StartDamaged { node } => {
                processes.with_lock(*node, |process| self.files().start_damaged(process))
            }
            Action::SetClocks { node, fault } => {
                processes.with_lock(*node, |process| self.clocks().set(process, *fault))
            }
            Action::ResetClocks { node } => {
                processes.with_lock(*node, |process| self.clocks().reset(process))
            }
            // These lock the node themselves.
            Action::Limit { node, limit } => self.limits().set(*node, *limit),
            Action::ClearLimit { node } => self.limits().clear(*node, supervisor),
            Action::Cut { links } => self.network().cut(links),
            Action::Heal => self.network().cut(&BTreeSet::new()),
            Action::Impair { links, impairment, seed } => {
                self.network().set_impairment(links, impairment, *seed)
            }
            Action::Add { node } if is_replaced() => {
                replacement(*node).finish().map(|proof| (self.now_ns(), proof))
            }
            Action::Remove { node } if is_replaced() => {
                replacement(*node).remove().map_err(anyhow::Error::msg)?;
                Ok((self.now_ns(), "the others no longer count it".to_owned()))
            }
            Action::Add { node } => membership.add(*node),
            Action::Remove { node } => membership.remove(*node),
            Action::Transfer { group, to } => membership.transfer(*group, *to),
            Action::MoveShard { shard, steps } => membership.move_shard(*shard, *steps),
            Action::Settle { shard } => {
                membership.reconfigure(|admin, contact| admin.settle(contact, *shard))
            }
            Action::Leave { group } => membership.reconfigure(|admin, contact| admin.leave(contact, *group)),
            Action::Join { group } => membership.reconfigure(|admin, contact| admin.join(contact, *group)),
        }?;
        Ok(Evidence { asked_ns, applied_ns, verified_ns: self.now_ns(), proof, unsynced: Vec::new() })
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
        self.processes()
            .get(*node)
            .is_ok_and(|process| process.is_exit_allowed() && process.wait_for_end(KILL_TIME_MAX).is_some())
    }
}
