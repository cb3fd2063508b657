//! One replica of a Raft group: leader election, log replication, snapshots and membership changes.
//!
//! Section numbers refer to the extended version of "In Search of an Understandable Consensus Algorithm" by
//! Ongaro and Ousterhout. "Thesis" is Ongaro's "Consensus: Bridging Theory and Practice".
//!
//! # A core without I/O
//!
//! [`Raft`] is a deterministic state machine in the style of etcd's raft library. It opens no socket, writes
//! no file, reads no clock and starts no thread, and its only randomness comes from the seed in its
//! [`Config`]. The caller, which we call the *driver*, passes in everything that happens and performs all the
//! work that results. The server, the simulator and the model checker therefore run the same code, and the
//! same inputs always produce the same outputs. Commands are opaque bytes, so the module knows nothing of
//! keys or shards.
//!
//! # Driving a replica
//!
//! The driver creates a replica with [`Raft::new`] from the state that it [`Recovered`] from disk. It then
//! calls [`Raft::tick`] at a fixed interval, [`Raft::step`] for each message from a peer, and
//! [`Raft::propose`] or [`Raft::read`] for each client request. These calls only change memory. After a batch
//! of them, the driver calls [`Raft::ready`] until it returns `None`. Each [`Ready`] holds messages to send,
//! at most one write to make durable, and events for the state machine.
//!
//! A write takes this path through a group of three:
//!
//! 1. The leader's driver calls [`Raft::propose`], which appends an entry in memory and returns its
//!    [`LogId`].
//! 2. The next [`Ready`] has the entry in [`Ready::persist`] and the `AppendEntries` messages in
//!    [`Ready::send_now`]. The leader thus writes to its own disk while it replicates (thesis §10.2.1).
//! 3. Each follower's driver passes the message to [`Raft::step`] and writes the entry. The acknowledgement
//!    does not leave before that write is durable, which is the purpose of [`Ready::send_after_persist`].
//! 4. Every driver reports its finished write by passing the write's [`Ticket`] to [`Raft::persisted`]. It
//!    need not wait for the disk in the meantime: several writes may be in flight at once.
//! 5. The leader commits the entry when a majority has it on disk. Once the entry is also durable locally, a
//!    [`Ready`] delivers it as [`Event::Apply`], and the driver applies it and replies to the client.
//!
//! The driver also owns the state machine's snapshots. It passes each one that it takes to [`Raft::compact`],
//! which shortens the log. When a snapshot arrives from the leader, the driver gets [`Event::Install`] and
//! calls [`Raft::installed`] after loading it.
//!
//! # The paper's algorithm
//!
//! This file defines the replica's state and its entry points. Most other files add the methods for one
//! topic.
//!
//! * `election` runs elections (§5.2) and refuses votes to candidates with an outdated log (§5.4.1).
//! * `replication` is the leader's side of log replication (§5.3), and `follower` is the other side.
//!   `progress` holds the leader's view of each follower and limits the entries in flight to it.
//! * `commit` advances the commit index (§5.3, §5.4.2) and delivers committed entries.
//! * `log` holds the entries in memory, and `durability` tracks which of them, and which vote, are on disk.
//! * `changes` changes the members by joint consensus (§6). A new node first catches up as a learner, which
//!   has no vote. [`membership`] defines a configuration, and `quorum` computes its majorities.
//! * `snapshot` compacts the log and sends snapshots in chunks to followers that lag too far (§7).
//! * `reads` serves linearizable reads without a log entry. The leader confirms with a round of heartbeats
//!   that it still leads (§8; ReadIndex in thesis §6.4).
//! * `invariants` asserts the safety properties that one replica can check (Figure 3) after every call.
//! * [`config`], [`log_id`], [`message`] and [`ready`] define the types that the driver sees.
//!
//! # Additions to the paper
//!
//! * **Stable leadership** (`election`). A node asks for pre-votes before it raises its term, and a node that
//!   has a live leader ignores vote requests, so a node that returns from a partition does not depose the
//!   leader. A leader that cannot reach a majority steps down.
//! * **Slow disks** (`slow_disk`). A leader whose disk stalls gives way to faster replicas. If there are none, it goes on,
//!   and timeouts grow with the time that a write takes (`latency`).
//! * **Faster failover** (`hint`). When the connection to the leader closes, a follower campaigns within a
//!   few ticks instead of waiting for its election timeout.
//! * **Leadership transfer** (`transfer`, thesis §3.10). A leader can bring a follower up to date and make it
//!   campaign at once, for example before a shutdown.
//! * **Readiness checks** (`readiness`). Before an operator removes a voter or transfers the leadership, the
//!   leader confirms that the voters on which the group will then depend are alive and up to date.
//! * **Follower reads** (`read_index`). A follower gets a confirmed commit index from the leader and serves
//!   the read itself once it has applied that index.
//! * **Leader leases** (`lease`, thesis §6.4.1). A leader can skip the heartbeat round of a read while no
//!   other leader can have been elected. This relies on bounded clock drift, so it is off by default.
//! * **Quiescence** (`quiesce`). An idle group stops sending heartbeats and relies on one heartbeat between
//!   each pair of nodes, so that a node can host many groups.
//! * **Repair** (`repair`). A replica that finds a corrupt entry or snapshot on its disk fetches a copy from
//!   its peers. Truncating the log instead could lose an acknowledged write.
//! * **Groups created at run time** (`bootstrap`). All initial members of a new group append the same first
//!   entry, which lists them.

