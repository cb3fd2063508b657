//! Chooses the crashes, for any number of workers. Each selected fault gets an equal share of the time.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ordeal_base::latch::Latch;
use ordeal_base::rng::{Stream, generator};
use ordeal_base::threads::Lock;
use ordeal_lab::disk::call::CallKind;
use ordeal_lab::disk::image::Image;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::crash::Crash;
use super::failing::{self, FailingCall, FailingClass};
use super::findings::Needs;
use super::journal::{Event, Journal};
use super::points::{self, Class, Point, SyncPoint, SyncPoints};
use super::record::{Recording, SHUTDOWN};
use super::recover::Recovery;
use super::runner::Runner;
use super::second::{CheckCrash, CheckCrashes};
use super::tester::Tester;
use super::{Fault, Program, damage};
use crate::restart::survivors::Survivors;

/// One correct recovery of a server in this many is crashed again, and a crashed check gets one turn in this many.
const SECOND_CRASH_ONE_IN: u64 = 4;
/// One power loss in this many tears a file before its sync.
const TEAR_ONE_IN: u64 = 3;
/// After a failed call, the crash comes at this many of the next acknowledgements, and at the end.
const CRASHES_AFTER_FAILURE: usize = 3;
const START_POLL: Duration = Duration::from_millis(5);

/// The state of the search.
pub(super) struct Search<'a> {
    pub(super) tester: Tester<'a>,
    /// Whether the program promises to survive more than a kill.
    loses_power: bool,
    tears_sectors: bool,
    sync_points: SyncPoints,
    queues: Mutex<Queues>,
    /// Set after the first turn, which runs alone: a program that fails at once then always fails in the same way.
    has_begun: Latch,
}

/// The states that are left, in the order of the next turns.
#[derive(Default)]
struct Queues {
    /// One point of each class, first those just after something was destroyed. Those with an incomplete file
    /// alternate with them.
    kills: VecDeque<usize>,
    points: VecDeque<Class>,
    files: VecDeque<(String, usize)>,
    failures: BTreeMap<Fault, VecDeque<FailingClass>>,
    /// Until each class has had its kill, kills and power losses take turns.
    is_turn_of_kill: bool,
    power_losses: u64,
    first_crashes: u64,
    /// How often each class of points in a recovery has been tried.
    recovery_classes: HashMap<String, u64>,
}

/// One thread of the search.
struct Worker<'a, 'b> {
    search: &'b Search<'a>,
    tester: &'b Tester<'a>,
    runner: &'b Runner<'b>,
    scratch: &'b Path,
    rng: Pcg64Mcg,
    turns: u64,
    check_crashes: CheckCrashes,
}

