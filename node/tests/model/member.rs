//! A replica as a model state: `Raft`, a disk whose writes complete when the search chooses, and an applied
//! index.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use ordeal_client::wire::NodeId;
use ordeal_node::raft::{
    AppendResult, Config, Entry, Event, HardState, Index, LogId, Lost, Message, Payload, Persist, Raft,
    Recovered, Role, Status,
};

use crate::fingerprint::{Fingerprint, field, fingerprint, sequence, sum};

/// The minimum election timeout. Three heartbeat intervals is the lowest value allowed.
const ELECTION_TICKS: u32 = 24;
const HEARTBEAT_TICKS: u32 = 8;

/// The random timeouts do not affect the search, as a campaign may start at any time. With this seed, none is
/// as short as the minimum.
const SEED: u64 = 42;

/// A recipient and a message.
pub type Sent = (NodeId, Message);

/// Term, vote and log, durable or pending. The whole log is kept for the properties to inspect, even where a
/// snapshot has replaced a prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Disk {
    pub hard_state: HardState,
    pub entries: Vec<Entry>,
    /// Corrupt entries, of which a restart recovers only the ids.
    pub lost: BTreeSet<Index>,
    /// The last entry of a corrupt snapshot. A restart recovers the entries after it.
    pub state_lost: Option<LogId>,
}

impl Disk {
    fn write(&mut self, persist: &Persist) {
        if let Some(hard_state) = persist.hard_state {
            let old = self.hard_state;
            assert!(hard_state.term >= old.term, "the durable term decreased");
            let replaced = old.vote.is_some() && hard_state.vote != old.vote;
            assert!(hard_state.term > old.term || !replaced, "a second vote in one term");
            self.hard_state = hard_state;
        }
        if let Some(snapshot) = &persist.snapshot {
            if self.entry(snapshot.last.index).is_none_or(|entry| entry.id != snapshot.last) {
                self.entries = from_bytes(snapshot.state());
            }
            self.state_lost = None;
        }
        if let Some(from) = persist.truncate_from {
            self.entries.retain(|entry| entry.id.index < from);
            self.lost.split_off(&from);
        }
        for entry in &persist.entries {
            assert!(entry.id.index == self.last().index + 1, "a gap on the disk");
            self.entries.push(entry.clone());
        }
        for entry in &persist.repairs {
            assert!(self.holds(entry), "{} is repaired with a different payload", entry.id);
            self.lost.remove(&entry.id.index);
        }
    }

    pub fn last(&self) -> LogId {
        self.entries.last().map_or(LogId::ZERO, |entry| entry.id)
    }

    pub fn entry(&self, index: Index) -> Option<&Entry> {
        self.entries.get(usize::try_from(index).ok()?.checked_sub(1)?)
    }

    pub fn holds(&self, entry: &Entry) -> bool {
        self.entry(entry.id.index) == Some(entry)
    }
}

/// A write that is not durable yet, and the messages to send once it is.
#[derive(Debug, Clone)]
struct PendingWrite {
    persist: Persist,
    after: Vec<Sent>,
}

/// One member of three.
#[derive(Debug, Clone)]
pub struct Member {
    raft: Raft,
    pub id: NodeId,
    pub disk: Disk,
    /// The disk as it will be once all pending writes are durable. After `turn`, it matches the in-memory
    /// log.
    pub view: Disk,
    pending: VecDeque<PendingWrite>,
    /// Messages sent in the last turn.
    pub sent: Vec<Sent>,
    /// Entries applied in the last turn.
    pub applied: Vec<Entry>,
    /// The state machine: all applied entries. The register's value is the last command.
    state: Vec<Entry>,
    /// Reads completed in the last turn: the token and the observed value.
    pub read: Vec<(u64, u8)>,
}

