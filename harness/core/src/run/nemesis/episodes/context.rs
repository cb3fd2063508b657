//! The vocabulary of episodes: faults to inject and conditions to wait for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use rand_pcg::Pcg64Mcg;

use crate::artifacts::Event;
use crate::cluster::{Action, Cluster, Evidence, NodeState};
use crate::lab::disk::{Loss, Torn};
use crate::lab::{Impairment, Link, all_links};
use crate::node_id::NodeId;
use crate::plan::{self, Fault, FaultKind, Injection, Reach, Role, Settings, Victims};
use crate::rng::{Stream, generator};
use crate::run::Run;
use crate::run::nemesis::injector::{Injector, ScheduleError};
use crate::system::GroupView;
use crate::workload::Observers;

/// Bounds of the failover time. A leaderless system fails over at once, and one with a fixed primary never
/// does.
const FAILOVER_MIN: Duration = Duration::from_millis(100);
const FAILOVER_MAX: Duration = Duration::from_secs(8);
/// Used until a failover has been measured.
const FAILOVER_GUESS: Duration = Duration::from_millis(500);
/// Failover times to wait for something that is expected to happen.
const PATIENCE: f64 = 4.0;
/// The delay of a slowed link, in failover times. An election still succeeds, and its steps can be told
/// apart.
pub(super) const HOP: f64 = 0.08;
const POLLS_PER_FAILOVER: u32 = 50;
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);

/// The result of a step of an episode.
pub type Step<T = ()> = Result<T, Halt>;

/// Why an episode ends early.
#[non_exhaustive]
pub enum Halt {
    /// The cluster did not do what the episode waited for, or the run is ending.
    NotReached,
    /// A fault could not be injected or undone, which ends the run.
    Failed(ScheduleError),
}

impl<E: Into<ScheduleError>> From<E> for Halt {
    fn from(error: E) -> Halt {
        Halt::Failed(error.into())
    }
}

/// The number of an injected fault.
#[derive(Clone, Copy)]
pub struct FaultId(pub(super) usize);

/// Three parts of a cluster of odd size. Any two form a quorum, so an episode can treat them as three nodes.
pub(super) struct Sides {
    /// The leader and, in larger clusters, some followers.
    pub(super) leading: Vec<NodeId>,
    /// One follower.
    pub(super) pivot: Vec<NodeId>,
    pub(super) rest: Vec<NodeId>,
}

/// The cluster as an episode sees it. Times are multiples of the measured failover time.
pub struct Context<'a> {
    pub(super) run: &'a Run<'a>,
    pub(super) cluster: &'a Cluster,
    pub(super) clients: &'a Observers,
    pub(super) rng: Pcg64Mcg,
    /// The group under attack, its voters in random order, and its leader when the episode began.
    pub(super) group: u32,
    pub(super) nodes: Vec<NodeId>,
    pub(super) leader: NodeId,
    /// Whether blocked links drop packets. Otherwise they hold them, which is far quicker to switch.
    drops: bool,
    injector: Injector<'a>,
    next_fault: usize,
    blocked: (BTreeSet<Link>, Option<FaultId>),
    /// Nodes whose syncs are held, and since when.
    stalled: BTreeMap<NodeId, u64>,
    /// A replaced leader, and the reads it had been sent by then.
    deposed: Option<(NodeId, u64)>,
    /// Measured failover times, sorted.
    failovers: Vec<Duration>,
    has_probe: bool,
    end: Instant,
}

impl<'a> Context<'a> {
    pub(super) fn new(
        run: &'a Run<'a>,
        cluster: &'a Cluster,
        clients: &'a Observers,
        now_ns: &'a (dyn Fn() -> u64 + Sync),
        end: Instant,
    ) -> Self {
        run.coverage().deposed_leader_reads = (cluster.nodes().len() > 1).then_some(0);
        Context {
            run,
            cluster,
            clients,
            end,
            rng: generator(0, Stream::Episodes),
            group: 1,
            nodes: cluster.nodes().to_vec(),
            leader: cluster.nodes()[0],
            drops: false,
            injector: Injector::new(&run.order.settings, cluster, &run.session.events, now_ns),
            next_fault: 0,
            blocked: Default::default(),
            stalled: BTreeMap::new(),
            deposed: None,
            failovers: Vec::from_iter(run.options.failover),
            has_probe: !cluster.views().is_empty(),
        }
    }

