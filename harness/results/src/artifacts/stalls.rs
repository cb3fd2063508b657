//! The function stalls of a run: `stalls.jsonl` has a line for each, and the coverage has their totals.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;

use ordeal_lab::stalls::exact_pattern;
use ordeal_plan::seconds;
use serde::{Deserialize, Serialize};

use super::RunDir;

/// One thread that was held at the entry of a function.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stall {
    /// When it began, in nanoseconds of the run.
    pub at_ns: u64,
    /// When it ended.
    pub until_ns: u64,
    /// The node.
    pub node: String,
    /// The id of the thread.
    pub thread: i32,
    /// The name of the function, or else its file and its address.
    pub function: String,
}

/// The totals of a run's stalls.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StallCounts {
    /// The number of stalls.
    pub count: u64,
    /// The number of functions that had any.
    pub functions: usize,
    /// Their total length.
    pub total_ms: u64,
    /// The length of the longest.
    pub longest_ms: u64,
    /// The CPython processes whose switch interval was varied.
    pub python_processes: usize,
    /// The programs that could not be stalled, with the reason.
    pub refused: Vec<String>,
    /// The patterns that matched no function.
    pub unmatched: Vec<String>,
}

impl Stall {
    /// Returns the value of `--stall-at` that aims at its function.
    #[must_use]
    pub fn pattern(&self) -> String {
        exact_pattern(&self.function)
    }

    pub fn length_ns(&self) -> u64 {
        self.until_ns.saturating_sub(self.at_ns)
    }

    /// Describes it without its time.
    pub fn text(&self) -> String {
        format!("{} for {} ms at {}", self.node, self.length_ns() / 1_000_000, self.function)
    }
}

impl StallCounts {
    pub(super) fn describe(&self) -> String {
        let StallCounts { count, functions, total_ms, longest_ms, python_processes, .. } = *self;
        let noun = if functions == 1 { "function" } else { "functions" };
        let parts = [
            (count > 0).then(|| {
                format!(
                    "{count} at {functions} {noun}, {} in all, the longest {longest_ms} ms",
                    seconds(total_ms)
                )
            }),
            (python_processes > 0)
                .then(|| format!("switch interval varied in {python_processes} of Python's processes")),
        ];
        Vec::from_iter(parts.into_iter().flatten()).join("; ")
    }
}

impl RunDir {
    pub fn stalls(&self) -> PathBuf {
        self.path().join("stalls.jsonl")
    }

    /// Reads the stalls, if the run had any. A torn line is ignored.
    pub(crate) fn read_stalls(&self) -> impl Iterator<Item = Stall> + use<> {
        let lines = File::open(self.stalls()).into_iter().flat_map(|file| BufReader::new(file).lines());
        lines.map_while(Result::ok).filter_map(|line| serde_json::from_str(&line).ok())
    }
}
