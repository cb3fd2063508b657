//! Loads a stored run for its replays: its schedule, its requirements and the failure to look for.

use std::path::PathBuf;

use anyhow::{bail, ensure};
use ordeal_lab as lab;
use ordeal_lab::clocks::Speed;
use ordeal_lab::sandbox::host;
use ordeal_lab::{Choice, LabKind, NetChoice};
use ordeal_output::exit::Cause;
use ordeal_output::problem::ProblemKind;
use ordeal_plan::{
    FaultKind, FaultSelection, KindSet, Options, Schedule, WorkloadName, has_episodes, timed_families,
};
use ordeal_results::artifacts::require::Requirement;
use ordeal_results::artifacts::{RunDir, RunResult, RunState, Stall};
use ordeal_results::verdict::histories::phase_ns;
use ordeal_results::verdict::occurrences::lesser_anomalies;
use ordeal_run::request::{Guidance, RunRequest, SkippedReplays};
use ordeal_run::spec::permitted_kinds;
use ordeal_system::file::{FILE_NAME, UPGRADE_FILE_NAME};

use super::names::is_name_of;
use super::sought::{Sought, missed};

/// The settings of a schedule that a replay gives as flags, as far as they apply to the faults that it has.
const OWN_SETTINGS: [&str; 3] = ["require", "require-ops", "stop-at-violation"];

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

/// A failure that can be replayed.
#[derive(Debug, Default)]
pub struct Replay {
    /// The failure that a replay must show.
    pub sought: Sought,
    pub schedule: Schedule,
    /// Whether that is the run's shrunk schedule.
    pub is_shrunk: bool,
    /// The run's copy of its system file, if it has one.
    pub stored_system: Option<PathBuf>,
    /// The time in which to look for the cause, in milliseconds since the clients started.
    pub window_ms: Option<(u64, u64)>,
    /// When the suspect faults began, on the clock of the run.
    pub suspects_ns: Vec<u64>,
    /// Whether the failure is a cluster that stays stuck, which takes long to prove.
    pub is_hang: bool,
    /// The speed of replays in child processes, if it is not that of the schedule.
    pub other_speed: Option<Speed>,
    pub require_ops: Option<usize>,
    pub require: Vec<Requirement>,
    /// Whether its cluster was already running. Its replays then share that, and have only the faults that are permitted.
    pub is_running: bool,
    pub permitted_faults: Option<FaultSelection>,
}

