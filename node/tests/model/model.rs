//! The model: three replicas, the network and the possible actions.
//!
//! The network is a set, so messages may be reordered or delayed forever. Beyond `in_flight_max` messages,
//! any one is lost.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use ordeal_client::wire::NodeId;
use ordeal_node::raft::{Index, LogId, Message, Role, Term};
use stateright::{Model, Property};

use crate::fingerprint::{Fingerprint, fingerprint, of_member, sequence, sum};
use crate::history::{History, Violation};
use crate::member::{Disk, Member};
use crate::properties::properties;

/// Twenty election timeouts. Two members with lost entries may campaign in turn, each after three timeouts.
const HEALING_TICKS: u32 = 480;

/// The bounds of a search. Within them, all actions are tried in every order.
#[derive(Debug, Clone)]
pub struct Bounds {
    /// The highest term. It also bounds the log, which has one no-op per term plus the commands.
    pub term_max: Term,
    /// Election timeouts, summed over all members.
    pub campaigns_max: u8,
    pub commands_max: u8,
    pub reads_max: u8,
    pub crashes_max: u8,
    /// Heartbeats, summed over all leaders.
    pub heartbeats_max: u8,
    /// Deliveries that leave a duplicate in flight.
    pub duplicates_max: u8,
    /// How often a follower's leader stickiness may expire.
    pub waits_max: u8,
    /// Crashes that corrupt an entry (at most one per member), and requests for lost entries.
    pub corruptions_max: u8,
    pub fetches_max: u8,
    pub in_flight_max: usize,
    /// Pending writes per member. At the limit, the member waits for its disk.
    pub writes_max: usize,
}

/// The initial state and the bounds.
#[derive(Debug, Clone)]
pub struct RaftModel {
    pub bounds: Bounds,
    pub disks: [Disk; 3],
    pub history: History,
    /// Whether n1 starts as leader of term 1 with its no-op on all members. Other scenarios cover the
    /// election.
    pub starts_with_leader: bool,
    /// Whether disks lose entries. If so, every state with nothing in flight is checked for eventual repair.
    pub lossy: bool,
    /// The reachability properties that must hold, so that the search is not vacuous.
    pub must_reach: Vec<&'static str>,
}

/// One global state.
#[derive(Clone)]
pub struct State {
    pub members: [HashedMember; 3],
    pub in_flight: Vec<Arc<Packet>>,
    pub history: History,
    canonical_hash: u64,
}

/// A member and its cached fingerprint, shared by all states in which it is the same.
#[derive(Clone)]
pub struct HashedMember {
    pub member: Arc<Member>,
    fingerprint: Fingerprint,
}

/// A message in flight.
#[derive(Clone)]
pub struct Packet {
    from: NodeId,
    to: NodeId,
    message: Message,
    fingerprint: Fingerprint,
}

/// A transition of the model.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// The election timer fires.
    Campaign(NodeId),
    /// The minimum election timeout since the leader's last message elapses.
    Wait(NodeId),
    /// The leader's heartbeat is due.
    Heartbeat(NodeId),
    /// A client proposes.
    Propose(NodeId),
    /// A client reads.
    Read(NodeId),
    /// The oldest pending write completes.
    Persist(NodeId),
    /// The process crashes and restarts from its disk.
    Crash(NodeId),
    /// The same, and an entry is corrupted.
    Corrupt(NodeId, Index),
    /// The first member asks the second for its lost entries.
    Fetch(NodeId, NodeId),
    /// A message arrives.
    Deliver(Arc<Packet>),
    /// A message arrives, and a duplicate stays in flight.
    Duplicate(Arc<Packet>),
    /// A message is dropped because too many are in flight.
    Lose(Arc<Packet>),
}

