//! Tests single crashes within the budget: skips duplicates, counts outcomes, and turns a failure into a finding
//! with the mildest conditions that reproduce it.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use super::crash::Crash;
use super::findings::{Finding, Needs};
use super::node::Node;
use super::oracle::Outcome;
use super::problem::Problem;
use super::record::Recording;
use super::recover::{Recovery, Restart};
use super::states::Survivors;
use super::summary::Summary;
use super::{Config, Fault};
use crate::lab::disk::DiskModel;
use crate::run::progress::Screen;

/// The number of images that are remembered. They are forgotten all at once.
const IMAGES_MAX: usize = 1 << 14;
/// The most states that are tried for each milder condition.
const MILDER_STATES_MAX: usize = 6;
/// A server that may refuse gets this many times as long as the slowest recovery, and at least the minimum.
const REFUSAL_FACTOR: u32 = 3;
const REFUSAL_TIME_MIN: Duration = Duration::from_millis(500);
/// The range of the default recovery timeout. The first start includes set-up steps, which a restart does not repeat.
const TIMEOUT_MIN: Duration = Duration::from_secs(10);
const TIMEOUT_MAX: Duration = Duration::from_secs(60);

pub(super) struct Tester<'a> {
    pub(super) config: &'a Config,
    pub(super) node: &'a Node,
    pub(super) screen: &'a Screen,
    pub(super) summary: &'a mut Summary,
    timeout: Duration,
    slowest: Duration,
    since: Instant,
    /// The most acknowledged writes with which an image was tried, by its digest.
    images: HashMap<u64, usize>,
}

impl<'a> Tester<'a> {
    /// Starts the budget. `first_start` is the time that the server took to start on an empty disk.
    pub(super) fn new(
        (config, node, screen): (&'a Config, &'a Node, &'a Screen),
        summary: &'a mut Summary,
        first_start: Duration,
    ) -> Tester<'a> {
        let timeout = config
            .recovery_timeout
            .unwrap_or((first_start * 10).clamp(TIMEOUT_MIN, TIMEOUT_MAX).max(first_start * 2));
        let (since, images) = (Instant::now(), HashMap::new());
        Tester { config, node, screen, summary, timeout, slowest: first_start, since, images }
    }

    pub(super) fn is_over(&self) -> bool {
        self.node.interrupt.is_requested()
            || (self.config.fail_fast && !self.summary.findings.is_empty())
            || self.config.states.is_some_and(|states| self.summary.states.tried >= states)
            || self.config.time.is_some_and(|time| self.since.elapsed() >= time)
    }

    /// Returns whether the same image was tried before with as much to lose, and remembers it otherwise.
    pub(super) fn is_duplicate(&mut self, recording: &Recording, crash: &Crash) -> bool {
        let acknowledged = recording.history.acknowledged(recording.journal.time_ns(crash.point));
        let digest = crash.image.digest();
        if self.images.get(&digest).is_some_and(|earlier| *earlier >= acknowledged) {
            self.summary.states.skipped += 1;
            return true;
        }
        if self.images.len() >= IMAGES_MAX {
            self.images.clear();
        }
        self.images.insert(digest, acknowledged);
        false
    }

    /// Restarts the server after a crash. Returns the recovery if it was correct.
    pub(super) fn test(
        &mut self,
        recording: &Recording,
        crash: &Crash,
        continues: bool,
    ) -> anyhow::Result<Option<Recovery>> {
        let (restart, since) = (Restart { continues, ..self.restart(recording, crash) }, Instant::now());
        let recovery = restart.run(if recording.earlier.is_some() { "second" } else { "first" })?;
        // The signal may have reached the client too.
        if self.node.interrupt.is_requested() {
            return Ok(None);
        }
        let states = &mut self.summary.states;
        states.tried += 1;
        states.second_crash += u64::from(recording.earlier.is_some());
        states.with_writes += u64::from(recording.history.acknowledged(restart.time_ns) > 0);
        match &recovery.outcome {
            Outcome::Valid => self.slowest = self.slowest.max(since.elapsed()),
            Outcome::Refused => states.refused += 1,
            Outcome::Unknown(reason) => {
                states.unknown += 1;
                self.summary.note_undecided("checker-gave-up", reason, "try fewer --operations or --clients");
            }
            Outcome::Invalid(problem) => {
                states.failed += 1;
                self.report(recording, crash, problem, &recovery)?;
            }
        }
        self.show_progress();
        Ok(matches!(recovery.outcome, Outcome::Valid).then_some(recovery))
    }

