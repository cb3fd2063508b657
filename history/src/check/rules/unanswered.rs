//! Finds the final reads that never succeeded.
//!
//! A failed read counts only if no other attempt makes up for it. Often only a reply names its node, so a failure
//! without a node is made up for by any final read of its object.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::Witness;
use crate::formats::Form;

/// The final reads of a history, by the key of their object.
#[derive(Default)]
pub(super) struct Unanswered(BTreeMap<Option<String>, Attempts>);

#[derive(Default)]
struct Attempts {
    /// The first failure on each node.
    failures: BTreeMap<Option<Rc<str>>, Witness>,
    /// The nodes that have answered.
    nodes: BTreeSet<Rc<str>>,
    /// The clients that got an answer which names no node.
    clients: BTreeSet<u32>,
}

impl Unanswered {
    /// Takes a final read when it completes.
    pub(super) fn add(&mut self, key: Option<&Form>, read: &Witness, is_ok: bool) {
        let attempts = self.0.entry(key.map(Form::to_value)).or_default();
        match (is_ok, &read.node) {
            (true, Some(node)) => _ = attempts.nodes.insert(Rc::clone(node)),
            (true, None) => _ = attempts.clients.insert(read.client),
            (false, node) => _ = attempts.failures.entry(node.clone()).or_insert_with(|| read.clone()),
        }
    }

    /// Returns one failed read for each node that has left an object unread.
    pub(super) fn reads(&self) -> impl Iterator<Item = &Witness> {
        let mut by_node = BTreeMap::new();
        for attempts in self.0.values() {
            for failure in attempts.failures.values().filter(|failure| !attempts.make_up_for(failure)) {
                by_node.entry(&failure.node).or_insert(failure);
            }
        }
        by_node.into_values()
    }
}

impl Attempts {
    fn make_up_for(&self, failure: &Witness) -> bool {
        match &failure.node {
            Some(node) => self.nodes.contains(node) || self.clients.contains(&failure.client),
            None => !self.nodes.is_empty() || !self.clients.is_empty(),
        }
    }
}