pub mod config;
pub mod log_id;
pub mod membership;
pub mod message;
pub mod ready;

mod bootstrap;
mod changes;
mod commit;
mod discard;
mod durability;
mod election;
mod follower;
mod hint;
mod invariants;
mod latency;
mod lease;
mod log;
mod output;
mod progress;
mod quiesce;
mod quorum;
mod read_index;
mod readiness;
mod reads;
mod repair;
mod replication;
mod shared_bytes;
mod slow_disk;
mod snapshot;
mod transfer;

pub use changes::{ChangeError, ChangeStatus};
pub use config::{Config, Lost, Recovered};
pub(crate) use discard::{DISCARD_BYTES_MIN, Discarded};
pub(crate) use latency::WriteLatency;
pub use lease::{LATE_TICKS_MAX, lease_ticks};
pub use log_id::{Entry, Index, LogId, Payload, Snapshot, Term};
pub use membership::{ADDRESS_BYTES_MAX, Change, InvalidChange, MEMBERS_MAX, Membership};
pub use message::{AppendResult, Message};
pub use progress::{FollowerMode, FollowerStatus};
pub(crate) use readiness::NotReady;
pub use ready::{Event, HardState, Persist, ProposeError, Ready, Role, Status, Ticket};
pub use transfer::TransferError;

use std::collections::BTreeMap;
use std::sync::Arc;

use ordeal_client::wire::NodeId;
use ordeal_wal::mutant;
use rand_pcg::Pcg32;

use changes::Memberships;
use durability::Durability;
use lease::Lease;
use log::Log;
use output::Output;
use progress::Progress;
use quiesce::Quiescence;
use quorum::Votes;
use read_index::FollowerReads;
use readiness::Undecided;
use reads::{Confirmed, Reader, Reads};
use repair::{Repair, Repairing};
use slow_disk::Patience;
use snapshot::Partial;
use transfer::Transfer;

/// One member of one group.
#[derive(Debug, Clone)]
pub struct Raft {
    config: Config,
    /// currentTerm and votedFor.
    hard_state: HardState,
    log: Log,
    durability: Durability,
    /// The configurations in the snapshot and the log.
    memberships: Memberships,
    /// commitIndex.
    commit: Index,
    /// lastApplied: handed out.
    applied: Index,
    state: State,
    leader: Option<NodeId>,
    /// Newest durable snapshot.
    snapshot: Option<Snapshot>,
    /// The snapshot being received.
    partial: Option<Partial>,
    /// The data of abandoned ones (see `discard`).
    discarded_snapshots: Vec<Vec<u8>>,
    /// A durable snapshot that the state machine has yet to install.
    install: Option<Snapshot>,
    /// The snapshot being installed.
    installing: Option<LogId>,
    timer: Timer,
    patience: Patience,
    /// The votes for our candidacy in this term, if it has timed out and the term has had no leader.
    late_votes: Option<Votes>,
    quiescence: Quiescence,
    repair: Repair,
    /// Ticks since the start.
    now: u64,
    rng: Pcg32,
    /// Number of the last heartbeat broadcast. Never reset, so that an old reply cannot confirm a later read.
    round: u64,
    confirmed_reads: Confirmed,
    follower_reads: FollowerReads,
    /// Remaining bytes for commands while the disk is nearly full.
    available_bytes: Option<usize>,
    output: Output,
}

/// The role, with its role-specific state.
#[derive(Debug, Clone)]
#[expect(clippy::large_enum_variant, reason = "each replica has only one")]
enum State {
    Follower,
    PreCandidate(Votes),
    Candidate(Votes),
    Leader(Leader),
}

