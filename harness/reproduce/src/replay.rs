//! Loads a stored run for its replays: its schedule, its requirements and the failure to look for.

use anyhow::bail;
use ordeal_lab as lab;
use ordeal_lab::clocks::Speed;
use ordeal_lab::sandbox::host;
use ordeal_lab::{Choice, LabKind, NetChoice};
use ordeal_output::exit::Cause;
use ordeal_plan::{FaultKind, Options, Schedule, WorkloadName, has_episodes, timed_families};
use ordeal_results::artifacts::require::Requirement;
use ordeal_results::artifacts::result::RunResult;
use ordeal_results::artifacts::{Diagnosis, Event, RunDir, RunState, Stall};
use ordeal_results::verdict::histories::phase_ns;
use ordeal_run::request::RunRequest;
use ordeal_system::file::{FILE_NAME, UPGRADE_FILE_NAME};

use super::sought::{Sought, missed};

/// The directory, within a run's own, of its replays at speed 1 that failed.
pub const REAL_TIME_DIR: &str = "speed-1";
/// The same for the replays of `shrink` that showed another failure.
pub const OTHER_FAILURES_DIR: &str = "other-failures";

/// The process in which a command executes its runs.
pub enum Entry {
    /// A sandboxed process, which printed all output and exited with this code.
    Elsewhere(u8),
    /// This process, on this network backend.
    Here(Choice),
}

/// Chooses a network backend, and enters the sandbox if it is the kernel backend.
///
/// # Errors
/// If no backend is available.
pub fn enter(net: NetChoice) -> anyhow::Result<Entry> {
    let choice = lab::choose(net)?;
    if choice.kind == LabKind::Kernel && !lab::is_inside() {
        return Ok(Entry::Elsewhere(lab::reexec_inside(&choice)?));
    }
    Ok(Entry::Here(choice))
}

/// If the options name a Rust test, has it execute this process's command, and returns the exit code.
pub fn delegate(options: &Options) -> anyhow::Result<Option<u8>> {
    let test = options.test_bin.as_ref().zip(options.test.as_ref()).filter(|_| host::hosted().is_none());
    test.map(|(executable, name)| host::delegate(executable, name)).transpose()
}

/// A stored run that can be replayed.
#[derive(Debug)]
pub struct Replay {
    /// Its most severe failure, which a replay must show too.
    pub sought: Sought,
    /// Its schedule.
    pub schedule: Schedule,
    /// The time in which to look for the cause, in milliseconds since the clients started.
    pub window_ms: Option<(u64, u64)>,
    /// The speed of replays in child processes, if it is not that of the schedule.
    pub other_speed: Option<Speed>,
    require_ops: Option<usize>,
    require: Vec<Requirement>,
}

impl Replay {
    /// Loads a stored run.
    ///
    /// # Errors
    /// If the run has no verdict, was a scenario, has no valid schedule, or missed a count that it has not stored.
    pub fn of(dir: &RunDir) -> anyhow::Result<Replay> {
        let plan = dir.read_plan()?;
        if let Some(scenario) = plan.scenario {
            let seed = plan.settings.seed;
            bail!(
                "run {} has no schedule\nhint: `ordeal run --scenario {scenario} --seed {seed}` runs it again",
                dir.name()
            );
        }
        let RunState::Judged(mut result) = dir.state()? else {
            bail!(
                "run {} has no verdict to reproduce\nhint: `ordeal list` shows the runs that have one",
                dir.name()
            );
        };
        let summary = result.summary.clone();
        if summary.exit == Cause::Requirement.code()
            && summary.require_ops.is_none()
            && result.weaknesses().is_empty()
        {
            bail!(
                "run {} missed a count that it has not stored: a goal of --until, or --require-ops in an older version\n\
                 hint: add that flag to `ordeal run --schedule {}`",
                dir.name(),
                dir.schedule().display()
            );
        }
        let mut schedule = Schedule::load(&dir.schedule())?;
        let options = &mut schedule.options;
        // The original file may have changed since.
        let copy = std::path::absolute(dir.path().join(FILE_NAME))?;
        if copy.exists() {
            options.system = Some(copy.display().to_string());
        }
        let older = copy.with_file_name(UPGRADE_FILE_NAME);
        options.upgrade_from = Some(older).filter(|it| it.exists()).or(options.upgrade_from.take());
        // The failure to look for is the one that the run had before it was declared undecided.
        let speed = result.coverage.as_ref().and_then(|coverage| coverage.speed.as_ref());
        let is_unconfirmed = speed.is_some_and(|speed| speed.is_unconfirmed());
        let code = if is_unconfirmed { Cause::Cluster.code() } else { summary.exit };
        let first = result.problems.first().filter(|problem| problem.cause.code() == code);
        let signature = first.map(|problem| problem.signature.clone());
        let diagnosis = if is_unconfirmed { result.diagnosis.take() } else { result.diagnosed().diagnosis };
        let window_ms = diagnosis.as_ref().and_then(|diagnosis| window_ms(dir, diagnosis));
        // Blind stalls would rarely hit the same functions again.
        if options.stall_at.is_empty() {
            options.stall_at = diagnosis.iter().flat_map(|it| &it.stalls).map(Stall::pattern).collect();
        }
        let kind = diagnosis.and_then(|diagnosis| diagnosis.kinds.into_iter().next());
        let require = dir.read_requirements()?;
        // Episodes choose their own faults, so their counts are not comparable.
        let missed_faults = options.episode_faults.is_none().then(|| missed(&summary.faults));
        let sought = Sought { code, signature, kind, missed_faults };
        Ok(Replay {
            sought,
            schedule,
            window_ms,
            other_speed: None,
            require_ops: summary.require_ops,
            require,
        })
    }

