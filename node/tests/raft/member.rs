//! A replica with a test driver: a disk that completes writes on demand, and a recording state machine.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ordeal_client::wire::NodeId;
use ordeal_node::raft::{
    Config, Entry, Event, HardState, Index, LogId, Membership, Message, Payload, Persist, Raft, Role,
    Snapshot, Status, Term,
};

use crate::disk::Disk;

/// A recipient and a message.
pub type Sent = (NodeId, Message);

pub fn n(number: u32) -> NodeId {
    NodeId(number)
}

pub fn id(index: Index, term: Term) -> LogId {
    LogId::new(index, term)
}

pub fn command(text: &str) -> Arc<[u8]> {
    Arc::from(text.as_bytes())
}

pub fn entry(index: Index, term: Term) -> Entry {
    Entry { id: id(index, term), payload: Payload::Command(command(&format!("{index}@{term}"))) }
}

/// A log with these terms, from index 1.
pub fn entries(terms: &[Term]) -> Vec<Entry> {
    terms.iter().zip(1..).map(|(&term, index)| entry(index, term)).collect()
}

/// The voters `n1` to `n{count}`.
pub fn voters(count: u32) -> Membership {
    (1..=count).map(n).collect()
}

pub fn config(own: u32, count: u32) -> Config {
    let mut config = Config::new(n(own), voters(count), 42);
    config.heartbeat_ticks = 1;
    config.election_ticks = 5;
    config
}

/// The state machine: the last applied entry and a digest of all applied entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Machine {
    pub last: LogId,
    pub digest: u64,
}

impl Machine {
    pub fn apply(&mut self, entry: &Entry) {
        assert_eq!(entry.id.index, self.last.index + 1, "entries are applied in order, exactly once");
        let mut digest = self.digest ^ entry.id.term;
        if let Payload::Command(bytes) = &entry.payload {
            digest = bytes.iter().fold(digest, |digest, &byte| digest.rotate_left(5) ^ u64::from(byte));
        }
        if let Payload::Membership(membership) = &entry.payload {
            digest = membership
                .to_string()
                .bytes()
                .fold(digest, |digest, byte| digest.rotate_left(5) ^ u64::from(byte));
        }
        self.digest = digest.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(17);
        self.last = entry.id;
    }

    /// The snapshot has 40 bytes, so a small chunk size splits it into several chunks.
    pub fn snapshot(self) -> Snapshot {
        let membership = Arc::new(voters(3));
        Snapshot {
            last: self.last,
            membership,
            data: Some(format!("{:040}", self.digest).into_bytes().into()),
        }
    }

    pub fn restore(snapshot: &Snapshot) -> Machine {
        let text = std::str::from_utf8(snapshot.state()).expect("the snapshot arrives intact");
        Machine { last: snapshot.last, digest: text.parse().expect("the snapshot arrives intact") }
    }
}

/// A write that is not durable yet, and the messages to send once it is.
#[derive(Debug)]
pub struct PendingWrite {
    pub persist: Persist,
    pub after: Vec<Sent>,
}

#[derive(Debug)]
pub struct Member {
    pub raft: Raft,
    pub config: Config,
    pub disk: Disk,
    /// The disk as it will be once all pending writes are durable. After `turn`, it matches the in-memory
    /// log.
    pub view: Disk,
    pub pending: VecDeque<PendingWrite>,
    /// While set, `persist_all` completes no writes.
    pub disk_hangs: bool,
    /// Sent messages that the test has not taken yet.
    pub sent: Vec<Sent>,
    pub machine: Machine,
    /// Every event, in order.
    pub events: Vec<Event>,
    /// Entries submitted to the disk, each with its predecessor's id, that the test has not taken yet.
    pub written: Vec<(LogId, Entry)>,
    /// Completed reads: the token and the applied index at completion.
    pub answered: Vec<(u64, Index)>,
}

impl Member {
    pub fn new(config: Config, disk: Disk) -> Member {
        Member {
            raft: Raft::new(config.clone(), disk.recovered()),
            config,
            view: disk.clone(),
            disk,
            pending: VecDeque::new(),
            disk_hangs: false,
            sent: Vec::new(),
            machine: Machine::default(),
            events: Vec::new(),
            written: Vec::new(),
            answered: Vec::new(),
        }
    }

    /// Member `own` of three, with the given term and log. The test acts as its peers.
    pub fn lone(own: u32, term: Term, terms: &[Term]) -> Member {
        Member::lone_with(config(own, 3), term, terms)
    }

    pub fn lone_with(config: Config, term: Term, terms: &[Term]) -> Member {
        let hard_state = HardState { term, vote: None };
        Member::new(config, Disk { hard_state, entries: entries(terms), ..Disk::default() })
    }

    /// A lone member that has won an election with all votes.
    pub fn lone_leader(own: u32, term: Term, terms: &[Term]) -> Member {
        let mut member = Member::lone(own, term - 1, terms);
        member.campaign();
        member.grant_votes();
        assert_eq!(member.status().role, Role::Leader);
        assert_eq!(member.status().term, term);
        member.take_sent();
        member
    }

    /// Ticks until this member asks for pre-votes.
    pub fn campaign(&mut self) {
        for _ in 0..=2 * self.config.election_ticks {
            self.tick();
            if self.status().role != Role::Follower {
                return;
            }
        }
        panic!("no campaign within twice the election timeout");
    }

    /// Ticks until this member campaigns, if it can. In the maximum term it cannot.
    pub fn campaign_if_follower(&mut self) {
        (0..=2 * self.config.election_ticks).for_each(|_| {
            if self.status().role == Role::Follower {
                self.tick();
            }
        });
    }

