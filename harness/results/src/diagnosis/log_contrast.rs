//! Counts the runs that logged each kind of line, so that failing runs can be compared with passing ones.
//!
//! Passing runs are usually deleted, so only these counts remain of them. A kind is stored as a checksum of its
//! [template](super::log_templates), which keeps the counts small and free of the text of any log.
//!
//! A system may log any number of kinds. The counts then cover only those with the lowest checksums, and say nothing
//! about the rest. That sample is the same in whatever order runs are added, so counts from several machines can be merged.

use std::collections::BTreeMap;

use ordeal_base::mask;
use ordeal_history::Budget;
use rustc_hash::FxHashSet;
use serde::{Deserialize, Serialize};

use super::log_clues;
use super::log_templates::{TEMPLATES_MAX, kind_of};
use super::mentions::Subject;
use crate::artifacts::{RunCounts, RunDir, RunResult, RunVerdict, spans};
use crate::verdict::workload::check_run;

/// The kinds that are counted. A run of etcd or ZooKeeper has a few hundred.
const KINDS_MAX: usize = 2_048;
/// A kind does not depend on the rest of a longer line.
const LINE_BYTES_MAX: usize = 4_096;

/// The kinds of line that some runs have logged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogKinds {
    runs: u32,
    /// The runs that had each kind, by its checksum.
    kinds: BTreeMap<u32, u32>,
}

/// Runs with one failure, and runs without any.
#[derive(Debug, Clone, Default)]
pub struct Contrast {
    pub failing: LogKinds,
    pub passing: LogKinds,
}

impl LogKinds {
    /// Reads the logs of one run. A run without logs counts as no run.
    #[must_use]
    pub fn of_run(dir: &RunDir) -> LogKinds {
        let mut counts = LogKinds::default();
        // Most lines differ from an earlier one only in their digits, which is much cheaper to see than their kind.
        let mut seen = FxHashSet::default();
        for node in dir.logged_nodes() {
            counts.runs = 1;
            for log in dir.log_files(&node) {
                for line in String::from_utf8_lossy(&log).lines() {
                    let line = &line[..line.floor_char_boundary(LINE_BYTES_MAX)];
                    let outline = outline(line);
                    if seen.contains(&outline) {
                        continue;
                    }
                    if seen.len() < TEMPLATES_MAX {
                        seen.insert(outline);
                    }
                    if let Some(kind) = kind_of(&mask::without_colours(line)) {
                        counts.kinds.insert(checksum(&kind), 1);
                        counts.trim();
                    }
                }
            }
        }
        counts
    }

    /// Adds the counts of other runs.
    pub fn add(&mut self, other: &LogKinds) {
        self.runs = self.runs.saturating_add(other.runs);
        for (kind, runs) in &other.kinds {
            let count = self.kinds.entry(*kind).or_default();
            *count = count.saturating_add(*runs);
        }
        self.trim();
    }

    /// Returns whether no run was counted.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.runs == 0
    }

    /// Returns the number of runs that had a kind, unless it lies outside the sample.
    fn runs_with(&self, kind: &str) -> Option<u32> {
        let checksum = checksum(kind);
        if self.kinds.len() >= KINDS_MAX && self.kinds.range(checksum..).next().is_none() {
            return None;
        }
        Some(self.kinds.get(&checksum).copied().unwrap_or(0).min(self.runs))
    }

    fn trim(&mut self) {
        while self.kinds.len() > KINDS_MAX {
            self.kinds.pop_last();
        }
    }
}

impl Contrast {
    /// Begins with the run whose failure is to be explained.
    #[must_use]
    pub fn of_failure(dir: &RunDir) -> Contrast {
        Contrast { failing: LogKinds::of_run(dir), passing: LogKinds::default() }
    }

    /// Counts a replay. One that has failed in another way belongs to neither side.
    pub fn add_replay(&mut self, replay: &RunResult, has_reproduced: bool) {
        if has_reproduced {
            self.failing.add(&LogKinds::of_run(&replay.dir));
        } else if replay.summary.exit == 0 {
            self.passing.add(&LogKinds::of_run(&replay.dir));
        }
    }