    fn show_progress(&mut self) {
        let Summary { states, classes, .. } = &mut *self.summary;
        states.seconds = self.since.elapsed().as_secs_f64();
        states.per_second = states.tried as f64 / states.seconds;
        self.screen.progress(|| {
            let (tried, seen) = (classes.seen - classes.untried.len(), classes.seen);
            format!("{} states tried, {} failed; {tried} of {seen} classes", states.tried, states.failed)
        });
    }

    fn restart<'b>(&self, recording: &'b Recording, crash: &'b Crash) -> Restart<'b>
    where
        'a: 'b,
    {
        let (time_ns, may_refuse) =
            (recording.journal.time_ns(crash.point), crash.needs.fault() != Fault::Power);
        let refusal_timeout = (self.slowest * REFUSAL_FACTOR).max(REFUSAL_TIME_MIN).min(self.timeout);
        Restart {
            node: self.node,
            image: &crash.image,
            history: &recording.history,
            script: &recording.script,
            time_ns,
            is_booted: time_ns > recording.booted_ns,
            may_refuse,
            timeout: if may_refuse { refusal_timeout } else { self.timeout },
            continues: false,
        }
    }

    fn report(
        &mut self,
        recording: &Recording,
        crash: &Crash,
        problem: &Problem,
        recovery: &Recovery,
    ) -> anyhow::Result<()> {
        let writes = recording.history.acknowledged(recording.journal.time_ns(crash.point));
        let is_same = |it: &&mut Finding| it.class == crash.class && it.covers(problem, writes);
        if let Some(existing) = self.summary.findings.iter_mut().find(is_same) {
            existing.states += 1;
            return Ok(());
        }
        let mut finding =
            Finding::new(problem.clone(), &crash.class, crash.needs, &crash.description, writes);
        if let Some(dir) = finding.image_dir(&self.summary.findings, &self.summary.dir) {
            self.screen.say(&crate::system::printable(&format!("found: {}, {}", problem.kind, crash.class)));
            let evidence = (&self.restart(recording, crash), recovery);
            finding.keep(&dir, self.config, evidence, &crash.calls(recording))?;
            let is_first_loss = recording.earlier.as_ref().is_none_or(|it| it.needs == Needs::Kill);
            if is_first_loss && crash.needs.fault() == Fault::Power {
                if let Some((milder, problem, recovery)) = self.milder(recording, crash, problem)? {
                    finding = Finding::new(problem, &milder.class, milder.needs, &milder.description, writes);
                    let evidence = (&self.restart(recording, &milder), &recovery);
                    finding.keep(&dir, self.config, evidence, &milder.calls(recording))?;
                }
                finding.minimized = !self.node.interrupt.is_requested();
            }
        }
        self.summary.findings.push(finding);
        Ok(())
    }

    /// Looks for a failure with the same exit code at the same point, under milder conditions.
    fn milder(
        &self,
        recording: &Recording,
        crash: &Crash,
        problem: &Problem,
    ) -> anyhow::Result<Option<(Crash, Problem, Recovery)>> {
        let Some((before, survivors)) = &crash.origin else { return Ok(None) };
        let mut disks = vec![before.clone()];
        if before.model() == DiskModel::Strict {
            disks.extend(recording.image_under(DiskModel::Ext4, crash.point, self.node)?);
        }
        let mut candidates = Vec::new();
        for disk in &disks {
            let states =
                [survivors.clone()].into_iter().chain(Survivors::list(disk, self.config.settings.seed));
            candidates.extend(states.map(|state| (Crash::needs(disk, &state), disk, state)));
        }
        candidates.retain(|(needs, ..)| *needs < crash.needs);
        candidates.sort_by_key(|(needs, ..)| *needs);
        let mut seen = HashSet::new();
        for level in candidates.chunk_by(|one, other| one.0 == other.0) {
            let crashes =
                level.iter().map(|(_, disk, state)| Crash::new(recording, crash.point, disk, state));
            for milder in crashes.filter(|it| seen.insert(it.image.digest())).take(MILDER_STATES_MAX) {
                self.screen.progress(|| format!("trying the failure with {}", milder.needs.words()));
                let recovery = self.restart(recording, &milder).run("milder")?;
                match &recovery.outcome {
                    _ if self.node.interrupt.is_requested() => return Ok(None),
                    Outcome::Invalid(found) if found.cause == problem.cause => {
                        let found = found.clone();
                        return Ok(Some((milder, found, recovery)));
                    }
                    _ => {}
                }
            }
        }
        Ok(None)
    }
}
