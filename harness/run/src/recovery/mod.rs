//! The recovery check: once the faults are healed, the cluster must take writes, and each node must do again what it
//! did before the first fault.
//!
//! The check injects nothing, because an election or a restart cures most stuck nodes. It waits for as long as anything
//! gets better.
//!
//! | Module | Job |
//! | --- | --- |
//! | `probes`, `clients` | Observe each node, with probes and with the workload's own operations |
//! | `baseline`, `abilities` | Note what the nodes do at first, and compare the two |
//! | `flaws` | Finds what is wrong with the cluster as a whole |
//! | `failover`, `absence` | Make the same wait before a fault ends, if only a minority is away |
//! | `stall`, `known` | Time the wait, and end it early for a failure that is already known |
//! | `report` | Says what the check waits for, and what it has found |

mod abilities;
mod absence;
mod baseline;
mod clients;
mod failover;
mod flaws;
mod known;
mod probes;
mod report;
mod stall;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_cluster::Cluster;
use ordeal_output::checks;
use ordeal_output::problem::Problem;
use ordeal_output::progress::explain;
use ordeal_workload::Observers;

use self::abilities::{Abilities, Ability};
use self::clients::Duties;
pub(super) use self::failover::Failovers;
use self::flaws::Flaw;
pub(super) use self::probes::client_setup;
use self::probes::{Probes, Survey};
pub(super) use self::stall::{STARVED_SHARE_MAX, StallClock, Times, Usage};
use crate::nemesis::action_error::cause_of;
use crate::session::Session;
use crate::state::RunState;

/// A cluster is stuck if nothing gets better for the longest of this time, so many failovers and so many starts.
const STALL_MIN: Duration = Duration::from_secs(30);
const STALL_FAILOVERS: u32 = 10;
const STALL_STARTS: u32 = 4;
/// The check ends after this many such times, even if a node is still catching up or restarting.
const STALLS_MAX: u32 = 10;
/// The pause between probes is a tenth of the wait so far, within these bounds.
const PAUSE_BOUNDS: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(250));
/// A wait is long after this time: it is announced, and the clients slow down.
const LONG_WAIT: Duration = Duration::from_secs(3);

/// What a run knows about the recovery of its cluster.
#[derive(Default)]
pub(super) struct Recovery {
    state: Mutex<State>,
    /// The progress line during a long wait. It has its own lock, because a check holds the other one while it waits.
    waiting_for: Mutex<Option<String>>,
    /// When the last check that found everything in order began.
    recovered_ns: Mutex<Option<u64>>,
}

/// The state of the check, from one healing to the next.
#[derive(Default)]
struct State {
    probes: Probes,
    baseline: Abilities,
    /// Whether the workload's writes succeeded before the first fault.
    had_writes: bool,
    /// The processes that were last seen to work. Any other may still be starting.
    pids: BTreeMap<NodeId, i32>,
    /// Whether the cluster has been found to take no writes.
    is_down: bool,
    /// Whether a wait was ended because of a violation. The cluster may merely have been slow.
    was_cut_short: bool,
    /// Whether a flaw has been reported.
    has_flaw: bool,
    /// Whether a failover that the system may not have was awaited in vain.
    doubts_failover: bool,
    /// The nodes that got too few operations before the first fault for a check that they serve clients again.
    unchecked_nodes: Vec<NodeId>,
    /// The nodes that were never seen to work.
    idle_nodes: Vec<NodeId>,
}

/// One use of the check.
pub(super) struct Check<'a> {
    run: &'a RunState<'a>,
    cluster: &'a Cluster,
    /// The workload's clients, while they run.
    clients: Option<&'a Observers>,
    companions: Vec<&'a Observers>,
    give_up: &'a dyn Fn() -> bool,
    state: MutexGuard<'a, State>,
    survey: Survey,
    duties: Duties,
    /// The flaws at the last poll.
    flaws: Vec<Flaw>,
    last_excess: Option<Flaw>,
    polls_without_excess: u32,
    since: Instant,
    /// How long the faults lasted. Retries back off, so reconnecting may take as long.
    outage: Duration,
    has_faults_ahead: bool,
}

