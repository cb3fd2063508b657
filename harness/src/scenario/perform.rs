//! Drives a session from a scenario script, on a proxy network that decodes frames.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::Context;
use ordeal_history::Budget;

use super::context::client::{Kit, Shared};
use super::context::monitor::Watch;
use super::context::{Asked, Faults, Stage};
use super::{Halt, Scenario, Step};
use crate::artifacts::{Summary, WireCounts};
use crate::cluster::Cluster;
use crate::exit::Cause;
use crate::lab::{Lab, LabKind, ProxyLab, Traffic, Weather};
use crate::latch::Latch;
use crate::plan::{PLAN_VERSION, Plan, ReadLevel, Settings, WorkloadKind};
use crate::rng::{Stream, generator};
use crate::run::interrupt::Interrupt;
use crate::run::progress::Screen;
use crate::run::session::Session;
use crate::system::System;
use crate::verdict::Known;

/// Clients that read all keys at the end, each with the patience of an agreement.
const READERS: usize = 4;
/// How often the last read of a key is tried.
const READ_TRIES: u32 = 3;

/// What a scenario needs from outside.
pub struct Commission<'a> {
    /// Where all chance comes from.
    pub seed: u64,
    /// Where runs are kept.
    pub store: &'a Path,
    /// What is tested.
    pub system: Arc<dyn System>,
    /// What judging may cost.
    pub budget: Budget,
    /// The user's wish to end, and the latch that it sets.
    pub interrupt: &'a Interrupt,
    /// Set when the user wants it to end.
    pub stop: &'a Latch,
    /// What is said meanwhile.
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
pub fn perform(scenario: &Scenario, of: &Commission<'_>) -> anyhow::Result<Summary> {
    let (name, settings) = (Some(scenario.name.to_owned()), settings(scenario, of.seed));
    let plan = Plan { version: PLAN_VERSION, scenario: name, settings, faults: Vec::new() };
    let session = Session::create(of.store, plan, Arc::clone(&of.system), of.screen, of.interrupt, of.stop)?;
    let driver = Driver { scenario, session };
    let mut known = Known {
        lab: Some(LabKind::Proxy),
        lab_reason: "scenarios count frames".to_owned(),
        ..Known::default()
    };
    driver.session.report_error(driver.drive(&mut known));
    let missed = known.measures.iter().filter(|measure| !measure.holds());
    known.causes.extend(missed.map(|measure| (Cause::Requirement, measure.to_string())));
    driver.session.conclude(known, None, &of.budget)
}

