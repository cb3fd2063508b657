//! Turns a state that has failed into a finding, or counts it in one.
//!
//! A new failure is tried without its optional fault and under milder conditions. A program may use something outside
//! its disk, so the failure is then confirmed while the other workers wait. Last, its cause is sought.

use std::collections::BTreeSet;
use std::sync::PoisonError;
use std::time::{Duration, Instant};

use ordeal_base::text::printable;
use ordeal_output::problem::{Problem, ProblemKind};

use super::advice::Wording;
use super::cause::{CauseKey, Investigation, OutOfTime, RootCause, in_time};
use super::crash::Crash;
use super::findings::{Finding, Needs, WHILE_RECORDING};
use super::losses::Disks;
use super::record::{EarlierCrash, Recording};
use super::recover::Recovery;
use super::runner::Runner;
use super::tester::Tester;
use super::timeline::{Excerpt, Step};
use super::{Fault, milder, second};
use crate::restart::survivors::Survivors;
use crate::restart::{Recovered, Restart, oracle};

/// The search for one cause ends after this time.
const CAUSE_TIME_MAX: Duration = Duration::from_secs(60);

/// A state that has failed.
pub(super) struct Failure {
    pub(super) crash: Crash,
    pub(super) problem: Problem,
    pub(super) recovery: Recovery,
    /// Whether other workers may have run at the same time.
    pub(super) had_company: bool,
}

