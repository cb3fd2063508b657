//! The state that the parts of a run share across their threads. It takes no step of its own.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};

use ordeal_lab::LabKind;
use ordeal_plan::PlannedEpisode;
use ordeal_results::artifacts::{Coverage, SpeedRecord};
use ordeal_system::Capabilities;
use ordeal_system::sdk::Collector;
use ordeal_workload::registry::Entry;

use crate::audit::Audit;
use crate::goals::GoalWatch;
use crate::jobs::Jobs;
use crate::monitor::Monitor;
use crate::recovery::Recovery;
use crate::session::Session;
use crate::spec::TestSpec;
use crate::timing::Timing;

pub(crate) struct RunState<'a> {
    pub session: Session<'a>,
    pub spec: &'a TestSpec,
    pub timing: Timing,
    /// The workload, and those that run beside it.
    pub workloads: Vec<Entry>,
    pub monitor: Monitor,
    pub recovery: Recovery,
    pub audit: Option<Audit>,
    /// Present if they are the workload.
    pub jobs: Option<Jobs>,
    /// Present if it ends at goals.
    pub goals: Option<GoalWatch<'a>>,
    /// Set before the nodes start, if they can report assertions.
    pub collector: OnceLock<Arc<Collector>>,
    pub coverage: Mutex<Coverage>,
    /// The episodes that have run, each with the choices that it made. The coverage has their times, in the same order.
    pub executed_episodes: Mutex<Vec<PlannedEpisode>>,
    /// Whether no background action may begin.
    pub suspends_actions: AtomicBool,
}

impl<'a> RunState<'a> {
    /// `conditions` describes those of the run, if they were drawn.
    pub fn new(
        session: Session<'a>,
        spec: &'a TestSpec,
        workloads: Vec<Entry>,
        capabilities: &Capabilities,
        lab: LabKind,
        conditions: Option<String>,
    ) -> anyhow::Result<RunState<'a>> {
        let roles = Vec::from_iter(capabilities.roles.iter().filter(|role| !role.name.is_empty()).cloned());
        let speed = Some(spec.options.speed()).filter(|speed| speed.is_fast());
        let speed = speed.map(|speed| SpeedRecord { factor: speed.factor(), ..SpeedRecord::default() });
        let mut unused_workloads = spec.adapter.workloads();
        unused_workloads.retain(|name| workloads.iter().all(|entry| entry.workload().name() != name));
        let running = session.system.running().map(crate::running::record);
        Ok(RunState {
            audit: Audit::of(spec, capabilities, lab, session.origin),
            jobs: if workloads[0].is_jobs() { Some(Jobs::of_session(&session)?) } else { None },
            goals: GoalWatch::of(spec),
            timing: Timing::of(spec),
            session,
            spec,
            workloads,
            monitor: Monitor::default(),
            recovery: Recovery::default(),
            collector: OnceLock::new(),
            coverage: Mutex::new(Coverage {
                roles,
                speed,
                conditions,
                unused_workloads,
                running,
                ..Coverage::default()
            }),
            executed_episodes: Mutex::default(),
            suspends_actions: AtomicBool::new(false),
        })
    }

    /// Returns whether a command has asked for a time without faults, and that time lasts.
    pub fn wants_quiet(&self) -> bool {
        self.collector.get().is_some_and(|collector| collector.wants_quiet())
    }
}
