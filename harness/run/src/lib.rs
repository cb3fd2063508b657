//! A run, from its settings to its verdict.
//!
//! `spec` resolves the settings into one test. `session` is the lifecycle that plans and scenarios share, and
//! [`perform`] drives it from a plan.
//! Alongside the workload, [`nemesis`] injects faults and `monitor`
//! checks what the nodes report. `recovery` checks that they work again after the faults, and `audit` that their
//! data is durable. `durability` checks that power losses reach that data, and `end_state` that nothing is still wrong.
//! `assertions` collects their own checks, and `commands`
//! stands in for clients. `observation` stores what they did, `states` counts their rare states, and `record` stores the
//! schedule. `confined` keeps the crash test of a cluster from changing other files, and `keep_up` leaves a failed cluster
//! running.

#![expect(missing_docs, reason = "private to the workspace")]

pub mod amend;
mod assertions;
mod audit;
mod capabilities;
pub mod commands;
mod confined;
mod durability;
mod end_state;
pub mod episodes;
mod fault_table;
mod goals;
pub mod jobs;
pub mod keep_up;
mod memory;
pub mod monitor;
pub mod nemesis;
mod observation;
pub mod perform;
mod record;
pub mod recovery;
pub mod request;
pub mod session;
pub mod spec;
mod states;
mod transport;

use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};

use anyhow::Context;
use ordeal_base::latch::Latch;
use ordeal_base::threads::Lock;
use ordeal_lab::Choice;
use ordeal_lab::machine::Outside;
use ordeal_output::checks::Check;
use ordeal_output::interrupt::Interrupt;
use ordeal_output::progress::Screen;
use ordeal_plan::entry::kinds_of;
use ordeal_plan::{
    FaultKind, FaultSelection, KindSet, Options, PlannedEpisode, Settings, Variation, has_episodes,
};
use ordeal_results::artifacts::{Coverage, SpeedRecord};
use ordeal_results::verdict::RunFacts;
use ordeal_results::verdict::weak::Expected;
use ordeal_system::sdk::Collector;
use ordeal_system::{NodeRole, System};
use ordeal_workload::registry;
use ordeal_workload::registry::Entry;

pub use self::capabilities::capabilities;
use self::confined::confine;
use self::goals::GoalWatch;
use self::keep_up::{Finished, KeepUp};
use self::monitor::Monitor;
use self::request::AfterFailure;
use self::session::Session;
use self::transport::Transport;
use crate::spec::{Checks, Target, TestSpec};

/// The driver of a session that follows a plan.
struct Run<'a> {
    session: Session<'a>,
    spec: &'a TestSpec,
    transport: Box<dyn Transport>,
    choice: Choice,
    /// The workload, and those that run beside it.
    workloads: Vec<Entry>,
    monitor: Monitor,
    /// The kind of the first violation that was found in a history while it was recorded.
    early_violation: OnceLock<String>,
    after_failure: AfterFailure,
    audit: Option<audit::Audit>,
    /// Present if they are the workload.
    jobs: Option<jobs::Jobs>,
    /// Present if it ends at goals.
    goals: Option<GoalWatch<'a>>,
    /// Set before the nodes start, if they can report assertions.
    collector: OnceLock<Arc<Collector>>,
    coverage: Mutex<Coverage>,
    /// The episodes that have run, each with the choices that it made. The coverage has their times, in the same order.
    executed_episodes: Mutex<Vec<PlannedEpisode>>,
    recovery: Mutex<recovery::Recovery>,
    /// The progress line during a long wait for recovery.
    waiting_for: Mutex<Option<String>>,
    /// Whether no background action may begin.
    suspends_actions: AtomicBool,
    /// Present if its programs are confined.
    outside: Option<Outside>,
}

