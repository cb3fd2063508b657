//! The state of an episode and its life cycle. `faults` has what it can do, `waits` what it can wait for, and
//! `time` its deadline.
//!
//! An episode has a deadline, after which every wait ends it. It has reached its goal if it ran to its end
//! and nothing that it relies on was missing.

pub(super) mod conditions;
mod custom;
mod failover;
pub(super) mod faults;
pub(super) mod filler;
mod leaders;
mod markers;
mod memory;
pub(super) mod names;
mod property;
pub(super) mod roles;
pub(super) mod time;
pub(super) mod waits;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ordeal_base::rng::{Stream, generator};
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_cluster::observe::Trap;
use ordeal_cluster::{Cluster, NodeState};
use ordeal_lab::Link;
use ordeal_plan::{Conditions, FaultKind, LoadLevel, Sequence, Settings, Variation};
use ordeal_results::artifacts::fault_log::FaultLog;
use ordeal_system::Capabilities;
use ordeal_workload::{Baseline, Clients, Observers};
use rand::RngExt;
use rand::seq::SliceRandom;
use rand_pcg::Pcg64Mcg;

use self::failover::Failover;
use self::leaders::Leaders;
use self::memory::SearchMemory;
pub(super) use self::property::Property;
use self::roles::{settings_of, timed_role};
use self::time::{Allowance, Clock, Deadline};
use crate::jobs::JobWaits;
use crate::nemesis::action_error::ScheduleError;
use crate::nemesis::injector::Injector;
use crate::recovery::Check;
use crate::state::RunState;

/// Failover times to wait for something that is expected to happen.
pub(super) const TIMEOUT_FAILOVERS: f64 = 4.0;
/// The delay of a slowed link, in failover times. An election still succeeds, and its steps can be told
/// apart.
pub(super) const HOP: f64 = 0.08;
/// A node may notice the end of a fault only when a timer of a second or so expires.
const RECOVERY_TIME_MIN: Duration = Duration::from_secs(2);
/// At a higher speed, the clients run for this long before the first fault, which shows whether the machine keeps up.
const CALM_TIME: Duration = Duration::from_secs(1);
/// A wait for the nodes' timers shrinks to no less than this share, because it also covers work that is no faster.
const TIMER_FLOOR_DIVISOR: u32 = 4;

/// The result of a step of an episode.
pub type Step<T = ()> = Result<T, Halt>;