/// Volatile leader state, dropped on stepping down.
#[derive(Debug, Clone)]
struct Leader {
    followers: BTreeMap<NodeId, Progress>,
    /// The last commit index announced under [`Config::announces_commits`].
    announced_commit: Index,
    reads: Reads,
    lease: Lease,
    pending_transfer: Option<Transfer>,
    undecided: Undecided,
    /// Set while the leader has lost entries and leads only to recover them.
    repairing: Option<Repairing>,
    /// A follower needs a snapshot through this index, and none is in memory.
    needs_state: Option<Index>,
}

/// The election timer, in ticks.
#[derive(Debug, Clone)]
struct Timer {
    /// Since the timer was last reset.
    elapsed: u32,
    /// When it fires.
    timeout: u32,
    /// Postpones firing while we yield to another candidate.
    not_before: u32,
    /// Since a leader was heard (thesis §4.2.3).
    since_leader: u32,
    /// Since we last campaigned or granted a vote or pre-vote.
    since_candidate: u32,
    /// Since the last message of any leader, regardless of term (see `lease`).
    since_promise: u32,
}

impl Raft {
    /// Creates a replica from its recovered state.
    ///
    /// # Panics
    /// If the settings or the recovered state are inconsistent.
    #[must_use]
    pub fn new(config: Config, recovered: Recovered) -> Raft {
        invariants::check_config(&config);
        let Recovered { hard_state, snapshot, entries, lost, state_lost } = recovered;
        assert!(snapshot.is_none() || state_lost.is_none(), "a snapshot is either present or damaged");
        let covered = snapshot.as_ref().map(|snapshot| snapshot.last).or(state_lost).unwrap_or(LogId::ZERO);
        let first = match &snapshot {
            Some(_) if mutant("membership-not-in-snapshot") => &config.bootstrap,
            Some(snapshot) => &snapshot.membership,
            None if state_lost.is_some() => &Arc::default(),
            None => &config.bootstrap,
        };
        let mut memberships = Memberships::new(covered.index, Arc::clone(first));
        let (log, needs_rewrite) = snapshot::recovered_log(covered, entries, &lost);
        (log.first()..=log.last().index)
            .filter_map(|index| log.entry(index))
            .filter(|_| !mutant("membership-lost-on-restart"))
            .for_each(|e| memberships.append(&e));
        let mut durability = Durability::new(hard_state, &log);
        if let Some(snapshot) = snapshot.clone().filter(|_| needs_rewrite) {
            durability.taken(snapshot);
        }
        let mut raft = Raft {
            durability,
            hard_state,
            log,
            memberships,
            commit: covered.index,
            applied: 0,
            state: State::Follower,
            leader: None,
            install: snapshot.clone(),
            installing: None,
            snapshot,
            partial: None,
            discarded_snapshots: Vec::new(),
            timer: Timer {
                elapsed: 0,
                timeout: 0,
                not_before: 0,
                since_leader: u32::MAX,
                since_candidate: u32::MAX,
                since_promise: 0,
            },
            patience: Patience::default(),
            late_votes: None,
            quiescence: Quiescence::default(),
            repair: Repair::of(&lost, state_lost),
            now: 0,
            // Members share the seed of their group: each draws from a stream of its own.
            rng: Pcg32::new(config.seed, u64::from(config.id.0)),
            round: 0,
            confirmed_reads: Confirmed::default(),
            follower_reads: FollowerReads::new(config.incarnation),
            available_bytes: None,
            output: Output::new(hard_state.term),
            config,
        };
        if mutant("log-committed-on-restart") {
            raft.commit = raft.log.last().index;
        }
        raft.reset_timer();
        raft.check();
        raft
    }