impl<'a> Search<'a> {
    pub(super) fn new(tester: Tester<'a>) -> anyhow::Result<Search<'a>> {
        let declared = tester.config.program.server().map(|server| server.system.capabilities());
        let mut search = Search {
            loses_power: declared.as_ref().is_none_or(|it| it.tolerates_power_loss)
                && !tester.config.faults.contains(&Fault::Kill),
            tears_sectors: declared.is_some_and(|it| it.tolerates_torn_sectors),
            sync_points: SyncPoints::of(&tester.recording.journal),
            queues: Mutex::default(),
            has_begun: Latch::new(),
            tester,
        };
        search.queues = search.find_classes()?.into();
        Ok(search)
    }

    /// Tries states until the budget is used up or none is left, and returns whether none is.
    pub(super) fn work(&self, runner: &Runner<'_>, scratch: &Path, is_first: bool) -> anyhow::Result<bool> {
        while !is_first && !self.has_begun.is_set() && !self.tester.is_over() {
            std::thread::sleep(START_POLL);
        }
        let (tester, number) = (&self.tester, self.tester.ledger().join());
        let seed = generator(tester.config.seed, Stream::Power).random::<u64>().wrapping_add(number);
        let rng = Pcg64Mcg::seed_from_u64(seed);
        let mut worker = Worker {
            search: self,
            tester,
            runner,
            scratch,
            rng,
            turns: 0,
            check_crashes: CheckCrashes::default(),
        };
        let (result, mut ledger) = (worker.run(is_first), tester.ledger());
        self.has_begun.set();
        ledger.workers -= 1;
        ledger.has_error |= result.is_err();
        result
    }

    fn find_classes(&self) -> anyhow::Result<Queues> {
        let (Tester { config, recording, .. }, mut queues) = (&self.tester, Queues::default());
        let (journal, mut rng) = (&recording.journal, generator(config.seed, Stream::Power));
        let mut unreachable = 0;
        for &fault in &config.faults {
            match (fault, &config.program) {
                (Fault::Kill | Fault::Power, _) => {
                    queues.points = points::classes(journal, &recording.history, &mut rng).into();
                    retain_points(&mut queues.points, |point| self.is_allowed(point.at));
                    let count = queues.points.len();
                    let can_kill = |point: &Point| journal.kill_time_ns(point.at).is_some();
                    retain_points(&mut queues.points, |point| self.loses_power || can_kill(point));
                    unreachable = count - queues.points.len();
                    let latest = |class: &Class| class.pending.iter().map(|it| (can_kill(it), it.at)).max();
                    let kills = queues.points.iter().filter(|_| self.loses_power).filter_map(latest);
                    let mut kills = Vec::from_iter(kills.map(|(_, at)| at));
                    kills.sort_by_key(|at| !journal.follows_destruction(*at));
                    let mut incomplete = points::incomplete_files(journal)?;
                    incomplete.retain(|at| self.is_allowed(*at) && journal.kill_time_ns(*at).is_some());
                    for turn in 0..kills.len().max(incomplete.len()) {
                        queues.kills.extend(kills.get(turn).into_iter().chain(incomplete.get(turn)));
                    }
                }
                (Fault::Damage, Program::Server(server)) => {
                    // A shutdown may merge or delete files.
                    for point in shutdown(journal).into_iter().chain([journal.entries().len()]) {
                        let classes =
                            damage::file_classes(&journal.image(point)?, server.system.damaged_endings());
                        queues.files.extend(classes.into_keys().map(|class| (class, point)));
                    }
                }
                (Fault::Damage, Program::Commands(_)) => {}
                _ => {
                    let (is_allowed, is_server) =
                        (|point| self.is_allowed(point), config.program.server().is_some());
                    let classes = failing::classes(journal.entries(), fault, is_allowed, is_server, &mut rng);
                    queues.failures.insert(fault, classes);
                }
            }
        }
        let summary = &mut self.tester.ledger().summary;
        summary.classes.untried.extend(queues.points.iter().map(|class| class.name.clone()));
        summary.classes.untried.extend(queues.files.iter().map(|(class, _)| damage_class(class)));
        for (fault, classes) in &queues.failures {
            summary.classes.untried.extend(classes.iter().map(|class| failure_class(*fault, &class.name)));
        }
        summary.classes.seen = summary.classes.untried.len();
        if !self.loses_power && !config.faults.contains(&Fault::Kill) {
            let reason = "only kills were tried, because the system file's `faults` lack \"power\"";
            summary.note_weakness("no-power-loss", reason, "add it if the system promises durability");
        }
        if unreachable > 0 {
            let reason = format!(
                "{unreachable} classes were left out: a shared mapping had changes that Ordeal had not seen"
            );
            let hint = "`ordeal run --faults kill` kills the real process";
            summary.note_weakness("shared-mapping", reason, hint);
        }
        Ok(queues)
    }

    fn is_allowed(&self, point: usize) -> bool {
        let Tester { config, recording, .. } = &self.tester;
        config.program.server().is_none_or(|server| !server.skip_first_start)
            || recording.journal.time_ns(point) > recording.booted_ns
    }

    /// Lists the states of a point, at which the disk is `image`.
    fn states(&self, journal: &Journal, point: usize, image: &Image, salt: u64) -> Vec<Survivors> {
        match self.loses_power {
            true => Survivors::list(image, self.tester.config.seed ^ salt.rotate_left(32)),
            false => journal.kill_time_ns(point).map(|_| Survivors::Everything).into_iter().collect(),
        }
    }
}

impl Worker<'_, '_> {
    fn run(&mut self, is_first: bool) -> anyhow::Result<bool> {
        let mut spent = BTreeMap::from_iter(self.tester.config.faults.iter().map(|it| (*it, Duration::ZERO)));
        while !self.tester.is_over() && (is_first || !self.tester.ledger().is_serial) {
            let Some((&fault, time)) = spent.iter_mut().min_by_key(|(_, time)| **time) else { break };
            let since = Instant::now();
            let has_more = match fault {
                Fault::Kill | Fault::Power => self.crash_next()?,
                Fault::Damage => self.damage_next_file()?,
                Fault::SyncError | Fault::WriteError | Fault::Full => self.fail_next_call(fault)?,
            };
            *time += since.elapsed();
            self.search.has_begun.set();
            spent.retain(|other, _| has_more || *other != fault);
        }
        Ok(spent.is_empty() || (!is_first && self.tester.ledger().is_serial))
    }