/// Returns the script of the [phase](Property::Phase) with a name, if the settings allow it.
pub(super) type FindPhase = fn(&str, &Settings) -> Option<fn(&mut Context<'_>) -> Step>;

/// Why an episode ends early.
#[derive(Debug)]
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
#[derive(Debug, Clone, Copy)]
pub struct FaultId(pub(super) usize);

/// Three parts of a cluster of odd size. Any two form a quorum, so an episode can treat them as three nodes.
pub struct Sides {
    /// The leader and, in larger clusters, some followers.
    pub(super) leading: Vec<NodeId>,
    /// One follower.
    pub(super) pivot: Vec<NodeId>,
    pub(super) rest: Vec<NodeId>,
}

/// The facts about one episode.
#[derive(Default)]
pub(crate) struct Findings {
    /// The verified faults and the observations, in order.
    pub(super) evidence: Vec<String>,
    /// The first thing that the episode relied on and that did not happen.
    pub(super) missing: Option<String>,
    /// Whether a leader was seen to be replaced.
    pub(super) has_failover: bool,
    /// Whether the deadline ended the episode.
    pub(super) is_cut_short: bool,
}

/// The cluster as an episode sees it. Times are multiples of the measured failover time.
///
/// No call silently does nothing. One that can never work, such as a fault on a node that does not exist, ends the run
/// with an error. One that has no effect this time is recorded, and the episode then has not *reached* its goal.
/// A run is weak if an episode of yours never did.
pub struct Context<'a> {
    pub(super) run: &'a RunState<'a>,
    pub(super) cluster: &'a Cluster,
    /// The clients of all workloads, and the handle on those of the first.
    pub(super) load: &'a dyn Clients,
    pub(super) clients: &'a Observers,
    pub(super) capabilities: Capabilities,
    pub(super) rng: Pcg64Mcg,
    /// The name of the current episode, and its properties.
    pub(super) name: String,
    pub(super) properties: &'static [Property],
    find_phase: FindPhase,
    /// Whether a user's episode is running, whose calls `custom` checks.
    pub(super) is_custom: bool,
    /// The episode's explicit steps, and those that it has taken.
    pub(super) given: Sequence,
    pub(super) done: Sequence,
    /// When each step of its walk began.
    pub(super) steps_ns: Vec<u64>,
    pub(super) conditions: Conditions,
    /// The turns of each activity that `interrupt` has had.
    pub(super) activities: BTreeMap<&'static str, u32>,
    pub(super) search: SearchMemory,
    /// The time that the run has spent on filling long logs.
    pub(super) long_fill_time: Duration,
    /// Once this has fired, every wait ends early.
    pub(super) trap: Option<Trap>,
    /// The position of the role under attack, and the settings with its size and its faults.
    pub(super) role_index: usize,
    pub(super) settings: Settings,
    /// The group under attack, its voters in random order, and its leader when the episode began.
    pub(super) group: u32,
    pub(super) nodes: Vec<NodeId>,
    pub(super) leader: NodeId,
    /// Whether blocked links drop packets. Otherwise they hold them, which is far quicker to switch.
    pub(super) drops: bool,
    pub(super) injector: Injector<'a>,
    pub(super) blocked: (BTreeSet<Link>, Option<FaultId>),
    /// Nodes whose syncs are held, and since when.
    pub(super) stalled: BTreeMap<NodeId, u64>,
    /// The families whose base kind, or its graceful form, has been verified so far.
    pub(super) injected: BTreeSet<FaultKind>,
    /// Whether the run has had any fault, including one that does not count for its family.
    pub(super) has_fault: bool,
    /// When the faults last changed, and the delay of the links.
    pub(super) changed: Instant,
    pub(super) link_delay: Duration,
    /// A replaced leader, and the reads it had been sent by then.
    pub(super) deposed: Option<(NodeId, u64)>,
    /// The same, kept until the end of the episode.
    pub(super) last_deposed: Option<(NodeId, u64)>,
    pub(super) failover: Failover,
    /// Whether the episode waits for a failover after its first fault.
    pub(super) is_measuring: bool,
    pub(super) leaders: Leaders,
    /// The same for the roles that are not under attack.
    pub(super) leaders_by_role: Vec<Leaders>,
    /// Known once the clients have warmed up.
    pub(super) baseline: Option<Baseline>,
    pub(super) findings: RefCell<Findings>,
    /// The start of the current episode.
    pub(super) began: Instant,
    /// When the faults began.
    start: Instant,
    clock: RefCell<Clock>,
    pub(super) allowance: Allowance,
    deadline: Deadline,
}

impl<'a> Context<'a> {
    pub(super) fn new(
        run: &'a RunState<'a>,
        cluster: &'a Cluster,
        load: &'a dyn Clients,
        now_ns: &'a (dyn Fn() -> u64 + Sync),
        start: Instant,
        find_phase: FindPhase,
    ) -> Self {
        let (role_index, leaders_by_role) = (timed_role(cluster.roles()), Leaders::of(cluster));
        let role = &cluster.roles()[role_index];
        let fails_over = role.nodes.len() >= 3 && role.fails_over;
        let mut injector =
            Injector::new(run.session.spare(), cluster, FaultLog { events: &run.session.events, now_ns });
        injector.victims.role = Some(role_index);
        run.coverage.locked().deposed_leader_reads = fails_over.then_some(0);
        Context {
            run,
            cluster,
            load,
            clients: load.observers(),
            conditions: Conditions::default(),
            activities: BTreeMap::new(),
            capabilities: cluster.system().capabilities(),
            began: Instant::now(),
            start,
            clock: RefCell::default(),
            allowance: Allowance::default(),
            deadline: Deadline::default(),
            rng: generator(0, Stream::Episodes),
            name: String::new(),
            properties: &[],
            find_phase,
            is_custom: false,
            given: Sequence::default(),
            done: Sequence::default(),
            steps_ns: Vec::new(),
            search: SearchMemory::new(run.spec.guidance.ledger.clone()),
            long_fill_time: Duration::ZERO,
            trap: None,
            role_index,
            settings: settings_of(role, run.spec.settings(), run.spec.kinds),
            group: 1,
            nodes: role.nodes.clone(),
            leader: role.nodes[0],
            drops: false,
            injector,
            blocked: Default::default(),
            stalled: BTreeMap::new(),
            injected: BTreeSet::new(),
            has_fault: false,
            changed: Instant::now(),
            link_delay: Duration::ZERO,
            deposed: None,
            last_deposed: None,
            is_measuring: false,
            failover: Failover::new(
                run.spec.options.real_failover(),
                fails_over,
                run.timing.scale,
                cluster.clocks().speed(),
            ),
            leaders: leaders_by_role[role_index].clone(),
            leaders_by_role,
            baseline: None,
            findings: RefCell::default(),
        }
    }