    /// Handles a message from another node, ignoring malformed ones. "Servers process incoming RPC requests
    /// without consulting their current configurations" (thesis §4.1), so only replies are checked for
    /// membership.
    pub fn step(&mut self, from: NodeId, message: Message) {
        if from == self.config.id {
            return;
        }
        self.wake_for(from, &message);
        match message {
            Message::RequestVote { term, last, pre, is_transfer } => {
                self.on_request_vote(from, term, last, pre, is_transfer);
            }
            Message::RequestVoteReply { term, request_term, pre, granted } => {
                self.on_request_vote_reply(from, term, request_term, pre, granted);
            }
            Message::AppendEntries { term, previous, entries, commit } => {
                self.on_append_entries(from, term, previous, entries, commit);
            }
            Message::AppendEntriesReply { term, result } => self.on_append_entries_reply(from, term, result),
            Message::Heartbeat { term, commit, round, rest: quiesce } => {
                self.on_heartbeat(from, term, commit, round, quiesce);
            }
            Message::HeartbeatReply { term, round, rest: quiesce, promise } => {
                self.on_heartbeat_reply(from, term, round, quiesce, promise);
            }
            Message::InstallSnapshot { term, last, membership, total_bytes, offset, data } => {
                let part = snapshot::Part { last, membership, total_bytes, offset, data };
                self.on_install_snapshot(from, term, part);
            }
            Message::InstallSnapshotReply { term, last, received, installed } => {
                self.on_install_snapshot_reply(from, term, last, received, installed);
            }
            Message::ReadIndex { term, number } => self.on_read_index(from, term, number),
            Message::ReadIndexReply { term, number, index, commit } => {
                self.on_read_index_reply(from, term, number, index, commit);
            }
            Message::TimeoutNow { term } => self.on_timeout_now(from, term),
            Message::Fetch { term, ids, state } => self.on_fetch(from, term, &ids, state),
            Message::Fetched { term, entries, absent, covered } => {
                self.on_fetched(from, term, entries, &absent, covered);
            }
        }
        self.finish();
    }

    /// Advances time by one tick.
    pub fn tick(&mut self) {
        self.now += 1;
        self.take_discarded().for_each(drop);
        self.durability.tick();
        self.timer.since_promise = self.timer.since_promise.saturating_add(1);
        self.tick_reads();
        self.tick_waiting_reads();
        self.tick_repair();
        self.tick_log();
        match self.state {
            State::Leader(_) => self.tick_leader(),
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => self.tick_election(),
        }
        self.finish();
    }

    /// Appends a command on the leader. It is committed when an [`Event::Apply`] has the returned id.
    ///
    /// # Errors
    /// If this is not the leader, too much is uncommitted, or leadership is being transferred. Nothing was
    /// appended.
    pub fn propose(&mut self, command: Arc<[u8]>) -> Result<LogId, ProposeError> {
        self.as_leader()?;
        self.check_keeps_leading()?;
        if self.log.bytes_after(self.commit) > self.config.uncommitted_bytes_max as u64 {
            return Err(ProposeError::Busy);
        }
        let id = self.append_as_leader(Payload::Command(command));
        self.finish();
        Ok(id)
    }

    /// Starts a linearizable read on the leader, which ends in [`Event::ReadReady`] or [`Event::ReadFailed`].
    ///
    /// # Errors
    /// If this is not the leader, or too many reads are pending. No event follows.
    pub fn read(&mut self, token: u64) -> Result<(), ProposeError> {
        self.as_leader()?;
        if mutant("quiesced-read-unconfirmed") && self.is_quiesced() {
            self.output.emit(Event::ReadReady { token });
            return Ok(());
        }
        self.queue_read(Reader::Local(token))?;
        self.wake();
        self.finish();
        Ok(())
    }

    /// Reports that all writes up to `ticket` are durable.
    ///
    /// # Panics
    /// If no such write was issued.
    pub fn persisted(&mut self, ticket: Ticket) {
        let voted = self.durability.holds(self.hard_state);
        if let Some((snapshot, origin)) = self.durability.persisted(ticket) {
            self.on_snapshot_durable(snapshot, origin);
        }
        if !voted && self.durability.holds(self.hard_state) && self.leader.is_none() {
            self.await_votes();
        }
        match self.state {
            State::Candidate(_) if !voted && self.durability.holds(self.hard_state) => {
                self.on_own_vote_durable();
            }
            State::Leader(_) => self.commit_by_counting(),
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => {}
        }
        self.finish();
    }

    /// Records a state machine snapshot at `last`, so that the log can be compacted. A large snapshot may
    /// omit `data` until [`Raft::needs_state`]. Ignored if the configuration at `last` is unknown, or if the
    /// snapshot is no newer than the current one and does not supply its missing data.
    ///
    /// # Panics
    /// If `last` has not been applied.
    pub fn compact(&mut self, last: LogId, data: Option<Arc<Vec<u8>>>) {
        assert!(last.index <= self.applied, "a snapshot at {last} is ahead of applied {}", self.applied);
        let newest = self.snapshot_index().max(self.durability.newest_snapshot_index());
        if last.index > newest {
            assert!(self.log.holds(last), "a snapshot at {last} belongs to another log");
            let at = if mutant("snapshot-takes-latest-membership") { Index::MAX } else { last.index };
            let membership = Arc::clone(self.memberships.at(at));
            if !membership.is_empty() {
                self.durability.taken(Snapshot { last, membership, data });
            }
        } else if let Some(snapshot) = self.snapshot.as_mut().filter(|snapshot| snapshot.last == last) {
            snapshot.data = data.or(snapshot.data.take());
        }
        self.finish();
    }

