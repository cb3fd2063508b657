//! Tests single crashes within the budget, for workers in parallel. It skips duplicates and counts the outcomes.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{Duration, Instant};

use ordeal_base::threads::Lock;
use ordeal_output::interrupt::Interrupt;
use ordeal_output::progress::Screen;

use super::crash::Crash;
use super::findings::Needs;
use super::record::Recording;
use super::recover::Recovery;
use super::runner::Runner;
use super::summary::Summary;
use super::triage::Failure;
use super::{Config, Program, StoredTest, limit};
use crate::restart::{Recovered, Restart};

/// The number of images that are remembered. They are forgotten all at once.
const IMAGES_MAX: usize = 1 << 16;
/// A server that may refuse gets this many times as long as the slowest recovery, and at least the minimum.
const REFUSAL_FACTOR: u32 = 3;
const REFUSAL_TIME_MIN: Duration = Duration::from_millis(500);
/// The range of the default recovery timeout. The first start includes set-up steps, which a restart does not repeat.
const TIMEOUT_MIN: Duration = Duration::from_secs(10);
pub(super) const TIMEOUT_MAX: Duration = Duration::from_secs(60);

pub(super) struct Tester<'a> {
    pub(super) config: &'a Config,
    pub(super) screen: &'a Screen,
    /// The recording without a fault.
    pub(super) recording: &'a Recording,
    pub(super) interrupt: &'a Interrupt,
    pub(super) timeout: Duration,
    pub(super) since: Instant,
    ledger: Mutex<Ledger<'a>>,
    /// Shared by the workers that run the program, or held by one that must be alone.
    pub(super) machine: RwLock<()>,
}

/// The progress of all workers.
pub(super) struct Ledger<'a> {
    pub(super) summary: &'a mut Summary,
    /// The number of workers that have not ended.
    pub(super) workers: usize,
    /// Whether all but the first must end, because they disturb each other.
    pub(super) is_serial: bool,
    pub(super) has_error: bool,
    /// False once the check has proved unable to run after its own crash.
    pub(super) can_crash_checks: bool,
    started: u64,
    slowest: Duration,
    /// The most acknowledged writes with which an image was tried, by its digest.
    images: HashMap<(u64, Option<usize>), usize>,
    /// The unsupported calls that the program has done without.
    harmless: BTreeSet<&'static str>,
}

impl Ledger<'_> {
    /// Counts a new worker, and returns its number.
    pub(super) fn join(&mut self) -> u64 {
        self.workers += 1;
        self.workers as u64
    }
}

impl<'a> Tester<'a> {
    /// Starts the budget. `first_start` is the time that the program took to start or check without a crash.
    pub(super) fn new(
        (config, screen, interrupt): (&'a Config, &'a Screen, &'a Interrupt),
        recording: &'a Recording,
        summary: &'a mut Summary,
        first_start: Duration,
    ) -> Tester<'a> {
        let timeout = config
            .recovery_timeout
            .unwrap_or((first_start * 10).clamp(TIMEOUT_MIN, TIMEOUT_MAX).max(first_start * 2));
        let (images, harmless) = (HashMap::new(), recording.unsupported.clone());
        let ledger = Ledger {
            summary,
            workers: 0,
            is_serial: false,
            has_error: false,
            can_crash_checks: true,
            started: 0,
            slowest: first_start,
            images,
            harmless,
        };
        let (since, machine) = (Instant::now(), RwLock::new(()));
        Tester { config, screen, recording, interrupt, timeout, since, ledger: ledger.into(), machine }
    }

    pub(super) fn ledger(&self) -> MutexGuard<'_, Ledger<'a>> {
        self.ledger.locked()
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_over_for(&self.ledger())
    }

    /// Runs the program beside the other workers.
    pub(super) fn share_machine<T>(&self, work: impl FnOnce() -> T) -> T {
        let _shared = self.machine.read().unwrap_or_else(PoisonError::into_inner);
        work()
    }

    /// Returns whether the same image was tried before with as much to lose, and remembers it otherwise.
    pub(super) fn is_duplicate(&self, recording: &Recording, crash: &Crash) -> bool {
        let acknowledged = recording.history.acknowledged(crash.time_ns);
        // A check may also object to more than was acknowledged.
        let is_check = matches!(self.config.program, Program::Commands(_));
        let (key, mut ledger) = ((crash.image.digest(), is_check.then_some(acknowledged)), self.ledger());
        if ledger.images.get(&key).is_some_and(|earlier| *earlier >= acknowledged) {
            ledger.summary.states.skipped += 1;
            return true;
        }
        if ledger.images.len() >= IMAGES_MAX {
            ledger.images.clear();
        }
        ledger.images.insert(key, acknowledged);
        false
    }