impl Model for RaftModel {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let members = [1, 2, 3].map(|number: u32| {
            let disk = self.disks[number as usize - 1].clone();
            let mut member = Member::new(NodeId(number), disk);
            member.turn();
            HashedMember::new(member)
        });
        let mut state =
            State { members, in_flight: Vec::new(), history: self.history.clone(), canonical_hash: 0 };
        if self.starts_with_leader {
            state.elect(NodeId(1));
        }
        state.update_hash();
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let (bounds, history) = (&self.bounds, &state.history);
        if history.violation.is_some() {
            return;
        }
        if state.in_flight.len() > bounds.in_flight_max {
            return actions.extend(state.in_flight.iter().cloned().map(Action::Lose));
        }
        let full = |node_id: NodeId| state.member(node_id).writes() >= bounds.writes_max;
        for HashedMember { member, .. } in &state.members {
            let (id, status) = (member.id, member.status());
            if member.writes() > 0 {
                actions.push(Action::Persist(id));
            }
            if history.crashes < bounds.crashes_max {
                actions.push(Action::Crash(id));
            }
            if history.corruptions < bounds.corruptions_max
                && member.disk.lost.is_empty()
                && member.disk.state_lost.is_none()
            {
                actions.extend(member.disk.entries.iter().map(|entry| Action::Corrupt(id, entry.id.index)));
            }
            if full(id) {
                continue;
            }
            if status.lost > 0 && history.fetches < bounds.fetches_max {
                let others = (1..=3).map(NodeId).filter(|&other| other != id);
                actions.extend(others.map(|other| Action::Fetch(id, other)));
            }
            if status.role == Role::Leader {
                if history.heartbeats < bounds.heartbeats_max {
                    actions.push(Action::Heartbeat(id));
                }
                if history.commands < bounds.commands_max && status.lost == 0 {
                    actions.push(Action::Propose(id));
                }
                if history.register.as_ref().is_some_and(|register| register.reads < bounds.reads_max) {
                    actions.push(Action::Read(id));
                }
            } else {
                // A member with a corrupt snapshot never campaigns.
                let may_campaign =
                    status.term < bounds.term_max && !member.is_voting() && member.view.state_lost.is_none();
                if may_campaign && history.campaigns < bounds.campaigns_max {
                    actions.push(Action::Campaign(id));
                }
                if history.waits < bounds.waits_max && member.has_live_leader() {
                    actions.push(Action::Wait(id));
                }
            }
        }
        let may_arrive = |packet: &&Arc<Packet>| !full(packet.to);
        actions.extend(state.in_flight.iter().filter(may_arrive).cloned().map(Action::Deliver));
        if history.duplicates < bounds.duplicates_max {
            actions.extend(state.in_flight.iter().filter(may_arrive).cloned().map(Action::Duplicate));
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        let act = AssertUnwindSafe(|| next.act(action));
        if let Err(panic) = catch_unwind(act) {
            let message = panic.downcast_ref::<String>().cloned();
            let message =
                message.or_else(|| panic.downcast_ref::<&str>().map(|message| (*message).to_owned()));
            next = state.clone();
            next.history.violation = Some(Violation::Assertion(message.unwrap_or_default()));
        }
        next.update_hash();
        Some(next)
    }

    fn properties(&self) -> Vec<Property<RaftModel>> {
        properties(&self.must_reach)
    }
}

impl State {
    pub fn member(&self, node_id: NodeId) -> &Member {
        &self.members[index(node_id)].member
    }

    /// Runs an election for one member without message loss.
    fn elect(&mut self, node_id: NodeId) {
        self.act(Action::Campaign(node_id));
        self.settle();
        assert!(
            self.member(node_id).status().role == Role::Leader,
            "{node_id} wins an election without message loss"
        );
        self.history.campaigns = 0;
    }

    /// Delivers messages and completes writes until none are left.
    fn settle(&mut self) {
        loop {
            let writes = self.members.iter().find(|hashed| hashed.member.writes() > 0);
            let next = match (self.in_flight.first(), writes) {
                (Some(packet), _) => Action::Deliver(packet.clone()),
                (None, Some(hashed)) => Action::Persist(hashed.member.id),
                (None, None) => break,
            };
            self.act(next);
        }
    }

    fn act(&mut self, action: Action) {
        let history = &mut self.history;
        match action {
            Action::Campaign(node_id) => {
                history.campaigns += 1;
                self.with(node_id, Member::campaign);
            }
            Action::Wait(node_id) => {
                history.waits += 1;
                self.with(node_id, Member::wait);
            }
            Action::Heartbeat(node_id) => {
                history.heartbeats += 1;
                self.with(node_id, Member::heartbeat);
            }
            Action::Propose(node_id) => {
                history.commands += 1;
                let command = history.commands;
                let mut id = LogId::ZERO;
                self.with(node_id, |member| id = member.propose(command));
                if let Some(register) = &mut self.history.register {
                    register.invoke_write(node_id, id, command);
                }
            }
            Action::Read(node_id) => {
                let token = history.register.as_mut().expect("a model with clients").invoke_read();
                self.with(node_id, |member| member.start_read(token));
            }
            Action::Persist(node_id) => self.with(node_id, Member::persist),
            Action::Crash(node_id) => {
                history.crashes += 1;
                history.lost_writes |= self.members[index(node_id)].member.writes() > 0;
                if let Some(register) = &mut history.register {
                    register.crashed(node_id);
                }
                self.with(node_id, Member::crash);
            }
            Action::Corrupt(node_id, index) => {
                history.corruptions += 1;
                self.with(node_id, |member| member.corrupt(index));
            }
            Action::Fetch(node_id, other) => {
                history.fetches += 1;
                self.with(node_id, |member| member.fetch_lost(other));
            }
            Action::Deliver(packet) => {
                self.lose(&packet);
                self.deliver(&packet);
            }
            Action::Duplicate(packet) => {
                history.duplicates += 1;
                self.deliver(&packet);
            }
            Action::Lose(packet) => self.lose(&packet),
        }
    }

