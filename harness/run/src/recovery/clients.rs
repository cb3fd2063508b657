//! The abilities that only the workload's own operations can show.
//!
//! A user's workload may run out of operations that can succeed, so any answer to it will do.

use std::time::Instant;

use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_workload::progress::{Class, Failing, Progress};

use super::Check;
use super::abilities::{Abilities, Ability};

/// The abilities that the workload requires of the nodes.
#[derive(Default)]
pub(super) struct Duties {
    pub(super) abilities: Abilities,
    /// The nodes that perform a class whoever leads, because all that answer clients do.
    classes: Vec<(NodeId, Class)>,
}

impl Check<'_> {
    /// Derives the duties from the operations before the first fault.
    pub(super) fn duties(&self, progress: &Progress) -> Duties {
        let mut duties = Duties::default();
        let first_fault = self.first_fault();
        // With several groups, a node may rightly end up leading none.
        let is_detailed = self.run.workloads[0].builtin().is_some() && self.run.spec.settings().groups == 1;
        for role in self.cluster.roles() {
            let [readers, writers] =
                Class::ALL.map(|class| progress.performers(&role.nodes, class, first_fault));
            if is_detailed || self.needs_clients() {
                duties.require(
                    Ability::Serves,
                    if readers.len() >= writers.len() { &readers } else { &writers },
                );
            }
            if !is_detailed {
                continue;
            }
            duties.require(Ability::TakesWrites, &writers);
            let answering = role.nodes.iter().filter(|&&node| progress.last_answer(node).is_some()).count();
            for (class, nodes) in Class::ALL.into_iter().zip([readers, writers]) {
                if nodes.len() < answering.max(2).min(role.nodes.len()) {
                    continue;
                }
                duties.classes.extend(nodes.iter().map(|&node| (node, class)));
                duties.require(Ability::PerformsEachKind, &nodes);
                if class == Class::Reads {
                    duties.require(Ability::ServesOldKeys, &nodes);
                }
            }
        }
        duties
    }

    /// Returns whether a node must take writes whoever leads.
    pub(crate) fn owes_writes(&self, node: NodeId) -> bool {
        self.duties.classes.contains(&(node, Class::Writes))
    }

    /// Notes what the clients have seen of `nodes` since the check began.
    pub(super) fn ask_clients(&mut self, nodes: &[NodeId]) {
        let Some(clients) = self.clients else { return };
        let progress = clients.progress.locked();
        for &node in nodes {
            let serves = progress.last_answer(node) >= Some(self.since);
            let spares_reads = self.spares_reads(&progress, node);
            for (ability, is_shown) in [
                (Ability::Serves, serves),
                (Ability::TakesWrites, progress.has_written(Some(node), self.since)),
                (Ability::ServesOldKeys, serves && (spares_reads || progress.unread_key(node).is_none())),
            ] {
                if is_shown {
                    self.survey.show(ability, node);
                }
            }
            if serves && self.owed_kind(&progress, node).is_none() {
                self.survey.show(Ability::PerformsEachKind, node);
            }
        }
    }

    /// Returns what the clients can say about an ability that a node lacks: its subject, if any, and the last error.
    pub(super) fn evidence(&self, node: NodeId, ability: Ability) -> (Option<String>, String) {
        let Some(clients) = self.clients else { return (None, String::new()) };
        let progress = clients.progress.locked();
        let error = |class| progress.last_error(node, class).unwrap_or_default().to_owned();
        match (ability, self.owed_kind(&progress, node)) {
            (Ability::TakesWrites, _) => (None, error(Class::Writes)),
            (Ability::ServesOldKeys, _) => {
                (progress.unread_key(node).map(str::to_owned), error(Class::Reads))
            }
            (Ability::PerformsEachKind, Some(failing)) => (Some(failing.name), failing.last_error),
            _ => (None, String::new()),
        }
    }

    /// After an election, reads may hang for seconds. The next fault does not wait for those of a node that has caught up.
    fn spares_reads(&self, progress: &Progress, node: NodeId) -> bool {
        self.has_faults_ahead
            && self.survey.shown.has(Ability::Applies, node)
            && progress.has_only_slow_reads(node, self.since, Instant::now())
    }

    fn owed_kind(&self, progress: &Progress, node: NodeId) -> Option<Failing> {
        let is_due = |class| class == Class::Writes || !self.spares_reads(progress, node);
        let mut classes = self.duties.classes.iter().filter(|&&(own, class)| own == node && is_due(class));
        classes.find_map(|&(_, class)| progress.owed_kind(node, class, self.since, Instant::now()))
    }
}

impl Duties {
    fn require(&mut self, ability: Ability, nodes: &[NodeId]) {
        for &node in nodes {
            self.abilities.add(ability, node);
        }
    }
}
