//! The last part of the recovery check. It looks at the healed cluster after the final reads, for more leaders than before
//! the faults, and for nodes that no longer take writes.
//!
//! Both are normal for a while after a fault. They therefore fail the run only if they last as long as a cluster may go
//! without progress, and a healthy cluster costs no time. A run that has failed already waits briefly, and only warns.

use std::time::{Duration, Instant};

use ordeal_base::text::printable;
use ordeal_base::threads::{Lock, concurrently};
use ordeal_base::units::nanos;
use ordeal_client::wire::NodeId;
use ordeal_cluster::Cluster;
use ordeal_history::display::moment;
use ordeal_output::checks::Check;
use ordeal_output::exit::Cause;
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_results::artifacts::{FaultSpan, Warning, WarningKind, spans};
use ordeal_system::op::probe::{PROBE_KEY, probe_write};
use ordeal_system::op::{Completion, Op};
use ordeal_system::{ClientSetup, Routing};
use ordeal_workload::Observers;
use ordeal_workload::node_writes::NodeWrites;

use super::monitor::leaders::Excess;
use super::recovery::{client_setup, stall_limit};
use crate::request::AfterFailure;
use crate::state::RunState;

/// The wait in a run that has failed already. It is also the timeout of a probe.
const SHORT_WAIT: Duration = Duration::from_secs(3);
/// A node must refuse at least so many probes.
const REFUSALS_MIN: usize = 2;
/// One late or partial answer can look like a leader that has stepped down. So many polls in a row must find no extra
/// leader, and more once one has.
const CLEAN_POLLS_MIN: usize = 3;
const CLEAN_POLLS_AFTER_EXCESS_MIN: usize = 10;
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// The time that the faults of a run span.
struct FaultTimes {
    first: Option<Instant>,
    /// The end of the last fault, or the start of a run that has none.
    healed: Instant,
}

/// Inspects a healed cluster.
pub(crate) struct EndState<'a> {
    pub run: &'a RunState<'a>,
    pub cluster: &'a Cluster,
}

