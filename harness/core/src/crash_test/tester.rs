//! Tests single crashes within the budget: skips duplicates, counts outcomes, and turns a failure into a finding.
//!
//! Workers test in parallel. A program may use something outside its disk, so a new finding is confirmed while the
//! other workers wait.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{Duration, Instant};

use super::advice::Wording;
use super::cause::{CauseKey, Investigation, RootCause};
use super::crash::Crash;
use super::findings::{Finding, Needs, WHILE_RECORDING};
use super::losses::Disks;
use super::record::Recording;
use super::recover::Recovery;
use super::runner::Runner;
use super::summary::Summary;
use super::{Config, Fault, Program, limit, milder, second};
use crate::problem::{Problem, ProblemKind};
use crate::restart::Restart;
use crate::restart::survivors::Survivors;
use crate::restart::{Recovered, oracle};
use crate::system::printable;
use crate::terminal::interrupt::Interrupt;
use crate::terminal::progress::Screen;
use crate::threads::Lock;

/// The number of images that are remembered. They are forgotten all at once.
const IMAGES_MAX: usize = 1 << 16;
/// A server that may refuse gets this many times as long as the slowest recovery, and at least the minimum.
const REFUSAL_FACTOR: u32 = 3;
const REFUSAL_TIME_MIN: Duration = Duration::from_millis(500);
/// The range of the default recovery timeout. The first start includes set-up steps, which a restart does not repeat.
const TIMEOUT_MIN: Duration = Duration::from_secs(10);
pub(super) const TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// The search for one cause ends after this time.
const CAUSE_TIME_MAX: Duration = Duration::from_secs(60);

pub(super) struct Tester<'a> {
    pub(super) config: &'a Config,
    pub(super) screen: &'a Screen,
    /// The recording without a fault.
    pub(super) recording: &'a Recording,
    pub(super) interrupt: &'a Interrupt,
    timeout: Duration,
    since: Instant,
    ledger: Mutex<Ledger<'a>>,
    /// Shared by the workers that run the program, or held by one that must be alone.
    machine: RwLock<()>,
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

/// A state that has failed.
struct Failure {
    crash: Crash,
    problem: Problem,
    recovery: Recovery,
    /// Whether other workers may have run at the same time.
    had_company: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("the search for a cause took too long")]
