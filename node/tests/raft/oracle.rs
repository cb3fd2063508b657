//! Checks a network's whole history against Figure 3.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ordeal_client::wire::NodeId;
use ordeal_node::raft::{AppendResult, Index, LogId, Membership, Message, Payload, Role, Term};

use crate::member::{Member, Sent};
use crate::net::Net;

#[derive(Debug, Default)]
pub struct Oracle {
    leaders: BTreeMap<Term, NodeId>,
    votes: BTreeMap<(Term, NodeId), NodeId>,
    /// The predecessor and payload of every entry ever created.
    entries: BTreeMap<LogId, (LogId, Payload)>,
    /// Committed entries by index, each with the term of the first member that knew of the commit.
    committed: BTreeMap<Index, (LogId, Term)>,
    /// The state machine's digest after each index.
    digests: BTreeMap<Index, u64>,
    /// Configuration of each member, as last seen.
    memberships: BTreeMap<NodeId, Arc<Membership>>,
    /// Commit index of each member, as last seen.
    last_commits: BTreeMap<NodeId, Index>,
    /// Pending reads: the member and the lowest index that the read may observe.
    reads: BTreeMap<u64, (NodeId, Index)>,
}

impl Oracle {
    /// Checks one member and its sent messages. Must be called after each of its steps.
    pub fn check(&mut self, net: &mut Net, node_id: NodeId) {
        let member = net.members.get_mut(&node_id).expect("a member");
        let sent = std::mem::take(&mut member.sent);
        self.log_matching(member);
        self.election_safety(member);
        for message in &sent {
            self.check_message(member, message);
        }
        self.state_machine_safety(member);
        self.reads_are_fresh(member);
        self.commits(net, node_id);
        net.members.get_mut(&node_id).expect("a member").sent = sent;
    }

    /// Forgets the volatile state of a member that restarted.
    pub fn restarted(&mut self, node_id: NodeId) {
        self.last_commits.remove(&node_id);
        self.reads.retain(|_, (reader, _)| *reader != node_id);
    }

    /// Records the start of a read, which must observe every entry that any member knows to be committed.
    pub fn read_begins(&mut self, token: u64, node_id: NodeId) {
        let floor = self.committed.last_key_value().map_or(0, |(index, _)| *index);
        self.reads.insert(token, (node_id, floor));
    }

    /// Counts the pending reads of current members. A removed member may never be able to complete its reads.
    pub fn pending_reads(&self, members: &Membership) -> usize {
        let reader = self.reads.values().filter(|(reader, _)| members.members().any(|node| node == *reader));
        reader.count()
    }

    pub fn committed(&self) -> usize {
        self.committed.len()
    }

    /// Whether any member has known this entry to be committed.
    pub fn is_committed(&self, id: LogId) -> bool {
        self.committed.get(&id.index).is_some_and(|(last_commits, _)| *last_commits == id)
    }

    pub fn terms_with_a_leader(&self) -> usize {
        self.leaders.len()
    }

    /// "If two logs contain an entry with the same index and term, then the logs are identical in all entries
    /// up through the given index". By induction, it suffices that all copies of an entry have the same
    /// payload and predecessor.
    fn log_matching(&mut self, member: &mut Member) {
        for (before, entry) in std::mem::take(&mut member.written) {
            let here = (before, entry.payload);
            let original = self.entries.entry(entry.id).or_insert_with(|| here.clone());
            assert_eq!(*original, here, "Log Matching: two entries {}", entry.id);
        }
    }

    /// "At most one leader can be elected in a given term", and Leader Completeness: "if a log entry is
    /// committed in a given term, then that entry will be present in the logs of the leaders for all
    /// higher-numbered terms".
    fn election_safety(&mut self, member: &Member) {
        let status = member.status();
        if status.role != Role::Leader {
            return;
        }
        let (id, term) = (member.config.id, status.term);
        if let Some(&other) = self.leaders.get(&term) {
            assert_eq!(other, id, "Election Safety: two leaders in term {term}");
            return;
        }
        self.leaders.insert(term, id);
        for (entry, known_in) in self.committed.values() {
            assert!(
                *known_in >= term || member.view.claims(*entry),
                "Leader Completeness: {id} leads term {term} without {entry}"
            );
        }
    }

