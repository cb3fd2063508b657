//! Client roles, and the handle through which the nemesis steers clients and reads their results.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};

use ordeal_base::rng::{Stream, derive};
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_cluster::observe::{Hub, Kind};
use ordeal_plan::LoadLevel;
use ordeal_system::ClientSetup;
use ordeal_system::client_pause::Pause;
use ordeal_system::op::{Completion, Op};

use super::level::{Demand, Level};
use super::markers::Markers;
use super::pacer::{Pacer, Rationing};
use super::progress::Progress;
use super::relay::{Relay, ReplyLoss};
use super::throttle::Throttle;
use super::traffic::Traffic;
use super::{Part, Tally, Witness};

/// How far clients may fall behind their rate and still catch up. More would turn every outage into a flood.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);
/// Clients on lossy links wait this many timeouts, so that their retries outlast an episode.
const LOSSY_TIMEOUT_FACTOR: u32 = 6;
/// One reader of each node waits this many timeouts, so that it gets the late answer of a node that was paused.
const READER_TIMEOUT_FACTOR: u32 = 4;
/// The fewest readers of a node that can spare one for that.
const READERS_MIN: usize = 3;
/// The gap between the requests of one role, while the run waits for the cluster.
const TRICKLE_GAP: Duration = Duration::from_millis(200);

/// Workers with the same role share a [`Pacer`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    /// The closed-loop worker with this number.
    Alone(u32),
    /// May contact any node.
    Roaming,
    /// May contact any node, through a [`Relay`].
    Lossy,
    /// Reads and writes at one node.
    Pinned(NodeId),
    /// Only reads, at one node.
    Reader(NodeId),
}

/// The state shared by all workers of a run.
pub struct Observers {
    pub(super) pacers: BTreeMap<Role, Pacer>,
    pub(super) nodes: BTreeMap<NodeId, NodeCounts>,
    pub(super) writes: AtomicU64,
    pub(super) tally: Arc<Tally>,
    pub traffic: Traffic,
    has_unanswered_write: AtomicBool,
    pub progress: Mutex<Progress>,
    pub pause: Arc<Pause>,
    pub markers: Arc<Mutex<Markers>>,
    /// Receives the acknowledgements.
    pub hub: OnceLock<Arc<Hub>>,
    pub witness: OnceLock<Arc<dyn Witness>>,
    level: Mutex<Level>,
    /// Only aimed clients back off, and record their traffic.
    throttle: Option<Mutex<Throttle>>,
    /// The numbers of the workers that wait for late answers.
    long_timeout_workers: Vec<u32>,
    relays: BTreeMap<NodeId, Relay>,
    loss: Arc<ReplyLoss>,
}

#[derive(Default)]
pub(super) struct NodeCounts {
    pub(super) reads_sent: AtomicU64,
    pub(super) writes_acknowledged: AtomicU64,
}

impl Observers {
    /// Makes the idle clients pinned to `node` send at once.
    pub fn burst(&self, node: NodeId) {
        self.pacers_at(node).for_each(Pacer::burst);
    }

    /// Like [`Observers::burst`], for the clients there that may write now.
    pub fn burst_writers(&self, node: NodeId) {
        let role = Role::Pinned(node);
        if let Some(pacer) = self.pacers.get(&role)
            && matches!(self.level_of(role), LoadLevel::Full | LoadLevel::Writes)
        {
            pacer.burst();
        }
    }

    /// Keeps the clients that are pinned to `node` idle for `time` from now.
    pub fn defer(&self, node: NodeId, time: Duration) {
        for pacer in self.pacers_at(node) {
            pacer.defer(time);
        }
    }

    /// Reads that pinned clients have sent to `node`.
    pub fn reads_sent(&self, node: NodeId) -> u64 {
        self.nodes.get(&node).map_or(0, |counts| counts.reads_sent.load(Ordering::Relaxed))
    }

    pub fn writes_acknowledged(&self, node: NodeId) -> u64 {
        self.nodes.get(&node).map_or(0, |counts| counts.writes_acknowledged.load(Ordering::Relaxed))
    }

    /// Writes that any node has acknowledged.
    pub fn writes(&self) -> u64 {
        self.writes.load(Ordering::Relaxed)
    }

    /// Starts or stops losing the replies on lossy client links.
    pub fn lose_replies(&self, enabled: bool) {
        self.loss.enabled.store(enabled, Ordering::Relaxed);
    }