impl Member {
    /// Recovers a member from its disk.
    pub fn new(id: NodeId, disk: Disk) -> Member {
        let mut config = Config::new(id, (1..=3).map(NodeId).collect(), SEED);
        config.heartbeat_ticks = HEARTBEAT_TICKS;
        config.election_ticks = ELECTION_TICKS;
        config.stall_ticks = u32::MAX; // the search may delay a write indefinitely
        // One entry per message, so that a majority can hold a prefix of the leader's log.
        config.append_bytes_max = 1;
        let is_lost = |entry: &&Entry| disk.lost.contains(&entry.id.index);
        let covered = disk.state_lost.map_or(0, |last| last.index);
        let lost = disk.entries.iter().filter(is_lost);
        let recovered = Recovered {
            hard_state: disk.hard_state,
            snapshot: None,
            entries: (disk.entries.iter())
                .filter(|entry| !is_lost(entry) && entry.id.index > covered)
                .cloned()
                .collect(),
            lost: lost.map(|entry| Lost { id: entry.id, may_be_membership: false }).collect(),
            state_lost: disk.state_lost,
        };
        Member {
            raft: Raft::new(config, recovered),
            id,
            view: disk.clone(),
            disk,
            pending: VecDeque::new(),
            sent: Vec::new(),
            applied: Vec::new(),
            state: Vec::new(),
            read: Vec::new(),
        }
    }

    pub fn status(&self) -> Status {
        self.raft.status()
    }

    /// The number of pending writes.
    pub fn writes(&self) -> usize {
        self.pending.len()
    }

    /// Whether this is a candidate whose own vote is not durable yet. Its election timer is suspended until
    /// then.
    pub fn is_voting(&self) -> bool {
        self.status().role == Role::Candidate && self.disk.hard_state != self.view.hard_state
    }

    /// Fires the election timer. Fetch requests sent in the meantime are dropped.
    pub fn campaign(&mut self) {
        for _ in 0..=5 * ELECTION_TICKS {
            self.raft.tick();
            self.turn();
            self.sent.retain(|(_, message)| !matches!(message, Message::Fetch { .. }));
            if !self.sent.is_empty() {
                return;
            }
        }
        panic!("{} does not campaign within five election timeouts", self.id);
    }

    /// Whether leader stickiness applies: it heard from a leader within the minimum election timeout.
    pub fn has_live_leader(&self) -> bool {
        let status = self.status();
        status.role != Role::Leader
            && status.leader.is_some()
            && self.since_leader() < u64::from(ELECTION_TICKS)
    }

    /// Advances to the minimum election timeout, which is before the randomized one.
    pub fn wait(&mut self) {
        for _ in self.since_leader()..u64::from(ELECTION_TICKS) {
            self.raft.tick();
            self.turn();
            assert!(self.sent.is_empty(), "SEED produced the minimum timeout; choose another");
        }
    }

    /// Whether a read is pending.
    pub fn has_pending_read(&self) -> bool {
        let raft = format!("{:?}", self.raft);
        !raft.contains("early: [], waiting: []")
    }

    fn since_leader(&self) -> u64 {
        field(&format!("{:?}", self.raft), "since_leader: ").expect("a field of the timer")
    }

    /// Asks `other` for the lost entries.
    pub fn fetch_lost(&mut self, other: NodeId) {
        self.raft.peer_reachable(other);
        self.turn();
        self.sent.retain(|(_, message)| matches!(message, Message::Fetch { .. }));
    }

    /// Corrupts an entry and restarts.
    pub fn corrupt(&mut self, index: Index) {
        self.disk.lost.insert(index);
        self.crash();
    }

    /// Whether the last turn acknowledged an entry that the disk has lost.
    pub fn acknowledges_lost_entry(&self) -> bool {
        let lost = self.disk.state_lost.map(|_| 1).or(self.disk.lost.first().copied());
        self.sent.iter().any(|(_, message)| match message {
            Message::AppendEntriesReply { result: AppendResult::Matched { upto }, .. } => {
                lost.is_some_and(|lost| lost <= *upto)
            }
            _ => false,
        })
    }

    pub fn tick(&mut self) {
        self.raft.tick();
        self.turn();
    }

    /// Advances by one heartbeat interval.
    pub fn heartbeat(&mut self) {
        (0..HEARTBEAT_TICKS).for_each(|_| self.raft.tick());
        self.turn();
    }

    pub fn propose(&mut self, command: u8) -> LogId {
        let id = self.raft.propose([command].into()).expect("the leader has capacity");
        self.turn();
        id
    }

