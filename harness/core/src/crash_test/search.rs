//! Chooses the crashes. Each selected fault gets an equal share of the time.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::rc::Rc;
use std::time::{Duration, Instant};

use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_pcg::Pcg64Mcg;

use super::Fault;
use super::crash::Crash;
use super::damage;
use super::findings::Needs;
use super::history::History;
use super::journal::Event;
use super::points::{self, Class, Point, SyncPoint, SyncPoints};
use super::record::{EarlierCrash, FailingSync, Recording, SHUTDOWN, record};
use super::recover::Recovery;
use super::states::Survivors;
use super::tester::Tester;
use crate::lab::disk::call::CallKind;
use crate::lab::disk::image::Image;
use crate::rng::{Stream, generator};

/// One correct recovery in this many is crashed again.
const SECOND_CRASH_ONE_IN: u64 = 4;
/// One first crash in this many tears a file before its sync.
const TEAR_ONE_IN: u64 = 3;
/// After a failed sync, the power is lost at this many of the next acknowledgements, and at the end.
const CRASHES_AFTER_FAILURE: usize = 3;

pub(super) struct Search<'a> {
    tester: Tester<'a>,
    recording: Recording,
    rng: Pcg64Mcg,
    /// Whether the system promises to survive more than a kill.
    loses_power: bool,
    tears_sectors: bool,
    /// For each fault, the classes in the order of their next turn.
    points: VecDeque<Class>,
    files: VecDeque<(String, usize)>,
    syncs: VecDeque<(String, usize)>,
    sync_points: SyncPoints,
    turns: u64,
    first_crashes: u64,
    /// How often each class of points in a recovery has been tried.
    recovery_classes: HashMap<String, u64>,
}