impl Replay {
    /// Loads a stored run, for its most severe failure.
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
        options.run_settings.retain(|setting| !OWN_SETTINGS.contains(&setting.name.as_str()));
        let copy = std::path::absolute(dir.path().join(FILE_NAME))?;
        let older = copy.with_file_name(UPGRADE_FILE_NAME);
        options.upgrade_from = Some(older).filter(|it| it.exists()).or(options.upgrade_from.take());
        // The failure to look for is the one that the run had before it was declared undecided.
        let speed = result.coverage.as_ref().and_then(|coverage| coverage.speed.as_ref());
        let is_unconfirmed = speed.is_some_and(|speed| speed.is_unconfirmed());
        let code = if is_unconfirmed { Cause::Cluster.code() } else { summary.exit };
        let first = result.problems.first().filter(|problem| problem.cause.code() == code);
        let signature = first.map(|problem| problem.signature.clone());
        let is_hang = first.is_some_and(|problem| problem.kind == ProblemKind::NotRecovered);
        let diagnosis = if is_unconfirmed { result.diagnosis.take() } else { result.diagnosed().diagnosis };
        let window_ms =
            diagnosis.as_ref().and_then(|diagnosis| window_ms(dir, diagnosis.from_ns, diagnosis.until_ns));
        let suspects_ns =
            diagnosis.as_ref().map(|diagnosis| diagnosis.suspects_ns.clone()).unwrap_or_default();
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
            is_shrunk: false,
            stored_system: Some(copy).filter(|copy| copy.exists()),
            window_ms,
            suspects_ns,
            is_hang,
            other_speed: None,
            require_ops: summary.require_ops,
            require,
            is_running: summary.lab == Some(LabKind::Existing),
            permitted_faults: None,
        })
    }

    /// Looks for another of the run's failures, if `name` is the signature or the id of one.
    pub fn seek(&mut self, dir: &RunDir, name: &str) {
        let Ok(RunState::Judged(result)) = dir.state() else { return };
        let mut problems = result.problems.iter().cloned().chain(lesser_anomalies(&result)).enumerate();
        let found = problems.find(|(_, it)| it.has_signature(name) || is_name_of(name, &it.signature));
        // The diagnosis is about the first problem.
        let Some((1.., problem)) = found else { return };
        self.sought.code = problem.cause.code();
        self.sought.signature = Some(problem.signature);
        self.sought.kind = None;
        self.is_hang = problem.kind == ProblemKind::NotRecovered;
        self.window_ms = problem.at_ns.and_then(|at_ns| window_ms(dir, at_ns, at_ns));
        self.suspects_ns.clear();
    }

    /// Takes the run's shrunk schedule, if that is known to show the failure.
    pub fn use_shrunk_schedule(&mut self, dir: &RunDir) {
        let shrunk_run = dir.shrunk_run();
        let shows_failure = match &shrunk_run {
            Some(result) => self.sought.assess(result).has_recurred() == Some(true),
            // Earlier releases kept only the schedule, which is that of the most severe failure.
            None => {
                self.sought.kind.is_some()
                    && dir.read_reproduction(&dir.shrunk()).is_some_and(|rate| rate.failed > 0)
            }
        };
        if shows_failure && let Ok(mut schedule) = Schedule::load(&dir.shrunk()) {
            schedule.options.upgrade_from = self.schedule.options.upgrade_from.take();
            schedule.options.stall_at = std::mem::take(&mut self.schedule.options.stall_at);
            self.schedule = schedule;
            self.is_shrunk = true;
            let missed_faults = shrunk_run.map_or(0, |result: RunResult| missed(&result.summary.faults));
            self.sought.missed_faults = self.sought.missed_faults.map(|_| missed_faults);
        }
    }

    /// Returns the file of the run that has the schedule.
    pub fn file(&self, dir: &RunDir) -> PathBuf {
        if self.is_shrunk { dir.shrunk() } else { dir.schedule() }
    }

    /// Takes the `--faults` of the command, which only a cluster has that was already running.
    pub fn permit(&mut self, faults: Option<FaultSelection>) -> anyhow::Result<()> {
        ensure!(
            self.is_running || faults.is_none(),
            "--faults is for a cluster that was already running, and this run started its own\nhint: leave it out"
        );
        let needed = KindSet::bases_of(&fault_kinds(&self.schedule));
        let permitted = KindSet::bases_of(&permitted_kinds(faults)?.families());
        ensure!(
            !self.is_running || needed.difference(permitted).is_empty(),
            "a replay injects faults into the running cluster, which needs their names\nhint: add --faults {}",
            needed.names().join(",")
        );
        self.permitted_faults = faults;
        Ok(())
    }

    /// Tests the system as the run had it, whatever has become of its file.
    pub fn use_stored_system(&mut self) {
        if let Some(copy) = &self.stored_system {
            self.schedule.options.system = Some(copy.display().to_string());
        }
    }

    /// Returns what a replay of a schedule needs besides that schedule.
    pub fn request(&self, schedule: &Schedule) -> RunRequest {
        let guidance = Guidance {
            sought: self.sought.signature.clone(),
            skipped_replays: SkippedReplays::All,
            ..Guidance::default()
        };
        RunRequest {
            options: Options {
                speed: self.other_speed,
                permitted_faults: self.permitted_faults,
                ..Options::default()
            },
            // A requirement on faults that a shorter schedule lacks would be refused.
            require: self.requirements(schedule).copied().collect(),
            require_ops: self.require_ops,
            stop_at_violation: self.stops_early(schedule),
            guidance: Some(guidance),
            ..RunRequest::default()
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
            && !self.is_running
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

/// Converts two times of a run to milliseconds since its clients started.
fn window_ms(dir: &RunDir, from_ns: u64, until_ns: u64) -> Option<(u64, u64)> {
    let clients_ns = phase_ns(&dir.read_events().ok()?, "clients")?;
    let since = |at_ns: u64| at_ns.saturating_sub(clients_ns) / 1_000_000;
    Some((since(from_ns), since(until_ns)))
}
