//! Drives a session from a scenario script, on a proxy network that decodes frames.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::Context;
use ordeal_base::latch::Latch;
use ordeal_base::rng::{Stream, generator};
use ordeal_base::threads::{alongside, concurrently};
use ordeal_cluster::Cluster;
use ordeal_history::Budget;
use ordeal_lab::clocks::Speed;
use ordeal_lab::{FaultProfile, Lab, LabKind, ProxyLab, Traffic};
use ordeal_output::exit::Cause;
use ordeal_output::interrupt::Interrupt;
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_output::progress::Screen;
use ordeal_plan::{PLAN_VERSION, Plan, ReadLevel, Settings, WorkloadName};
use ordeal_results::artifacts::fault_log::FaultLog;
use ordeal_results::artifacts::{RunResult, WireCounts};
use ordeal_results::verdict::RunFacts;
use ordeal_run::session::Session;
use ordeal_system::System;

use super::context::client::{ClientFactory, Shared};
use super::context::expect::AGREE_TIME_MAX;
use super::context::monitor::Monitor;
use super::context::{ActiveFaults, RequestedFaults, Testbed};
use super::{Halt, Scenario, Step};

/// The number of clients for the final reads.
const READERS: usize = 4;
/// Attempts at each key's final read.
const READ_TRIES: u32 = 3;

/// The environment in which a scenario runs.
pub struct ScenarioContext<'a> {
    /// The seed of all random choices.
    pub seed: u64,
    /// The directory that holds runs.
    pub store: &'a Path,
    /// The system under test.
    pub system: Arc<dyn System>,
    /// The checker's time and memory limits.
    pub budget: Budget,
    /// Sets `stop` when a signal arrives.
    pub interrupt: &'a Interrupt,
    /// Set when the scenario must stop.
    pub stop: &'a Latch,
    /// Progress output.
    pub screen: &'a Screen,
}

/// The driver of a session that follows a script.
struct Driver<'a> {
    scenario: &'a Scenario,
    session: Session<'a>,
}

/// Runs a scenario.
///
/// # Errors
/// If the run directory cannot be created. Later failures are part of the summary.
pub fn perform(scenario: &Scenario, context: &ScenarioContext<'_>) -> anyhow::Result<RunResult> {
    let (name, settings) = (Some(scenario.name.to_owned()), settings(scenario, context.seed));
    let plan = Plan { version: PLAN_VERSION, scenario: name, settings, entries: Vec::new() };
    let system = Arc::clone(&context.system);
    let session =
        Session::create(context.store, plan, &[], system, context.screen, context.interrupt, context.stop)?;
    let driver = Driver { scenario, session };
    let mut facts = RunFacts {
        lab: Some(LabKind::Proxy),
        lab_reason: "scenarios count frames".to_owned(),
        ..RunFacts::default()
    };
    driver.session.report_error(driver.drive(&mut facts));
    let missed = facts.measures.iter().filter(|measure| !measure.holds());
    facts.problems.extend(missed.map(|measure| Problem::of(Cause::Requirement, measure.to_string())));
    driver.session.conclude(facts, None, &context.budget)
}

/// The settings for `plan.json`. The script decides on the actual workload and duration.
fn settings(scenario: &Scenario, seed: u64) -> Settings {
    Settings {
        seed,
        nodes: scenario.nodes,
        clients: 32,
        time_ms: u64::from(scenario.seconds) * 1_000,
        workload: WorkloadName::APPEND,
        faults: Vec::new(),
        rate: 1_000,
        keys: 32,
        read_level: ReadLevel::Linearizable,
        groups: scenario.layout.groups,
        replicas: scenario.layout.replicas,
        shards: scenario.layout.shards,
        op_timeout_ms: 10_000,
    }
}