    /// Runs one episode and heals the cluster.
    pub(super) fn perform(
        &mut self,
        episode: &dyn Fn(&mut Context<'_>) -> Step,
        seed: u64,
        allowance: Allowance,
    ) -> Result<Findings, ScheduleError> {
        self.began = Instant::now();
        let (cluster, began, recovers) = (self.cluster, self.began, self.capabilities.recovers);
        let ended = |step: Step| match step {
            Ok(()) => Ok(true),
            Err(Halt::NotReached) => Ok(false),
            // The crash is reported, and the run goes on.
            Err(Halt::Failed(ScheduleError::NotStarted { .. }))
                if recovers && cluster.supervisor().has_any_failed(began) =>
            {
                Ok(false)
            }
            Err(Halt::Failed(error)) => Err(error),
        };
        self.rng = generator(seed, Stream::Episodes);
        self.cluster.lab().seed_heals(seed);
        self.allowance = allowance;
        // Only a drawn episode draws. A stored one has the conditions that it had.
        let draws = allowance.must_fit && self.given.conditions == Conditions::default();
        let conditions = if draws { self.draw_conditions(seed) } else { self.given.conditions.clone() };
        self.done.conditions = conditions.clone();
        let outcome = ended(self.prepare(conditions).and_then(|()| {
            self.cluster.hub().set_situation(&self.name);
            episode(self)
        }));
        self.clients.lose_replies(false);
        if !outcome? {
            self.not_reached("the cluster did not get there");
            self.findings.borrow_mut().is_cut_short = self.time_left().is_zero();
        }
        let findings = self.findings.take();
        ended(self.wind_down())?;
        let has_recovered = ended(self.recover())?;
        if has_recovered {
            self.compare_markers();
        }
        Ok(findings)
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

    fn prepare(&mut self, conditions: Conditions) -> Step {
        self.findings.take();
        self.last_deposed = None;
        let is_observable = self.leaders.has_probe || self.role().serves_clients;
        self.failover.begin_episode(&mut self.rng, is_observable);
        self.renew();
        if self.baseline.is_none() {
            self.serve(60)?;
            if self.cluster.clocks().speed().is_fast() {
                self.run.session.stop.wait(CALM_TIME);
                self.renew();
            }
            self.baseline = Some(self.clients.traffic.baseline(None));
            self.clients.begin_faults();
        }
        self.drops = !self.allows(FaultKind::Packets);
        self.nodes = self.role().nodes.clone();
        self.group =
            self.rng.random_range(1..=self.settings.groups) + self.cluster.group_of(self.nodes[0]) - 1;
        self.nodes.shuffle(&mut self.rng);
        // A bare quorum leaves out the last nodes.
        let lost = self.cluster.supervisor().lost();
        self.nodes.sort_by_key(|node| lost.contains(node));
        self.choose_leader()?;
        self.conditions = conditions;
        self.renew();
        if let Some(view) = self.view(self.leader).filter(|view| view.voters.len() >= 3) {
            self.nodes.retain(|node| view.voters.contains(node));
        }
        if self.coin() {
            self.clients.lose_replies(true);
        } else {
            self.clients.delay_request();
        }
        self.apply_conditions()
    }

    /// Returns the real length of a fixed wait for the nodes' timers.
    pub(super) fn timer(&self, time: Duration) -> Duration {
        self.cluster.clocks().speed().shorten(time, time / TIMER_FLOOR_DIVISOR)
    }

    /// Returns the operation timeout in real time.
    pub(super) fn op_timeout(&self) -> Duration {
        self.run.spec.options.real_op_timeout(self.run.spec.settings())
    }

    /// Records evidence of the episode's goal.
    pub(super) fn note(&self, evidence: impl Into<String>) {
        let (evidence, all) = (evidence.into(), &mut self.findings.borrow_mut().evidence);
        if all.last() != Some(&evidence) {
            all.push(evidence);
        }
    }

    /// Records that the episode has not reached its goal, even if it continues. Returns the error that ends it.
    pub(super) fn not_reached(&self, description: impl Into<String>) -> Halt {
        self.findings.borrow_mut().missing.get_or_insert_with(|| description.into());
        Halt::NotReached
    }

    /// Undoes every fault, newest first.
    pub fn heal(&mut self) -> Step {
        self.count_deposed_reads();
        self.release_syncs()?;
        (self.blocked, self.link_delay) = Default::default();
        self.injector.active().into_iter().rev().try_for_each(|fault| self.undo(FaultId(fault)))
    }

    /// Heals the cluster, and requires that it recovers. One that stays down gets no more faults, since a restart
    /// could hide that it is stuck.
    pub(super) fn recover(&mut self) -> Step {
        self.heal()?;
        self.end_conditions();
        let (run, before) = (self.run, self.clients.writes());
        // The clients notice the end of an outage sooner than a probe that has to time out.
        let left = run
            .timing
            .time
            .saturating_sub(self.elapsed())
            .min(run.timing.scale)
            .div_duration_f64(self.failover());
        let limit = if self.capabilities.recovers { TIMEOUT_FAILOVERS } else { left.max(TIMEOUT_FAILOVERS) };
        self.allow(self.failover().mul_f64(2.0 * limit));
        let target = before + self.writes_max().min(3);
        let _ = self.until(limit, || (self.clients.writes() >= target).then_some(()));
        let give_up = || run.session.stop.is_set() || !run.monitor.violations().is_empty();
        let mut check = Check::begin(run, self.cluster, Some(self.clients), &give_up)
            .after(self.began.elapsed())
            .between_faults();
        let jobs = JobWaits { run, cluster: self.cluster };
        if !check.require(true) || !jobs.await_next(self.began.elapsed(), &give_up) {
            run.session.stop.set();
            return Err(Halt::NotReached);
        }
        self.renew();
        Ok(())
    }

    /// Like [`Context::recover`], for an episode that goes on.
    pub(super) fn recover_midway(&mut self) -> Step {
        let findings = self.findings.take();
        let recovered = self.recover();
        self.findings.replace(findings);
        recovered
    }

    /// Returns whether a node is soon seen to work, while other faults may last.
    pub(super) fn has_recovered(&self, node: NodeId) -> bool {
        let give_up = || self.run.session.stop.is_set() || self.time_left().is_zero();
        let check = Check::begin(self.run, self.cluster, Some(self.clients), &give_up);
        let limit = self.failover().mul_f64(TIMEOUT_FAILOVERS).max(self.timer(RECOVERY_TIME_MIN));
        // The check needs a few writes. The full load would let the nodes that are away fall far behind. It ends the trickle.
        if self.conditions.load == LoadLevel::Reads {
            self.clients.trickle(true);
        }
        self.with_writes(|| check.has_recovered(node, limit))
    }

    /// Returns whether a node must take the workload's writes whoever leads, because all did before the first fault.
    pub(super) fn owes_writes(&self, node: NodeId) -> bool {
        self.clients.has_pinned_writers(node)
            && Check::begin(self.run, self.cluster, Some(self.clients), &|| false).owes_writes(node)
    }

    /// Returns whether the current episode has a property.
    pub(super) fn has(&self, property: Property) -> bool {
        self.properties.contains(&property)
    }

    /// Returns the script of the phase with this name, if the role under attack allows it.
    pub(super) fn phase(&self, name: &str) -> Option<fn(&mut Context<'_>) -> Step> {
        (self.find_phase)(name, &self.settings)
    }

    pub(super) fn allows(&self, kind: FaultKind) -> bool {
        self.settings.faults.contains(&kind)
    }

    /// Returns the actions that an episode may run of its own accord. Only the first role has any.
    pub(super) fn allowed_actions(&self) -> Vec<String> {
        let options = &self.run.spec.options;
        let mut actions = self.capabilities.actions.clone();
        // An action that the draw has taken out of the background runs only here, at moments that nothing else disturbs.
        let is_drawn = options.varies(Variation::Actions) && options.action_interval.is_none();
        actions.retain(|name| self.role_index == 0 && (is_drawn || !options.interval_of(name).is_zero()));
        actions
    }

    /// Whether links can be blocked so that a quorum remains.
    pub(super) fn can_split(&self) -> bool {
        self.nodes.len() >= 3 && (self.allows(FaultKind::Packets) || self.allows(FaultKind::Partition))
    }

    /// Whether the leader can be cut off, and another node can then take over.
    pub(super) fn can_replace_leader(&self) -> bool {
        self.can_split() && self.role().fails_over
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

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        matches!(self.cluster.processes().state(node), NodeState::Up { .. })
    }
}