/// What stands in `plan.json`. A script says for itself what clients do, and for how long.
fn settings(scenario: &Scenario, seed: u64) -> Settings {
    Settings {
        seed,
        nodes: scenario.nodes,
        clients: 32,
        time_ms: u64::from(scenario.seconds) * 1_000,
        workload: WorkloadKind::Append,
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

    fn drive(&self, known: &mut Known) -> anyhow::Result<()> {
        let settings = &self.session.plan.settings;
        let lab =
            Arc::new(ProxyLab::framed(&settings.node_ids(), settings.seed).context("set up the network")?);
        self.session.with_cluster(Arc::clone(&lab) as Arc<dyn Lab>, |cluster| {
            let (watch, over) = (Watch::new(cluster, Arc::clone(&lab)), Latch::new());
            let result = std::thread::scope(|scope| {
                scope.spawn(|| watch.run(&over));
                let result = self.run_script(cluster, &lab, &watch, known);
                over.set();
                result
            });
            match result {
                Err(Halt::Fails(cause, what)) => self.session.report(cause, what),
                Err(Halt::World(error)) => return Err(error),
                // The session reports interrupts and crashes.
                Ok(()) | Err(Halt::Stopped) => {}
            }
            Ok(())
        })
    }

    fn run_script(
        &self,
        cluster: &Cluster,
        lab: &Arc<ProxyLab>,
        watch: &Watch<'_>,
        known: &mut Known,
    ) -> Step {
        let kit = Kit {
            system: Arc::clone(&self.session.system),
            recorder: Arc::clone(&self.session.recorder),
            members: lab.members(),
            nowhere: lab.nowhere().to_string(),
            seed: self.session.plan.settings.seed,
            shared: Arc::new(Shared::default()),
        };
        let now_ns = || self.session.now_ns();
        let mut stage = Stage {
            name: self.scenario.name,
            layout: self.scenario.layout,
            dir: self.session.dir.path(),
            desk: None,
            cluster,
            lab: Arc::clone(lab),
            clerk: kit.hand(super::context::expect::AGREE_TIME_MAX)?,
            kit,
            watch,
            events: &self.session.events,
            screen: self.session.screen,
            stop: self.session.stop,
            now_ns: &now_ns,
            began: Instant::now(),
            rng: generator(self.session.plan.settings.seed, Stream::Script),
            words: 0,
            peeks: BTreeMap::new(),
            away: BTreeSet::new(),
            cut: BTreeSet::new(),
            weather: Weather::default(),
            asked: Asked::default(),
            faults: Faults::default(),
            measures: Vec::new(),
            findings: Vec::new(),
        };
        let result = self.phase("clients").and_then(|()| (self.scenario.script)(&mut stage));
        let ended = match result {
            Ok(()) => self.final_checks(&mut stage, known),
            Err(halt) => {
                if let Halt::Fails(..) = halt {
                    // What was acknowledged is read all the same, so that the judge can say what became of it.
                    let _ = stage.heal().and_then(|()| read_all(&stage.kit));
                }
                Err(halt)
            }
        };
        known.measures = std::mem::take(&mut stage.measures);
        known.causes.append(&mut stage.findings);
        watch.ledger().broken.iter().for_each(|what| self.session.report(Cause::NotLinearizable, what));
        match lab.traffic() {
            Ok(traffic) => {
                known.wire = Some(WireCounts::of(&traffic));
                if ended.is_ok() {
                    known.causes.extend(without_effect(stage.asked, &traffic));
                }
            }
            Err(error) => self.session.report_error(Err(error)),
        }
        ended
    }

    /// After every script: the cluster is whole, serves, holds the same everywhere, and every key is read.
    fn final_checks(&self, stage: &mut Stage<'_>, known: &mut Known) -> Step {
        self.phase("heal")?;
        stage.heal()?;
        let all = stage.nodes().len();
        if self.scenario.layout.is_sharded() {
            stage.shards_are_whole()?;
        } else {
            stage.one_leader()?;
            stage.agree(all)?;
        }
        stage.converge()?;
        let stall = stage.watch.ledger().stall_max;
        // Not the cluster's doing: a limit of time that is missed beside it means little.
        stage.note("longest that a look was late", super::context::ms(stall), "ms");
        self.phase("final reads")?;
        known.course.keys_unread = read_all(&stage.kit)?;
        if known.course.keys_unread > 0 {
            stage.find(
                Cause::Cluster,
                format!("{} keys could not be read at the end", known.course.keys_unread),
            );
        }
        if all > 1 {
            let compared = stage.watch.ledger().compared as f64;
            stage.at_least("replicas compared and equal", compared, 1.0, "times");
        }
        stage.check()
    }
}

/// Faults that were asked for and did not happen: an error of the scenario, however well everything went.
fn without_effect(asked: Asked, traffic: &Traffic) -> Vec<(Cause, String)> {
    let frames = traffic.frames();
    let checks = [
        (asked.unreliable, frames.lost, "an unreliable network lost no frame"),
        (asked.unreliable, frames.delayed, "an unreliable network delayed no frame"),
        (asked.long_reordering, frames.overtaken, "under long reordering no frame was overtaken"),
        (asked.quick_cuts && !asked.resets, frames.swallowed, "cut links lost no frame"),
        (asked.resets, traffic.resets, "cut links reset no connection"),
        (asked.late_letters, frames.delayed, "no letter between groups was late"),
        (asked.mute, frames.lost, "nodes that are mute lost no answer"),
    ];
    let vain = checks.into_iter().filter(|(was_asked, count, _)| *was_asked && *count == 0);
    vain.map(|(_, _, what)| (Cause::SetUp, what.to_owned())).collect()
}

/// Reads every key that was written; how many could not be read.
fn read_all(kit: &Kit) -> Step<usize> {
    let keys = kit.touched();
    let (next, read) = (AtomicUsize::new(0), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..READERS)
            .map(|_| {
                scope.spawn(|| -> Step {
                    let mut hand = kit.hand(super::context::expect::AGREE_TIME_MAX)?;
                    while let Some(key) = keys.get(next.fetch_add(1, Ordering::Relaxed)) {
                        for _ in 0..READ_TRIES {
                            if hand.get(key)?.is_some() {
                                read.fetch_add(1, Ordering::Relaxed);
                                break;
                            }
                        }
                    }
                    Ok(())
                })
            })
            .collect();
        threads.into_iter().try_for_each(|thread| thread.join().unwrap_or(Err(Halt::Stopped)))
    })?;
    Ok(keys.len() - read.into_inner())
}