    fn deliver(&mut self, packet: &Packet) {
        self.with(packet.to, |member| member.step(packet.from, packet.message.clone()));
    }

    fn lose(&mut self, packet: &Packet) {
        self.in_flight.retain(|other| other.fingerprint != packet.fingerprint);
    }

    /// Runs one step of a member, sends its messages and updates the history.
    fn with(&mut self, node_id: NodeId, step: impl FnOnce(&mut Member)) {
        let mut member = Member::clone(&self.members[index(node_id)].member);
        let before = member.status().commit;
        step(&mut member);
        if member.acknowledges_lost_entry() {
            self.history.violation = Some(Violation::LostEntryAcknowledged);
        }
        for (to, message) in std::mem::take(&mut member.sent) {
            let packet = Packet::new(node_id, to, message);
            if self.in_flight.iter().all(|other| other.fingerprint != packet.fingerprint) {
                self.in_flight.push(Arc::new(packet));
            }
        }
        self.history.record(&member, before);
        member.applied.clear();
        self.members[index(node_id)] = HashedMember::new(member);
    }

    /// Whether no message or write is pending.
    pub fn is_quiet(&self) -> bool {
        self.history.violation.is_none()
            && self.in_flight.is_empty()
            && self.members.iter().all(|hashed| hashed.member.writes() == 0)
    }

    /// Whether the group repairs all lost entries, given time and no further faults.
    pub fn heals(&self) -> bool {
        let mut healing = self.clone();
        for _ in 0..HEALING_TICKS {
            for node_id in [1, 2, 3].map(NodeId) {
                healing.with(node_id, Member::tick);
            }
            healing.settle();
            let members = || healing.members.iter().map(|hashed| hashed.member.status());
            let first = healing.members[0].member.status();
            let converged = members().all(|status| status.lost == 0 && status.commit == first.last.index);
            if converged
                && healing.history.violation.is_none()
                && members().any(|status| status.role == Role::Leader)
            {
                return true;
            }
        }
        false
    }

    fn update_hash(&mut self) {
        let members =
            self.members.iter().enumerate().map(|(index, hashed)| of_member(index, hashed.fingerprint));
        let in_flight = sum(self.in_flight.iter().map(|packet| packet.fingerprint));
        let fingerprint = sequence(sequence(sum(members), in_flight), fingerprint(&self.history, 0));
        self.canonical_hash = fingerprint.into_iter().min().unwrap_or(0);
    }
}

impl HashedMember {
    fn new(member: Member) -> HashedMember {
        HashedMember { fingerprint: member.fingerprint(), member: Arc::new(member) }
    }
}

impl Packet {
    fn new(from: NodeId, to: NodeId, message: Message) -> Packet {
        let fingerprint = fingerprint(&(from, to, &message), 0);
        Packet { from, to, message, fingerprint }
    }
}

fn index(node_id: NodeId) -> usize {
    node_id.0 as usize - 1
}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.canonical_hash.hash(hasher);
    }
}

impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        self.canonical_hash == other.canonical_hash
    }
}

impl PartialEq for Packet {
    fn eq(&self, other: &Self) -> bool {
        self.fingerprint == other.fingerprint
    }
}

impl fmt::Debug for Packet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}: {:?}", self.from, self.to, self.message)
    }
}

/// A summary for reading counterexample paths.
impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for HashedMember { member, .. } in &self.members {
            let (status, disk) = (member.status(), &member.disk);
            let log: Vec<_> = member.view.entries.iter().map(|entry| entry.id).collect();
            let durable: Vec<_> = disk.entries.iter().map(|entry| entry.id).collect();
            let (id, role, term, commit) = (member.id, status.role, status.term, status.commit);
            let vote = disk.hard_state;
            writeln!(
                f,
                "{id} {role:?} term {term} commit {commit} log {log:?}, on disk {vote:?} {durable:?}"
            )?;
        }
        writeln!(f, "{:?}\n{:?}", self.in_flight, self.history)
    }
}
