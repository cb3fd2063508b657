//! Takes a session through the phases of a plan: workload and faults, then healing, recovery and final reads. This module
//! has their order, and leaves each to its own part.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use ordeal_base::latch::Latch;
use ordeal_base::threads::Lock;
use ordeal_cluster::Cluster;
use ordeal_history::Recorder;
use ordeal_lab::Choice;
use ordeal_lab::disk::Disks;
use ordeal_lab::machine::Outside;
use ordeal_output::checks::Check;
use ordeal_output::exit::Cause;
use ordeal_output::interrupt::Interrupt;
use ordeal_output::problem::signature::normalize;
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_output::progress::Screen;
use ordeal_plan::Settings;
use ordeal_results::verdict::{RunFacts, RunStats};
use ordeal_system::{Capabilities, System};
use ordeal_workload::registry::{self, Entry};
use ordeal_workload::{Clients, Load, Part};

use crate::assertions::AssertionWatch;
use crate::audit::{Audit, Confirmation};
use crate::confined::{self, confine};
use crate::durability::Baseline;
use crate::healing::{Healing, down_for_good};
use crate::introduction::introduce;
use crate::jobs::JobWaits;
use crate::keep_up::{Finished, KeepUp};
use crate::monitor::interim::InterimChecker;
use crate::monitor::online::{Freezer, OnlineChecker};
use crate::monitor::snapshots_installed;
use crate::nemesis::FaultDriver;
use crate::nemesis::admin::Pending;
use crate::observation::Observation;
use crate::record::Record;
use crate::recovery::{self, must_serve, supervise};
use crate::session::{Session, excused_exits};
use crate::spec::{Target, TestSpec};
use crate::state::RunState;
use crate::states::RareStates;
use crate::transport::{Start, Transport};
use crate::{episodes, expected, running};

/// The driver of a session that follows a plan.
struct Run<'a> {
    state: RunState<'a>,
    transport: Box<dyn Transport>,
    choice: Choice,
    /// Present if its programs are confined.
    outside: Option<Outside>,
}

/// Runs a test in this process. With `cluster_dir`, a cluster that fails stays up, and has its files there.
pub(crate) fn execute(
    spec: &TestSpec,
    choice: Choice,
    screen: &Screen,
    cluster_dir: Option<&Path>,
) -> anyhow::Result<Finished> {
    let TestSpec { settings, options, environment, checks, .. } = spec;
    let outside = (options.confined == Some(true)).then(Outside::default);
    let Target { system, transport } = confine(outside.as_ref(), None, || spec.adapter.open(spec))?;
    check_changes(settings, system.as_ref())?;
    let capabilities = system.capabilities();
    episodes::validate(&spec.entries, settings, spec.kinds, &capabilities)?;
    let workload = registry::find(settings.workload.as_str(), &capabilities)?;
    let workloads = [vec![workload.clone()], workload.companions(&capabilities.features)].concat();
    let stop = Arc::new(Latch::new());
    let interrupt = Interrupt::watch(Arc::clone(&stop)).context("watch for signals")?;
    let mut session =
        Session::create(&environment.store, spec.plan(), &workloads, system, screen, &interrupt, &stop)?;
    session.has_stalls = options.has_stalls();
    session.sought.clone_from(&spec.guidance.sought);
    session.keep_up = cluster_dir.map(|dir| KeepUp::begin(&session.dir, dir, &checks.budget)).transpose()?;
    session.dir.write_requirements(&checks.require)?;
    let conditions = introduce(&session, spec, &*transport, &choice, &capabilities.roles);
    let state = RunState::new(session, spec, workloads, &capabilities, choice.kind, conditions)?;
    let run = Run { state, transport, choice, outside };
    Record { run: &run.state }.write_planned()?;
    let mut stats = RunStats::default();
    run.state.session.report_error(run.confined(|| run.perform(&mut stats)));
    let finished = run.conclude(stats, &capabilities)?;
    screen.clear();
    Ok(finished)
}

