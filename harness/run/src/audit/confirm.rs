//! After a run, restarts clusters from the audit's copies of the disks, and reports the first that fails.
//!
//! A failure counts only if it happens again, and if a copy of the stopped cluster works. Otherwise the copies may
//! lack something that the system keeps outside its data directory.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use ordeal_base::threads::{Lock, concurrently};
use ordeal_base::units::nanos;
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Cluster, ClusterConfig, Strays};
use ordeal_crash::restart::Recovered;
use ordeal_crash::restart::site::{ClusterState, Original, Remains, Site};
use ordeal_crash::restart::survivors::Survivors;
use ordeal_lab::disk::image::Image;
use ordeal_lab::disk::{DiskModel, Torn};
use ordeal_lab::machine::Outside;
use ordeal_output::checks::Check;
use ordeal_output::exit::Cause;
use ordeal_output::problem::signature::symptom_of;
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_output::secrets;
use ordeal_plan::seconds;
use ordeal_results::artifacts::{AuditCounts, Event};
use ordeal_workload::recovery::Driver;

use super::Moment;
use super::states::{Point, describe, in_turns};
use super::values::Suspicion;
use crate::durability::report_stray;
use crate::recovery::stall_limit;
use crate::request::AfterFailure;
use crate::state::RunState;

/// The directory of a run that holds the disks, the logs and the history of a restart that failed.
const DIR: &str = ordeal_results::artifacts::RunDir::CRASH_STATE;
/// The suspicions that are tried.
const SUSPICIONS_MAX: usize = 4;
/// By default, crash states get this share of the run's time, within these bounds.
const TIME_DIVISOR: u32 = 10;
const TIME_BOUNDS: (Duration, Duration) = (Duration::from_millis(900), Duration::from_secs(120));
/// The largest share of that time in which single nodes screen the states.
const SCREENING_SHARE: f64 = 0.65;
/// A restart mostly waits for an election, so there are two sites for each core.
const SITES_MAX: usize = 6;
/// A failure may depend on who wins an election, so it gets several chances to happen again.
const REPETITIONS_MAX: usize = 3;
/// How long a bare quorum gets to take a write, on top of some failovers and starts.
const QUORUM_TIME: Duration = Duration::from_secs(4);

/// A state whose restart has failed, and how it came about.
struct Failure {
    state: ClusterState,
    headline: &'static str,
    details: String,
}

/// The part of the audit that follows the run.
pub(crate) struct Confirmation<'a> {
    run: &'a RunState<'a>,
    /// The files that the nodes have written outside their disks. No copy has them as they were.
    strays: Mutex<Strays>,
}

impl<'a> Confirmation<'a> {
    pub(crate) fn of(run: &'a RunState<'a>) -> Self {
        Confirmation { run, strays: Mutex::default() }
    }

    /// Ends the audit of a cluster that is about to stop. `outside` is present if its programs are confined.
    pub(crate) fn prepare(&self, cluster: &Cluster, outside: Option<Outside>) -> Option<Remains> {
        let run = self.run;
        run.audit.as_ref()?.end();
        cluster.processes().watch_strays();
        *self.strays.locked() = std::mem::take(&mut cluster.processes().strays());
        let driver = Driver {
            entry: run.workloads[0].clone(),
            settings: run.spec.settings().clone(),
            options: run.spec.options.clone(),
            system: Arc::clone(&run.session.system),
            members: cluster.members(),
            dir: run.session.nodes_dir(),
        };
        let failover = run.coverage.locked().failover_ms.map(Duration::from_millis).unwrap_or_default();
        let all = stall_limit(run, cluster).max(run.session.system.capabilities().start_timeout);
        let timeouts = (QUORUM_TIME + 4 * failover + 2 * cluster.supervisor().start_time(), all);
        let config = cluster.config().clone();
        Some(Remains {
            driver,
            config,
            speed: run.spec.options.speed(),
            start_time: cluster.supervisor().start_time(),
            timeouts,
            outside,
        })
    }

