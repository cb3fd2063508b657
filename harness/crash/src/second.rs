//! Second crashes: tests whether a program survives a crash while it recovers from an earlier one.
//!
//! In a crash test of commands, the user supplies a *check*: a command that opens the files after a crash and
//! verifies them. Opening the files runs the program's recovery. So we record the file calls of the check,
//! simulate a crash among them, and run the check again on what is left.
//!
//! There are too many such crashes to try them all, so [`CheckCrashes`] takes a sample. A *point* is a position
//! between two recorded events. Its *class* names those two events, so points of one class are probably at the
//! same place in the program. A *state* is one of the disks that a crash at a point can leave.
//!
//! Not every check can run twice. For example, it may fail on a scratch file that its first run left behind.
//! [`flaw_of_check`] recognizes such failures, so that they are not reported as bugs of the program.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::path::Path;
use std::sync::Arc;

use ordeal_base::mask;
use ordeal_lab::disk::call::CallKind;
use ordeal_lab::disk::image::Image;
use rand::seq::SliceRandom;
use rand_pcg::Pcg64Mcg;

use super::crash::Crash;
use super::journal::Journal;
use super::record::Recording;
use super::runner::Runner;
use crate::restart::{Recovered, Restart};

/// The most checks that are crashed at one class of points. Most recoveries make the same calls, and further
/// repeats would take time from the rare classes.
const CHECKS_PER_CLASS_MAX: u64 = 3;
/// The most points at which one check is crashed, so that a single long recovery cannot fill the queue.
const POINTS_PER_CHECK_MAX: usize = 32;
/// The most states that are tried at one point. Each costs a run of the check.
const STATES_PER_POINT_MAX: usize = 4;
/// The length of the queue from which no further check is recorded, since each waiting crash keeps its recording.
const WAITING_MAX: usize = 512;

/// The queue of second crashes that one worker has yet to try. It is not shared, because no other worker can
/// read its recordings.
#[derive(Default)]
pub(super) struct CheckCrashes {
    waiting: VecDeque<CheckCrash>,
}

/// A planned crash of a check.
pub(super) struct CheckCrash {
    /// The recording of the check.
    pub(super) recording: Arc<Recording>,
    /// The number of recorded events before the crash.
    pub(super) point: usize,
    /// An index into the states of the point. The worker skips the crash if the point has too few.
    pub(super) state: usize,
}

impl CheckCrashes {
    /// Returns whether the queue is short enough to record another check.
    pub(super) fn has_room(&self) -> bool {
        self.waiting.len() < WAITING_MAX
    }

    /// Removes and returns the crash to try next.
    pub(super) fn next(&mut self) -> Option<CheckCrash> {
        self.waiting.pop_front()
    }

    /// Queues crashes of a recorded check.
    ///
    /// The check is crashed at one random point of each class, unless enough other checks cover that class.
    /// New classes are tried first. `checks_by_class` counts the checks that all workers have queued.
    pub(super) fn add(
        &mut self,
        recording: Recording,
        checks_by_class: &mut HashMap<String, u64>,
        rng: &mut Pcg64Mcg,
    ) {
        let recording = Arc::new(recording);
        let has_acknowledgements = recording.history.acknowledged(u64::MAX) > 0;

        // Visit the points in random order. Point 0 is left out, since the check has done nothing by then.
        let mut points = Vec::from_iter(1..=recording.journal.entries().len());
        points.shuffle(rng);

        let mut chosen_classes = HashSet::new();
        for point in points {
            if chosen_classes.len() >= POINTS_PER_CHECK_MAX {
                break;
            }

            // Skip a class that is covered. Recoveries without acknowledged writes are counted separately: they
            // have nothing to lose, and must not use up the quota of the others.
            let class = format!("{} {has_acknowledgements}", recording.journal.class(point));
            let earlier_checks = checks_by_class.get(&class).copied().unwrap_or(0);
            if earlier_checks >= CHECKS_PER_CLASS_MAX || chosen_classes.contains(&class) {
                continue;
            }
            chosen_classes.insert(class.clone());
            checks_by_class.insert(class, earlier_checks + 1);

            // Queue the states of the point, at the front if the class is new.
            for state in 0..STATES_PER_POINT_MAX {
                let crash = CheckCrash { recording: Arc::clone(&recording), point, state };
                if earlier_checks == 0 {
                    self.waiting.push_front(crash);
                } else {
                    self.waiting.push_back(crash);
                }
            }
        }
    }
}

/// Returns why the check itself is to blame for its failure after a second crash, if it is.
///
/// The check is to blame if it cannot run twice even without a crash, or if it passes once its own leftover
/// files are removed.
///
/// `control_image` and `control` are the disk and the restart without any crash. `recording` is that of the
/// check that `crash` interrupted, and `failed` is the restart that then failed.
pub(super) fn flaw_of_check(
    runner: &Runner<'_>,
    (control_image, control): (&Image, Restart<'_>),
    (recording, crash, failed): (&Recording, &Crash, Restart<'_>),
) -> anyhow::Result<Option<String>> {
    // Record what the check does when there is nothing to repair.
    let recovery = runner.restart(control_image, Restart { continues: true, ..control }, "control")?;
    let Some(control_journal) = recovery.journal else { return Ok(None) };

    // Run it a second time, on the disk that it has left.
    let after_control = control_journal.image(control_journal.entries().len())?;
    if !check_passes(runner, &after_control, control)? {
        return Ok(Some("it fails when it runs twice".to_owned()));
    }

    // Repeat the failed restart without the leftovers. The reverse order empties a directory before removing it.
    let leftovers = leftovers(&control_journal, &recording.journal.image(0)?, &crash.image);
    let Some(first_leftover) = leftovers.first() else { return Ok(None) };
    let mut cleaned = crash.image.clone();
    for path in leftovers.iter().rev() {
        cleaned.remove(Path::new(path));
    }
    if check_passes(runner, &cleaned, failed)? {
        return Ok(Some(format!("it fails on its own leftover {first_leftover}")));
    }
    Ok(None)
}

/// Runs the check on `image`, and returns whether it passes.
fn check_passes(runner: &Runner<'_>, image: &Image, restart: Restart<'_>) -> anyhow::Result<bool> {
    let recovery = runner.restart(image, restart, "control")?;
    Ok(matches!(recovery.outcome, Recovered::Valid))
}

/// Returns the leftovers of an interrupted check, each directory before its entries.
///
/// A new path is a leftover if the check creates it even without a crash, since it is then no part of a repair.
/// Everything in a leftover directory is a leftover too.
fn leftovers(control_journal: &Journal, before_check: &Image, after_crash: &Image) -> Vec<String> {
    // Collect what the check creates without a crash. Paths are masked, since names may differ between runs.
    let mut always_created = BTreeSet::new();
    for entry in control_journal.entries() {
        if let Some(call) = entry.event.call()
            && matches!(call.kind, CallKind::Create | CallKind::Mkdir | CallKind::Link)
        {
            always_created.insert(&call.path.masked);
        }
    }

    // Look for those among the new paths. The path of a directory ends with a slash.
    let old_paths = BTreeSet::from_iter(before_check.paths());
    let mut leftovers: Vec<String> = Vec::new();
    for path in after_crash.paths() {
        if old_paths.contains(&path) {
            continue;
        }
        let is_in_leftover = leftovers.iter().any(|dir| dir.ends_with('/') && path.starts_with(dir));
        if is_in_leftover || always_created.contains(&mask::path(path.trim_end_matches('/'))) {
            leftovers.push(path);
        }
    }
    leftovers
}