pub(crate) fn execute_here(
    spec: &TestSpec,
    choice: Choice,
    screen: &Screen,
    cluster_dir: Option<&Path>,
) -> anyhow::Result<Finished> {
    let TestSpec { settings, options, environment, .. } = spec;
    let Checks { budget, require_ops, require, .. } = &spec.checks;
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
    session.keep_up = cluster_dir.map(|dir| KeepUp::begin(&session.dir, dir, budget)).transpose()?;
    session.dir.write_requirements(require)?;
    let (seed, path) = (settings.seed, session.dir.path().display());
    let run = format!("seed {seed} (--seed {seed} repeats the plan), run {path}");
    let kinds = describe_kinds(spec);
    let mut lines = transport.introduce(spec, &choice, &kinds, run);
    let conditions = spec.describe_conditions(&kinds);
    if let Some(conditions) = &conditions {
        lines.push(ordeal_base::text::printable(&format!("conditions: {conditions}")));
    }
    let warning = memory::free_bytes()
        .and_then(|free| memory::low_memory_warning(&memory::expected(settings, &options.until), free));
    for line in lines.iter().chain(&warning).chain(&describe_roles(&capabilities.roles)) {
        screen.say(line);
    }
    let roles = Vec::from_iter(capabilities.roles.iter().filter(|role| !role.name.is_empty()).cloned());
    if options.auto_time {
        let (count, minutes) = (session.plan.entries.len(), Options::AUTO_TIME_MAX.as_secs() / 60);
        screen.say(&format!("time: until {count} episodes have run, at most {minutes} minutes"));
    }
    if !options.until.is_empty() {
        let goals = Vec::from_iter(options.until.iter().map(ToString::to_string)).join(" and ");
        screen.say(&format!("time: until {goals}, at most {}", ordeal_plan::seconds(settings.time_ms)));
    }
    let speed = Some(options.speed()).filter(|speed| speed.is_fast());
    if let Some(speed) = speed {
        screen.say(&format!("speed: the nodes' clocks run {speed} times faster; all times shown are real"));
    }
    let speed = speed.map(|speed| SpeedRecord { factor: speed.factor(), ..SpeedRecord::default() });
    let run = Run {
        audit: audit::Audit::of(spec, &capabilities, choice.kind, session.origin),
        jobs: workload.is_jobs().then(|| jobs::Jobs::of_session(&session)).transpose()?,
        goals: GoalWatch::of(spec),
        session,
        spec,
        transport,
        choice,
        workloads,
        monitor: Monitor::default(),
        early_violation: OnceLock::new(),
        after_failure: spec.guidance.after_failure,
        collector: OnceLock::new(),
        coverage: Mutex::new(Coverage { roles, speed, conditions, ..Coverage::default() }),
        executed_episodes: Mutex::default(),
        recovery: Mutex::default(),
        waiting_for: Mutex::default(),
        suspends_actions: AtomicBool::new(false),
        outside,
    };
    run.write_planned()?;
    let mut facts = RunFacts {
        lab: Some(run.choice.kind),
        lab_reason: run.choice.why.clone(),
        require_ops: *require_ops,
        ..RunFacts::default()
    };
    let outside = run.outside.as_ref();
    let dir = Some(run.session.dir.path());
    run.session.report_error(confine(outside, dir, || run.perform(&mut facts.stats)));
    if let Some(warning) = outside.and_then(confined::warning) {
        run.session.warn(warning);
    }
    run.report_missed_goals();
    // A run with goals was meant to have only the entries that had their turn.
    let mut meant = spec.entries.clone();
    let written = run.executed_entries().and_then(|executed| {
        if run.goals.is_some() {
            meant.clone_from(&executed);
        }
        run.write_executed(executed)
    });
    run.session.report_error(written.map_err(Into::into));
    run.session.report_error(run.count_states());
    let expected = Expected {
        kinds: expected_kinds(spec, &meant, &capabilities.roles),
        fails_over: capabilities.fails_over && settings.nodes >= 3,
        own_episodes: episodes::registered(),
        states: run.expected_states(),
        is_time_auto: options.auto_time,
        is_required: options.require_coverage == Some(true),
        keeps_real_time: options.speed.is_some_and(|speed| !speed.is_fast()),
    };
    for fault in &*run.session.events.verified.locked() {
        *run.coverage.locked().faults.entry(fault.kind.name().to_owned()).or_default() += 1;
    }
    let faults = run.session.events.verified.locked().len();
    if faults > 0 {
        run.session.checks().hold(Check::Faults, format!("{faults} verified"));
    }
    let coverage = Some((run.coverage.locked().clone(), expected));
    let conclude = || confine(outside, dir, || run.session.conclude(facts, coverage, budget));
    let finished = match &run.session.keep_up {
        Some(keep_up) => keep_up.finish(&run.session, conclude)?,
        None => Finished { result: conclude()?, kept: None },
    };
    screen.clear();
    Ok(finished)
}

/// Lists the kinds of a run. Of those that another includes, episodes list only the ones that were named or left out.
fn describe_kinds(spec: &TestSpec) -> String {
    if !has_episodes(&spec.entries) {
        return spec.kinds.to_string();
    }
    let FaultSelection { named, excluded, .. } = FaultSelection::exactly(spec.kinds);
    let listed = named.union(spec.requested);
    if excluded.is_empty() { listed.to_string() } else { format!("{listed}, but no {excluded}") }
}

/// Returns the kinds that a run is weak without: the base kinds of the entries that it was `meant` to have, and the named
/// kinds of its plan.
fn expected_kinds(spec: &TestSpec, meant: &[ordeal_plan::Entry], roles: &[NodeRole]) -> KindSet {
    let kinds = if has_episodes(&spec.entries) { episodes::kinds } else { kinds_of };
    let planned = kinds(&spec.entries);
    let mut expected = kinds(meant).filter(FaultKind::is_base);
    // A focused run is one of many, which cover the kinds between them.
    if has_episodes(&spec.entries) && spec.options.varies(Variation::Episodes) {
        expected = expected.filter(|kind| spec.options.first.iter().any(|name| name == kind.name()));
    }
    // A written fault that does not happen is reported with its own reason.
    if !spec.is_written {
        expected = expected.union(planned.intersection(spec.requested));
    }
    // Only a loaded image shows whether its nodes have a disk.
    for kind in expected.iter() {
        if !roles.is_empty() && !roles.iter().any(|role| role.kinds().can_inject(kind)) {
            expected.remove(kind);
        }
    }
    expected
}

/// Returns the lines that name the roles, and those that disk faults cannot reach.
fn describe_roles(roles: &[NodeRole]) -> Vec<String> {
    let named = Vec::from_iter(roles.iter().filter(|role| !role.name.is_empty()).map(ToString::to_string));
    let without_disk =
        roles.iter().filter(|role| !role.has_disk && role.allows(FaultKind::Kill)).map(|role| {
            let subject = if role.name.is_empty() { "the image" } else { &role.name };
            format!(
                "note: {subject} has no volume of its own, so it gets no power or disk faults; see `volumes`"
            )
        });
    let roles = (!named.is_empty()).then(|| format!("roles: {}", named.join("; ")));
    roles.into_iter().chain(without_disk).collect()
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