    /// Restarts the copies, once the cluster has stopped.
    pub(crate) fn confirm(&self, remains: &Remains) -> anyhow::Result<()> {
        let run = self.run;
        let Some(audit) = &run.audit else { return Ok(()) };
        let (values, suspicions) =
            audit.values.as_ref().map_or((Some(0), Vec::new()), |values| values.finish());
        let points = audit.states.as_ref().map(|states| states.finish()).unwrap_or_default();
        let mut counts = AuditCounts {
            values: values.unwrap_or(0),
            suspected: suspicions.len() as u64,
            ..AuditCounts::default()
        };
        if values.is_none() {
            audit.note(super::NOT_FOUND);
        }
        if audit.camera.has_refused.load(Ordering::Relaxed) {
            audit.note("disks of over 1 GiB were not copied");
        }
        // If the cluster itself does not serve, its copies would only take minutes to show that again.
        let has_served = run.session.checks().has_held(Check::FinalReads);
        let is_settled = match run.spec.guidance.after_failure {
            AfterFailure::Hurry => run.session.has_failed(),
            AfterFailure::Finish => {
                run.session.has_problem(Cause::SetUp) || (run.session.has_failed() && !has_served)
            }
            AfterFailure::Stop => {
                run.session.has_failed() || run.monitor.violation_seen().is_some() || !has_served
            }
        };
        let result = match is_settled || run.session.interrupt.is_requested() {
            true => Ok(()),
            false => self.restart_copies(remains, (suspicions, &points), &mut counts),
        };
        if let count @ 1.. = counts.crash_states_restarted + counts.refuted {
            let evidence = format!("{count} restarts from a simulated crash kept the acknowledged writes");
            run.session.checks().hold(Check::Durability, count, evidence);
        }
        counts.notes = audit.notes.locked().clone();
        run.coverage.locked().audit = Some(counts);
        result
    }

    fn restart_copies(
        &self,
        remains: &Remains,
        (suspicions, mut points): (Vec<Suspicion>, &[Vec<Point>]),
        counts: &mut AuditCounts,
    ) -> anyhow::Result<()> {
        let session = &self.run.session;
        let ClusterConfig { nodes, spares, dir, .. } = &remains.config;
        let share = (session.origin.elapsed() / TIME_DIVISOR).min(TIME_BOUNDS.1);
        let is_worthwhile = share >= TIME_BOUNDS.0.max(remains.start_time);
        let time = self.run.spec.options.audit_time.or(is_worthwhile.then_some(share)).unwrap_or_default();
        if time.is_zero() {
            points = &[];
        }
        if suspicions.is_empty() && points.is_empty() {
            return Ok(());
        }
        session.phase("audit")?;
        let _wait = session.screen.waits.begin("the audit, which restarts copies of the disks");
        session.recorder.sync()?;
        let give_up = || session.interrupt.is_requested();
        let original = Original::new(remains, &session.dir.history(), &give_up)?;
        let failure = match self.try_suspicions(&original, suspicions, nodes, counts)? {
            None => self.try_states(&original, &in_turns(points), (time, nodes.len() > 1), counts)?,
            failure => failure,
        };
        if report_stray(session, &mut self.strays.locked()) {
            return Ok(());
        }
        let Some(failure) = failure else { return Ok(()) };
        // The run's own check reports that. A copy would show the same anomaly, if it takes final reads to see it.
        if original.is_invalid(&session.dir.history())? {
            return Ok(());
        }
        let read = |node: NodeId| {
            Ok((node, Image::read(&dir.join(node.to_string()).join("data"), DiskModel::Strict)?))
        };
        let images = nodes.iter().chain(spares).copied().map(read).collect::<std::io::Result<_>>()?;
        let stopped = Moment { time_ns: nanos(session.origin.elapsed()), images };
        counts.unconfirmed = self.report_failure(&original, &failure, &state_of(&stopped))?;
        counts.confirmed = counts.unconfirmed.is_none();
        Ok(())
    }

