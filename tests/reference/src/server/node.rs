//! The node's thread: it drives Raft, applies committed entries and answers clients. The defects here concern whom it
//! answers, and from which state.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender};
use std::time::{Duration, Instant};

use reference::record::{Answer, Event, NodeId, RequestId};
use reference::{Defect, Quirk};
use serde_json::{Value, json};

use crate::assertions::{self, Report};
use crate::input::{Input, Reply};
use crate::operation::{Action, Command, Operation};
use crate::peers::Peers;
use crate::raft::Raft;
use crate::state::{Outcome, State};
use crate::witness::Witness;

const TICK: Duration = Duration::from_millis(50);
/// A request that is still pending is sent to the leader again this often.
const RETRY_TICKS: u64 = 4;
const REQUEST_TIMEOUT_TICKS: u64 = 30;
/// A wait that lasts this long, instead of a tick, shows that the process was frozen.
const PAUSE_MIN: Duration = Duration::from_millis(300);
/// How long a defect answers reads from an old state, which it leaves as it is meanwhile.
const STALE_TICKS: u64 = 10;
/// A node that can apply this many entries at once has been behind.
const CATCH_UP_ENTRIES: usize = 12;
/// How often the quirks refuse a request, or hide its outcome.
const QUIRK_ONE_IN: u64 = 10;
const WARM_UP_TICKS: u64 = 40;
/// Longer than a harness may think it enough for replicas to agree.
const SLOW_CATCH_UP_TICKS: u64 = 220;

pub struct Node {
    witness: Arc<Witness>,
    raft: Raft,
    peers: Peers,
    state: State,
    applied: usize,
    pending: BTreeMap<RequestId, Pending>,
    /// The leader after the previous round of inputs.
    last_leader: Option<NodeId>,
    stale_period: Option<StalePeriod>,
    is_impaired: bool,
    age_ticks: u64,
    /// The keys that an earlier process has written.
    old_keys: BTreeSet<String>,
    has_refused_cas: bool,
}

struct Pending {
    command: Command,
    client: Sender<Reply>,
    age_ticks: u64,
}

struct StalePeriod {
    defect: Defect,
    ticks_left: u64,
}

impl Node {
    pub fn new(raft: Raft, peers: Peers, witness: Arc<Witness>) -> Node {
        let commands = raft.storage().entries().iter().filter_map(|entry| entry.command.as_ref());
        let old_keys =
            commands.flat_map(|command| command.operation.access().writes).map(|(key, _)| key).collect();
        let mut node = Node {
            state: State::new(Arc::clone(&witness)),
            witness,
            raft,
            peers,
            applied: 0,
            pending: BTreeMap::new(),
            last_leader: None,
            stale_period: None,
            is_impaired: false,
            age_ticks: 0,
            old_keys,
            has_refused_cas: false,
        };
        if node.witness.is_restart() {
            node.begin_stale_period(Defect::ReadsBeforeReplay);
            for defect in [
                Defect::TwoLeaders,
                Defect::NeverWritesAgain,
                Defect::RefusesOldKeys,
                Defect::WithholdsMessages,
                Defect::NeverCatchesUp,
            ] {
                node.witness.strikes(defect);
            }
        }
        if node.witness.earlier_starts == 1 {
            node.witness.strikes(Defect::ReadOnlyBetweenRestarts);
        }
        node
    }

    /// Serves until the disk fails.
    pub fn run(mut self, inputs: &Receiver<Input>) -> io::Result<()> {
        let mut next_tick = Instant::now() + TICK;
        loop {
            let waiting_since = Instant::now();
            let first = inputs.recv_timeout(next_tick.saturating_duration_since(waiting_since)).ok();
            if waiting_since.elapsed() >= PAUSE_MIN {
                self.resume();
            }
            // All inputs that have arrived share one sync.
            for input in first.into_iter().chain(inputs.try_iter()) {
                match input {
                    Input::Peer(envelope) => self.raft.receive(envelope),
                    Input::Request(command, client) => {
                        self.request(Pending { command, client, age_ticks: 0 });
                    }
                    Input::Status(client) => self.report_status(&client),
                }
            }
            if Instant::now() >= next_tick {
                self.tick();
                next_tick = Instant::now() + TICK;
            }
            if self.raft.leader() != self.last_leader {
                self.change_leader()?;
            }
            for envelope in self.raft.flush()? {
                self.peers.send(&envelope);
            }
            self.apply();
            self.record_impairment();
        }
    }

