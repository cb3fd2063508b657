//! Replays schedules in child processes, several at a time, and says what each has shown.
//!
//! Results are returned in the order in which the replays were started. Failing replays end sooner, so taking the first
//! to finish would overstate the rate.
//!
//! A replay mostly waits for timers, so a core can carry several. Unless the user has chosen their number, another one starts
//! whenever the machine has been partly idle.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use nix::sys::signal::Signal;
use ordeal_base::text::printable;
use ordeal_lab::NetChoice;
use ordeal_lab::procfs::Ticks;
use ordeal_plan::Schedule;
use ordeal_results::artifacts::RunResult;
use ordeal_run::request::RunRequest;
use signal_hook::consts::{SIGINT, SIGTERM};

use super::child::{self, Process, error_line, read_result, read_stderr};
use super::replay::Replay;
use super::sought::ReplayOutcome;

const TICK: Duration = Duration::from_millis(20);
/// How long the idle time of the cores is measured.
const SAMPLE_TIME: Duration = Duration::from_millis(300);
/// More replays of one schedule would rarely be used.
const JOBS_MAX: usize = 8;
const JOBS_PER_CORE_MAX: usize = 2;
/// The idle share of a core that another replay needs.
const IDLE_CORES_MIN: f64 = 0.5;

/// The replays that are running, or have ended and were not asked for yet.
pub struct Reproducer<'a> {
    replay: &'a Replay,
    net: NetChoice,
    store: PathBuf,
    /// The most replays at a time.
    pub jobs: usize,
    /// Present if their number follows the room on the machine.
    room: Option<Room>,
    /// Whether a replay only waits briefly for a cluster that is stuck as the original was.
    is_screening: bool,
    /// If this is set, a replay ends with an error at that time or at an interrupt, without waiting for its verdict.
    pub abandon_at: Option<Instant>,
    /// If this is set, a replay that fails leaves its cluster up in that directory.
    pub keep_up: Option<PathBuf>,
    started: Vec<Job>,
    interrupted: Arc<AtomicBool>,
}

/// A replay that has ended.
pub struct Attempt {
    pub result: RunResult,
    pub outcome: ReplayOutcome,
    /// Its wall time.
    pub took: Duration,
}

/// A sample of the machine's load that is being taken.
struct Room {
    ticks: Option<Ticks>,
    since: Instant,
}

struct Job {
    schedule: Schedule,
    process: Process,
    since: Instant,
    took: Option<Duration>,
}