    fn try_suspicions(
        &self,
        original: &Original<'_>,
        mut suspicions: Vec<Suspicion>,
        nodes: &[NodeId],
        counts: &mut AuditCounts,
    ) -> anyhow::Result<Option<Failure>> {
        suspicions.sort_by_key(|it| (!it.was_unsynced, it.holders.count_ones(), it.was_read));
        suspicions.truncate(SUSPICIONS_MAX);
        let fails_over = self.run.session.system.capabilities().fails_over;
        let candidates = Vec::from_iter(suspicions.iter().map(|it| suspected_state(it, nodes, fails_over)));
        let (count, candidates) = (candidates.len(), Mutex::new(candidates.into_iter()));
        let (failure, refuted) = self.search(original, count, &|_| Ok(candidates.locked().next()))?;
        counts.refuted = refuted;
        Ok(failure)
    }

    /// Restarts states for some time. With `screens`, it begins with those on which a single node does not start.
    fn try_states(
        &self,
        original: &Original<'_>,
        states: &[(&Point, Survivors)],
        (time, screens): (Duration, bool),
        counts: &mut AuditCounts,
    ) -> anyhow::Result<Option<Failure>> {
        let (unscreened, waiting) =
            (Mutex::new(0..states.len()), Mutex::new(BTreeSet::from_iter(0..states.len())));
        let (screened, since) = (AtomicU64::new(0), OnceLock::new());
        let next = |site: &Site<'_>| {
            // Setting up the sites does not count.
            let since = since.get_or_init(Instant::now);
            let is_screening = || {
                since.elapsed() < time.mul_f64(SCREENING_SHARE) && !self.run.session.interrupt.is_requested()
            };
            while let Some(index) = (screens && is_screening()).then(|| unscreened.locked().next()).flatten()
            {
                let (point, loss) = &states[index];
                let Some(image) = point.own_image(loss) else { continue };
                screened.fetch_add(1, Ordering::Relaxed);
                if !site.starts_alone(point.node, image)? && waiting.locked().remove(&index) {
                    return Ok(Some(index));
                }
            }
            // Even on a slow machine, one state is restarted.
            let mut waiting = waiting.locked();
            let has_time = since.elapsed() < time || waiting.len() == states.len();
            anyhow::Ok(has_time.then(|| waiting.pop_first()).flatten())
        };
        let failure_of = |(point, loss): &(&Point, Survivors)| {
            let Point { pattern, node, moment, .. } = point;
            let details = format!("{pattern} on {node} at {}; {node} {}", at(moment), describe(loss));
            // It names the node's files.
            let details = secrets::mask(&details).into_owned();
            Failure { state: point.state(loss), headline: "after a power loss of all nodes", details }
        };
        let (failure, passed) = self.search(original, states.len(), &|site| {
            Ok(next(site)?.map(|index| failure_of(&states[index])))
        })?;
        counts.crash_states = states.len() as u64;
        counts.crash_states_restarted = passed + u64::from(failure.is_some());
        counts.crash_states_screened = screened.into_inner();
        Ok(failure)
    }

    /// Restarts up to `count` candidates at several sites, until one fails. Also returns the number that passed.
    fn search(
        &self,
        original: &Original<'_>,
        count: usize,
        candidate: &(dyn Fn(&Site<'_>) -> anyhow::Result<Option<Failure>> + Sync),
    ) -> anyhow::Result<(Option<Failure>, u64)> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let (failure, passed) = (Mutex::new(None), AtomicU64::new(0));
        concurrently(0..count.min(2 * cores).min(SITES_MAX), |number| {
            let dir = self.run.session.dir.path().join(format!("{DIR}.{number}"));
            let result = original.at_site(&dir, |site| {
                let is_over = || failure.locked().is_some() || self.run.session.interrupt.is_requested();
                while !is_over()
                    && let Some(candidate) = candidate(site)?
                {
                    match site.restart(&candidate.state)? {
                        Recovered::Valid => _ = passed.fetch_add(1, Ordering::Relaxed),
                        Recovered::Refused | Recovered::Unknown(_) => {}
                        Recovered::Invalid(_) => _ = failure.locked().get_or_insert(candidate),
                    }
                }
                Ok(())
            });
            let _ = fs::remove_dir_all(dir);
            result
        })?;
        Ok((failure.locked().take(), passed.into_inner()))
    }

    /// Reports a failure if `control` works and the failure happens again. Otherwise returns the reason for doubt.
    fn report_failure(
        &self,
        original: &Original<'_>,
        Failure { state, headline, details }: &Failure,
        control: &ClusterState,
    ) -> anyhow::Result<Option<String>> {
        let (session, dir) = (&self.run.session, self.run.session.dir.path().join(DIR));
        let again = original.at_site(&dir, |site| {
            if let Recovered::Invalid(_) = site.restart(control)? {
                let reason = "an intact copy of the simulated disks does not restart, so the audit can confirm nothing; \
                              keep all of a node's files in its data directory";
                session.checks().miss(Check::Durability, reason);
                return Ok(Err("so did an intact copy of the data"));
            }
            if report_stray(session, &mut self.strays.locked()) {
                return Ok(Err("some of the data lies outside the copies"));
            }
            for _ in 0..REPETITIONS_MAX {
                if let Recovered::Invalid(problem) = site.restart(state)? {
                    return Ok(Ok(problem));
                }
            }
            Ok(Err("not when it was repeated"))
        })?;
        let found = match again {
            Ok(failed) => failed,
            Err(doubt) => {
                fs::remove_dir_all(dir)?;
                return Ok(Some(format!("a restart failed, but {doubt}: {details}")));
            }
        };
        state.write(&dir)?;
        let evidence = [&[found.message][..], &found.output].concat().join("\n");
        // The summary shows the last line.
        let last = format!("{details}; {}", evidence.lines().last().unwrap_or_default());
        let (kind, effect, last) = match found.kind {
            ProblemKind::Anomaly => (ProblemKind::NotDurable, "a value is lost", details),
            ProblemKind::Crash => (ProblemKind::Crash, "a node cannot restart", &last),
            kind => (kind, "the cluster does not serve again", &last),
        };
        let mut problem = Problem::new(kind, format!("{effect} {headline} (see {DIR}/)"));
        // The bug that keeps a copy from restarting can also stop a node of the run, so both have one signature.
        if kind == ProblemKind::Crash {
            let former = found.aliases.first().unwrap_or(&found.signature);
            problem = problem.with_new_symptom(&format!("{effect} {headline}: {}", symptom_of(former)));
            problem = problem.with_new_symptom(symptom_of(&found.signature));
        }
        let problem = Problem { node: found.node, at_ns: Some(state.time_ns), ..problem };
        session.report(problem.quoting(&format!("{evidence}\n{last}")));
        let (action, reason) = ("durability audit".to_owned(), format!("{effect} {headline}"));
        session.events.write(&Event::NotVerified { at_ns: state.time_ns, fault: None, action, reason })?;
        Ok(None)
    }
}

