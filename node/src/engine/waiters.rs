//! Pending client requests.
//!
//! A write waits for an index **and a term**, because a different entry may eventually commit at the same
//! index. A read waits under a token.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_client::wire::{GroupId, Mark, Scan, ShardId};

use super::io::ClientKey;
use crate::raft::{Index, LogId, Term};

/// Backpressure limit on pending requests per node; further ones get `Busy`. At 10 ms per commit it allows a
/// million requests per second, more than the event loop can serve.
pub const WAITING_MAX: usize = 10_000;

/// Limit on pending requests per connection, so that one client cannot starve the others.
pub const CLIENT_WAITING_MAX: usize = 1_000;

/// A pending request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Waiter {
    pub(super) client: ClientKey,
    /// The client's id of the request.
    pub(super) request: u64,
    pub(super) awaited: Awaited,
}

/// The event that a request waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Awaited {
    /// Application of an entry.
    Entry { group: GroupId, id: LogId },
    /// Confirmation of a read.
    Read { key: Vec<u8> },
    /// Confirmation of a read of a page.
    Page(Box<Scan>),
    /// Confirmation of a read that decides whether a watcher's position is in the future.
    Position { shard: ShardId, mark: Mark },
    /// Confirmation of a read of the given or the latest configuration.
    Configuration { number: Option<u64> },
    /// Confirmation of leadership after a completed membership change.
    Members,
    /// A newer configuration.
    NewConfiguration,
    /// Changes of keys.
    Changes,
    /// The new owner of a frozen shard.
    Owner,
}

/// All pending requests of a node.
///
/// Invariants:
/// * `by_client` counts each client's tokens in `all`, and has no zero counts.
/// * `by_entry` holds exactly the tokens that wait for an entry.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    all: BTreeMap<u64, Waiter>,
    by_client: BTreeMap<ClientKey, usize>,
    by_entry: BTreeMap<(GroupId, Index, Term), u64>,
    tokens: u64,
    /// The newest token at the last call of [`Waiters::delayed_clients`].
    checked: u64,
}

impl Waiters {
    /// Whether the limits allow another request from `client`.
    pub(super) fn has_capacity(&self, client: ClientKey) -> bool {
        let of_client = self.by_client.get(&client).copied().unwrap_or(0);
        self.all.len() < WAITING_MAX && of_client < CLIENT_WAITING_MAX
    }

    /// Adds a waiter, which the limits must allow, and returns its token.
    pub(super) fn add(&mut self, waiter: Waiter) -> u64 {
        assert!(self.has_capacity(waiter.client), "capacity is checked before a request is accepted");
        self.tokens += 1;
        let token = self.tokens;
        if let Awaited::Entry { group, id } = waiter.awaited {
            let other = self.by_entry.insert((group, id.index, id.term), token);
            assert!(other.is_none(), "entry {id} of {group} was proposed once");
        }
        *self.by_client.entry(waiter.client).or_default() += 1;
        self.all.insert(token, waiter);
        token
    }

    /// Removes a waiter, unless its client has already disconnected.
    pub(super) fn take(&mut self, token: u64) -> Option<Waiter> {
        let waiter = self.all.remove(&token)?;
        let of_client = self.by_client.get_mut(&waiter.client).expect("a waiter is listed under its client");
        *of_client -= 1;
        if *of_client == 0 {
            self.by_client.remove(&waiter.client);
        }
        if let Awaited::Entry { group, id } = waiter.awaited {
            self.by_entry.remove(&(group, id.index, id.term));
        }
        Some(waiter)
    }

    /// The clients with a request that has been waiting for disks since before the last call. A write waits for those of
    /// a majority. A read waits for ours to store what is committed, which counts only if that `is_writing`.
    pub(super) fn delayed_clients(&mut self, is_writing: bool) -> BTreeSet<ClientKey> {
        let checked = std::mem::replace(&mut self.checked, self.tokens);
        let waits_for_disks = |waiter: &&Waiter| match waiter.awaited {
            Awaited::Entry { .. } => true,
            Awaited::Read { .. }
            | Awaited::Page(_)
            | Awaited::Position { .. }
            | Awaited::Configuration { .. }
            | Awaited::Members => is_writing,
            Awaited::NewConfiguration | Awaited::Changes | Awaited::Owner => false,
        };
        let old = self.all.range(..=checked).map(|(_, waiter)| waiter);
        old.filter(waits_for_disks).map(|waiter| waiter.client).collect()
    }

    /// Whether the request is still pending.
    pub(super) fn is_waiting(&self, token: u64) -> bool {
        self.all.contains_key(&token)
    }

    /// Removes the waiters of a disconnected client.
    pub(super) fn client_gone(&mut self, client: ClientKey) {
        if !self.by_client.contains_key(&client) {
            return;
        }
        // A scan per disconnect is cheaper than maintaining an index per request.
        let of_client = self.all.iter().filter(|(_, waiter)| waiter.client == client);
        for token in of_client.map(|(&token, _)| token).collect::<Vec<_>>() {
            self.take(token);
        }
    }

    /// Removes the group's first waiter at or below the applied `index`.
    pub(super) fn take_upto(&mut self, group: GroupId, index: Index) -> Option<Waiter> {
        if self.by_entry.is_empty() {
            return None; // as on every follower, for each entry
        }
        let (&(of, at, _), &token) = self.by_entry.range((group, 0, 0)..).next()?;
        if of == group && at <= index { self.take(token) } else { None }
    }

    /// Removes the waiters of earlier terms, and those of `term` unless the node leads. Their outcome is
    /// unknown.
    pub(super) fn take_outdated(&mut self, group: GroupId, term: Term, leads: bool) -> Vec<Waiter> {
        let group_watches = self.by_entry.range((group, 0, 0)..=(group, Index::MAX, Term::MAX));
        let outdated = group_watches.filter(|&(&(_, _, of), _)| of < term || (of == term && !leads));
        let chosen: Vec<u64> = outdated.map(|(_, &token)| token).collect();
        chosen.into_iter().filter_map(|token| self.take(token)).collect()
    }
}