impl Tester<'_> {
    /// Counts a failure if a finding covers it already, or if no more are wanted. `lost` has the classes of its lost calls.
    fn is_known(
        &self,
        recording: &Recording,
        Failure { crash, problem, .. }: &Failure,
        lost: &CauseKey,
    ) -> bool {
        let (writes, summary) = (recording.history.acknowledged(crash.time_ns), &mut self.ledger().summary);
        if self.config.fail_fast && !summary.findings.is_empty() {
            summary.states.tried -= 1;
            return true;
        }
        let known = summary
            .findings
            .iter_mut()
            .find(|it| it.has(&crash.class, problem, writes) && it.can_explain(lost));
        summary.states.failed += u64::from(known.is_some());
        known.map(|finding| finding.states += 1).is_some()
    }

    pub(super) fn report(
        &self,
        runner: &Runner<'_>,
        recording: &Recording,
        failure: Failure,
    ) -> anyhow::Result<()> {
        let entries = recording.journal.entries();
        let lost = lost_calls(runner, recording, &failure.crash)?
            .iter()
            .map(|at| entries[*at].event.class())
            .collect();
        if self.is_known(recording, &failure, &lost) {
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
        if let Some(plain) = self.share_machine(|| self.without_second_crash(runner, recording, &failure))? {
            return self.report(runner, self.recording, plain);
        }
        if self.share_machine(|| self.has_known_cause(runner, recording, &failure))? {
            return Ok(());
        }
        let _alone = self.machine.write().unwrap_or_else(PoisonError::into_inner);
        if self.is_known(recording, &failure, &lost) {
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
        let dir = finding.absorb(&mut self.ledger().summary.findings).or(dir);
        if let Some(dir) = dir {
            self.screen.say(&printable(&format!("found: {}, {}", problem.name, crash.class)));
            let evidence = (&crash.image, self.restart(recording, crash), recovery);
            let before = (&*crash.calls(recording), &*recording.log);
            finding.timeline = self.timeline(runner, recording, crash, finding.cause.as_ref())?;
            finding.keep(&dir, (self.config, self.recording), evidence, before)?;
        }
        let summary = &mut self.ledger().summary;
        summary.states.failed += 1;
        summary.findings.push(finding);
        self.show_progress(summary);
        Ok(())
    }

    fn timeline(
        &self,
        runner: &Runner<'_>,
        recording: &Recording,
        crash: &Crash,
        cause: Option<&RootCause>,
    ) -> anyhow::Result<Vec<Step>> {
        let lost = lost_calls(runner, recording, crash)?;
        let mut focus = Vec::from_iter(recording.journal.failed_call().map(|at| at + 1));
        focus
            .extend(cause.into_iter().flat_map(|cause| cause.call.into_iter().chain([cause.due_after_call])));
        let is_server = self.config.program.server().is_some();
        Ok(Excerpt { recording, is_server, point: crash.point, time_ns: crash.time_ns, lost, focus }
            .timeline())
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
            Ok(investigation.explain(&shrunk, &wording)?.map(|cause| (cause, shrunk.crash)))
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
        // Half of these states fail, and would each take the whole timeout. The shrunk one gets that afterwards.
        let timeout = if is_timeout(problem) { self.short_timeout() } else { self.timeout };
        let check = |state: Crash| {
            let is_late = since.elapsed() >= CAUSE_TIME_MAX || (!is_first && self.is_past_explaining());
            anyhow::ensure!(!is_late && !self.interrupt.is_requested(), OutOfTime);
            self.screen.progress(|| "looking for the cause of a failure".to_owned());
            let found = self.fail(runner, recording, state, ("cause", timeout))?;
            Ok(found.map(|found| found.problem.kind))
        };
        let disks = Disks { recording, runner, model: before.model() };
        Ok(in_time(work(&mut Investigation::new(disks, crash, problem.kind, &check)))?.flatten())
    }

    /// Counts a failure in the finding with this cause, if there is one.
    fn merge(&self, recording: &Recording, Failure { crash, problem, .. }: &Failure, key: &CauseKey) -> bool {
        let writes = recording.history.acknowledged(crash.time_ns);
        let summary = &mut self.ledger().summary;
        let has_cause = |finding: &&mut Finding| {
            finding.cause.as_ref().is_some_and(|cause| cause.key == *key)
                && finding.is_as_grave(problem, writes)
        };
        // One crash shows a cause more plainly than two, so that failure replaces the finding instead.
        let is_as_plain = |finding: &&mut Finding| !finding.is_second_crash || recording.earlier.is_some();
        let Some(finding) = summary.findings.iter_mut().filter(is_as_plain).find(has_cause) else {
            return false;
        };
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

    /// Returns the same failure after one power loss, in place of a kill and a power loss in its recovery.
    fn without_second_crash(
        &self,
        runner: &Runner<'_>,
        recording: &Recording,
        failure: &Failure,
    ) -> anyhow::Result<Option<Failure>> {
        let is_after_kill =
            |earlier: &&EarlierCrash| earlier.needs == Needs::Kill && failure.crash.needs > Needs::Kill;
        let Some(&EarlierCrash { point, .. }) = recording.earlier.as_ref().filter(is_after_kill) else {
            return Ok(None);
        };
        let before = self.recording.journal.image(point)?;
        for survivors in [Survivors::Nothing, Survivors::Metadata] {
            let candidate = Crash::new(self.recording, point, &before, &survivors);
            let found = self.fail(runner, self.recording, candidate, ("milder", self.timeout))?;
            if let Some(found) = found.filter(|found| found.problem.has_signature(&failure.problem.signature))
            {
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
        let timeout = if is_timeout(problem) { self.timeout } else { self.short_timeout() };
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

/// Returns the positions of the calls that a crash has lost.
fn lost_calls(runner: &Runner<'_>, recording: &Recording, crash: &Crash) -> anyhow::Result<BTreeSet<usize>> {
    let Some((before, survivors)) = &crash.origin else { return Ok(BTreeSet::new()) };
    let disks = Disks { recording, runner, model: before.model() };
    disks.calls_of(&survivors.all_lost(before), survivors.torn(), crash.point)
}

fn is_timeout(problem: &Problem) -> bool {
    matches!(problem.kind, ProblemKind::NotRestarted | ProblemKind::CheckTimeout)
}

fn finding(recording: &Recording, Failure { crash, problem, .. }: &Failure) -> Finding {
    let writes = recording.history.acknowledged(crash.time_ns);
    let finding = Finding::new(problem.clone(), &crash.class, crash.needs, &crash.description, writes);
    Finding { is_second_crash: recording.earlier.is_some(), ..finding }
}