    /// Starts a client read.
    pub fn start_read(&mut self, token: u64) {
        self.raft.read(token).expect("the leader has capacity");
        self.turn();
    }

    pub fn step(&mut self, from: NodeId, message: Message) {
        self.raft.step(from, message);
        self.turn();
    }

    /// Completes the oldest pending write.
    pub fn persist(&mut self) {
        let Some(pending) = self.pending.pop_front() else { return };
        self.disk.write(&pending.persist);
        self.raft.persisted(pending.persist.ticket);
        self.turn();
        self.sent.extend(pending.after);
    }

    /// Restarts from the durable state.
    pub fn crash(&mut self) {
        *self = Member::new(self.id, std::mem::take(&mut self.disk));
        self.turn();
    }

    /// Processes every `Ready` as the engine does, but leaves writes pending.
    pub fn turn(&mut self) {
        self.sent.clear();
        self.applied.clear();
        self.read.clear();
        self.process_ready();
        if self.raft.needs_state() {
            let last = self.state.last().expect("a requested snapshot is not empty").id;
            self.raft.compact(last, Some(Arc::new(to_bytes(&self.state))));
            self.process_ready();
        }
    }

    fn process_ready(&mut self) {
        while let Some(ready) = self.raft.ready() {
            self.sent.extend(ready.send_now);
            match (ready.persist, self.pending.back_mut()) {
                (Some(persist), _) => {
                    self.view.write(&persist);
                    self.pending.push_back(PendingWrite { persist, after: ready.send_after_persist });
                }
                (None, Some(last)) => last.after.extend(ready.send_after_persist),
                (None, None) => self.sent.extend(ready.send_after_persist),
            }
            for event in ready.events {
                match event {
                    Event::Apply(entry) => {
                        self.state.push(entry.clone());
                        self.applied.push(entry);
                    }
                    Event::ReadReady { token } => self.read.push((token, self.register())),
                    // A failed read observes nothing.
                    Event::Role { .. } | Event::ReadFailed { .. } => {}
                    Event::Install(snapshot) => {
                        self.state = from_bytes(snapshot.state());
                        self.applied.clone_from(&self.state);
                        self.raft.installed(snapshot.last);
                    }
                }
            }
        }
        assert!(self.status().last == self.view.last(), "every log entry has been submitted to the disk");
    }

    fn register(&self) -> u8 {
        let command = |entry: &Entry| match &entry.payload {
            Payload::Command(command) => Some(command[0]),
            Payload::Noop | Payload::Membership(_) => None,
        };
        self.state.iter().rev().find_map(command).unwrap_or(0)
    }

    /// `view` is derived from the other fields, and `sent`, `applied` and `read` have already been consumed.
    pub fn fingerprint(&self) -> Fingerprint {
        let election_ticks = u64::from(ELECTION_TICKS);
        let pending = self.pending.iter().map(|pending| {
            // The send order is irrelevant, because the network reorders messages.
            let after = sum(pending.after.iter().map(|sent| fingerprint(sent, election_ticks)));
            sequence(fingerprint(&pending.persist, election_ticks), after)
        });
        let disk = sequence(fingerprint(&self.raft, election_ticks), fingerprint(&self.disk, election_ticks));
        pending.fold(disk, sequence)
    }
}

/// Encodes a snapshot as the term and command of each entry, with command 0 for a no-op.
fn to_bytes(state: &[Entry]) -> Vec<u8> {
    let command = |payload: &Payload| match payload {
        Payload::Command(command) => command[0],
        Payload::Noop | Payload::Membership(_) => 0,
    };
    let bytes = |entry: &Entry| [u8::try_from(entry.id.term).expect("a few terms"), command(&entry.payload)];
    state.iter().flat_map(bytes).collect()
}

fn from_bytes(state: &[u8]) -> Vec<Entry> {
    let entry = |(index, &[term, command]): (u64, &[u8; 2])| Entry {
        id: LogId::new(index, term.into()),
        payload: if command == 0 { Payload::Noop } else { Payload::Command([command].into()) },
    };
    (1..).zip(state.as_chunks::<2>().0).map(entry).collect()
}