    /// Tries one new state. Returns whether any is left.
    fn crash_next(&mut self) -> anyhow::Result<bool> {
        self.turns += 1;
        if self.turns.is_multiple_of(SECOND_CRASH_ONE_IN) && self.crash_next_check()? {
            return Ok(true);
        }
        Ok(self.crash_next_point()? || self.crash_next_check()?)
    }

    /// Tries one new state of the first recording. Returns whether any is left.
    fn crash_next_point(&mut self) -> anyhow::Result<bool> {
        let (recording, mut queues) = (self.tester.recording, self.search.queues.locked());
        let kill =
            if queues.is_turn_of_kill || queues.points.is_empty() { queues.kills.pop_front() } else { None };
        queues.is_turn_of_kill = kill.is_none();
        queues.power_losses += u64::from(kill.is_none());
        let tears = queues.power_losses.is_multiple_of(TEAR_ONE_IN) && self.search.loses_power;
        drop(queues);
        let crash = match kill {
            Some(at) => {
                Some(Crash::new(recording, at, &recording.journal.image(at)?, &Survivors::Everything))
            }
            None if tears => self.tear_a_file()?,
            None => None,
        };
        match crash.filter(|crash| !self.tester.is_duplicate(recording, crash)) {
            // A class counts as tried only once it has had a power loss.
            Some(crash) => self.test(&crash, kill.is_none()).map(|()| true),
            None if kill.is_some() => {
                self.search.queues.locked().is_turn_of_kill = true;
                Ok(true)
            }
            None => self.crash_next_class(),
        }
    }

    fn crash_next_class(&mut self) -> anyhow::Result<bool> {
        let (recording, mut found) = (self.tester.recording, None);
        let Some(mut class) = self.search.queues.locked().points.pop_front() else {
            return Ok(!self.search.queues.locked().kills.is_empty());
        };
        while found.is_none()
            && !self.tester.is_over()
            && let Some(mut point) = class.pending.pop_front()
        {
            let before = recording.journal.image(point.at)?;
            let states = self.search.states(&recording.journal, point.at, &before, point.at as u64);
            let survivors = &states[(point.first_state + point.states_tried) % states.len()];
            let crash = Crash::new(recording, point.at, &before, survivors);
            point.states_tried += 1;
            class.pending.extend((point.states_tried < states.len()).then_some(point));
            match self.tester.is_duplicate(recording, &crash) {
                true => _ = self.tester.ledger().summary.classes.untried.remove(&crash.class),
                false => found = Some(crash),
            }
        }
        self.search.queues.locked().points.extend((!class.pending.is_empty()).then_some(class));
        found.map_or(Ok(()), |crash| self.test(&crash, true)).map(|()| true)
    }

    /// Keeps a part of what a sync was about to make durable.
    fn tear_a_file(&mut self) -> anyhow::Result<Option<Crash>> {
        let drawn = self.search.sync_points.draw(&mut self.rng).filter(|it| self.search.is_allowed(it.at));
        let Some(SyncPoint { at, ino, hottest }) = drawn else { return Ok(None) };
        let before = self.tester.recording.journal.image(at)?;
        let survivors = match self.search.tears_sectors && self.rng.random_bool(0.5) {
            true => Survivors::tearing_sector(&before, ino, hottest, &mut self.rng),
            false => Survivors::tearing(&before, ino, &mut self.rng),
        };
        Ok(survivors.map(|survivors| Crash::new(self.tester.recording, at, &before, &survivors)))
    }