    /// The size of the log's entries after `index`.
    pub(crate) fn bytes_after(&self, index: Index) -> u64 {
        self.log.bytes_after(index.min(self.log.last().index))
    }

    /// Term of the entry at `index`, if the log holds it.
    #[must_use]
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.log.term_at(index)
    }

    /// The configuration at `index`, which must be applied and not before the latest snapshot.
    #[must_use]
    pub fn membership_at(&self, index: Index) -> &Arc<Membership> {
        self.memberships.at(index)
    }

    /// Returns pending work. After each batch of inputs, call it until it returns `None`.
    pub fn ready(&mut self) -> Option<Ready> {
        let mut ready = Ready::default();
        self.fill(&mut ready);
        Some(ready).filter(|ready| !ready.is_empty())
    }

    /// Like [`Raft::ready`], but reuses the allocations of `ready`.
    ///
    /// # Panics
    /// If `ready` is not empty.
    pub fn fill(&mut self, ready: &mut Ready) {
        assert!(ready.is_empty(), "a request completes before the next is issued");
        if matches!(self.state, State::Leader(_)) {
            self.advance_membership();
            self.transfer_when_ready();
            self.start_round_if_due();
            self.replicate();
            self.announce_commit();
        }
        self.request_read_index_if_due();
        self.take_events(&mut ready.events);
        let needed_from = if self.durability.has_snapshot() { self.needed_from() } else { Index::MAX };
        if let Some(persist) = self.durability.take(self.hard_state, &self.log, &self.config, needed_from) {
            ready.persist = Some(persist);
        }
        self.output.drain_into(ready);
        self.finish();
    }

    /// Whether the last [`Raft::ready`] left work for another call. [`Raft::needs_state`] is not covered; it
    /// is updated at the next tick.
    #[must_use]
    pub fn has_more(&self) -> bool {
        !self.output.is_empty() || self.has_more_to_apply()
    }

    /// Whether a tick may have produced work for [`Raft::ready`]. Always true on a leader.
    #[must_use]
    pub fn may_have_ready(&self) -> bool {
        matches!(self.state, State::Leader(_))
            || !self.output.is_empty()
            || self.durability.has_work(self.hard_state, &self.log)
    }

    /// Returns the replica's status.
    #[must_use]
    pub fn status(&self) -> Status {
        Status {
            role: self.role(),
            term: self.hard_state.term,
            leader: self.leader,
            commit: self.commit,
            applied: self.applied,
            first: self.log.first(),
            last: self.log.last(),
            snapshot: self.snapshot.as_ref().map_or(LogId::ZERO, |snapshot| snapshot.last),
            lost: self.log.lost_count() + usize::from(self.has_lost_state()),
            log_bytes: self.log.command_bytes(),
            is_quiesced: self.is_quiesced(),
        }
    }

    /// Term, role, commit index and applied index.
    #[must_use]
    pub fn brief_status(&self) -> (Term, Role, Index, Index) {
        (self.hard_state.term, self.role(), self.commit, self.applied)
    }

    /// Returns each follower's progress. Empty unless this replica leads.
    #[must_use]
    pub fn followers(&self) -> Vec<(NodeId, FollowerStatus)> {
        match &self.state {
            State::Leader(leader) => {
                leader.followers.iter().map(|(&node, progress)| (node, progress.status())).collect()
            }
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => Vec::new(),
        }
    }

    fn role(&self) -> Role {
        match self.state {
            State::Follower => Role::Follower,
            State::PreCandidate(_) => Role::PreCandidate,
            State::Candidate(_) => Role::Candidate,
            State::Leader(_) => Role::Leader,
        }
    }

    fn as_leader(&mut self) -> Result<&mut Leader, ProposeError> {
        let live_leader = self.leader_heard();
        match &mut self.state {
            State::Leader(leader) => Ok(leader),
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => {
                Err(ProposeError::NotLeader { leader: live_leader })
            }
        }
    }

    /// Ends every call: reports role changes and checks the invariants.
    fn finish(&mut self) {
        self.fail_reads_of_old_leader();
        let (role, term, leader) = (self.role(), self.hard_state.term, self.leader);
        self.output.emit_role(role, term, leader);
        self.check();
    }
}