impl<'a> Reproducer<'a> {
    /// Creates one that keeps its runs in `store`.
    pub fn new(
        replay: &'a Replay,
        net: NetChoice,
        store: PathBuf,
        jobs: Option<u16>,
    ) -> anyhow::Result<Self> {
        let interrupted = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, Arc::clone(&interrupted))?;
        }
        let jobs = if replay.is_running {
            ensure!(
                jobs.is_none_or(|jobs| jobs == 1),
                "a running cluster takes one run at a time\nhint: leave out --jobs"
            );
            Some(1)
        } else {
            jobs
        };
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Ok(Reproducer {
            replay,
            net,
            store,
            jobs: jobs.map_or((JOBS_PER_CORE_MAX * cores).min(JOBS_MAX), usize::from),
            room: jobs.is_none().then(Room::new),
            is_screening: false,
            abandon_at: None,
            keep_up: None,
            started: Vec::new(),
            interrupted,
        })
    }

    pub fn is_interrupted(&self) -> bool {
        self.interrupted.load(Ordering::Relaxed)
    }

    /// Chooses whether the next replays end early once they look like the original, if that is a hang.
    pub fn set_screening(&mut self, is_screening: bool) {
        if self.replay.is_hang && is_screening != self.is_screening {
            self.is_screening = is_screening;
            self.started.clear();
        }
    }

    /// Makes one replay. Meanwhile the free jobs start on the `upcoming` schedules,
    /// and replays of any others are abandoned.
    pub fn run_replay(&mut self, schedule: &Schedule, upcoming: &[Schedule]) -> anyhow::Result<Attempt> {
        let wanted = Vec::from_iter(std::iter::once(schedule).chain(upcoming));
        self.started.retain(|job| job.took.is_some() || wanted.contains(&&job.schedule));
        let mut is_signalled = false;
        let (job, took) = loop {
            if let Some(deadline) = self.abandon_at {
                ensure!(!self.is_interrupted(), "interrupted");
                ensure!(Instant::now() < deadline, "it took too long");
            }
            for job in self.started.iter_mut().filter(|job| job.took.is_none()) {
                job.took = job.process.status().map(|_| job.since.elapsed());
            }
            let oldest = self.started.iter().position(|job| job.schedule == *schedule);
            if let Some((at, took)) = oldest.and_then(|at| Some((at, self.started[at].took?))) {
                break (self.started.remove(at), took);
            }
            for (at, &next) in wanted.iter().enumerate() {
                let running = self.started.iter().filter(|job| job.took.is_none()).count();
                let copies = self.started.iter().filter(|job| job.schedule == *next).count();
                if !is_signalled
                    && copies <= wanted[..at].iter().filter(|it| **it == next).count()
                    && (at == 0 || self.has_room(running))
                {
                    self.started.push(self.start(next)?);
                }
            }
            if self.is_interrupted() && !std::mem::replace(&mut is_signalled, true) {
                for job in &mut self.started {
                    job.process.signal(Signal::SIGTERM);
                }
            }
            std::thread::sleep(TICK);
        };
        let dir = &job.process.dir;
        let result = read_result(dir)
            .with_context(|| format!("the replay did not start: {}", error_line(&read_stderr(dir))))?;
        Ok(Attempt { outcome: self.replay.sought.assess(&result), result, took })
    }

    fn has_room(&mut self, running: usize) -> bool {
        running < self.jobs && self.room.as_mut().is_none_or(Room::take)
    }

    fn start(&self, schedule: &Schedule) -> anyhow::Result<Job> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("schedule");
        let mut command = child::command("run");
        std::fs::write(&path, schedule.to_string())?;
        let mut request = RunRequest { schedule: Some(path), ..self.replay.request(schedule) };
        // The schedule may name a backend.
        request.net = Some(self.net).filter(|net| *net != NetChoice::Auto);
        if let Some(guidance) = &mut request.guidance {
            if self.is_screening {
                guidance.known_failures.extend(guidance.sought.clone());
            }
            // A cluster that stays up has had all of its faults.
            if self.keep_up.is_some() {
                guidance.sought = None;
            }
        }
        command.arg("--json").args(request.flags());
        command.args(self.keep_up.iter().map(|dir| format!("--keep-up={}", dir.display())));
        let process = Process::spawn(command, dir.path(), &self.store)?;
        // The process removes it from now on.
        let _ = dir.keep();
        Ok(Job { schedule: schedule.clone(), process, since: Instant::now(), took: None })
    }
}

impl Attempt {
    /// Describes it in a line.
    pub fn describe(&self) -> String {
        let named = self.result.clone().named();
        let text = named.problems.first().map_or(&named.summary.sentence, |first| &first.text);
        let line = printable(text.lines().next().unwrap_or_default());
        format!("exit code {}, run {}: {line}", named.summary.exit, named.summary.run)
    }
}

impl Room {
    fn new() -> Room {
        Room { ticks: Ticks::read(), since: Instant::now() }
    }

    /// Returns whether a complete sample shows room for one more replay, and then begins the next.
    fn take(&mut self) -> bool {
        if self.since.elapsed() < SAMPLE_TIME {
            return false;
        }
        let before = std::mem::replace(self, Room::new());
        let idle_cores = before.ticks.zip(self.ticks).and_then(|(before, now)| now.idle_cores_since(before));
        idle_cores.is_some_and(|idle| idle >= IDLE_CORES_MIN)
    }
}