    /// Tests a crash of the first recording, and sometimes crashes the recovery too.
    fn test(&mut self, crash: &Crash, covers_class: bool) -> anyhow::Result<()> {
        let (recording, mut queues) = (self.tester.recording, self.search.queues.locked());
        queues.first_crashes += u64::from(covers_class);
        let is_server = self.tester.config.program.server().is_some();
        // A torn sector always needs a repair.
        let is_due =
            queues.first_crashes.is_multiple_of(SECOND_CRASH_ONE_IN) || crash.needs == Needs::TornSector;
        drop(queues);
        let continues = match is_server {
            true => is_due && crash.time_ns > recording.booted_ns && covers_class,
            false => self.check_crashes.has_room() && self.tester.ledger().can_crash_checks,
        };
        let Some(recovery) = self.test_once(recording, crash, covers_class, continues)? else {
            return Ok(());
        };
        match recording.of_recovery(crash, recovery)? {
            Some(second) if is_server => self.crash_again(&second)?,
            Some(second) => {
                self.check_crashes.add(
                    second,
                    &mut self.search.queues.locked().recovery_classes,
                    &mut self.rng,
                );
            }
            None => {}
        }
        Ok(())
    }

    /// Tries one new state of a check that was crashed. Returns whether there was one.
    fn crash_next_check(&mut self) -> anyhow::Result<bool> {
        while self.tester.ledger().can_crash_checks
            && let Some(CheckCrash { recording, point, state }) = self.check_crashes.next()
        {
            let before = recording.journal.image(point)?;
            let states = self.search.states(&recording.journal, point, &before, self.rng.random());
            let Some(survivors) = states.get(state) else { continue };
            let crash = Crash::new(&recording, point, &before, survivors);
            if !self.tester.is_duplicate(&recording, &crash) {
                return self.test_once(&recording, &crash, false, false).map(|_| true);
            }
        }
        Ok(false)
    }

    fn test_once(
        &self,
        recording: &Recording,
        crash: &Crash,
        covers_class: bool,
        continues: bool,
    ) -> anyhow::Result<Option<Recovery>> {
        if !self.tester.admit() {
            return Ok(None);
        }
        if covers_class {
            self.tester.ledger().summary.classes.untried.remove(&crash.class);
        }
        self.tester.test(self.runner, recording, crash, continues)
    }

    /// Crashes a recovery after its new writes, before them and among them, at points of the classes tried least.
    fn crash_again(&mut self, recording: &Recording) -> anyhow::Result<()> {
        let (journal, end) = (&recording.journal, recording.journal.entries().len());
        // The calls of a repair often look like those of the new writes, which outnumber them.
        let acknowledged = |point| recording.history.acknowledged(journal.time_ns(point));
        let repaired = (1..end).find(|point| acknowledged(*point) > acknowledged(0)).unwrap_or(end);
        let inner = [1..repaired, repaired..end].map(|points| {
            let tried = &self.search.queues.locked().recovery_classes;
            points.min_by_key(|point| (tried.get(&journal.class(*point)).copied(), self.rng.random::<u32>()))
        });
        // A repair's first sync makes its view of the damage durable, often before it has acted on it.
        let synced = (1..repaired).find(|point| journal.entries()[point - 1].event.is(CallKind::Sync));
        for point in [Some(end), synced].into_iter().chain(inner).flatten() {
            let before = journal.image(point)?;
            let states = self.search.states(journal, point, &before, self.rng.random());
            let chosen = if point == end { states.first() } else { states.choose(&mut self.rng) };
            if let Some(survivors) = chosen.filter(|_| !self.tester.is_over()) {
                *self.search.queues.locked().recovery_classes.entry(journal.class(point)).or_default() += 1;
                self.test_once(recording, &Crash::new(recording, point, &before, survivors), false, false)?;
            }
        }
        Ok(())
    }