impl Run<'_> {
    /// Starts the cluster, runs clients and faults, heals, reads every key, and stops.
    fn perform(&self, stats: &mut RunStats) -> anyhow::Result<()> {
        let run = &self.state;
        let RunState { session, spec, .. } = run;
        session.checks().expect(Check::FinalReads);
        if session.checks_recovery() {
            session.checks().expect(Check::Recovery);
        }
        let open = || self.transport.open(spec, session, &self.choice);
        let lab = session.screen.waits.during("the network", open)?;
        let nodes = spec.adapter.nodes(spec.settings())?;
        let is_audited = run.audit.as_ref().is_some_and(Audit::needs_disks);
        let disks = if is_audited { Disks::Forgetting } else { spec.disks() };
        let confirmation = Confirmation::of(run);
        let mut remains = None;
        let result = AssertionWatch::of(run).during(|| {
            session.with_cluster((nodes, disks, spec.options.speed()), lab, |cluster| {
                let observation = Observation { run, cluster, lab: self.choice.kind };
                let result = observation.during(|| running::during(run, || self.drive(cluster, stats)));
                remains = confirmation.prepare(cluster, self.outside.clone());
                if cluster.disks().power_losses().count > 0 {
                    session.checks().expect(Check::Durability);
                }
                run.coverage.locked().snapshots_installed =
                    snapshots_installed(cluster, &cluster.all_nodes());
                run.coverage.locked().lost_nodes =
                    cluster.supervisor().lost().iter().map(ToString::to_string).collect();
                run.coverage.locked().excused_exits = excused_exits(cluster);
                for violation in run.monitor.violations() {
                    // The signature does not depend on whether the system names its groups.
                    let text = violation
                        .replace(" g1 ", &(session.system.capabilities().group_phrase(" ", 1) + " "));
                    session.report(
                        Problem::new(ProblemKind::Invariant, text).with_symptom(&normalize(&violation)),
                    );
                }
                result
            })
        });
        let covered = self.transport.cover(session, &mut run.coverage.locked());
        result.and(covered).and(self.transport.close(session))?;
        remains.map_or(Ok(()), |remains| confirmation.confirm(&remains))
    }

    /// Stores what the run has done, and has its history checked.
    fn conclude(&self, stats: RunStats, capabilities: &Capabilities) -> anyhow::Result<Finished> {
        let run = &self.state;
        let RunState { session, spec, .. } = run;
        if let Some(warning) = self.outside.as_ref().and_then(confined::warning) {
            session.warn(warning);
        }
        expected::report_missed_goals(run);
        let record = Record { run };
        let executed = record.executed_entries();
        let expected = expected::coverage(run, executed.as_ref().unwrap_or(&spec.entries), capabilities);
        session.report_error(executed.and_then(|entries| record.write_executed(entries)).map_err(Into::into));
        session.report_error(RareStates { run }.count());
        for fault in &*session.events.verified.locked() {
            *run.coverage.locked().faults.entry(fault.kind.name().to_owned()).or_default() += 1;
        }
        let faults = session.events.verified.locked().len();
        if faults > 0 {
            session.checks().hold(Check::Faults, faults, format!("{faults} verified"));
        } else if let Some(reason) = expected::missed_schedule(run) {
            session.checks().miss(Check::Faults, reason);
        }
        let facts = RunFacts {
            lab: Some(self.choice.kind),
            lab_reason: self.choice.why.clone(),
            require_ops: spec.checks.require_ops,
            stats,
            ..RunFacts::default()
        };
        let coverage = Some((run.coverage.locked().clone(), expected));
        let conclude = || self.confined(|| session.conclude(facts, coverage, &spec.checks.budget));
        match &session.keep_up {
            Some(keep_up) => keep_up.finish(session, conclude),
            None => Ok(Finished { result: conclude()?, kept: None }),
        }
    }

    fn confined<T: Send>(&self, work: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
        confine(self.outside.as_ref(), Some(self.state.session.dir.path()), work)
    }

    fn drive(&self, cluster: &Cluster, stats: &mut RunStats) -> anyhow::Result<()> {
        let run = &self.state;
        let is_interrupted = || run.session.interrupt.is_requested();
        run.coverage.locked().roles_without_client_port = cluster.supervisor().roles_without_client_port();
        let mut result = recovery::Check::begin(run, cluster, None, &is_interrupted).take_baseline();
        if result.is_ok() && !is_interrupted() {
            let mut phases = || self.clients_and_faults(cluster, stats);
            let test = || match &run.jobs {
                Some(jobs) => jobs.collect_during(phases),
                None => phases(),
            };
            result = InterimChecker { run }.during(test);
        }
        // A server may not shut down while the probes are connected.
        run.recovery.reset();
        result
    }

    fn clients_and_faults(&self, cluster: &Cluster, stats: &mut RunStats) -> anyhow::Result<()> {
        let run = &self.state;
        let (session, capabilities) = (&run.session, run.session.system.capabilities());
        let healing = Healing { run, cluster };
        let probes = capabilities.takes_probe_writes;
        // A signal to the harness may have stopped the nodes too, and they will not return.
        let is_over = || {
            (session.interrupt.is_requested() && (!probes || !cluster.processes().crashed().is_empty()))
                || session.check_clients().is_err()
                || (!capabilities.recovers && session.has_problems())
                || session.has_sought_problem()
        };
        // An operation or a command that the run waits for may need a node that has exited.
        let restart_exited = || {
            if cluster.supervisor().has_permitted_exit() {
                supervise(session, cluster, false);
            }
        };
        let supervise_until_over = || {
            restart_exited();
            is_over()
        };
        // Created before the first operation, because it must see every write.
        let checker = OnlineChecker::of_run(run);
        let wait = cluster.supervisor().waits().begin("the clients to start");
        let parts = self.parts(cluster)?;
        run.monitor.poll(session, cluster);
        let start = |part, is_aimed| {
            let start =
                Start { session, cluster, is_aimed, give_up: &is_over, restart_exited: &restart_exited };
            self.transport.start_clients(part, &start)
        };
        let baseline = Baseline::take(cluster);
        let load = Box::new(Load::start(parts, &start)?);
        drop(wait);
        let watched = Freezer { run, cluster }.during(checker, || self.under_load(cluster, &load, stats));
        // Clients are stopped and the cluster is healed even after an error.
        let tally = Arc::clone(load.tally());
        let acknowledged = load.observers().writes();
        let stopped = cluster
            .supervisor()
            .waits()
            .during("the last operations to end", || load.stop(&supervise_until_over));
        if session.has_sought_problem() {
            healing.heal()?;
            return stopped.and(watched).map(drop);
        }
        // Commands may still be running, and their checker asks for progress itself.
        let needs_progress = (probes || run.spec.options.is_aimed()) && !capabilities.runs_commands;
        let has_error = stopped.is_err() || !matches!(watched, Ok(Ok(_))) || session.check_clients().is_err();
        if needs_progress && !has_error {
            session.report_error(expected::require_progress(run, tally.counts()));
        }
        healing.heal()?;
        let (stopped, pending) = (stopped?, watched??);
        session.check_clients()?;
        // A fault that could not be undone would fail commands that rely on a healthy cluster.
        if capabilities.runs_commands && session.has_problem(Cause::SetUp) {
            return Ok(());
        }
        if !stopped.has_final_reads() {
            if capabilities.recovers {
                healing.await_recovery(pending, stats, &supervise_until_over)?;
            }
            if !is_over() && !session.interrupt.is_requested() {
                session.checks().hold(
                    Check::FinalReads,
                    tally.counts().0,
                    "the workload has none, and ran to its end",
                );
                baseline.check(session, cluster, acknowledged);
            }
            return Ok(());
        }
        let is_serving = healing.await_recovery(pending, stats, &supervise_until_over)?;
        let was_cut_short = run.recovery.was_cut_short();
        if !is_serving {
            if was_cut_short && !is_over() {
                stats.keys_unread = healing.read_unrecovered(stopped, &tally, &supervise_until_over)?;
            }
            return Ok(());
        }
        self.transport.await_service(cluster, &supervise_until_over)?;
        session.phase("final reads")?;
        let (completed_before, ..) = tally.counts();
        stats.keys_unread = cluster.supervisor().waits().during("the final reads", || {
            stopped.finish(&down_for_good(cluster), healing.read_limit(), &supervise_until_over)
        })?;
        let jobs = JobWaits { run, cluster };
        if !jobs.await_rest(&is_over)? || is_over() {
            return Ok(());
        }
        if stats.keys_unread == 0 && !session.interrupt.is_requested() {
            let reads = tally.counts().0 - completed_before;
            session.checks().hold(
                Check::FinalReads,
                tally.counts().0,
                format!("{reads} answered after the last fault"),
            );
            baseline.check(session, cluster, acknowledged);
        }
        if stats.keys_unread > 0 && must_serve(cluster) && !was_cut_short {
            let unread = stats.keys_unread;
            session.report_unavailable(format!("{unread} keys could not be read at the end"));
        }
        run.monitor.compare_replicas(session, cluster);
        Ok(())
    }

    /// Starts the run's clock once the clients work, and injects the faults. Returns a change that is still to be undone.
    fn under_load(
        &self,
        cluster: &Cluster,
        load: &Load,
        stats: &mut RunStats,
    ) -> anyhow::Result<Option<Pending>> {
        let run = &self.state;
        let (session, clients) = (&run.session, load.observers());
        // After an error of the harness, faults may still be active.
        let give_up = || {
            session.interrupt.is_requested()
                || load.failed()
                || session.check_clients().is_err()
                || session.has_problem(Cause::SetUp)
                || session.has_sought_problem()
        };
        recovery::Check::begin(run, cluster, Some(clients), &give_up).sample_clients();
        JobWaits { run, cluster }.await_first(&give_up)?;
        clients.forget_unanswered_write();
        session.phase("clients")?;
        if let Some(audit) = &run.audit {
            audit.begin(cluster, clients);
        }
        let pending = FaultDriver { run, cluster }.run_until_over(load)?;
        if pending.is_none() {
            Healing { run, cluster }.await_recovery_under_load(load, stats, &give_up)?;
        }
        Ok(pending)
    }

    /// Creates the generators. A workload that runs beside the first gets a few clients and its own history.
    fn parts(&self, cluster: &Cluster) -> anyhow::Result<Vec<Part>> {
        let run = &self.state;
        let session = &run.session;
        let part = |(at, entry): (usize, &Entry)| {
            let (mut settings, mut recorder) = (run.spec.settings().clone(), Arc::clone(&session.recorder));
            if at > 0 {
                let path = session.dir.companion_history(entry.workload().name());
                settings = Part::companion_settings(&settings);
                recorder = Arc::new(Recorder::create_empty(&path, session.origin)?);
            }
            let files = (recorder, &*session.nodes_dir());
            let setup = (&settings, &run.spec.options);
            Part::new(entry.clone(), setup, &session.system, cluster.members(), files)
        };
        run.workloads.iter().enumerate().map(part).collect()
    }
}

/// Refuses admin faults if the system under test has no admin API.
fn check_changes(settings: &Settings, system: &dyn System) -> anyhow::Result<()> {
    let change = settings.faults.iter().find(|kind| kind.is_change());
    match (change, system.admin()) {
        (Some(kind), None) => anyhow::bail!(
            "fault `{kind}` is unavailable: {} has no API for membership changes or leadership transfer\n\
             hint: leave `{kind}` out of --faults",
            system.name()
        ),
        (Some(_), Some(_)) | (None, _) => Ok(()),
    }
}
