//! Second crashes of commands. The check opens the files after a crash, so it runs the program's recovery. It is
//! recorded, crashed, and run again.
//!
//! Not every check can run twice, so a failure counts only if the check itself is not to blame.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::path::Path;
use std::sync::Arc;

use rand::seq::SliceRandom;
use rand_pcg::Pcg64Mcg;

use super::crash::Crash;
use super::record::Recording;
use super::runner::Runner;
use crate::lab::disk::call::CallKind;
use crate::lab::disk::image::Image;
use crate::mask;
use crate::restart::{Recovered, Restart};

/// A class of points is crashed in this many checks, and a check at no more points than this.
const CHECKS_OF_A_CLASS: u64 = 3;
const POINTS_OF_A_CHECK_MAX: usize = 32;
/// The number of states at each point.
const STATES_OF_A_POINT: usize = 4;
/// Each waiting crash keeps its recording, so no check is recorded while there are more.
const WAITING_MAX: usize = 512;

/// The crashes of checks that one worker has yet to try. No other can read its recordings.
#[derive(Default)]
pub(super) struct CheckCrashes(VecDeque<CheckCrash>);

pub(super) struct CheckCrash {
    pub(super) recording: Arc<Recording>,
    pub(super) point: usize,
    /// The position of its state among those of the point.
    pub(super) state: usize,
}

impl CheckCrashes {
    pub(super) fn has_room(&self) -> bool {
        self.0.len() < WAITING_MAX
    }

    pub(super) fn next(&mut self) -> Option<CheckCrash> {
        self.0.pop_front()
    }

    /// Adds the points of a check whose classes have had few turns. New classes come first.
    pub(super) fn add(&mut self, recording: Recording, turns: &mut HashMap<String, u64>, rng: &mut Pcg64Mcg) {
        let recording = Arc::new(recording);
        let has_acknowledgements = recording.history.acknowledged(u64::MAX) > 0;
        let mut points = Vec::from_iter(1..=recording.journal.entries().len());
        points.shuffle(rng);
        let mut taken = HashSet::new();
        for point in points {
            // A recovery with nothing to lose must not use up the turns of the others.
            let class = format!("{} {has_acknowledgements}", recording.journal.class(point));
            let count = turns.get(&class).copied().unwrap_or(0);
            if count >= CHECKS_OF_A_CLASS
                || taken.len() >= POINTS_OF_A_CHECK_MAX
                || !taken.insert(class.clone())
            {
                continue;
            }
            turns.insert(class, count + 1);
            for state in 0..STATES_OF_A_POINT {
                let crash = CheckCrash { recording: Arc::clone(&recording), point, state };
                if count == 0 { self.0.push_front(crash) } else { self.0.push_back(crash) }
            }
        }
    }
}

/// Returns why the check is to blame for its failure after `crash`, if it is. `first` and `control` are the disk
/// and the restart without any crash, and `again` is the restart that has failed.
pub(super) fn flaw_of_check(
    runner: &Runner<'_>,
    (first, control): (&Image, Restart<'_>),
    (recording, crash, again): (&Recording, &Crash, Restart<'_>),
) -> anyhow::Result<Option<String>> {
    let passes = |image: &Image, restart| {
        anyhow::Ok(matches!(runner.restart(image, restart, "control")?.outcome, Recovered::Valid))
    };
    let Some(journal) = runner.restart(first, Restart { continues: true, ..control }, "control")?.journal
    else {
        return Ok(None);
    };
    if !passes(&journal.image(journal.entries().len())?, control)? {
        return Ok(Some("it fails when it runs twice".to_owned()));
    }
    // What it creates even without a crash is no part of a repair.
    let creations = [CallKind::Create, CallKind::Mkdir, CallKind::Link];
    let calls = journal.entries().iter().filter_map(|entry| entry.event.call());
    let created = BTreeSet::from_iter(
        calls.filter(|call| creations.contains(&call.kind)).map(|call| &call.path.masked),
    );
    let old = BTreeSet::from_iter(recording.journal.image(0)?.paths());
    let mut leftovers: Vec<String> = Vec::new();
    for path in crash.image.paths().filter(|path| !old.contains(path)) {
        let is_in_leftover = leftovers.iter().any(|dir| dir.ends_with('/') && path.starts_with(dir));
        if is_in_leftover || created.contains(&mask::path(path.trim_end_matches('/'))) {
            leftovers.push(path);
        }
    }
    let mut cleaned = crash.image.clone();
    for path in leftovers.iter().rev() {
        cleaned.remove(Path::new(path));
    }
    match leftovers.first() {
        Some(path) if passes(&cleaned, again)? => Ok(Some(format!("it fails on its own leftover {path}"))),
        _ => Ok(None),
    }
}