    /// Runs one episode and heals the cluster. Returns whether the episode reached its situation.
    pub(super) fn perform(
        &mut self,
        episode: &dyn Fn(&mut Context<'_>) -> Step,
        seed: u64,
    ) -> Result<bool, ScheduleError> {
        let reached = |step: Step| match step {
            Ok(()) => Ok(true),
            Err(Halt::NotReached) => Ok(false),
            Err(Halt::Failed(error)) => Err(error),
        };
        self.rng = generator(seed, Stream::Episodes);
        let outcome = reached(self.prepare().and_then(|()| episode(self)));
        self.clients.lose_replies(false);
        let outcome = outcome?;
        reached(self.heal().and_then(|()| self.settle()))?;
        Ok(outcome)
    }

    /// Returns the voters, in an order that is drawn for each episode.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeId> {
        self.nodes.clone()
    }

    /// Returns the node that led, or acknowledged writes, when the episode began.
    #[must_use]
    pub fn leader(&self) -> NodeId {
        self.leader
    }

    fn prepare(&mut self) -> Step {
        if self.next_fault == 0 {
            self.serve(60)?;
        }
        self.drops = !self.allows(FaultKind::Packets);
        self.group = self.rng.random_range(1..=self.run.order.settings.groups);
        self.nodes = self.cluster.nodes().to_vec();
        self.nodes.shuffle(&mut self.rng);
        self.leader = self.elected(&self.nodes)?;
        if let Some(view) = self.view(self.leader).filter(|view| view.voters.len() >= 3) {
            self.nodes.retain(|node| view.voters.contains(node));
        }
        if self.coin() {
            self.clients.lose_replies(true);
        } else {
            self.clients.delay_request();
        }
        Ok(())
    }

    /// Undoes every fault, newest first.
    pub fn heal(&mut self) -> Step {
        self.count_deposed_reads();
        self.release_syncs()?;
        self.blocked = Default::default();
        self.injector.active().into_iter().rev().try_for_each(|fault| self.undo(FaultId(fault)))
    }

    /// Waits until the cluster serves and its replicas have caught up. A cluster that stays down gets no more
    /// faults, since a restart could hide that it is stuck.
    fn settle(&self) -> Step {
        let before = self.clients.writes();
        let left = self.end.saturating_duration_since(Instant::now()).div_duration_f64(self.failover());
        self.until(left.max(PATIENCE), || (self.clients.writes() >= before + 3).then_some(()))?;
        let applied = || self.nodes.iter().map(|&node| self.view(node).map(|view| view.applied));
        let target = applied().max().flatten();
        self.linger(PATIENCE, || applied().min().flatten() >= target)
    }

    pub(super) fn allows(&self, kind: FaultKind) -> bool {
        self.run.order.settings.faults.contains(&kind)
    }

    /// Whether links can be blocked so that a quorum remains.
    pub(super) fn can_split(&self) -> bool {
        self.nodes.len() >= 3 && (self.allows(FaultKind::Packets) || self.allows(FaultKind::Partition))
    }

    pub(super) fn coin(&mut self) -> bool {
        self.rng.random()
    }

    /// Returns the voters that are not `excluded`.
    pub fn others(&self, excluded: &[NodeId]) -> Vec<NodeId> {
        self.nodes.iter().copied().filter(|node| !excluded.contains(node)).collect()
    }

    pub(super) fn sides(&self) -> Sides {
        self.sides_around(self.leader, &self.others(&[self.leader]))
    }

    /// Takes the leader's companions from the start of `followers`, then the pivot.
    pub(super) fn sides_around(&self, leader: NodeId, followers: &[NodeId]) -> Sides {
        let mut followers = followers.iter().copied();
        let companions = (self.nodes.len().saturating_sub(1) / 2).saturating_sub(1);
        let leading = [leader].into_iter().chain(followers.by_ref().take(companions)).collect();
        Sides { leading, pivot: Vec::from_iter(followers.next()), rest: followers.collect() }
    }
}