    /// Takes one state from the budget, unless that is used up.
    pub(super) fn admit(&self) -> bool {
        let mut ledger = self.ledger();
        let is_admitted = !self.is_over_for(&ledger);
        ledger.started += u64::from(is_admitted);
        is_admitted
    }

    /// Checks a crash that has been admitted. Returns the recovery if it was correct.
    pub(super) fn test(
        &self,
        runner: &Runner<'_>,
        recording: &Recording,
        crash: &Crash,
        continues: bool,
    ) -> anyhow::Result<Option<Recovery>> {
        let restart = Restart { continues, ..self.restart(recording, crash) };
        let name = if recording.earlier.is_some() { "second" } else { "first" };
        let began_in_company = self.ledger().workers > 1;
        let (since, recovery) =
            self.share_machine(|| (Instant::now(), runner.restart(&crash.image, restart, name)));
        let (recovery, mut ledger) = (recovery?, self.ledger());
        // The signal may have reached the client too.
        if self.interrupt.is_requested() {
            return Ok(None);
        }
        let states = &mut ledger.summary.states;
        states.tried += 1;
        states.second_crash += u64::from(recording.earlier.is_some());
        states.with_writes += u64::from(recording.history.acknowledged(crash.time_ns) > 0);
        self.show_progress(ledger.summary);
        match &recovery.outcome {
            Recovered::Valid => {
                ledger.slowest = ledger.slowest.max(since.elapsed());
                ledger.harmless.extend(&recovery.unsupported);
                return Ok(Some(recovery));
            }
            Recovered::Refused => ledger.summary.states.refused += 1,
            Recovered::Unknown(reason) => {
                ledger.summary.states.unknown += 1;
                let hint = "try fewer --operations or --clients";
                ledger.summary.note_undecided("checker-gave-up", reason, hint);
            }
            Recovered::Invalid(_) if !recovery.unsupported.is_subset(&ledger.harmless) => {
                let reason = limit::reason(recovery.unsupported.difference(&ledger.harmless).copied());
                ledger.summary.states.unknown += 1;
                ledger.summary.note_undecided(limit::KIND, reason, limit::HINT);
            }
            Recovered::Invalid(problem) => {
                let had_company = began_in_company || ledger.workers > 1;
                drop(ledger);
                let problem = (**problem).clone();
                self.report(
                    runner,
                    recording,
                    Failure { crash: crash.clone(), problem, recovery, had_company },
                )?;
            }
        }
        Ok(None)
    }

    fn is_over_for(&self, ledger: &Ledger<'_>) -> bool {
        self.interrupt.is_requested()
            || ledger.has_error
            || (self.config.fail_fast && !ledger.summary.findings.is_empty())
            || self.config.states.is_some_and(|states| ledger.started >= states)
            || self.config.time.is_some_and(|time| self.since.elapsed() >= time)
    }

    pub(super) fn show_progress(&self, summary: &mut Summary) {
        let Summary { states, classes, findings, dir, .. } = summary;
        let previous_seconds = std::mem::replace(&mut states.seconds, self.since.elapsed().as_secs_f64());
        states.per_second = states.tried as f64 / states.seconds;
        let line = || {
            let (tried, seen) = (classes.seen - classes.untried.len(), classes.seen);
            format!("{} states tried, {} failed; {tried} of {seen} classes", states.tried, states.failed)
        };
        self.screen.progress(line);
        // Once a second is enough for a page.
        if states.seconds.ceil() > previous_seconds.ceil() {
            let found = findings.iter().map(|finding| format!("found: {}\n", finding.problem.name));
            StoredTest::at(dir).note_progress(&format!("{}\n{}", line(), String::from_iter(found)));
        }
    }

    pub(super) fn restart<'b>(&self, recording: &'b Recording, crash: &Crash) -> Restart<'b> {
        let may_refuse =
            crash.needs.fault().allows_refusal() && matches!(self.config.program, Program::Server(_));
        let timeout = if may_refuse { self.short_timeout() } else { self.timeout };
        let restart = Restart::new(&recording.history, &recording.script, crash.time_ns, timeout);
        let serving_timeout = (may_refuse && crash.needs != Needs::Damage).then_some(self.timeout);
        Restart { is_booted: crash.time_ns > recording.booted_ns, may_refuse, serving_timeout, ..restart }
    }

    /// Returns how long to wait where running out of time is no failure.
    pub(super) fn short_timeout(&self) -> Duration {
        (self.ledger().slowest * REFUSAL_FACTOR).max(REFUSAL_TIME_MIN).min(self.timeout)
    }
}