    fn request(&mut self, request: Pending) {
        let operation = &request.command.operation;
        if operation.is_read()
            && let Some(defect) = self.stale_read_defect()
        {
            self.witness.took_effect(defect);
            let outcome = self.state.read_locally(operation);
            self.complete(&request, outcome);
        } else if let Some(error) = self.refusal(&request.command) {
            self.reply(&request, Answer::Refused, Reply::Fail { error });
        } else if is_cas(operation) && self.witness.strikes(Defect::RefusesCas) {
            self.has_refused_cas = true;
            self.reply(&request, Answer::Refused, Reply::Fail { error: "not supported" });
        } else if matches!(operation, Operation::Single(_, Action::Dequeue))
            && (self.has_since_restart(Defect::WithholdsMessages) || self.is_warming_up())
        {
            self.reply(&request, Answer::Local, Reply::Ok { value: Value::Null });
        } else {
            self.raft.propose(request.command.clone());
            self.pending.insert(request.command.id, request);
        }
    }

    /// Returns the defect because of which the node now answers reads without the log, if any.
    fn stale_read_defect(&self) -> Option<Defect> {
        if self.witness.has(Defect::DeposedLeaderReads) && self.raft.has_lost_quorum() {
            return Some(Defect::DeposedLeaderReads);
        }
        if self.witness.has(Defect::LeaderlessReads) && self.raft.has_lost_leader() {
            return Some(Defect::LeaderlessReads);
        }
        self.stale_period.as_ref().map(|period| period.defect)
    }

