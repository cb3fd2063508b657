//! Invariants checked incrementally after every turn, from outside the engines (Figure 3):
//!
//! * Election Safety: a term has at most one leader.
//! * Leader Append-Only: a leader never truncates its log.
//! * Log Matching: an id determines an entry's payload and predecessor on every disk.
//! * Leader Completeness: a leader has all entries committed in earlier terms.
//! * State Machine Safety: replicas agree on the entry and the state at each index.
//!
//! In addition, committed entries are durable on a majority, and term, commit index and applied index never
//! decrease.

use std::collections::BTreeMap;
use std::sync::Arc;

use ordeal_client::wire::{GroupId, NodeId};
use ordeal_node::engine::{Batch, Engine};
use ordeal_node::kv::digest;
use ordeal_node::raft::{Entry, Index, LogId, Membership, Payload, Role, Status, Term};

use crate::disk::Disk;
use crate::node::Node;
use crate::packet::NODES_MAX;
use crate::plan::Plan;
use crate::shards::Owners;

/// The history that the invariants are checked against.
#[derive(Debug)]
pub struct Checks {
    groups: Vec<(GroupId, GroupHistory)>,
    pub owners: Owners,
    /// The number of shards, or 0 if shards never migrate.
    moving: u64,
    /// The number of digest comparisons between different nodes, to detect a vacuous check.
    pub compared: u64,
    /// Terms that had a leader.
    pub elections: u64,
}

/// The history of one group.
#[derive(Debug, Default)]
struct GroupHistory {
    leaders: BTreeMap<Term, NodeId>,
    /// By index: every entry that any disk has held there.
    written: Vec<Vec<Written>>,
    /// By index: the entry that a member reported as committed.
    committed: Vec<Option<LogId>>,
    /// The last committed entry.
    newest: LogId,
    /// By index: the state digest after that entry, and the first node that reached it.
    digests: Vec<Option<(u64, NodeId)>>,
    /// By node id: the member's status at its last change since it started.
    members: [Option<Status>; NODES_MAX],
    /// By node id: the member's configuration at that time.
    memberships: [Option<Arc<Membership>>; NODES_MAX],
}

/// The contents that an entry's id must determine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Written {
    term: Term,
    /// Term of the entry before it.
    previous: Term,
    payload: u32,
}

impl Checks {
    pub fn new(plan: &Plan) -> Self {
        Checks {
            groups: plan.group_ids().map(|group| (group, GroupHistory::default())).collect(),
            owners: Owners::default(),
            moving: if plan.reshape_ms > 0 { plan.shards } else { 0 },
            compared: 0,
            elections: 0,
        }
    }

    /// Records a node's start. Its commit index resets, and so may a term that was not durable, because the
    /// node has promised nothing in that term.
    pub fn started(&mut self, id: NodeId) {
        for (_, history) in &mut self.groups {
            history.members[id.0 as usize] = None;
        }
    }

    /// A member's term at its last turn, if it has taken one since it started.
    pub fn last_term(&self, id: NodeId, group: GroupId) -> Option<Term> {
        let (_, history) = self.groups.iter().find(|(of, _)| *of == group)?;
        history.members[id.0 as usize].map(|status| status.term)
    }

    /// Checks a batch that a node is about to write.
    pub fn before_write(&mut self, id: NodeId, engine: &Engine, disk: &Disk, batch: &Batch) {
        for (group, persist) in &batch.groups {
            let (_, history) =
                self.groups.iter_mut().find(|(of, _)| of == group).expect("a group of the plan");
            if let (Some(from), Some(before)) = (persist.truncate_from, &history.members[id.0 as usize]) {
                let now = engine.member(*group).expect("a group of the plan");
                let leads = |status: &Status| status.role == Role::Leader && status.term == now.term;
                assert!(
                    !leads(before) || !leads(&now),
                    "leader append-only: {id} truncates {group} at {from}"
                );
            }
            for entry in &persist.repairs {
                let index = entry.id.index - 1;
                let previous = if index == 0 { Some(0) } else { disk.term_at(*group, index) };
                if let Some(previous) = previous {
                    history.written(id, *group, entry, previous);
                }
            }
            let Some(first) = persist.entries.first() else { continue };
            let replaced = persist.snapshot.as_ref().map(|snapshot| snapshot.last);
            let index = first.id.index - 1;
            let mut previous = match replaced.filter(|last| last.index == index) {
                Some(last) => Some(last.term),
                None if index == 0 => Some(0),
                None => disk.term_at(*group, index),
            };
            for entry in &persist.entries {
                history.written(id, *group, entry, previous.unwrap_or(entry.id.term));
                previous = Some(entry.id.term);
            }
        }
    }