impl EndState<'_> {
    /// `writes` has the writes of the workload.
    pub(super) fn inspect(&self, writes: NodeWrites) -> anyhow::Result<()> {
        let Self { run, cluster } = *self;
        let session = &run.session;
        // After an error of the harness, a fault may still be active. In a cluster that is down, no node takes writes.
        if self.is_abandoned() || session.has_problem(Cause::SetUp) || run.recovery.is_down() {
            return Ok(());
        }
        let faults = FaultTimes::of(&spans(&session.dir.read_events()?), session.origin);
        let unchecked = run.recovery.unchecked_nodes();
        if faults.first.is_some() && !unchecked.is_empty() {
            let reason = format!(
                "too few operations before the first fault to check the recovery of {}; \
                 try a higher --rate, or more --clients",
                Warning::list(&unchecked)
            );
            session.checks().miss(Check::Recovery, reason);
        }
        // A node on which the run has given up may still be running.
        let nodes = [cluster.supervisor().expected_nodes(), cluster.supervisor().lost()].concat();
        let limit = self.wait_limit();
        for excess in self.lasting_leaders(&nodes, &faults, limit) {
            self.report_end_state(
                self.describe_leaders(excess),
                "more leaders than before the faults",
                limit,
            );
        }
        let limit = self.wait_limit();
        if let Some(warning) = self.stopped_writers(&nodes, &faults, writes, limit) {
            self.report_end_state(warning, "a node no longer takes writes", limit);
        }
        Ok(())
    }

    /// If no probe can write, keeps the clients at work for as long as a node refuses their writes.
    pub(super) fn await_writers(
        &self,
        clients: &Observers,
        give_up: &dyn Fn() -> bool,
    ) -> anyhow::Result<()> {
        let Self { run, cluster } = *self;
        let session = &run.session;
        let capabilities = session.system.capabilities();
        if capabilities.takes_probe_writes || !capabilities.recovers || run.workloads[0].builtin().is_none() {
            return Ok(());
        }
        let faults = FaultTimes::of(&spans(&session.dir.read_events()?), session.origin);
        let _wait = cluster.supervisor().waits().begin("each node to take a write again");
        let mut nodes = cluster.supervisor().expected_nodes();
        loop {
            let limit = self.wait_limit();
            let writes = clients.node_writes.locked();
            nodes = writes.stopped(&nodes, faults.first);
            nodes.retain(|&node| writes.of(node).is_refusing(faults.healed));
            let is_confirmed = |&node: &NodeId| writes.of(node).refusal_time(faults.healed) >= limit;
            if nodes.iter().all(is_confirmed) || give_up() {
                return Ok(());
            }
            drop(writes);
            std::thread::sleep(POLL_PAUSE);
        }
    }

    /// Returns whether an interrupt ends these checks. At the end of a night they go on, unless the signal has also
    /// stopped the nodes.
    fn is_abandoned(&self) -> bool {
        let goes_on = self.run.spec.guidance.after_failure == AfterFailure::Finish
            && self.run.session.checks().has_held(Check::Recovery);
        self.run.session.interrupt.is_requested() && !goes_on
    }

    /// Returns how long a wrong state may last.
    fn wait_limit(&self) -> Duration {
        let run = self.run;
        let has_failed = run.monitor.violation_seen().is_some() || run.session.has_problems();
        if has_failed && run.spec.guidance.after_failure != AfterFailure::Finish {
            SHORT_WAIT
        } else {
            stall_limit(run, self.cluster)
        }
    }

    fn report_end_state(&self, warning: Warning, symptom: &str, limit: Duration) {
        if limit == SHORT_WAIT {
            self.run.session.checks().miss(Check::Recovery, warning.sentence());
            self.run.session.warn(warning);
            return;
        }
        let problem = Problem::new(ProblemKind::NotRecovered, warning.sentence()).with_symptom(symptom);
        self.run.session.report(Problem {
            node: warning.nodes.last().copied(),
            at_ns: Some(warning.at_ns),
            ..problem
        });
    }

    /// Polls until no group has too many leaders, or until those repeat their claims `limit` after the last fault.
    fn lasting_leaders(&self, nodes: &[NodeId], faults: &FaultTimes, limit: Duration) -> Vec<Excess> {
        let Self { run, cluster } = *self;
        let Some(first_fault) = faults.first else { return Vec::new() };
        let first_fault_ns = nanos(first_fault - run.session.origin);
        let deadline_ns = nanos(faults.healed + limit - run.session.origin).max(run.session.now_ns());
        let _wait = cluster.supervisor().waits().begin("an old leader to step down");
        let mut polls_left = CLEAN_POLLS_MIN;
        while polls_left > 0 && !self.is_abandoned() {
            run.monitor.poll(&run.session, cluster);
            let excesses = run.monitor.leader_excesses(nodes, first_fault_ns, run.session.now_ns());
            if excesses.is_empty() {
                polls_left -= 1;
                continue;
            }
            if excesses.iter().all(|excess| excess.confirmed_ns > deadline_ns) {
                return excesses;
            }
            polls_left = CLEAN_POLLS_AFTER_EXCESS_MIN;
            std::thread::sleep(POLL_PAUSE);
        }
        Vec::new()
    }

    fn describe_leaders(&self, excess: Excess) -> Warning {
        let Excess { group, leaders, since_ns, count_before, .. } = excess;
        let has_groups = self.run.spec.settings().groups > 1 || group == 0;
        let message = format!(
            "{} leaders{} from {} to the end ({}), but {count_before} before the faults",
            leaders.len(),
            if has_groups { format!(" of g{group}") } else { String::new() },
            moment(since_ns),
            Warning::list(&leaders),
        );
        Warning::new(WarningKind::ExtraLeaders, leaders, since_ns, message)
    }

    fn stopped_writers(
        &self,
        nodes: &[NodeId],
        faults: &FaultTimes,
        mut writes: NodeWrites,
        limit: Duration,
    ) -> Option<Warning> {
        let Self { run, cluster } = *self;
        // With several groups, a node may rightly end up leading none.
        if run.spec.settings().groups > 1 {
            return None;
        }
        let mut stopped = writes.stopped(nodes, faults.first);
        // The recovery check has reported a node that is lost, or a cluster that takes no writes. They get no probe.
        let can_probe = run.session.system.capabilities().takes_probe_writes && !run.recovery.is_down();
        let mut probed = Vec::new();
        if can_probe && stopped.iter().any(|node| !cluster.supervisor().lost().contains(node)) {
            // A standby may have taken over after the clients' last write.
            probed = cluster.serving_nodes();
            probed.retain(|node| cluster.supervisor().expected_nodes().contains(node));
            self.probe_writes(&probed, &mut writes, faults.first, limit);
            stopped = writes.stopped(nodes, faults.first);
        }

        // Without a probe, the clients must have tried for long enough. A user's workload may run out of valid writes.
        let is_builtin = run.workloads[0].builtin().is_some();
        stopped.retain(|&node| {
            probed.contains(&node) || (is_builtin && writes.of(node).refusal_time(faults.healed) >= limit)
        });
        if self.is_abandoned() {
            return None;
        }

        let first = *stopped.first()?;
        let records = stopped.iter().map(|&node| writes.of(node));
        let last_success = records.clone().filter_map(|record| record.last_success).max()?;
        let since_ns = nanos(last_success - run.session.origin);
        let message = format!(
            "{} completed no write from {} to the end; {} failed, the last with",
            Warning::list(&stopped),
            moment(since_ns),
            records.map(|record| record.failure_count).sum::<usize>(),
        );
        let error = &writes.of(first).last_error;
        let error = printable(error.strip_prefix(&format!("{first}: ")).unwrap_or(error));
        Some(Warning {
            error: Some(error),
            ..Warning::new(WarningKind::NoWrites, stopped, since_ns, message)
        })
    }

    /// Sends writes to `nodes` until none of them counts as stopped, or until they have refused for long enough.
    fn probe_writes(
        &self,
        nodes: &[NodeId],
        writes: &mut NodeWrites,
        first_fault: Option<Instant>,
        limit: Duration,
    ) {
        let cluster = self.cluster;
        let _wait = cluster.supervisor().waits().begin("each node to take a write again");
        let mut clients = Vec::new();
        for &node in nodes {
            let setup = client_setup(cluster, self.run.spec.settings(), node);
            let setup = ClientSetup { deadline: SHORT_WAIT, ..setup };
            // Unlike a pinned client, this one sends nothing until it is used.
            if let Ok(client) = cluster.system().connect(setup, Routing::Replica) {
                clients.push((node, client));
            }
        }
        let op = Op::of_call(PROBE_KEY, probe_write());
        let began = Instant::now();
        for attempts in 1.. {
            let answers = concurrently(&mut clients, |(node, client)| {
                anyhow::Ok((*node, client.invoke(&op, Instant::now() + SHORT_WAIT)))
            });
            let answers: Vec<(NodeId, Completion)> = answers.unwrap_or_default();
            for (node, completion) in &answers {
                writes.note(*node, &op, completion, Instant::now());
                if completion.is_ok() {
                    clients.retain(|(other, _)| other != node);
                }
            }
            let is_over = attempts >= REFUSALS_MIN && began.elapsed() >= limit;
            if is_over || writes.stopped(nodes, first_fault).is_empty() || self.is_abandoned() {
                return;
            }
            std::thread::sleep(POLL_PAUSE);
        }
    }
}

impl FaultTimes {
    fn of(spans: &[FaultSpan], origin: Instant) -> FaultTimes {
        let first_ns = spans.iter().map(FaultSpan::asked_ns).min();
        let steps = spans.iter().flat_map(|span| span.began.iter().chain(&span.undone));
        let healed_ns = steps.map(|step| step.verified_ns).max().unwrap_or(0);
        FaultTimes {
            first: first_ns.map(|ns| origin + Duration::from_nanos(ns)),
            healed: origin + Duration::from_nanos(healed_ns),
        }
    }
}