    /// Checks that a message claims only what is durable on the sender's disk.
    fn check_message(&mut self, member: &Member, (to, message): &Sent) {
        let (id, disk) = (member.config.id, &member.disk);
        let (term, durable) = (message.term(), disk.hard_state);
        let later = durable.term > term;
        match message {
            Message::RequestVote { pre: false, .. } => {
                assert!(later || (durable.term == term && durable.vote == Some(id)), "own vote not durable");
            }
            Message::RequestVoteReply { pre: false, granted: true, .. } => {
                assert!(later || (durable.term == term && durable.vote == Some(*to)), "vote not durable");
                let voted = *self.votes.entry((term, id)).or_insert(*to);
                assert_eq!(voted, *to, "{id} votes twice in term {term}");
            }
            Message::AppendEntries { entries, previous, .. } => {
                assert_eq!(self.leaders.get(&term), Some(&id), "{id} sends entries, but does not lead");
                let indexes = entries.iter().map(|entry| entry.id.index);
                assert!(indexes.eq((previous.index + 1..).take(entries.len())), "a gap in the request");
            }
            Message::Heartbeat { .. } | Message::InstallSnapshot { .. } => {
                assert_eq!(
                    self.leaders.get(&term),
                    Some(&id),
                    "{id} sends heartbeats or snapshots, but does not lead"
                );
            }
            Message::AppendEntriesReply { result: AppendResult::Matched { upto: index }, .. }
            | Message::InstallSnapshotReply { last: LogId { index, .. }, installed: true, .. } => {
                assert!(later || durable.term == term, "term {term} not durable");
                assert!(later || disk.last().index >= *index, "entries up to {index} not durable");
                let covered = disk.covered().index;
                let lost = disk.lost.iter().find(|&&lost| lost > covered && lost <= *index);
                assert!(later || lost.is_none(), "{id} acknowledges {index}, but lost {lost:?}");
            }
            Message::HeartbeatReply { round, .. } => {
                assert!(later || durable.term == term || *round == 0, "term {term} not durable");
            }
            Message::RequestVote { pre: true, .. }
            | Message::RequestVoteReply { .. }
            | Message::AppendEntriesReply { .. }
            | Message::InstallSnapshotReply { .. }
            | Message::ReadIndex { .. }
            | Message::ReadIndexReply { .. }
            | Message::Fetch { .. } => {}
            Message::Fetched { entries, .. } => {
                assert!(later || durable.term == term, "term {term} not durable");
                for entry in entries {
                    let original = self.entries.get(&entry.id).map(|(_, payload)| payload);
                    assert_eq!(
                        original,
                        Some(&entry.payload),
                        "{id} returns a different payload for {}",
                        entry.id
                    );
                }
            }
            Message::TimeoutNow { .. } => {
                assert_eq!(
                    self.leaders.get(&term),
                    Some(&id),
                    "{id} transfers leadership, but does not lead"
                );
            }
        }
    }

    /// "If a server has applied a log entry at a given index to its state machine, no other server will ever
    /// apply a different log entry for the same index."
    fn state_machine_safety(&mut self, member: &Member) {
        let machine = member.machine;
        let digest = *self.digests.entry(machine.last.index).or_insert(machine.digest);
        assert_eq!(digest, machine.digest, "State Machine Safety at {}", machine.last);
    }

    fn reads_are_fresh(&mut self, member: &mut Member) {
        for (token, applied) in std::mem::take(&mut member.answered) {
            let (_, floor) = self.reads.remove(&token).expect("a read is answered once");
            assert!(applied >= floor, "read {token} sees {applied}, but {floor} was committed when it began");
        }
        for event in member.events.drain(..) {
            if let ordeal_node::raft::Event::ReadFailed { token } = event {
                assert!(self.reads.remove(&token).is_some(), "read {token} is answered once");
            }
        }
    }

    /// All members agree on the committed entries. When the first member learns of a commit, the entry is on
    /// a majority of disks (in both halves of a joint configuration). That member may have moved to the next
    /// configuration in the same step.
    fn commits(&mut self, net: &Net, node_id: NodeId) {
        let member = &net.members[&node_id];
        let status = member.status();
        let now = member.raft.membership();
        let before = self.memberships.insert(node_id, Arc::clone(now)).unwrap_or_else(|| Arc::clone(now));
        let last_commits = self.last_commits.insert(node_id, status.commit).unwrap_or(0);
        assert!(last_commits <= status.commit, "the commit index of {node_id} decreased from {last_commits}");
        for index in last_commits + 1..=status.commit {
            let Some(id) = member.view.id_at(index) else { continue };
            if let Some((other, _)) = self.committed.get(&index) {
                assert_eq!(*other, id, "two entries committed at {index}");
                continue;
            }
            self.committed.insert(index, (id, status.term));
            let holders = net.members.values().filter(|member| member.disk.claims(id));
            let holders: BTreeSet<NodeId> = holders.map(|member| member.config.id).collect();
            let enough = [&before, now].into_iter().any(|membership| is_quorum(membership, &holders));
            assert!(enough, "{id} is committed, but durable on {holders:?} only, of {before} or {now}");
        }
    }

    /// The number of committed configuration entries.
    pub fn changes(&self) -> usize {
        let committed = self.committed.values().filter_map(|(id, _)| self.entries.get(id));
        committed.filter(|(_, payload)| matches!(payload, Payload::Membership(_))).count()
    }
}

/// Independent of the implementation's quorum code, so that it catches a counting bug there.
fn is_quorum(membership: &Membership, holders: &BTreeSet<NodeId>) -> bool {
    let halves = [membership.voters(), membership.outgoing()];
    halves.iter().all(|half| half.is_empty() || 2 * half.intersection(holders).count() > half.len())
}