    /// Chooses the log lines of a stored diagnosis again, and stores them. Returns whether they have changed.
    ///
    /// A run keeps its lines if its logs are gone, or if they were chosen by a contrast of more runs.
    ///
    /// # Errors
    /// If a file of the run cannot be read or written.
    pub fn revise(&self, result: &mut RunResult) -> anyhow::Result<bool> {
        let RunResult { dir, summary, problems, diagnosis: Some(diagnosis), .. } = result else {
            return Ok(false);
        };
        let earlier = diagnosis.rare_lines.iter().find_map(|clue| clue.runs);
        let earlier_runs = earlier.map_or(0, |runs| runs.failing.saturating_add(runs.passing));
        let has_fewer_runs = self.failing.runs.saturating_add(self.passing.runs) < earlier_runs;
        if self.failing.is_empty()
            || self.passing.is_empty()
            || has_fewer_runs
            || dir.logged_nodes().is_empty()
        {
            return Ok(false);
        }
        let subject = if summary.verdict == RunVerdict::NotLinearizable {
            let check = check_run(dir, &spans(&dir.read_events()?), &Budget::default(), false, &|_| {})?;
            check.impact.map(|impact| impact.subject).unwrap_or_default()
        } else {
            Subject::of_problems(problems, dir)
        };
        let lines = log_clues::choose(diagnosis, dir, &subject, Some(self));
        if lines == diagnosis.rare_lines {
            return Ok(false);
        }
        diagnosis.rare_lines = lines;
        dir.write_diagnosis(diagnosis)?;
        Ok(true)
    }

    /// Returns the runs that had a kind, if that is known of both sides.
    pub(super) fn runs_with(&self, kind: &str) -> Option<RunCounts> {
        Some(RunCounts {
            // The run that is being diagnosed has it.
            failing_with: self.failing.runs_with(kind)?.max(1),
            failing: self.failing.runs,
            passing_with: self.passing.runs_with(kind)?,
            passing: self.passing.runs,
        })
    }
}

/// Stored counts depend on it. A change of the templates only makes kinds of different releases differ.
fn checksum(kind: &str) -> u32 {
    crc32fast::hash(kind.as_bytes())
}

/// Returns a checksum of a line in which all numbers are alike.
fn outline(line: &str) -> u64 {
    let mut hash = 0_u64;
    let mut is_in_number = false;
    for &byte in line.as_bytes() {
        let is_digit = byte.is_ascii_digit();
        if !(is_digit && is_in_number) {
            hash = hash.wrapping_mul(257).wrapping_add(if is_digit { b'0' } else { byte }.into());
        }
        is_in_number = is_digit;
    }
    hash
}

#[cfg(test)]
pub(super) mod tests {
    use std::fs;

    use super::*;

    /// Returns the counts of a run with this log.
    pub(crate) fn counts(log: &str) -> LogKinds {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("nodes/n1")).unwrap();
        fs::write(dir.path().join("nodes/n1/log"), log).unwrap();
        LogKinds::of_run(&RunDir::new(dir.path().to_owned()))
    }

    /// Returns a word without digits that differs for each number.
    fn word(number: usize) -> String {
        number.to_string().bytes().map(|digit| char::from(digit - b'0' + b'g')).collect()
    }

    #[test]
    fn a_run_counts_once_for_each_of_its_kinds() {
        let mut all =
            counts("03:04:05 INFO term 1\n03:04:06 INFO \x1b[1mterm\x1b[0m 22\r\n\tat a frame\nlost 3\n");
        all.add(&counts("term 0x3f"));
        assert_eq!((all.runs, all.kinds.len()), (2, 2));
        assert_eq!(["term #", "lost #", "found #"].map(|kind| all.runs_with(kind)), [2, 1, 0].map(Some));
    }

    #[test]
    fn endless_kinds_leave_a_bounded_sample_that_is_exact_in_any_order() {
        let run = |first: usize| counts(&String::from_iter((first..first + 3_000).map(|at| word(at) + "\n")));
        let mut forwards = run(0);
        forwards.add(&run(2_000));
        let mut backwards = run(2_000);
        backwards.add(&run(0));
        assert_eq!(forwards, backwards);

        let mut known = 0;
        for number in 0..5_000 {
            if let Some(runs) = forwards.runs_with(&word(number)) {
                assert_eq!(runs, if (2_000..3_000).contains(&number) { 2 } else { 1 }, "{number}");
                known += 1;
            }
        }
        assert_eq!(known, KINDS_MAX);
    }
}