    /// Checks the invariants for a node that has just taken a turn.
    pub fn after_turn(&mut self, id: NodeId, nodes: &[Node]) {
        let engine = nodes[id.0 as usize].engine.as_ref().expect("it took a turn");
        for (group, history) in &mut self.groups {
            let group = *group;
            let known = &mut history.members[id.0 as usize];
            let brief_status = |before: &Status| (before.term, before.role, before.commit, before.applied);
            if known.is_some() && known.as_ref().map(brief_status) == engine.brief_status(group) {
                continue;
            }
            // A group that is created during the run may not exist yet.
            let Some(now) = engine.member(group) else {
                assert!(known.is_none(), "groups: {id} lost its replica of {group}");
                continue;
            };
            let commit_before = known.map_or(0, |before| before.commit);
            if let Some(before) = known {
                assert!(now.term >= before.term, "term: {id} in {group} went back to {}", now.term);
                assert!(now.commit >= before.commit, "commit: {id} in {group} went back to {}", now.commit);
                assert!(now.applied >= before.applied, "applied: {id} in {group} went back");
            }
            *known = Some(now);
            assert!(now.applied <= now.commit, "applied: {id} in {group} applied an uncommitted entry");
            if now.role == Role::Leader {
                self.elections += u64::from(history.leads(id, group, now.term, nodes));
            }
            for index in now.first.max(commit_before + 1)..=now.commit {
                history.committed(id, (group, now.term, index), nodes);
            }
            let membership = engine.membership(group).expect("a group of the plan");
            let before = &mut history.memberships[id.0 as usize];
            if before.as_ref().is_none_or(|before| !Arc::ptr_eq(before, membership)) {
                *before = Some(Arc::clone(membership));
            }
            let digest = engine.digest(group).expect("a group of the plan");
            let (known, first) = *slot(&mut history.digests, now.applied).get_or_insert_with(|| {
                // Shard ownership is part of the state, so it suffices to check the first replica at each
                // index.
                self.owners.check(id, group, engine, self.moving);
                (digest, id)
            });
            self.compared += u64::from(first != id);
            assert!(
                digest == known,
                "state machine safety: {first} and {id} differ in {group} at {}",
                now.applied
            );
        }
    }

    /// Whether all members are up and have applied the same entries of every group.
    pub fn has_converged(&self, nodes: &[Node]) -> bool {
        self.groups.iter().filter(|(group, _)| exists(*group, nodes)).all(|(group, _)| {
            let mut all = members(*group, nodes).into_iter().filter(|node| !node.dead).map(|node| {
                let status = node.engine.as_ref()?.member(*group)?;
                Some((status.applied, status.commit == status.last.index))
            });
            let Some(Some((applied, true))) = all.next() else { return false };
            all.all(|other| other == Some((applied, true)))
        })
    }

    /// Checks that the converged members have identical states.
    pub fn check_final_state(&self, nodes: &[Node]) {
        for &(group, _) in self.groups.iter().filter(|(group, _)| exists(*group, nodes)) {
            let state = |node: &Node| {
                let groups = node.engine.as_ref().expect("all are up").status(0, 0).groups;
                let found = groups.into_iter().find(|status| status.group == group);
                found.map(|status| (status.digest, status.keys, status.sessions, status.members))
            };
            let states: Vec<_> =
                members(group, nodes).into_iter().filter(|node| !node.dead).map(state).collect();
            let equal = states.windows(2).all(|pair| pair[0] == pair[1]);
            assert!(equal && !states.is_empty(), "state machine safety: converged members of {group} differ");
        }
    }
}

/// Whether any running node has a replica of the group, which may not have been created yet.
fn exists(group: GroupId, nodes: &[Node]) -> bool {
    nodes[1..].iter().filter_map(|node| node.engine.as_ref()).any(|engine| engine.member(group).is_some())
}