    /// Delays the next request on a lossy link until after its retry.
    pub fn delay_request(&self) {
        self.loss.delay_next.store(true, Ordering::Relaxed);
    }

    pub fn replies_lost(&self) -> u64 {
        self.loss.lost.load(Ordering::Relaxed)
    }

    /// Reduces the load to a trickle, or restores it. Refusals must not fill the history during a long wait.
    pub fn trickle(&self, enabled: bool) {
        self.pacers.values().for_each(|pacer| pacer.set_gap_min(TRICKLE_GAP * u32::from(enabled)));
    }

    pub(super) fn set_level(&self, load: LoadLevel) {
        self.change_level(|level| level.load = load);
    }

    /// Lets some clients write despite a reduced load. `None` ends that. Returns the previous demand.
    pub fn demand_writes(&self, demand: Option<Demand>) -> Option<Demand> {
        self.change_level(|level| std::mem::replace(&mut level.demand, demand))
    }

    pub fn has_pinned_writers(&self, node: NodeId) -> bool {
        self.pacers.contains_key(&Role::Pinned(node))
    }

    /// Returns whether clients of another role only read at a node.
    pub(super) fn has_readers_beside(&self, role: Role, node: NodeId) -> bool {
        role != Role::Reader(node) && self.pacers.contains_key(&Role::Reader(node))
    }

    pub(super) fn level_of(&self, role: Role) -> LoadLevel {
        self.level.locked().of(role)
    }

    /// Returns whether a write has been sent since the last one that succeeded.
    pub fn has_unanswered_write(&self) -> bool {
        self.has_unanswered_write.load(Ordering::Relaxed)
    }

    pub fn forget_unanswered_write(&self) {
        self.has_unanswered_write.store(false, Ordering::Relaxed);
    }

    fn change_level<T>(&self, change: impl FnOnce(&mut Level) -> T) -> T {
        let mut level = self.level.locked();
        let result = change(&mut level);
        self.pacers.iter().for_each(|(role, pacer)| pacer.set_paused(level.of(*role) == LoadLevel::Silence));
        if level.load != LoadLevel::Full {
            // The clients may stop asking.
            self.forget_unanswered_write();
        }
        result
    }

    /// Lets the workers start no more operations.
    pub(super) fn stop(&self) {
        self.pacers.values().for_each(Pacer::stop);
        self.pause.end();
    }

    /// Tells the clients that timeouts are no longer a sign of overload.
    pub fn begin_faults(&self) {
        self.throttle().iter_mut().for_each(|throttle| throttle.begin_faults());
    }

    /// Returns the lowest rate to which the clients backed off, if they did.
    pub fn lowest_rate(&self) -> Option<u64> {
        self.throttle()?.lowest_rate()
    }

    /// Adapts the rate to the latency of an operation.
    pub(super) fn note_latency(&self, op: &Op, completion: &Completion, sent: Instant) {
        let throttle = self.throttle().filter(|_| !op.is_read());
        if let Some(slowdown) =
            throttle.and_then(|mut it| it.note(completion, sent.elapsed(), Instant::now()))
        {
            self.pacers.values().for_each(|pacer| pacer.slow_down(slowdown));
        }
    }

    /// Counts an operation of a client that is pinned to `node`.
    pub(super) fn note_sent(&self, client: usize, op: &Op, node: Option<NodeId>) {
        self.has_unanswered_write.fetch_or(op.is_write(), Ordering::Relaxed);
        self.witness.get().inspect(|witness| witness.note_sent(op));
        let Some((node, counts)) = node.and_then(|node| self.nodes.get_key_value(&node)) else { return };
        if !op.is_write() {
            counts.reads_sent.fetch_add(1, Ordering::Relaxed);
        } else if self.throttle.is_some() {
            self.traffic.note_sent(client, *node);
        }
    }

    pub(super) fn note_completed(
        &self,
        client: usize,
        op: &Op,
        completion: &Completion,
        node: Option<NodeId>,
    ) {
        self.witness.get().inspect(|witness| witness.note_completed(op, completion));
        if completion.is_ok() && op.has_written(completion) {
            self.forget_unanswered_write();
        }
        if self.throttle.is_some() && op.is_write() {
            self.traffic.note_ended(client, completion.is_ok());
        }
        if completion.is_ok() && op.is_write() {
            self.writes.fetch_add(1, Ordering::Relaxed);
            if let Some(counts) = node.and_then(|node| self.nodes.get(&node)) {
                counts.writes_acknowledged.fetch_add(1, Ordering::Relaxed);
            }
            if let Some((hub, node)) = self.hub.get().zip(node) {
                hub.event(node, Kind::Ack, "");
            }
        }
    }