impl<'a> Search<'a> {
    pub(super) fn new(tester: Tester<'a>, recording: Recording) -> anyhow::Result<Search<'a>> {
        let declared = tester.node.system().capabilities();
        let mut search = Search {
            rng: generator(tester.config.settings.seed, Stream::Power),
            loses_power: declared.tolerates_power_loss,
            tears_sectors: declared.tolerates_torn_sectors,
            points: VecDeque::new(),
            files: VecDeque::new(),
            syncs: VecDeque::new(),
            sync_points: SyncPoints::default(),
            turns: 0,
            first_crashes: 0,
            recovery_classes: HashMap::new(),
            tester,
            recording,
        };
        search.find_classes()?;
        Ok(search)
    }

    /// Tries states until the budget is used up or none is left.
    pub(super) fn run(mut self) -> anyhow::Result<()> {
        let mut spent = BTreeMap::from_iter(self.tester.config.faults.iter().map(|it| (*it, Duration::ZERO)));
        while !self.tester.is_over() {
            let Some((&fault, time)) = spent.iter_mut().min_by_key(|(_, time)| **time) else { break };
            let since = Instant::now();
            let has_more = match fault {
                Fault::Power => self.crash_next_point()?,
                Fault::Damage => self.damage_next_file()?,
                Fault::SyncError => self.fail_next_sync()?,
            };
            *time += since.elapsed();
            spent.retain(|other, _| has_more || *other != fault);
        }
        self.tester.summary.exhausted = spent.is_empty();
        Ok(())
    }

    fn find_classes(&mut self) -> anyhow::Result<()> {
        let (faults, Recording { journal, history, .. }) = (&self.tester.config.faults, &self.recording);
        if faults.contains(&Fault::Power) {
            self.points = points::classes(journal, history, &mut self.rng).into();
            self.sync_points = SyncPoints::of(journal);
            if self.tester.config.skip_first_start {
                let is_later = |point: &Point| journal.time_ns(point.at) > self.recording.booted_ns;
                self.points.iter_mut().for_each(|class| class.pending.retain(is_later));
                self.points.retain(|class| !class.pending.is_empty());
            }
        }
        if faults.contains(&Fault::Damage) {
            let shutdown = journal.entries().iter().position(|it| matches!(it.event, Event::Mark(SHUTDOWN)));
            // A shutdown may merge or delete files.
            for point in shutdown.into_iter().chain([journal.entries().len()]) {
                let classes =
                    damage::file_classes(&journal.image(point)?, self.tester.node.system().damaged_endings());
                self.files.extend(classes.into_keys().map(|class| (class, point)));
            }
        }
        if faults.contains(&Fault::SyncError) {
            let mut counts = BTreeMap::new();
            for entry in journal.entries().iter().filter(|entry| entry.event.is(CallKind::Sync)) {
                *counts.entry(entry.event.class()).or_default() += 1;
            }
            self.syncs = counts.into_iter().collect();
            // Here the commonest come first: they are the ones that acknowledgements wait for.
            self.syncs.make_contiguous().sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        }
        let summary = &mut *self.tester.summary;
        summary.classes.untried.extend(self.points.iter().map(|class| class.name.clone()));
        summary.classes.untried.extend(self.files.iter().map(|(class, _)| damage_class(class)));
        summary.classes.untried.extend(self.syncs.iter().map(|(class, _)| failure_class(class)));
        summary.classes.seen = summary.classes.untried.len();
        if !self.loses_power {
            let reason = "only kills were tried, because the system file's `faults` lack \"power\"";
            summary.note_weakness("no-power-loss", reason, "add it if the system promises durability");
        }
        Ok(())
    }

    /// Tries one new state of the next class. Returns whether any class is left.
    fn crash_next_point(&mut self) -> anyhow::Result<bool> {
        self.turns += 1;
        if self.turns.is_multiple_of(TEAR_ONE_IN) && self.loses_power && self.tear_a_file()? {
            return Ok(true);
        }
        let Some(mut class) = self.points.pop_front() else { return Ok(false) };
        while !self.tester.is_over()
            && let Some(mut point) = class.pending.pop_front()
        {
            let before = self.recording.journal.image(point.at)?;
            let states = self.states(&before, point.at as u64);
            let survivors = &states[(point.first_state + point.states_tried) % states.len()];
            let crash = Crash::new(&self.recording, point.at, &before, survivors);
            point.states_tried += 1;
            class.pending.extend((point.states_tried < states.len()).then_some(point));
            if self.test_if_new(&crash)? {
                break;
            }
        }
        self.points.extend((!class.pending.is_empty()).then_some(class));
        Ok(true)
    }

    /// Keeps a part of what a sync was about to make durable. Returns whether that gave a new state.
    fn tear_a_file(&mut self) -> anyhow::Result<bool> {
        let Some(SyncPoint { at, ino, hottest }) = self.sync_points.draw(&mut self.rng) else {
            return Ok(false);
        };
        let before = self.recording.journal.image(at)?;
        let survivors = match self.tears_sectors && self.rng.random_bool(0.5) {
            true => Survivors::tearing_sector(&before, ino, hottest, &mut self.rng),
            false => Survivors::tearing(&before, ino, &mut self.rng),
        };
        let Some(survivors) = survivors else { return Ok(false) };
        self.test_if_new(&Crash::new(&self.recording, at, &before, &survivors))
    }

    /// Tests a crash of the recording, and returns true, unless its image is a duplicate.
    fn test_if_new(&mut self, crash: &Crash) -> anyhow::Result<bool> {
        let is_booted = self.recording.journal.time_ns(crash.point) > self.recording.booted_ns;
        if self.tester.config.skip_first_start && !is_booted {
            return Ok(false);
        }
        self.tester.summary.classes.untried.remove(&crash.class);
        if self.tester.is_duplicate(&self.recording, crash) {
            return Ok(false);
        }
        self.first_crashes += 1;
        // A torn sector always needs a repair.
        let continues = (self.first_crashes.is_multiple_of(SECOND_CRASH_ONE_IN)
            || crash.needs == Needs::TornSector)
            && is_booted;
        if let Some(recovery) = self.tester.test(&self.recording, crash, continues)?.filter(|_| continues) {
            self.crash_again(crash, recovery)?;
        }
        Ok(true)
    }

    /// Crashes a recovery after its new writes, before them and among them, at points of the classes tried least.
    fn crash_again(&mut self, first: &Crash, recovery: Recovery) -> anyhow::Result<()> {
        let (description, calls) = (first.description.clone(), first.calls(&self.recording));
        let (journal, point) = (Rc::clone(&self.recording.journal), first.point);
        let recording = Recording {
            journal: Rc::new(recovery.journal),
            history: History::read(&recovery.history, self.tester.node.driver.entry.is_key_value())?,
            script: Rc::clone(&self.recording.script),
            booted_ns: 0,
            earlier: Some(EarlierCrash { description, calls, needs: first.needs, journal, point }),
        };
        let end = recording.journal.entries().len();
        // The calls of a repair often look like those of the new writes, which outnumber them.
        let acknowledged = |point| recording.history.acknowledged(recording.journal.time_ns(point));
        let repaired = (1..end).find(|point| acknowledged(*point) > acknowledged(0)).unwrap_or(end);
        let inner = [1..repaired, repaired..end].map(|points| {
            points.min_by_key(|point| {
                (
                    self.recovery_classes.get(&recording.journal.class(*point)).copied(),
                    self.rng.random::<u32>(),
                )
            })
        });
        // A repair's first sync makes its view of the damage durable, often before it has acted on it.
        let synced =
            (1..repaired).find(|point| recording.journal.entries()[point - 1].event.is(CallKind::Sync));
        for point in [Some(end), synced].into_iter().chain(inner).flatten() {
            if self.tester.is_over() {
                break;
            }
            let (before, seed) = (recording.journal.image(point)?, self.rng.random());
            let states = self.states(&before, seed);
            let survivors = if point == end { states.first() } else { states.choose(&mut self.rng) };
            let crash = Crash::new(&recording, point, &before, survivors.expect("a point has a state"));
            *self.recovery_classes.entry(recording.journal.class(point)).or_default() += 1;
            self.tester.test(&recording, &crash, false)?;
        }
        Ok(())
    }

    fn damage_next_file(&mut self) -> anyhow::Result<bool> {
        let Some((class, point)) = self.files.pop_front() else { return Ok(false) };
        let before = self.recording.journal.image(point)?;
        let files = &damage::file_classes(&before, self.tester.node.system().damaged_endings())[&class];
        let (image, description) = damage::damage(&before, files, &mut self.rng);
        let crash = Crash {
            point,
            class: damage_class(&class),
            image,
            needs: Needs::Damage,
            description,
            origin: None,
        };
        self.tester.summary.classes.untried.remove(&crash.class);
        self.tester.test(&self.recording, &crash, false)?;
        self.files.push_back((class, point));
        Ok(true)
    }

    /// Records the workload again with one failed sync, as in CuttleFS (Rebello et al., ATC 2020).
    fn fail_next_sync(&mut self) -> anyhow::Result<bool> {
        let Some((class, count)) = self.syncs.pop_front() else { return Ok(false) };
        let failing =
            FailingSync { class: class.clone(), skipped: self.rng.random_range(0..count.div_ceil(2)) };
        let (Tester { node, config, screen, .. }, initial) = (&self.tester, self.recording.journal.image(0)?);
        let (recording, _) =
            record(node, &initial, (&node.driver.dir, config.operations), Some(failing), screen)?;
        let Recording { journal, history, .. } = &recording;
        let Some(failed) = journal.entries().iter().position(|it| matches!(it.event, Event::FailedSync(_)))
        else {
            // This life made fewer such syncs.
            self.syncs.extend((count > 1).then_some((class, count / 2)));
            return Ok(true);
        };
        let acknowledged = |point: usize| history.acknowledged(journal.time_ns(point));
        let end = journal.entries().len();
        let later = (failed + 1..end).filter(|point| acknowledged(*point) > acknowledged(point - 1));
        for point in Vec::from_iter(later.take(CRASHES_AFTER_FAILURE).chain([end])) {
            if self.tester.is_over() {
                break;
            }
            let before = recording.journal.image(point)?;
            let mut crash = Crash::new(&recording, point, &before, &self.states(&before, 0)[0]);
            (crash.class, crash.needs) = (failure_class(&class), Needs::SyncError);
            crash.description = format!("call {} fails; {}", failed + 1, crash.description);
            self.tester.summary.classes.untried.remove(&crash.class);
            self.tester.test(&recording, &crash, false)?;
        }
        self.syncs.push_back((class, count));
        Ok(true)
    }

    fn states(&self, image: &Image, salt: u64) -> Vec<Survivors> {
        match self.loses_power {
            true => Survivors::list(image, self.tester.config.settings.seed ^ salt.rotate_left(32)),
            false => vec![Survivors::Everything],
        }
    }
}

fn damage_class(files: &str) -> String {
    format!("damage to {files}")
}

fn failure_class(syncs: &str) -> String {
    format!("failed {syncs}")
}