/// The members of a group according to its leader, or none if it has no leader.
fn members(group: GroupId, nodes: &[Node]) -> Vec<&Node> {
    let up = nodes[1..].iter().filter_map(|node| node.engine.as_ref());
    let leading = up.filter_map(|engine| {
        let status = engine.member(group).filter(|status| status.role == Role::Leader)?;
        Some((status.term, engine.membership(group)?))
    });
    let leader = leading.max_by_key(|&(term, _)| term);
    let members = leader.map(|(_, membership)| membership.members().map(|id| &nodes[id.0 as usize]));
    members.into_iter().flatten().collect()
}

impl GroupHistory {
    fn written(&mut self, id: NodeId, group: GroupId, entry: &Entry, previous: Term) {
        let payload = match &entry.payload {
            Payload::Noop => 0,
            Payload::Command(command) => digest::checksum(1, command),
            Payload::Membership(membership) => digest::checksum(2, membership.to_string().as_bytes()),
        };
        let written = Written { term: entry.id.term, previous, payload };
        let known = slot(&mut self.written, entry.id.index);
        match known.iter().find(|known| known.term == entry.id.term) {
            Some(known) => {
                assert!(*known == written, "log matching: {id} writes a different {} in {group}", entry.id);
            }
            None => known.push(written),
        }
    }

    /// Checks a leader, and returns whether it is newly elected.
    fn leads(&mut self, id: NodeId, group: GroupId, term: Term, nodes: &[Node]) -> bool {
        let new = !self.leaders.contains_key(&term);
        let leader = *self.leaders.entry(term).or_insert(id);
        assert!(leader == id, "election safety: {leader} and {id} both lead {group} in term {term}");
        if new && self.newest.term < term && self.newest.index > 0 {
            let holds = nodes[id.0 as usize].disk.has(group, self.newest);
            assert!(holds, "leader completeness: {id} leads {group} in {term} without {}", self.newest);
        }
        new
    }

    /// Checks an entry that a node reports as committed. It must equal earlier reports, be durable on a
    /// majority, and be present on the leaders of later terms.
    fn committed(&mut self, id: NodeId, (group, term, index): (GroupId, Term, Index), nodes: &[Node]) {
        let engine = nodes[id.0 as usize].engine.as_ref().expect("it took a turn");
        // Entries in a snapshot cannot be inspected, and the digests cover them. The disk is not consulted,
        // because while it stores a snapshot from the leader it still holds the entries that the snapshot
        // replaces.
        let Some(term_found) = engine.term_at(group, index) else { return };
        let found = LogId::new(index, term_found);
        let known = slot(&mut self.committed, index);
        if let Some(before) = *known {
            assert!(before == found, "state machine safety: {id} committed {found} of {group}, not {before}");
            return;
        }
        *known = Some(found);
        if found.index > self.newest.index {
            self.newest = found;
        }
        let now = engine.membership(group).expect("a group of the plan");
        // Only leaders are checked: they learn of commits first, and a follower's configuration may lag. A
        // leader may have started a membership change later in the same turn, so its previous configuration
        // also counts.
        if engine.member(group).is_some_and(|status| status.role == Role::Leader) {
            let holds = |voter: &&NodeId| nodes[voter.0 as usize].disk.has_durably(group, found);
            let enough = |membership: &Membership| {
                let halves = [membership.voters(), membership.outgoing()];
                halves
                    .iter()
                    .all(|half| half.is_empty() || half.iter().filter(holds).count() > half.len() / 2)
            };
            let known = enough(now) || self.memberships[id.0 as usize].as_deref().is_some_and(enough);
            assert!(known, "durability: {id}: {found} of {group} is not durable on a majority of {now}");
        }
        for (later, leader) in self.leaders.range(term + 1..) {
            let leads = |status: &Status| status.role == Role::Leader && status.term == *later;
            if self.members[leader.0 as usize].as_ref().is_some_and(leads) {
                let holds = nodes[leader.0 as usize].disk.has(group, found);
                assert!(holds, "leader completeness: {leader} leads {group} in {later} without {found}");
            }
        }
    }
}

/// Returns the slot for an index, growing the table if needed.
fn slot<T: Default>(table: &mut Vec<T>, index: Index) -> &mut T {
    let index = usize::try_from(index).expect("a simulated log is short");
    if table.len() <= index {
        table.resize_with(index + 1, T::default);
    }
    &mut table[index]
}