/// The most basic ability that each node lacks.
type Missing = BTreeMap<NodeId, Ability>;

enum WaitEnd {
    Recovered,
    /// The remaining problems have been reported.
    Stalled,
    GivenUp,
}

impl Recovery {
    pub(super) fn was_cut_short(&self) -> bool {
        self.state.locked().was_cut_short
    }

    pub(super) fn unchecked_nodes(&self) -> Vec<NodeId> {
        self.state.locked().unchecked_nodes.clone()
    }

    /// Takes the nodes that have never answered a client. One that keeps a copy of the data works nevertheless.
    pub(super) fn note_idle(&self, mut nodes: Vec<NodeId>) {
        let mut state = self.state.locked();
        nodes.retain(|&node| {
            !state.baseline.has(Ability::Applies, node) && !state.baseline.has(Ability::Reads, node)
        });
        state.idle_nodes = nodes;
    }

    pub(super) fn idle_nodes(&self) -> Vec<NodeId> {
        self.state.locked().idle_nodes.clone()
    }

    /// Returns the progress line of a long wait, while one lasts.
    pub(super) fn waiting_for(&self) -> Option<String> {
        self.waiting_for.locked().clone()
    }

    /// Disconnects the probes, and forgets what they have seen.
    pub(super) fn reset(&self) {
        *self.state.locked() = State::default();
    }
}