/// Returns the state in which the nodes without a durable copy of a value start first.
fn suspected_state(suspicion: &Suspicion, nodes: &[NodeId], fails_over: bool) -> Failure {
    let Suspicion { key, value, was_read, promised, holders, moment, .. } = suspicion;
    let holds = |(index, _): &(usize, _)| holders & (1 << index) != 0;
    let holders = Vec::from_iter(moment.images.iter().enumerate().filter(holds).map(|(_, (node, _))| *node));
    let mut late = Vec::from_iter(holders.iter().copied().filter(|node| nodes.contains(node) && fails_over));
    late.truncate((nodes.len() - 1) / 2);
    let names = Vec::from_iter(holders.iter().map(ToString::to_string)).join(", ");
    let details = format!(
        "{value} of key {key} was {} at {}, when it was durable on {} of the {promised} promised nodes{}",
        if *was_read { "read" } else { "acknowledged" },
        at(moment),
        holders.len(),
        if names.is_empty() { names } else { format!(" ({names})") },
    );
    let state = ClusterState { late, key: Some(key.clone()), ..state_of(moment) };
    Failure { state, headline: "if the power fails just after a client has seen a write", details }
}

/// Returns the state in which every node has lost all that it had not synced.
fn state_of(moment: &Moment) -> ClusterState {
    let images = moment.images.iter().map(|(node, image)| (*node, image.lose_power(Torn::Block, |_| false)));
    ClusterState { time_ns: moment.time_ns, images: images.collect(), ..ClusterState::default() }
}

fn at(moment: &Moment) -> String {
    seconds(moment.time_ns / 1_000_000)
}