    /// Returns what a replay of a schedule needs besides that schedule.
    pub fn request(&self, schedule: &Schedule) -> RunRequest {
        RunRequest {
            options: Options { speed: self.other_speed, ..Options::default() },
            // A requirement on faults that a shorter schedule lacks would be refused.
            require: self.requirements(schedule).copied().collect(),
            require_ops: self.require_ops,
            stop_at_violation: self.stops_early(schedule),
            ..super::child::without_replays()
        }
    }

    /// Returns the availability requirements that apply to the faults of a schedule.
    pub fn requirements(&self, schedule: &Schedule) -> impl Iterator<Item = &Requirement> {
        applicable(&self.require, schedule)
    }

    /// Describes the failure that a replay must show.
    pub fn failure(&self) -> String {
        let kind = self.sought.kind.as_ref().map(|kind| format!(" ({})", ordeal_base::text::printable(kind)));
        format!("exit code {}{}", self.sought.code, kind.unwrap_or_default())
    }

    /// Online checking shortens a failing replay, but leaves out the final reads, which other kinds need.
    fn stops_early(&self, schedule: &Schedule) -> bool {
        self.sought.kind.as_deref() == Some("stale read")
            && schedule.options.workload == Some(WorkloadName::REGISTER)
            && schedule.options.consistency_models.is_empty()
    }
}

/// Returns those availability requirements that apply to the faults of a schedule.
pub fn applicable<'a>(
    required: &'a [Requirement],
    schedule: &Schedule,
) -> impl Iterator<Item = &'a Requirement> + use<'a> {
    let settings = schedule.options.settings_for(0, fault_kinds(schedule));
    let kinds = schedule.options.kinds_of_entries(&settings, &schedule.entries);
    required.iter().filter(move |limit| limit.applies_to_any(kinds))
}

fn fault_kinds(schedule: &Schedule) -> Vec<FaultKind> {
    match &schedule.options.episode_faults {
        Some(selection) if has_episodes(&schedule.entries) => selection.named.families(),
        _ => timed_families(&schedule.entries),
    }
}

/// Returns the window of a diagnosis in milliseconds since the clients started.
pub fn window_ms(dir: &RunDir, diagnosis: &Diagnosis) -> Option<(u64, u64)> {
    let clients_ns = phase_ns(&dir.read_events().ok()?, "clients")?;
    let since = |at_ns: u64| at_ns.saturating_sub(clients_ns) / 1_000_000;
    Some((since(diagnosis.from_ns), since(diagnosis.until_ns)))
}

/// Returns when a run's failure became visible, in milliseconds since the workload began, if it has a time.
///
/// # Errors
/// If its events cannot be read.
pub fn shown_ms(result: &RunResult) -> anyhow::Result<Option<u64>> {
    let events = result.dir.read_events()?;
    let clients_ns = phase_ns(&events, "clients");
    let crashed_ns = events.iter().find_map(|event| match event {
        Event::Crashed { at_ns, .. } => Some(*at_ns),
        _ => None,
    });
    let violated_ns = result.summary.anomalies.iter().map(|anomaly| anomaly.at_ns).min();
    let shown_ns = violated_ns.or(crashed_ns);
    Ok(shown_ns.zip(clients_ns).map(|(shown_ns, clients_ns)| shown_ns.saturating_sub(clients_ns) / 1_000_000))
}