    /// Grants all pre-vote and vote requests on behalf of the peers.
    pub fn grant_votes(&mut self) {
        for _ in 0..2 {
            self.persist_all();
            for (to, message) in self.take_sent() {
                if let Message::RequestVote { term, pre, .. } = message {
                    self.step(to, Message::RequestVoteReply { term, request_term: term, pre, granted: true });
                }
            }
        }
        self.persist_all();
    }

    pub fn step(&mut self, from: NodeId, message: Message) {
        self.raft.step(from, message);
        self.turn();
    }

    pub fn tick(&mut self) {
        self.raft.tick();
        self.turn();
    }

    pub fn propose(&mut self, text: &str) -> LogId {
        let id = self.raft.propose(command(text)).expect("the leader has capacity");
        self.turn();
        id
    }

    /// Processes every `Ready` as the engine does, but leaves writes pending.
    pub fn turn(&mut self) {
        let mut has_more = true;
        while let Some(ready) = self.raft.ready() {
            assert!(has_more, "the engine would not have polled for {ready:?}");
            has_more =
                self.raft.has_more() || ready.events.iter().any(|event| matches!(event, Event::Install(_)));
            self.sent.extend(ready.send_now);
            match (ready.persist, self.pending.back_mut()) {
                (Some(persist), _) => {
                    self.view.write(&persist);
                    let mut before = persist.entries.first().map(|entry| self.view.before(entry.id.index));
                    for entry in &persist.entries {
                        self.written.extend(before.map(|before| (before, entry.clone())));
                        before = Some(entry.id);
                    }
                    let repairs = persist.repairs.iter();
                    let view = &self.view;
                    self.written.extend(repairs.map(|entry| (view.before(entry.id.index), entry.clone())));
                    self.pending.push_back(PendingWrite { persist, after: ready.send_after_persist });
                }
                (None, Some(last)) => last.after.extend(ready.send_after_persist),
                (None, None) => self.sent.extend(ready.send_after_persist),
            }
            for event in ready.events {
                match &event {
                    Event::Apply(entry) => {
                        assert!(self.disk.holds(entry.id), "{} is applied, but not durable", entry.id);
                        self.machine.apply(entry);
                    }
                    Event::Install(snapshot) => {
                        let durable = self.disk.covered().index >= snapshot.last.index;
                        assert!(durable, "{snapshot:?} is not durable");
                        self.machine = Machine::restore(snapshot);
                        self.raft.installed(snapshot.last);
                    }
                    Event::ReadReady { token } => self.answered.push((*token, self.machine.last.index)),
                    Event::ReadFailed { .. } | Event::Role { .. } => {}
                }
                self.events.push(event);
            }
        }
        let status = self.raft.status();
        assert_eq!(status.last, self.view.last(), "every log entry has been submitted to the disk");
        assert_eq!(status.applied, self.machine.last.index, "the applied index matches the state machine");
    }

    /// Completes the oldest pending write.
    pub fn persist(&mut self) {
        let Some(pending) = self.pending.pop_front() else { return };
        self.disk.write(&pending.persist);
        self.sent.extend(pending.after);
        self.raft.persisted(pending.persist.ticket);
        self.turn();
    }

    pub fn persist_all(&mut self) {
        while !self.pending.is_empty() && !self.disk_hangs {
            self.persist();
        }
    }

    /// Crashes and restarts. The first `survive` pending writes become durable. If `torn` is set, so does the
    /// next write, but with only that many entries.
    pub fn crash(&mut self, survive: usize, torn: Option<usize>) {
        for pending in self.pending.iter().take(survive) {
            self.disk.write(&pending.persist);
        }
        if let (Some(kept), Some(pending)) = (torn, self.pending.get(survive)) {
            let mut prefix = pending.persist.clone();
            prefix.entries.truncate(kept);
            self.disk.write(&prefix);
        }
        let incarnation = self.config.incarnation + 1_000_000;
        let config = Config { incarnation, ..self.config.clone() };
        *self = Member::new(config, self.disk.clone());
    }

    /// Takes the messages sent since the last call.
    pub fn take_sent(&mut self) -> Vec<Sent> {
        std::mem::take(&mut self.sent)
    }

    /// Completes all writes and takes the sent messages.
    pub fn flush(&mut self) -> Vec<Sent> {
        self.turn();
        self.persist_all();
        self.take_sent()
    }

    pub fn status(&self) -> Status {
        self.raft.status()
    }

    pub fn vote(&self) -> Option<NodeId> {
        self.view.hard_state.vote
    }

    /// The terms of the log's entries.
    pub fn terms(&self) -> Vec<Term> {
        self.view.entries.iter().map(|entry| entry.id.term).collect()
    }

    /// The terms of the applied entries, by index.
    pub fn applied(&self) -> BTreeMap<Index, Term> {
        let entries = self.events.iter().filter_map(|event| match event {
            Event::Apply(entry) => Some((entry.id.index, entry.id.term)),
            Event::Install(_) | Event::ReadReady { .. } | Event::ReadFailed { .. } | Event::Role { .. } => {
                None
            }
        });
        entries.collect()
    }

    /// Takes a snapshot if a follower is waiting for one, as the engine does.
    pub fn compact_if_needed(&mut self) {
        if self.raft.needs_state() {
            self.compact();
        }
    }

    /// Snapshots the state machine and compacts the log.
    pub fn compact(&mut self) {
        let Snapshot { last, data, .. } = self.machine.snapshot();
        self.raft.compact(last, data);
        self.turn();
    }
}
