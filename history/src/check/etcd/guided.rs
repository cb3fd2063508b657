//! Prunes the search for a linearization.
//!
//! A transaction without a reply may have taken effect at any time after its call, or never, so each one
//! multiplies the orders to try. [`Guided`] wraps the model, and rejects the steps that the [`Facts`] rule out.

use std::hash::{Hash, Hasher};

use super::facts::Facts;
use crate::linear::Model;
use crate::models::etcd::{Etcd, Request, Response};

/// The model, without those steps of unacknowledged transactions that are useless or contradict the facts.
#[derive(Clone)]
pub(super) struct Guided<'a> {
    pub(super) state: Etcd,
    /// The same throughout a search, so equality and hashing ignore them.
    pub(super) facts: &'a Facts<'a>,
}

impl Guided<'_> {
    /// Returns the state after an unacknowledged transaction, or `None` if the search need not try it here.
    ///
    /// The transaction must create the next revision, in a way that agrees with the facts. If it changes
    /// nothing, the search may as well leave it out.
    fn step_unacknowledged(&self, txn: &Request) -> Option<Etcd> {
        // The next revision must not belong to an acknowledged transaction.
        let revision = self.state.revision.checked_add(1)?;
        if self.facts.claimed.contains_key(&revision) {
            return None;
        }

        // The branch that the guards select must be able to create it. Test that before copying the state.
        let guards_hold = txn.guards().iter().all(|guard| self.state.holds(guard));
        let actions = txn.branch(!guards_hold);
        if !self.facts.may_create(revision, actions) {
            return None;
        }

        // The branch must in fact change a key, and leave what later replies show.
        let next = self.state.step(txn, None)?;
        if next.revision != revision || !self.facts.agrees(&next, actions) {
            return None;
        }
        Some(next)
    }
}

impl Model for Guided<'_> {
    type Op = Request;
    type Ret = Response;

    fn step(&self, request: &Request, response: Option<&Response>) -> Option<Self> {
        let state = match request {
            Request::Txn { .. } if response.is_none() => self.step_unacknowledged(request)?,
            _ => self.state.step(request, response)?,
        };
        Some(Guided { state, facts: self.facts })
    }

    fn is_pure(request: &Request, response: Option<&Response>) -> bool {
        Etcd::is_pure(request, response)
    }

    fn heap_bytes(&self) -> usize {
        self.state.heap_bytes()
    }
}

impl PartialEq for Guided<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.state == other.state
    }
}

impl Eq for Guided<'_> {}

impl Hash for Guided<'_> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.state.hash(hasher);
    }
}