    pub(super) fn new(part: &Part, roles: &[Role]) -> std::io::Result<Observers> {
        let settings = &part.setup.settings;
        let timeout = part.setup.options.real_op_timeout(settings);
        let last_reader = |&node: &NodeId| {
            let readers = (0..).zip(roles).filter(|(_, role)| **role == Role::Reader(node));
            readers.skip(READERS_MIN - 1).last().map(|(number, _)| number)
        };
        let is_aimed =
            roles.iter().all(|role| !matches!(role, Role::Alone(_))) && part.setup.options.is_aimed();
        let mut sizes: BTreeMap<Role, u32> = BTreeMap::new();
        roles.iter().for_each(|&role| *sizes.entry(role).or_default() += 1);
        let pacer = |(role, size): (Role, u32)| {
            let interval = Duration::from_secs(1) * settings.clients / settings.rate / size;
            let (rationing, catch_up) = match role {
                Role::Pinned(_) | Role::Reader(_) => (Rationing::Steep { size, timeout }, interval * size),
                Role::Roaming => (Rationing::Reserve { size, timeout }, CATCH_UP_MAX),
                Role::Alone(_) | Role::Lossy => (Rationing::None, CATCH_UP_MAX),
            };
            let period = part.mix.burst_period_ms.map(Duration::from_millis);
            (role, Pacer::new(interval, catch_up, rationing).with_period(period))
        };
        let (loss, mut relays) = (Arc::default(), BTreeMap::new());
        if roles.contains(&Role::Lossy) {
            for (&node, address) in &part.members {
                relays.insert(node, Relay::start(address.clone(), Arc::clone(&loss))?);
            }
        }
        let nodes = part.members.keys().map(|&node| (node, NodeCounts::default())).collect();
        Ok(Observers {
            pacers: sizes.into_iter().map(pacer).collect(),
            nodes,
            relays,
            loss,
            writes: AtomicU64::new(0),
            tally: Arc::default(),
            traffic: Traffic::default(),
            has_unanswered_write: AtomicBool::new(false),
            progress: Mutex::default(),
            pause: Arc::default(),
            markers: Arc::clone(&part.setup.markers),
            hub: OnceLock::new(),
            witness: OnceLock::new(),
            level: Mutex::default(),
            throttle: is_aimed.then(|| Mutex::new(Throttle::new(settings.rate, timeout, Instant::now()))),
            long_timeout_workers: part.members.keys().filter_map(last_reader).collect(),
        })
    }

    /// Returns the settings of one worker's client.
    pub(super) fn client_setup(&self, part: &Part, number: u32, role: Role) -> ClientSetup {
        let mut members = part.members.clone();
        let mut deadline = part.setup.options.real_op_timeout(&part.setup.settings);
        if role == Role::Lossy {
            members = self.relays.iter().map(|(&node, relay)| (node, relay.address.to_string())).collect();
            deadline *= LOSSY_TIMEOUT_FACTOR;
        } else if self.long_timeout_workers.contains(&number) {
            deadline *= READER_TIMEOUT_FACTOR;
        }
        // Unpinned workers are spread over the nodes, so that stale reads reach all of them.
        let turn = if let Role::Alone(_) = role { number } else { number / 3 };
        let spread = members.keys().copied().cycle().nth(turn as usize);
        ClientSetup {
            prefer: role.node().or(spread).expect("a cluster has nodes"),
            dial: members.clone(),
            members,
            read_level: part.read_level,
            seed: derive(part.setup.settings.seed, Stream::Retries(number)),
            deadline,
        }
    }

    fn pacers_at(&self, node: NodeId) -> impl Iterator<Item = &Pacer> {
        [Role::Pinned(node), Role::Reader(node)].into_iter().filter_map(|role| self.pacers.get(&role))
    }

    fn throttle(&self) -> Option<MutexGuard<'_, Throttle>> {
        self.throttle.as_ref().map(|throttle| throttle.locked())
    }
}

impl Role {
    pub(super) fn node(self) -> Option<NodeId> {
        match self {
            Role::Pinned(node) | Role::Reader(node) => Some(node),
            Role::Alone(_) | Role::Roaming | Role::Lossy => None,
        }
    }
}