    fn damage_next_file(&mut self) -> anyhow::Result<bool> {
        let (recording, mut queues) = (self.tester.recording, self.search.queues.locked());
        let Some(((class, point), server)) =
            queues.files.pop_front().zip(self.tester.config.program.server())
        else {
            return Ok(false);
        };
        queues.files.push_back((class.clone(), point));
        drop(queues);
        let (before, journal) = (recording.journal.image(point)?, &recording.journal);
        let files = &damage::file_classes(&before, server.system.damaged_endings())[&class];
        let (image, description) = damage::damage(&before, files, &mut self.rng);
        let (class, time_ns) =
            (damage_class(&class), journal.kill_time_ns(point).unwrap_or(journal.time_ns(point)));
        let crash = Crash { point, time_ns, class, image, needs: Needs::Damage, description, origin: None };
        self.test_once(recording, &crash, true, false).map(|_| true)
    }

    /// Records the program again with one failed call, as in CuttleFS (Rebello et al., ATC 2020).
    fn fail_next_call(&mut self, fault: Fault) -> anyhow::Result<bool> {
        let (first, mut queues) = (self.tester.recording, self.search.queues.locked());
        let classes = queues.failures.entry(fault).or_default();
        let Some(mut next) = classes.pop_front() else { return Ok(false) };
        let (position, failure) = next.pending.pop_front().expect("a class has a position");
        let class = next.name.clone();
        classes.extend((!next.pending.is_empty()).then_some(next));
        drop(queues);
        let names = Arc::clone(&first.names);
        let failing = FailingCall { fault, class: class.clone(), position, failure, names };
        let (initial, screen) = (first.journal.image(0)?, self.tester.screen);
        let (recording, _) = self
            .tester
            .share_machine(|| self.runner.record(&initial, self.scratch, Some(failing), screen))?;
        let Recording { journal, history, .. } = &recording;
        // This life may have made fewer such calls.
        let Some(failed) = journal.failed_call() else { return Ok(true) };
        let (acknowledged, end) =
            (|point: usize| history.acknowledged(journal.time_ns(point)), journal.entries().len());
        // A failed sync needs a power loss to show. The others show in how the program ends, unless a server has by then
        // written the same data again, as in a checkpoint.
        let crashes_soon = fault == Fault::SyncError || self.tester.config.program.server().is_some();
        let later =
            (failed + 1..end).filter(|point| crashes_soon && acknowledged(*point) > acknowledged(point - 1));
        let stop = shutdown(journal).filter(|point| fault != Fault::SyncError && *point > failed);
        let later = later.take(CRASHES_AFTER_FAILURE).filter(|point| Some(*point) != stop);
        for point in stop.into_iter().chain(later).chain([end]) {
            let before = journal.image(point)?;
            let survivors = match fault == Fault::SyncError && self.search.loses_power {
                true => Survivors::Nothing,
                false if journal.kill_time_ns(point).is_some() => Survivors::Everything,
                false => continue,
            };
            let mut crash = Crash::new(&recording, point, &before, &survivors);
            if point == end && survivors == Survivors::Everything {
                "the program ends".clone_into(&mut crash.description);
            }
            (crash.class, crash.needs) = (failure_class(fault, &class), Needs::of(fault));
            crash.description =
                format!("call {}: {}; {}", failed + 1, journal.entries()[failed].event, crash.description);
            self.test_once(&recording, &crash, true, false)?;
        }
        Ok(true)
    }
}

fn retain_points(classes: &mut VecDeque<Class>, keeps: impl Fn(&Point) -> bool) {
    classes.iter_mut().for_each(|class| class.pending.retain(&keeps));
    classes.retain(|class| !class.pending.is_empty());
}

/// Returns the point at which a server is asked to shut down.
fn shutdown(journal: &Journal) -> Option<usize> {
    journal.entries().iter().position(|it| matches!(it.event, Event::Mark(SHUTDOWN)))
}

fn damage_class(files: &str) -> String {
    format!("damage to {files}")
}

fn failure_class(fault: Fault, calls: &str) -> String {
    if fault == Fault::Full { format!("full disk at {calls}") } else { format!("failed {calls}") }
}