impl<'a> Check<'a> {
    /// Begins a check of a cluster that has just been healed.
    pub(super) fn begin(
        run: &'a RunState<'a>,
        cluster: &'a Cluster,
        clients: Option<&'a Observers>,
        give_up: &'a dyn Fn() -> bool,
    ) -> Check<'a> {
        let state = run.recovery.state.locked();
        let mut check = Check {
            run,
            cluster,
            clients,
            companions: Vec::new(),
            give_up,
            survey: state.probes.begin(clients),
            state,
            duties: Duties::default(),
            flaws: Vec::new(),
            last_excess: None,
            polls_without_excess: 0,
            since: Instant::now(),
            outage: Duration::ZERO,
            has_faults_ahead: false,
        };
        if let Some(clients) = clients {
            check.duties = check.duties(&clients.progress.locked());
        }
        check
    }

    /// Allows for faults that lasted this long.
    pub(super) fn after(mut self, outage: Duration) -> Self {
        self.outage = outage;
        self
    }

    /// Requires the kinds of the workloads that run beside the first too. They are too rare to wait for after each episode.
    pub(super) fn with_companions(mut self, companions: Vec<&'a Observers>) -> Self {
        self.companions = companions;
        self
    }

    /// Makes it the check after an episode, which takes time from the next.
    pub(super) fn between_faults(mut self) -> Self {
        self.has_faults_ahead = true;
        self
    }

    /// Returns whether only the workload's clients can show that a node serves.
    pub(super) fn needs_clients(&self) -> bool {
        self.state.baseline.count(Ability::Reads) == 0 && self.cluster.system().capabilities().recovers
    }

    /// Returns how long the cluster took to take writes, if it has.
    pub(super) fn time_to_serve(&self) -> Option<Duration> {
        Some(self.survey.first_write? - self.since)
    }

    /// Returns whether a node works again within `limit`. Other faults may be active, so it need not.
    pub(super) fn has_recovered(mut self, node: NodeId, limit: Duration) -> bool {
        let needs_clients = self.needs_clients();
        self.duties.abilities.retain(|ability, _| needs_clients && ability == Ability::Serves);
        self.recall_clients();
        let nodes = self.cluster.supervisor().expected_nodes();
        self.poll_until(&nodes, &self.nodes_to_read(&[node]), limit, |check| {
            check.survey.takes_writes && check.missing(&[node]).is_empty()
        })
    }

    /// Waits until the cluster takes writes and, with `all_nodes`, until every node has recovered and no flaw is left. A
    /// node that does not recover is reported, and lost. Returns whether the cluster serves.
    pub(super) fn require(&mut self, all_nodes: bool) -> bool {
        if self.state.is_down {
            return false;
        }
        self.recall_clients();
        match self.wait(|check| check.look(all_nodes)) {
            WaitEnd::Recovered => {
                if all_nodes {
                    self.state.pids = self.survey.pids.clone();
                    *self.run.recovery.recovered_ns.locked() = Some(self.run.session.ns_of(self.since));
                }
                let supervisor = self.cluster.supervisor();
                !supervisor.expected_nodes().is_empty() || supervisor.has_quorum()
            }
            WaitEnd::Stalled => self.survey.takes_writes,
            WaitEnd::GivenUp => false,
        }
    }

    /// Polls the healed cluster. Returns the nodes that must work, and what they lack.
    fn look(&mut self, all_nodes: bool) -> (Vec<NodeId>, Missing) {
        supervise(&self.run.session, self.cluster, true);
        let nodes = self.cluster.supervisor().expected_nodes();
        self.poll(&nodes, &self.nodes_to_read(if all_nodes { &nodes } else { &[] }));
        let mut missing = self.missing(&nodes);
        if all_nodes {
            self.flaws = self.find_flaws(&nodes, missing.is_empty());
        } else {
            missing.retain(|_, ability| *ability == Ability::Runs);
        }
        (nodes, missing)
    }

    /// Calls `look` until nothing is wrong, and reports what stays wrong for too long.
    fn wait(&mut self, look: impl Fn(&mut Self) -> (Vec<NodeId>, Missing)) -> WaitEnd {
        let _calm = self.cluster.stalls().calm();
        self.survey.progress = Instant::now();
        let (began, mut clock) = (Instant::now(), StallClock::default());
        while !(self.give_up)() {
            let (nodes, missing) = look(self);
            if self.survey.takes_writes && missing.is_empty() && self.flaws.is_empty() {
                if self.awaits_leader_polls() {
                    continue;
                }
                return WaitEnd::Recovered;
            }
            let limit = self.limit(&nodes, &missing);
            let stall = clock.read(self.survey.progress, Instant::now(), || self.usage(&missing));
            if stall >= limit {
                let cores = std::thread::available_parallelism().map_or(1, usize::from);
                self.report(&missing, limit, clock.was_crowded_out(cores.try_into().unwrap_or(1)));
                return WaitEnd::Stalled;
            }
            if self.abandon_if_known(&missing, stall, limit)
                || self.abandon_after_violation(&missing, stall, began.elapsed())
            {
                return WaitEnd::Stalled;
            }
            if began.elapsed() >= STALLS_MAX * limit.max(STALL_MIN) {
                let description = "the cluster was still recovering when the wait for it ended";
                self.run.session.report_missed(checks::Check::Recovery, description);
                return WaitEnd::Stalled;
            }
            self.set_timeout(began.elapsed() >= 2 * LONG_WAIT);
            self.pace_clients(&missing);
            self.announce(&missing, stall, limit);
            self.pause();
        }
        WaitEnd::GivenUp
    }

    /// Calls the roaming clients back to the nodes that have duties.
    fn recall_clients(&self) {
        if let Some(clients) = self.clients
            && self.duties.abilities.count(Ability::Serves) > 0
        {
            clients.progress.locked().watch(&self.cluster.serving_nodes(), Instant::now());
        }
    }

    /// Hastens the writes that are awaited at first, and slows the clients down during a long outage. A rare kind of
    /// operation needs the full load to be tried at all.
    fn pace_clients(&self, missing: &Missing) {
        let Some(clients) = self.clients else { return };
        if self.since.elapsed() >= LONG_WAIT {
            let has_outage = missing.values().any(|ability| *ability != Ability::PerformsEachKind);
            clients.trickle(!self.survey.takes_writes || has_outage);
            return;
        }
        for (&node, &ability) in missing {
            if (Ability::Serves..=Ability::PerformsEachKind).contains(&ability) {
                clients.burst(node);
            }
        }
    }

    /// Returns when the run asked for its first fault.
    fn first_fault(&self) -> Option<Instant> {
        let session = &self.run.session;
        let asked_ns = session.events.verified.locked().iter().map(|fault| fault.asked_ns).min()?;
        Some(session.origin + Duration::from_nanos(asked_ns))
    }

    /// Samples the use of the processors. While the cluster takes writes, only the nodes that are `missing` can be starved.
    fn usage(&self, missing: &Missing) -> Usage {
        let mut awaited = Vec::new();
        let mut working = Vec::new();
        for node in self.cluster.all_nodes() {
            if self.survey.takes_writes && self.flaws.is_empty() && !missing.contains_key(&node) {
                working.push(self.cluster.processes().cpu_times_of(node));
            } else {
                awaited.push(self.cluster.processes().cpu_times_of(node));
            }
        }
        Usage::of(awaited).with_working(working)
    }

    fn poll_until(
        &mut self,
        nodes: &[NodeId],
        reads: &[NodeId],
        limit: Duration,
        is_done: impl Fn(&Self) -> bool,
    ) -> bool {
        let began = Instant::now();
        loop {
            self.poll(nodes, reads);
            if is_done(self) || began.elapsed() >= limit || (self.give_up)() {
                return is_done(self);
            }
            self.pause();
        }
    }

    fn poll(&mut self, nodes: &[NodeId], reads: &[NodeId]) {
        let writers = self.clients.filter(|_| self.state.had_writes);
        self.state.probes.write(&mut self.survey, writers);
        for view in self.state.probes.ask(self.cluster, &mut self.survey, nodes, reads) {
            self.run.monitor.observe(&self.run.session, &view);
        }
        self.ask_clients(nodes);
        self.missing(nodes).into_keys().for_each(|node| self.cluster.supervisor().mark_recovering(node));
    }

    /// Returns the nodes at which a read is worth its time. One that is not answered takes a whole timeout.
    fn nodes_to_read(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        let (baseline, is_first) = (&self.state.baseline, self.survey.pids.is_empty());
        let is_useful = |&node: &NodeId| match self.trusts_index() && baseline.has(Ability::Applies, node) {
            true => self.since.elapsed() >= LONG_WAIT,
            false => !is_first || baseline.has(Ability::Reads, node),
        };
        nodes.iter().copied().filter(is_useful).collect()
    }

    /// Whether a node that has caught up need not answer a read. After an election, reads may hang for seconds, so
    /// only the check at the end of a run waits for both.
    fn trusts_index(&self) -> bool {
        self.clients.is_some()
    }

    fn missing(&self, nodes: &[NodeId]) -> Missing {
        let mut shown = self.survey.shown.clone();
        // A probe that gives no answer says nothing against a node that shows new writes.
        for &node in nodes.iter().filter(|&&node| self.survey.shown.has(Ability::ShowsWrites, node)) {
            if shown.add(Ability::ReportsStatus, node) {
                shown.add(Ability::FinishesChanges, node);
            }
            if self.survey.lag(node).is_none() && self.since.elapsed() >= LONG_WAIT {
                shown.add(Ability::Applies, node);
            }
        }
        for &node in
            nodes.iter().filter(|&&node| self.trusts_index() && self.survey.shown.has(Ability::Applies, node))
        {
            shown.add(Ability::Reads, node);
            shown.add(Ability::ShowsWrites, node);
        }
        let mut missing = BTreeMap::new();
        // A node can take over only from one of its own role.
        for role in self.cluster.roles() {
            let (mut baseline, mut own) = (self.state.baseline.clone(), nodes.to_vec());
            baseline.extend(&self.duties.abilities);
            baseline.retain(|_, node| role.nodes.contains(&node));
            own.retain(|node| role.nodes.contains(node));
            missing.extend(baseline.missing(&shown, &own));
        }
        // A change may need the node that is lost.
        missing.retain(|_, ability| {
            *ability != Ability::FinishesChanges || self.cluster.supervisor().lost().is_empty()
        });
        missing
    }

    /// Returns how long the cluster may now go without progress.
    fn limit(&self, nodes: &[NodeId], missing: &Missing) -> Duration {
        let is_new = |node: &NodeId| self.survey.pids.get(node) != self.state.pids.get(node);
        let is_booting = |(node, ability): (&NodeId, &Ability)| is_new(node) && *ability <= Ability::Listens;
        if !self.survey.takes_writes && !must_serve(self.cluster) && !missing.iter().any(is_booting) {
            return if nodes.is_empty() {
                Duration::ZERO
            } else {
                LONG_WAIT + 2 * self.cluster.supervisor().start_time()
            };
        }
        let stall = stall_limit(self.run, self.cluster).max(2 * self.outage);
        // Nodes wait for each other, so one that starts may hold up the rest. One that answers clients has started.
        let have_started =
            self.survey.takes_writes && missing.values().all(|ability| *ability > Ability::Serves);
        if nodes.iter().any(is_new) && !have_started {
            stall.max(self.cluster.system().capabilities().start_timeout)
        } else {
            stall
        }
    }

    /// Short timeouts notice a recovery sooner, but a slow answer is an answer too.
    fn set_timeout(&mut self, is_long: bool) {
        let least = LONG_WAIT * u32::from(is_long);
        let connected = self.state.probes.connect(self.cluster, self.run.spec.settings(), least);
        self.run.session.report_error(connected);
    }

    fn pause(&self) {
        std::thread::sleep((self.since.elapsed() / 10).clamp(PAUSE_BOUNDS.0, PAUSE_BOUNDS.1));
    }
}