/// Faults.
impl Context<'_> {
    /// Injects a fault and verifies it.
    pub fn inject(&mut self, fault: &Fault) -> Step<FaultId> {
        let fault = self.injector.resolve(fault).map_err(|_| Halt::NotReached)?;
        let id = self.next_id();
        self.injector.inject(id.0, &fault, None)?;
        Ok(id)
    }

    /// Undoes one fault.
    pub fn undo(&mut self, fault: FaultId) -> Step {
        self.injector.undo(fault.0)?;
        Ok(())
    }

    pub(super) fn next_id(&mut self) -> FaultId {
        self.next_fault += 1;
        FaultId(self.next_fault - 1)
    }

    /// Draws one fault as the uniform strategy would.
    pub(super) fn sample(&mut self, kind: FaultKind) -> Fault {
        let settings = Settings {
            seed: self.rng.random(),
            faults: vec![kind],
            time_ms: 30_000,
            ..self.run.order.settings.clone()
        };
        plan::draw(&settings)
            .faults
            .choose(&mut self.rng)
            .expect("every kind has a generator")
            .fault
            .clone()
            .renumbered(self.cluster.nodes())
    }

    /// Kills nodes or cuts their power, whichever is allowed. Undoing the fault restarts them.
    pub fn crash(&mut self, nodes: &[NodeId]) -> Step<FaultId> {
        if self.allows(FaultKind::Power) && (!self.allows(FaultKind::Kill) || self.coin()) {
            return self.cut_power(nodes);
        }
        self.inject(&Fault::Kill { victims: Victims::Nodes(nodes.to_vec()) })
    }

    /// Crashes and restarts nodes, if the run allows crashes.
    pub fn restart(&mut self, nodes: &[NodeId]) -> Step {
        if !self.allows(FaultKind::Kill) && !self.allows(FaultKind::Power) {
            return Ok(());
        }
        let crash = self.crash(nodes)?;
        self.undo(crash)
    }

    pub(super) fn cut_power(&mut self, nodes: &[NodeId]) -> Step<FaultId> {
        let torn = Loss {
            keep_percent: self.rng.random_range(20..=80),
            torn: Torn::Sector,
            seed: self.rng.random(),
        };
        let loss = if self.rng.random_bool(0.3) { torn } else { Loss::ALL };
        self.log_stalls()?;
        self.inject(&Fault::Power { victims: Victims::Nodes(nodes.to_vec()), loss })
    }

    /// Makes syncs hang until they are released or the node loses power.
    pub(super) fn stall_syncs(&mut self, nodes: &[NodeId]) {
        for &node in nodes {
            self.cluster.hold_sync(node, Some(1));
            self.stalled.insert(node, self.run.session.now_ns());
        }
    }

    pub(super) fn release_syncs(&mut self) -> Step {
        self.log_stalls()?;
        self.nodes.iter().for_each(|&node| self.cluster.hold_sync(node, None));
        Ok(())
    }

    /// Logs the stalls that a node ran into.
    fn log_stalls(&mut self) -> Step {
        for (node, since_ns) in std::mem::take(&mut self.stalled) {
            if self.cluster.holds_sync(node) {
                self.log(
                    FaultKind::Disk,
                    format!("stall the syncs of {node}"),
                    since_ns,
                    "the node waited for a sync",
                )?;
            }
        }
        Ok(())
    }

    /// Logs a fault that began at `since_ns`, is verified, and ends now.
    pub(super) fn log(&mut self, kind: FaultKind, name: String, since_ns: u64, proof: &str) -> Step {
        let (fault, events, now_ns) = (self.next_id().0, &self.run.session.events, self.run.session.now_ns());
        let at = |ns| {
            vec![Evidence { asked_ns: ns, applied_ns: ns, verified_ns: now_ns, proof: proof.to_owned() }]
        };
        events.write(&Event::FaultBegan {
            fault,
            kind,
            name,
            links: BTreeSet::new(),
            evidence: at(since_ns),
            done: None,
        })?;
        Ok(events.write(&Event::FaultUndone { fault, evidence: at(now_ns) })?)
    }

    /// Delays every link by one [`HOP`] if packet faults are allowed, so that messages can be caught in
    /// flight.
    pub(super) fn slow_links(&mut self) -> Step {
        self.delay_links(HOP)
    }

    pub(super) fn delay_links(&mut self, delay: f64) -> Step {
        if !self.allows(FaultKind::Packets) {
            return Ok(());
        }
        let delay_ms =
            u32::try_from(self.failover().mul_f64(delay).as_millis()).expect("the failover time is bounded");
        let treatment = Impairment { delay_us: delay_ms * 1_000, ..Impairment::default() };
        let victims = Victims::Role { role: Role::All, otherwise: Vec::new() };
        self.inject(&Fault::Packets { reach: Reach::Around, victims, treatment, seed: 0 }).map(drop)
    }

    /// Makes blocked links drop packets for the rest of the episode, if partitions are allowed.
    pub(super) fn prefer_drops(&mut self) {
        self.drops = self.allows(FaultKind::Partition);
    }

    /// Blocks exactly the links between `side` and all other nodes.
    pub fn isolate(&mut self, side: &[NodeId]) -> Step {
        self.block(|from, to| side.contains(&from) != side.contains(&to))
    }

    /// Blocks exactly the links that `is_blocked` selects. Newly blocked links close before any other opens.
    pub(super) fn block(&mut self, is_blocked: impl Fn(NodeId, NodeId) -> bool) -> Step {
        let mut nodes = self.cluster.all_nodes();
        nodes.retain(|&node| self.cluster.nodes().contains(&node) || self.is_up(node));
        let mut links = all_links(&nodes);
        links.retain(|link| is_blocked(link.from, link.to));
        if links == self.blocked.0 {
            return Ok(());
        }
        let id = (!links.is_empty()).then(|| self.next_id());
        if let Some(id) = id {
            let hold = |hold| Action::Treat {
                links: links.clone(),
                treatment: Impairment { hold, ..Impairment::default() },
                seed: 0,
            };
            let (kind, verb, step) = match self.drops {
                true => (FaultKind::Partition, "cut", (Action::Cut { links: links.clone() }, Action::Heal)),
                false => (FaultKind::Packets, "packets held:", (hold(true), hold(false))),
            };
            let name = format!("{verb} {}", describe(&nodes, &links));
            self.injector.apply(id.0, kind, Injection { name, steps: vec![step] }, None)?;
        }
        self.count_deposed_reads();
        let (_, previous) = std::mem::replace(&mut self.blocked, (links, id));
        previous.map_or(Ok(()), |fault| self.undo(fault))
    }
}