impl Driver<'_> {
    fn phase(&self, phase: &str) -> Step {
        Ok(self.session.phase(phase)?)
    }

    fn drive(&self, facts: &mut RunFacts) -> anyhow::Result<()> {
        let settings = &self.session.plan.settings;
        let lab =
            Arc::new(ProxyLab::framed(&settings.node_ids(), settings.seed).context("set up the network")?);
        self.session.with_cluster(
            (settings.node_ids(), self.session.plan.disks(), Speed::REAL),
            Arc::clone(&lab) as Arc<dyn Lab>,
            |cluster| {
                let monitor = Monitor::new(cluster, Arc::clone(&lab));
                let poll = |(), stop: &Latch| {
                    monitor.run(stop);
                    Ok(())
                };
                match alongside([()], poll, || self.run_script(cluster, &lab, &monitor, facts)) {
                    Err(Halt::Fails(cause, what)) => self.session.report(Problem::of(cause, what)),
                    Err(Halt::World(error)) => return Err(error),
                    // The session reports interrupts and crashes.
                    Ok(_) | Err(Halt::Stopped) => {}
                }
                Ok(())
            },
        )
    }

    fn run_script(
        &self,
        cluster: &Cluster,
        lab: &Arc<ProxyLab>,
        monitor: &Monitor<'_>,
        facts: &mut RunFacts,
    ) -> Step {
        let factory = ClientFactory {
            system: Arc::clone(&self.session.system),
            recorder: Arc::clone(&self.session.recorder),
            members: lab.members(),
            unreachable_address: lab.nowhere().to_string(),
            seed: self.session.plan.settings.seed,
            shared: Arc::new(Shared::default()),
        };
        let now_ns = || self.session.now_ns();
        let mut testbed = Testbed {
            name: self.scenario.name,
            layout: self.scenario.layout,
            dir: self.session.dir.path(),
            admin: None,
            cluster,
            lab: Arc::clone(lab),
            client: factory.client(AGREE_TIME_MAX)?,
            factory,
            monitor,
            log: FaultLog { events: &self.session.events, now_ns: &now_ns },
            screen: self.session.screen,
            stop: self.session.stop,
            began: Instant::now(),
            rng: generator(self.session.plan.settings.seed, Stream::Script),
            words: 0,
            local_readers: BTreeMap::new(),
            isolated: BTreeSet::new(),
            profile: FaultProfile::default(),
            requested: RequestedFaults::default(),
            faults: ActiveFaults::default(),
            measures: Vec::new(),
            findings: Vec::new(),
        };
        let result = self.phase("clients").and_then(|()| (self.scenario.script)(&mut testbed));
        let ended = match result {
            Ok(()) => self.final_checks(&mut testbed, facts),
            Err(halt) => {
                if let Halt::Fails(..) = halt {
                    // Read the keys anyway, so that the checker can detect lost writes.
                    let _ = testbed.heal().and_then(|()| read_all(&testbed.factory));
                }
                Err(halt)
            }
        };
        facts.measures = std::mem::take(&mut testbed.measures);
        facts.problems.extend(testbed.findings.drain(..).map(|(cause, text)| Problem::of(cause, text)));
        for violation in &monitor.invariants().broken {
            self.session.report(Problem::new(ProblemKind::Invariant, violation));
        }
        match lab.traffic() {
            Ok(traffic) => {
                facts.wire = Some(WireCounts::of(&traffic));
                if ended.is_ok() {
                    let ineffective = without_effect(testbed.requested, &traffic);
                    facts
                        .problems
                        .extend(ineffective.into_iter().map(|(cause, text)| Problem::of(cause, text)));
                }
            }
            Err(error) => self.session.report_error(Err(error)),
        }
        ended
    }

    /// Heals the cluster, checks that it serves and that its replicas agree, and reads every key.
    fn final_checks(&self, testbed: &mut Testbed<'_>, facts: &mut RunFacts) -> Step {
        self.phase("heal")?;
        testbed.heal()?;
        let all = testbed.nodes().len();
        if self.scenario.layout.is_sharded() {
            testbed.check_shards()?;
        } else {
            testbed.one_leader()?;
            testbed.agree(all)?;
        }
        testbed.converge()?;
        let stall = testbed.monitor.invariants().stall_max;
        // A large delay means that the machine was overloaded, which may explain a missed time limit.
        testbed.note("longest monitor delay", super::context::ms(stall), "ms");
        self.phase("final reads")?;
        facts.stats.keys_unread = read_all(&testbed.factory)?;
        if facts.stats.keys_unread > 0 {
            testbed.report(
                Cause::Cluster,
                format!("{} keys could not be read at the end", facts.stats.keys_unread),
            );
        }
        if all > 1 {
            let compared = testbed.monitor.invariants().compared as f64;
            testbed.at_least("replica digests compared", compared, 1.0, "times");
        }
        testbed.check()
    }
}

/// Reports each requested fault that had no effect, even if the scenario otherwise passed.
fn without_effect(requested: RequestedFaults, traffic: &Traffic) -> Vec<(Cause, String)> {
    let frames = traffic.frames();
    let checks = [
        (requested.unreliable, frames.lost, "an unreliable network lost no frame"),
        (requested.unreliable, frames.delayed, "an unreliable network delayed no frame"),
        (requested.long_reordering, frames.overtaken, "under long reordering no frame was overtaken"),
        (requested.quick_cuts && !requested.resets, frames.swallowed, "cut links dropped no frame"),
        (requested.resets, traffic.resets, "cut links reset no connection"),
        (requested.delayed_migration, frames.delayed, "no migration message was delayed"),
        (requested.dropped_replies, frames.lost, "no reply to a client was dropped"),
    ];
    let ineffective = checks.into_iter().filter(|(was_requested, count, _)| *was_requested && *count == 0);
    ineffective.map(|(_, _, what)| (Cause::SetUp, what.to_owned())).collect()
}

/// Reads every written key, and returns how many could not be read.
fn read_all(factory: &ClientFactory) -> Step<usize> {
    let keys = factory.written();
    let (next, read) = (AtomicUsize::new(0), AtomicUsize::new(0));
    concurrently(factory.clients(READERS, AGREE_TIME_MAX)?, |mut client| {
        while let Some(key) = keys.get(next.fetch_add(1, Ordering::Relaxed)) {
            for _ in 0..READ_TRIES {
                if client.get(key)?.is_some() {
                    read.fetch_add(1, Ordering::Relaxed);
                    break;
                }
            }
        }
        Step::Ok(())
    })?;
    Ok(keys.len() - read.into_inner())
}