/// Returns how long a healed cluster may go without progress.
pub(super) fn stall_limit(run: &RunState<'_>, cluster: &Cluster) -> Duration {
    let measured = run.coverage.locked().failover_ms.map(Duration::from_millis);
    let failover = run.spec.options.failover.max(measured).unwrap_or_default();
    let declared = cluster.system().capabilities().recovery_timeout.unwrap_or_default();
    STALL_MIN
        .max(declared)
        .max(failover.saturating_mul(STALL_FAILOVERS))
        .max(STALL_STARTS * cluster.supervisor().start_time())
}

/// Reports crashes and restarts their nodes. Returns whether enough of the cluster is left to go on.
pub(super) fn supervise(session: &Session<'_>, cluster: &Cluster, is_healed: bool) -> bool {
    session.report_crashes(cluster);
    if !session.system.capabilities().recovers {
        return cluster.processes().crashed().is_empty();
    }
    // A signal to the harness may have stopped the nodes too.
    if !session.interrupt.is_requested()
        && let Err(error) = cluster.supervisor().restart_failed(is_healed)
    {
        session.report(Problem::of(cause_of(&error), explain(&error)));
    }
    cluster.supervisor().has_quorum()
}

/// Returns whether the cluster must serve, although it may have lost nodes.
pub(super) fn must_serve(cluster: &Cluster) -> bool {
    cluster.supervisor().lost().is_empty()
        || (cluster.supervisor().has_quorum() && cluster.system().capabilities().fails_over)
}

impl Drop for Check<'_> {
    fn drop(&mut self) {
        *self.run.recovery.waiting_for.locked() = None;
        if let Some(clients) = self.clients {
            clients.progress.locked().watch(&[], Instant::now());
            clients.trickle(false);
        }
    }
}