/// Observations. Times are multiples of the failover time.
impl Context<'_> {
    pub(super) fn failover(&self) -> Duration {
        let median = self.failovers.get(self.failovers.len().saturating_sub(1) / 2);
        median.map_or(FAILOVER_GUESS, |time| (*time).clamp(FAILOVER_MIN, FAILOVER_MAX))
    }

    /// Waits for this many failover times.
    pub fn wait(&self, time: f64) -> Step {
        if self.run.session.stop.wait(self.failover().mul_f64(time)) { Err(Halt::NotReached) } else { Ok(()) }
    }

    pub(super) fn wait_up_to(&mut self, time: f64) -> Step {
        let time = self.rng.random_range(0.0..time);
        self.wait(time)
    }

    pub(super) fn until<T>(&self, limit: f64, mut condition: impl FnMut() -> Option<T>) -> Step<T> {
        let deadline = Instant::now() + self.failover().mul_f64(limit);
        loop {
            if let Some(found) = condition() {
                return Ok(found);
            }
            if Instant::now() >= deadline {
                return Err(Halt::NotReached);
            }
            self.wait(1.0 / f64::from(POLLS_PER_FAILOVER))?;
        }
    }

    /// Like [`Context::until`], for a condition that need not come true.
    pub(super) fn linger(&self, limit: f64, mut condition: impl FnMut() -> bool) -> Step {
        self.until(limit, || condition().then_some(())).or_else(|_| self.wait(0.0))
    }

    /// Lets clients complete some writes.
    pub fn serve(&self, writes: u64) -> Step {
        let target = self.clients.writes() + writes;
        self.linger(PATIENCE, || self.clients.writes() >= target)
    }

    /// Probes a node. The invariant monitor sees the answer too.
    pub(super) fn view(&self, node: NodeId) -> Option<GroupView> {
        let address = self.cluster.address(node).filter(|_| self.has_probe && self.is_up(node))?;
        let view = self.cluster.system().view(address, PROBE_TIMEOUT)?;
        self.run.monitor.observe(&self.run.session, &view);
        view.groups.into_iter().find(|of| of.group == self.group)
    }

    pub(super) fn term(&self, node: NodeId) -> u64 {
        self.view(node).map_or(0, |view| view.term)
    }

    /// Waits for one of `nodes` to lead or, without a probe, to acknowledge a write.
    pub fn elected(&self, nodes: &[NodeId]) -> Step<NodeId> {
        self.elected_within(PATIENCE, nodes)
    }

    pub(super) fn elected_within(&self, limit: f64, nodes: &[NodeId]) -> Step<NodeId> {
        if !self.has_probe {
            return self.acknowledged(limit, nodes);
        }
        let claim = |&node: &NodeId| self.view(node).filter(|view| view.leads).map(|view| (view.term, node));
        let (_, leader) = self.until(limit, || nodes.iter().filter_map(claim).max())?;
        self.clients.burst(leader);
        Ok(leader)
    }

    /// Waits for one of `nodes` to acknowledge a write.
    pub(super) fn acknowledged(&self, limit: f64, nodes: &[NodeId]) -> Step<NodeId> {
        let count = |node| self.clients.writes_acknowledged(node);
        let before: Vec<(NodeId, u64)> = nodes.iter().map(|&node| (node, count(node))).collect();
        self.until(limit, || {
            before.iter().find(|(node, before)| count(*node) > *before).map(|(node, _)| *node)
        })
    }

    /// Waits for a new leader's first commit or, without a probe, its first acknowledgement.
    pub(super) fn first_commit(&self, leader: NodeId) -> Step {
        let progress =
            || (self.view(leader).map(|view| view.applied), self.clients.writes_acknowledged(leader));
        let before = progress();
        self.until(PATIENCE, || (progress() != before).then_some(()))
    }

    /// Lets clients write until `node` has taken a snapshot, if it takes them often enough.
    pub(super) fn next_snapshot(&self, node: NodeId) -> Step {
        let snapshot = || self.view(node).map_or(0, |view| view.snapshot);
        let before = snapshot();
        self.linger(if before == 0 { 0.7 } else { 6.0 }, || snapshot() > before || self.wait(0.1).is_err())
    }

    /// Waits for one of `nodes` to campaign in a term after `term`.
    pub(super) fn candidate(&self, nodes: &[NodeId], term: u64) -> Step<NodeId> {
        self.until(PATIENCE, || nodes.iter().copied().find(|&node| self.term(node) > term))
    }

    /// Waits until one of `nodes` has replaced `old` as leader and has served some writes.
    pub(super) fn replaced(&mut self, old: NodeId, nodes: &[NodeId]) -> Step<NodeId> {
        let leader = self.elected(nodes)?;
        self.deposed = Some((old, self.clients.reads_sent(old)));
        let target = self.clients.writes() + 6;
        // A new leader's first commits are where it may diverge from the old one, so the monitor must see
        // them.
        self.view(old);
        self.linger(PATIENCE, || {
            self.view(leader);
            self.clients.writes() >= target
        })?;
        self.clients.burst(old);
        Ok(leader)
    }

    /// Times the election among `nodes`, whose leader fell silent at `since`.
    pub(super) fn measure_failover(&mut self, since: Instant, nodes: &[NodeId]) -> Step {
        let first_limit = FAILOVER_MAX.min(Duration::from_millis(self.run.order.settings.time_ms / 2));
        let limit = if self.failovers.is_empty() {
            first_limit.div_duration_f64(FAILOVER_GUESS).max(PATIENCE)
        } else {
            PATIENCE
        };
        let elected = self.elected_within(limit, nodes);
        if elected.is_err() && self.failovers.is_empty() {
            self.failovers.push(FAILOVER_GUESS);
        }
        elected?;
        self.failovers.push(since.elapsed());
        self.failovers.sort_unstable();
        self.run.coverage().failover_ms = self.failover().as_millis().try_into().ok();
        Ok(())
    }

    fn count_deposed_reads(&mut self) {
        if let Some((node, before)) = self.deposed.take() {
            *self.run.coverage().deposed_leader_reads.get_or_insert(0) +=
                self.clients.reads_sent(node) - before;
        }
    }

    fn is_up(&self, node: NodeId) -> bool {
        matches!(self.cluster.state(node), NodeState::Up { .. })
    }
}

/// `n1 | n2 n3` if the links split the nodes in two, and otherwise a list.
fn describe(nodes: &[NodeId], links: &BTreeSet<Link>) -> String {
    let (far, near): (Vec<NodeId>, Vec<NodeId>) =
        nodes.iter().partition(|&&to| links.contains(&Link { from: nodes[0], to }));
    let all = all_links(nodes);
    let names = |side: &[NodeId]| Vec::from_iter(side.iter().map(ToString::to_string)).join(" ");
    if all.iter().filter(|link| near.contains(&link.from) != near.contains(&link.to)).eq(links) {
        format!("{} | {}", names(&near), names(&far))
    } else if *links == all {
        "all links".to_owned()
    } else {
        Vec::from_iter(links.iter().map(ToString::to_string)).join(" ")
    }
}
