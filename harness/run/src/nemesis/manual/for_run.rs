//! The faults of a run that tests a local cluster. They share the injector with those that are given by hand, so neither
//! side ends a fault of the other by accident, and each sees what the other does.

use std::collections::BTreeSet;

use anyhow::bail;
use ordeal_base::threads::Lock;
use ordeal_cluster::{Action, NodeState};
use ordeal_lab::Link;
use ordeal_plan::{Fault, FaultKind, Victims};
use ordeal_system::running::NoEffect;
use serde::{Deserialize, Serialize};

use super::{ManualFault, ManualFaults};

/// A fault of the cluster, on the cluster's clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownFault {
    pub number: usize,
    pub kind: FaultKind,
    pub name: String,
    pub links: BTreeSet<Link>,
    pub is_of_run: bool,
    pub began_ms: u64,
    pub ended_ms: Option<u64>,
}

impl ManualFaults<'_> {
    /// Carries out an action of a run. A user may have been faster, with the fault or with its end.
    pub fn act_for_run(&mut self, action: &Action) -> anyhow::Result<()> {
        self.is_for_run = true;
        let result = self.try_for_run(action);
        self.is_for_run = false;
        result
    }

    pub fn has_faults_of_run(&self) -> bool {
        self.active().any(|record| record.is_of_run)
    }

    /// Ends either the faults of a run, or all others. Nodes that no fault keeps down then start.
    pub fn end_faults(&mut self, of_run: bool) -> anyhow::Result<()> {
        // Held packets would block the verification of the links.
        let packets =
            self.active_where(|record| record.is_of_run == of_run && record.kind() == FaultKind::Packets);
        let released = self.end_all(packets);
        let had_partition = !self.active_of_kind(FaultKind::Partition).is_empty();
        self.end_all(self.active_where(|record| record.is_of_run == of_run))?;
        for node in self.cluster.nodes().to_vec() {
            if self.is_down(node) && !self.active().any(|record| record.nodes().contains(&node)) {
                self.start(&[node])?;
            }
        }
        if had_partition { Ok(()) } else { released }
    }

    /// Returns the faults that are active, or have ended at or after a time.
    pub fn known_since(&self, since_ms: u64) -> Vec<KnownFault> {
        let verified = self.injector.log.events.verified.locked();
        let mut known = Vec::new();
        for (&number, record) in &self.records {
            let ended_ms = if record.is_active { None } else { record.until_ms };
            if ended_ms.is_some_and(|ended_ms| ended_ms < since_ms) {
                continue;
            }
            let mut links = BTreeSet::new();
            if record.kind() == FaultKind::Partition
                && let Some(fault) = verified.iter().rfind(|it| it.number == number)
            {
                links.clone_from(&fault.links);
            }
            let (kind, name) = (record.kind(), record.label.clone());
            known.push(KnownFault {
                number,
                kind,
                name,
                links,
                is_of_run: record.is_of_run,
                began_ms: record.at_ms,
                ended_ms,
            });
        }
        known
    }

    fn try_for_run(&mut self, action: &Action) -> anyhow::Result<()> {
        let state = action.nodes().first().map(|&node| self.cluster.processes().state(node));
        let victims = Victims::Nodes(action.nodes());
        let fault = match (action, state) {
            (Action::Kill { .. }, Some(NodeState::Up { .. } | NodeState::Paused { .. })) => {
                Fault::kill(victims)
            }
            (Action::Pause { .. }, Some(NodeState::Up { .. })) => Fault::pause(victims),
            (Action::Kill { .. } | Action::Pause { .. }, _) => {
                bail!(NoEffect(format!("{victims} is not running")))
            }
            (Action::Start { node }, _) if self.is_down(*node) => return self.start(&[*node]),
            (Action::Resume { node }, Some(NodeState::Paused { .. })) => return self.resume(&[*node]),
            (Action::Start { .. } | Action::Resume { .. }, _) => {
                self.evidence.push(format!("{action}: that has been done by hand"));
                return Ok(());
            }
            (Action::Cut { links }, _) if !links.is_empty() => {
                return self.partition(&action.to_string(), links.clone());
            }
            (Action::Cut { .. }, _) => return self.end_all(self.own_partitions()),
            _ => bail!("a run cannot ask for `{action}`"),
        };
        self.inject(&ManualFault { fault, for_ms: None })
    }
}