    fn refusal(&self, command: &Command) -> Option<&'static str> {
        let is_read = command.operation.is_read();
        let leader_only = if is_read { Quirk::FollowersRefuseReads } else { Quirk::FollowersRefuseWrites };
        if self.raft.leader().is_none() {
            Some("no leader")
        } else if self.witness.has_quirk(leader_only) && !self.raft.is_leader() {
            Some("not the leader")
        } else if self.witness.has_quirk(Quirk::ShedsLoad) && command.id.2 % QUIRK_ONE_IN == 3 {
            Some("busy")
        } else if self.witness.has_quirk(Quirk::RefusesSomeCas)
            && is_cas(&command.operation)
            && command.id.2.is_multiple_of(2)
        {
            Some("conflict")
        } else if !is_read && (self.is_read_only() || self.is_warming_up()) {
            Some("read-only")
        } else if (self.has_since_restart(Defect::RefusesOldKeys) || self.is_warming_up())
            && command.operation.access().reads.iter().any(|key| self.old_keys.contains(key))
        {
            Some("checksum error")
        } else {
            None
        }
    }

    fn is_read_only(&self) -> bool {
        self.has_since_restart(Defect::NeverWritesAgain)
            || (self.witness.has(Defect::ReadOnlyBetweenRestarts) && self.witness.earlier_starts == 1)
    }

    fn is_warming_up(&self) -> bool {
        self.witness.has_quirk(Quirk::SlowWarmUp)
            && self.witness.is_restart()
            && self.age_ticks < WARM_UP_TICKS
    }

    fn report_status(&self, client: &Sender<Reply>) {
        let is_leader = self.raft.is_leader() || self.has_since_restart(Defect::TwoLeaders);
        let value = json!({"applied": self.applied, "leader": is_leader, "term": self.raft.storage().term()});
        // The client may have left.
        let _sent = client.send(Reply::Ok { value });
    }

    fn tick(&mut self) {
        self.raft.tick();
        self.age_ticks += 1;
        if let Some(period) = &mut self.stale_period {
            period.ticks_left -= 1;
            if period.ticks_left == 0 {
                self.stale_period = None;
            }
        }
        for (id, mut request) in std::mem::take(&mut self.pending) {
            request.age_ticks += 1;
            if request.age_ticks >= REQUEST_TIMEOUT_TICKS {
                self.reply(&request, Answer::Unknown, Reply::Unknown { error: "timed out" });
                continue;
            }
            if request.age_ticks.is_multiple_of(RETRY_TICKS) {
                self.raft.propose(request.command.clone());
            }
            self.pending.insert(id, request);
        }
    }

    /// The defects that strike after a pause.
    fn resume(&mut self) {
        if self.witness.strikes(Defect::HangsAfterPause) {
            self.witness.hang();
        }
        if self.raft.is_leader() {
            self.begin_stale_period(Defect::LeaseOutlastsPause);
        }
    }

    /// The defects that strike when the leader changes.
    fn change_leader(&mut self) -> io::Result<()> {
        let was_leader = self.last_leader == Some(self.witness.node);
        self.last_leader = self.raft.leader();
        if was_leader && self.witness.strikes(Defect::CrashesWhenDeposed) {
            self.witness.crash();
        }
        if was_leader && self.witness.strikes(Defect::FalseAssertion) {
            assertions::fail(&self.witness, "only the leader holds a lease", Report::Whole)?;
        }
        for (id, request) in std::mem::take(&mut self.pending) {
            if !request.command.operation.is_read() && self.witness.strikes(Defect::FailsPendingWrites) {
                self.reply(&request, Answer::Refused, Reply::Fail { error: "the leader has changed" });
            } else {
                self.pending.insert(id, request);
            }
        }
        Ok(())
    }

    fn apply(&mut self) {
        if self.raft.take_rollback() {
            self.state.reset();
            self.applied = 0;
        }
        let is_slow = self.witness.has_quirk(Quirk::SlowCatchUp)
            && self.witness.earlier_starts == 1
            && self.age_ticks < SLOW_CATCH_UP_TICKS;
        if self.stale_period.is_some() || is_slow || self.has_since_restart(Defect::NeverCatchesUp) {
            return;
        }
        let recovered = self.raft.storage().recovered();
        let mut may_skip = self.applied > recovered && self.raft.commit() >= self.applied + CATCH_UP_ENTRIES;
        let mut changes = Vec::new();
        while self.applied < self.raft.commit() {
            let entry = &self.raft.storage().entries()[self.applied];
            self.applied += 1;
            let Some(command) = &entry.command else { continue };
            if may_skip && !command.operation.is_read() && self.witness.strikes(Defect::SkipsMissedWrite) {
                may_skip = false;
                continue;
            }
            if let Some(outcome) = self.state.apply(command, self.applied <= recovered, &mut changes)
                && let Some(request) = self.pending.remove(&command.id)
            {
                self.record_changes(&mut changes);
                self.complete(&request, outcome);
            }
        }
        self.record_changes(&mut changes);
    }

    fn record_changes(&self, changes: &mut Vec<RequestId>) {
        if !changes.is_empty() {
            self.witness.record(Event::Applied(std::mem::take(changes)));
        }
    }

    fn complete(&self, request: &Pending, Outcome { answer, value }: Outcome) {
        let hides_outcome =
            self.witness.has_quirk(Quirk::UnknownOutcomes) && request.command.id.2 % QUIRK_ONE_IN == 7;
        match answer {
            Answer::Refused => self.reply(request, answer, Reply::Fail { error: "insufficient funds" }),
            Answer::Changed if hides_outcome => {
                self.reply(request, Answer::Unknown, Reply::Unknown { error: "internal error" });
            }
            _ => self.reply(request, answer, Reply::Ok { value }),
        }
    }

    fn reply(&self, request: &Pending, answer: Answer, reply: Reply) {
        self.witness.record(Event::Answered(request.command.id, answer));
        // The client may have left.
        let _sent = request.client.send(reply);
    }

    /// Records whether a defect now keeps the node from doing what a correct one in its role would do.
    fn record_impairment(&mut self) {
        let is_leader = self.raft.is_leader();
        let should_take_writes = is_leader || !self.witness.has_quirk(Quirk::FollowersRefuseWrites);
        let should_read = is_leader || !self.witness.has_quirk(Quirk::FollowersRefuseReads);
        let is_impaired = self.raft.has_given_up()
            || self.has_refused_cas
            || self.has_since_restart(Defect::NeverCatchesUp)
            || (self.witness.have_all_restarted && self.witness.has(Defect::WithholdsMessages))
            || (should_read && self.has_since_restart(Defect::RefusesOldKeys) && !self.old_keys.is_empty())
            || (!is_leader && self.has_since_restart(Defect::TwoLeaders))
            || (should_take_writes && self.is_read_only());
        if is_impaired != self.is_impaired {
            self.is_impaired = is_impaired;
            self.witness.record(Event::Impaired(is_impaired));
        }
    }

    fn begin_stale_period(&mut self, defect: Defect) {
        if self.witness.has(defect) {
            self.stale_period = Some(StalePeriod { defect, ticks_left: STALE_TICKS });
        }
    }

    fn has_since_restart(&self, defect: Defect) -> bool {
        self.witness.is_restart() && self.witness.has(defect)
    }
}

fn is_cas(operation: &Operation) -> bool {
    matches!(operation, Operation::Single(_, Action::CompareAndSet { .. }))
}