struct OutOfTime;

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

    fn show_progress(&self, summary: &mut Summary) {
        let Summary { states, classes, .. } = summary;
        states.seconds = self.since.elapsed().as_secs_f64();
        states.per_second = states.tried as f64 / states.seconds;
        self.screen.progress(|| {
            let (tried, seen) = (classes.seen - classes.untried.len(), classes.seen);
            format!("{} states tried, {} failed; {tried} of {seen} classes", states.tried, states.failed)
        });
    }

    fn restart<'b>(&self, recording: &'b Recording, crash: &Crash) -> Restart<'b> {
        let may_refuse =
            crash.needs.fault().allows_refusal() && matches!(self.config.program, Program::Server(_));
        let timeout = if may_refuse { self.short_timeout() } else { self.timeout };
        let restart = Restart::new(&recording.history, &recording.script, crash.time_ns, timeout);
        let serving_timeout = (may_refuse && crash.needs != Needs::Damage).then_some(self.timeout);
        Restart { is_booted: crash.time_ns > recording.booted_ns, may_refuse, serving_timeout, ..restart }
    }

    /// Returns how long to wait where running out of time is no failure.
    fn short_timeout(&self) -> Duration {
        (self.ledger().slowest * REFUSAL_FACTOR).max(REFUSAL_TIME_MIN).min(self.timeout)
    }

    /// Counts a failure if a finding covers it already, or if no more are wanted.
    fn is_known(&self, recording: &Recording, Failure { crash, problem, .. }: &Failure) -> bool {
        let (writes, summary) = (recording.history.acknowledged(crash.time_ns), &mut self.ledger().summary);
        if self.config.fail_fast && !summary.findings.is_empty() {
            summary.states.tried -= 1;
            return true;
        }
        let known = summary.findings.iter_mut().find(|it| it.has(&crash.class, problem, writes));
        summary.states.failed += u64::from(known.is_some());
        known.map(|finding| finding.states += 1).is_some()
    }

    fn report(&self, runner: &Runner<'_>, recording: &Recording, failure: Failure) -> anyhow::Result<()> {
        if self.is_known(recording, &failure) {
            return Ok(());
        }
        if self.share_machine(|| self.is_flaw_of_check(runner, recording, &failure))? {
            return Ok(());
        }
        if let Some(earlier) = self.share_machine(|| self.before_failed_call(runner, recording, &failure))? {
            return self.report(runner, recording, earlier);
        }
        if let Some(plain) = self.share_machine(|| self.without_failed_sync(runner, recording, &failure))? {
            return self.report(runner, self.recording, plain);
        }
        if self.share_machine(|| self.has_known_cause(runner, recording, &failure))? {
            return Ok(());
        }
        let _alone = self.machine.write().unwrap_or_else(PoisonError::into_inner);
        if self.is_known(recording, &failure) {
            return Ok(());
        }
        let dir = finding(recording, &failure).image_dir(self.ledger().summary);
        let is_first_loss = recording.earlier.as_ref().is_none_or(|it| it.needs == Needs::Kill);
        let (milder, is_minimal) =
            match dir.is_some() && is_first_loss && failure.crash.needs.fault() == Fault::Power {
                true => self.find_milder(runner, recording, &failure)?,
                false => (None, false),
            };
        let Some(failure) = self.confirm(runner, recording, milder.unwrap_or(failure))? else {
            return Ok(());
        };
        let Some((failure, cause)) = self.find_cause(runner, recording, failure)? else { return Ok(()) };
        let (mut finding, Failure { crash, problem, recovery, .. }) =
            (finding(recording, &failure), &failure);
        finding.minimized = is_minimal;
        finding.cause = cause;
        if let Some(dir) = dir {
            self.screen.say(&printable(&format!("found: {}, {}", problem.name, crash.class)));
            let evidence = (&crash.image, self.restart(recording, crash), recovery);
            let before = (&*crash.calls(recording), &*recording.log);
            finding.keep(&dir, (self.config, self.recording), evidence, before)?;
        }
        let summary = &mut self.ledger().summary;
        summary.states.failed += 1;
        summary.findings.push(finding);
        self.show_progress(summary);
        Ok(())
    }

    /// Counts a failure if it shrinks to the cause of a finding.
    fn has_known_cause(
        &self,
        runner: &Runner<'_>,
        recording: &Recording,
        failure: &Failure,
    ) -> anyhow::Result<bool> {
        if self.ledger().summary.findings.iter().all(|finding| finding.cause.is_none()) {
            return Ok(false);
        }
        let shrunk = self
            .investigate(runner, recording, failure, |investigation| investigation.shrink(&failure.crash))?;
        Ok(shrunk.is_some_and(|shrunk| self.merge(recording, failure, &shrunk.key)))
    }

    /// Returns the failure at its smallest with its cause, unless a finding with that cause has counted it.
    fn find_cause(
        &self,
        runner: &Runner<'_>,
        recording: &Recording,
        failure: Failure,
    ) -> anyhow::Result<Option<(Failure, Option<RootCause>)>> {
        let mut is_merged = false;
        let found = self.investigate(runner, recording, &failure, |investigation| {
            let Some(shrunk) = investigation.shrink(&failure.crash)? else { return Ok(None) };
            is_merged = self.merge(recording, &failure, &shrunk.key);
            if is_merged {
                return Ok(None);
            }
            let wording = Wording { recording, is_server: self.config.program.server().is_some() };
            Ok(Some((investigation.explain(&shrunk, &wording)?, shrunk.crash)))
        })?;
        let Some((cause, shrunk)) = found else { return Ok((!is_merged).then_some((failure, None))) };
        Ok(Some(match self.fail(runner, recording, shrunk, ("shrunk", self.timeout))? {
            Some(shrunk) if shrunk.problem.kind == failure.problem.kind => (shrunk, Some(cause)),
            _ => (failure, None),
        }))
    }

    /// Lets `work` check further states of a power loss. There is no result if they take too long.
    fn investigate<T>(
        &self,
        runner: &Runner<'_>,
        recording: &Recording,
        Failure { crash, problem, .. }: &Failure,
        work: impl FnOnce(&mut Investigation<'_>) -> anyhow::Result<Option<T>>,
    ) -> anyhow::Result<Option<T>> {
        let is_power_loss = crash.needs.fault() == Fault::Power && crash.needs > Needs::Kill;
        let Some((before, _)) = crash.origin.as_ref().filter(|_| is_power_loss) else { return Ok(None) };
        let is_first = self.ledger().summary.findings.iter().all(|finding| finding.cause.is_none());
        let since = Instant::now();
        let check = |state: Crash| {
            let is_late = since.elapsed() >= CAUSE_TIME_MAX || (!is_first && self.is_past_explaining());
            anyhow::ensure!(!is_late && !self.interrupt.is_requested(), OutOfTime);
            self.screen.progress(|| "looking for the cause of a failure".to_owned());
            let found = self.fail(runner, recording, state, ("cause", self.timeout))?;
            Ok(found.is_some_and(|found| found.problem.kind == problem.kind))
        };
        let disks = Disks { recording, runner, model: before.model() };
        match work(&mut Investigation::new(disks, crash, &check)) {
            Err(error) if error.is::<OutOfTime>() => Ok(None),
            result => result,
        }
    }

    /// Counts a failure in the finding with this cause, if there is one.
    fn merge(&self, recording: &Recording, Failure { crash, problem, .. }: &Failure, key: &CauseKey) -> bool {
        let writes = recording.history.acknowledged(crash.time_ns);
        let summary = &mut self.ledger().summary;
        let has_cause = |finding: &&mut Finding| {
            finding.cause.as_ref().is_some_and(|cause| cause.key == *key)
                && finding.is_as_grave(problem, writes)
        };
        let Some(finding) = summary.findings.iter_mut().find(has_cause) else { return false };
        finding.states += 1;
        finding.merged.insert((crash.class.clone(), problem.signature.clone()));
        summary.states.failed += 1;
        true
    }

    /// The explanation of a finding may take half of the budget more.
    fn is_past_explaining(&self) -> bool {
        self.config.time.is_some_and(|time| self.since.elapsed() >= time + time / 2)
    }

    /// Returns whether a second crash has failed only because the check cannot run twice, and then ends such crashes.
    fn is_flaw_of_check(
        &self,
        runner: &Runner<'_>,
        recording: &Recording,
        failure: &Failure,
    ) -> anyhow::Result<bool> {
        if recording.earlier.is_none() || self.config.program.server().is_some() {
            return Ok(false);
        }
        let (image, time_ns) = self.recording.without_crash()?;
        let control = Restart::new(&self.recording.history, &self.recording.script, time_ns, self.timeout);
        let failed = (recording, &failure.crash, self.restart(recording, &failure.crash));
        let Some(flaw) = second::flaw_of_check(runner, (&image, control), failed)? else { return Ok(false) };
        let mut ledger = self.ledger();
        ledger.can_crash_checks = false;
        ledger.summary.states.unknown += 1;
        let reason = printable(&format!("crashes during the check were not tested, because {flaw}"));
        ledger.summary.note_weakness(
            "unrepeatable-check",
            reason,
            "let the check first remove what it creates",
        );
        Ok(true)
    }

    /// Returns a violation from before the failed call, since that is then not to blame. Each failed call has a
    /// recording of its own, which may show what the first did not.
    fn before_failed_call(
        &self,
        runner: &Runner<'_>,
        recording: &Recording,
        failure: &Failure,
    ) -> anyhow::Result<Option<Failure>> {
        let point = recording.journal.failed_call().filter(|point| *point < failure.crash.point);
        let (Runner::Server(node), Some(point)) = (runner, point) else { return Ok(None) };
        let kill = Crash::new(recording, point, &recording.journal.image(point)?, &Survivors::Everything);
        let path = node.path("before-failed-call.jsonl");
        recording.history.cut(kill.time_ns, &path, Instant::now())?;
        let Some(problem) = oracle::violation_while_recording(&node.driver, &path)? else { return Ok(None) };
        let (class, description) = (WHILE_RECORDING.to_owned(), "no fault had been injected yet".to_owned());
        let crash = Crash { class, needs: Needs::NoCrash, description, ..kill };
        let found = self.fail(runner, recording, crash, ("milder", self.timeout))?;
        Ok(found.map(|found| Failure { problem, ..found }))
    }

    /// Returns the same failure after a power loss alone, since the failed sync is then not to blame.
    fn without_failed_sync(
        &self,
        runner: &Runner<'_>,
        recording: &Recording,
        Failure { crash, problem, .. }: &Failure,
    ) -> anyhow::Result<Option<Failure>> {
        if crash.needs != Needs::SyncError || !matches!(crash.origin, Some((_, Survivors::Nothing))) {
            return Ok(None);
        }
        let writes = recording.history.acknowledged(crash.time_ns);
        for candidate in milder::without_failed_sync(self.recording, writes)? {
            let found = self.fail(runner, self.recording, candidate, ("milder", self.timeout))?;
            if let Some(found) = found.filter(|found| found.problem.has_signature(&problem.signature)) {
                return Ok(Some(Failure { had_company: true, ..found }));
            }
        }
        Ok(None)
    }

    /// Repeats a failure of a new kind, which other workers may have caused. If it does not recur, they stop.
    fn confirm(
        &self,
        runner: &Runner<'_>,
        recording: &Recording,
        failure: Failure,
    ) -> anyhow::Result<Option<Failure>> {
        let is_familiar = || {
            let signature = &failure.problem.signature;
            self.ledger().summary.findings.iter().any(|found| found.problem.has_signature(signature))
        };
        if !failure.had_company || self.interrupt.is_requested() || is_familiar() {
            return Ok(Some(failure));
        }
        let confirmed = self.fail(runner, recording, failure.crash, ("again", self.timeout))?;
        if confirmed.is_none() && !self.interrupt.is_requested() {
            let (mut ledger, Problem { name, message, .. }) = (self.ledger(), failure.problem);
            let reason = format!("a state failed beside other checks, and passed alone: {name}: {message}");
            let hint = "the rest ran one at a time; `taskset -c 0` starts so";
            ledger.summary.note_weakness("interference", reason, hint);
            ledger.is_serial = true;
        }
        Ok(confirmed)
    }

    /// Looks for a failure of the same kind under milder conditions. Also returns whether all were tried.
    fn find_milder(
        &self,
        runner: &Runner<'_>,
        recording: &Recording,
        Failure { crash, problem, .. }: &Failure,
    ) -> anyhow::Result<(Option<Failure>, bool)> {
        let (candidates, has_kill) = milder::candidates(runner, recording, crash, self.config.seed)?;
        let is_timeout = matches!(problem.kind, ProblemKind::NotRestarted | ProblemKind::CheckTimeout);
        let timeout = if is_timeout { self.timeout } else { self.short_timeout() };
        for candidate in candidates {
            if self.is_past_explaining() {
                return Ok((None, false));
            }
            self.screen.progress(|| format!("trying the failure with {}", candidate.needs.words()));
            let is_same = |found: &Failure| match found.crash.point == crash.point {
                true => found.problem.kind == problem.kind,
                false => found.problem.has_signature(&problem.signature),
            };
            if let Some(found) = self.fail(runner, recording, candidate, ("milder", timeout))?.filter(is_same)
            {
                let is_complete = has_kill || found.crash.needs == Needs::Kill;
                return Ok((Some(found), is_complete));
            }
        }
        Ok((None, has_kill && !self.interrupt.is_requested()))
    }

    /// Checks a state outside the budget, and returns its failure.
    fn fail(
        &self,
        runner: &Runner<'_>,
        recording: &Recording,
        crash: Crash,
        (name, timeout): (&str, Duration),
    ) -> anyhow::Result<Option<Failure>> {
        if self.interrupt.is_requested() {
            return Ok(None);
        }
        let restart = self.restart(recording, &crash);
        let timeout = if restart.may_refuse { restart.timeout } else { timeout };
        let recovery = runner.restart(&crash.image, Restart { timeout, ..restart }, name)?;
        Ok(match &recovery.outcome {
            Recovered::Invalid(problem) if !self.interrupt.is_requested() => {
                Some(Failure { crash, problem: (**problem).clone(), recovery, had_company: false })
            }
            _ => None,
        })
    }
}

fn finding(recording: &Recording, Failure { crash, problem, .. }: &Failure) -> Finding {
    let writes = recording.history.acknowledged(crash.time_ns);
    Finding::new(problem.clone(), &crash.class, crash.needs, &crash.description, writes)
}
