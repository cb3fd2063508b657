//! Sorts the lines of one file or several by their times, in memory.
//!
//! The clients of different files are different, even if they have the same name.

use std::path::Path;

use rustc_hash::{FxHashMap, FxHashSet};

use super::survey::Processes;
use super::{DistantTimes, Moment, sort};
use crate::formats::Form;
use crate::formats::error::{ParseError, Place};
use crate::formats::jepsen::Lines;
use crate::formats::jepsen::line::{CLIENT_FIELD, ID_FIELD, Kind, Line, is_nemesis};
use crate::formats::legend::{Legend, MergedLegend};
use crate::history::Instants;

/// Collects the lines of files.
#[derive(Default)]
pub(crate) struct Merge {
    lines: Vec<Line>,
    moments: Vec<Moment>,
    /// The name of each process of all files so far, by its number.
    names: Vec<Form>,
    legend: Option<MergedLegend>,
    omitted: Vec<String>,
    warnings: Vec<String>,
    instants: Instants,
}

/// Lines in the order of their times.
pub(crate) struct Merged {
    lines: Vec<Line>,
    moments: std::vec::IntoIter<Moment>,
    omitted: Vec<String>,
    warnings: Vec<String>,
    legend: Option<Legend>,
    instants: Instants,
}

impl Merge {
    /// Adds all lines of a file. `file` is its number, if there are several.
    pub(crate) fn add(&mut self, lines: &mut dyn Lines, file: Option<usize>) -> Result<(), ParseError> {
        let first_process = u32::try_from(self.names.len()).unwrap_or(u32::MAX);
        let mut processes = Processes::default();
        let mut last_times_ns: FxHashMap<u32, u64> = FxHashMap::default();
        let mut time_ns = 0;
        let mut line = Line::default();
        while lines.read(&mut line)? {
            let process = first_process.saturating_add(processes.number(&line));
            if process as usize == self.names.len() {
                self.names.push(line.process.clone());
            }
            let is_client = !is_nemesis(&line.process);
            if is_client && line.time_ns.is_none() {
                let detail =
                    "this line has no time, but only the times can order the logs of several clients";
                return Err(ParseError::at(line.place, detail, UNTIMED_HINT));
            }
            time_ns = line.time_ns.unwrap_or(time_ns);
            if is_client && last_times_ns.insert(process, time_ns).is_some_and(|last_ns| time_ns < last_ns) {
                let detail =
                    format!("the times cannot be trusted: that of process {} goes backwards", line.process);
                return Err(ParseError::at(line.place, detail, BACKWARDS_HINT));
            }
            // These are unique only within their file.
            line.others.retain(|(name, _)| file.is_none() || (name != ID_FIELD && name != CLIENT_FIELD));
            line.others.shrink_to_fit();
            if let (Some(file), Place::Text { line: number, .. }) = (file, line.place) {
                line.place = Place::InFile { file, line: number };
            }
            line.index = None;
            let is_invocation = is_client && line.kind == Kind::Invoke;
            self.moments.push(Moment { time_ns, position: self.lines.len(), process, is_invocation });
            self.lines.push(std::mem::take(&mut line));
        }
        if let Some(omitted) = lines.omitted() {
            self.omitted.push(match file {
                Some(file) => format!("in file {file}, {omitted}"),
                None => omitted,
            });
        }
        if lines.instants() == Instants::Unordered {
            self.instants = Instants::Unordered;
        }
        for warning in lines.warnings() {
            self.warn(&warning);
        }
        Ok(())
    }

    /// Notes how the file that was added last writes its times and its clients.
    pub(crate) fn describe_file(&mut self, path: &Path, legend: &Legend) {
        let merged = self.legend.get_or_insert_default();
        let first_process = merged.processes();
        let first_moment = self.moments.partition_point(|moment| (moment.process as usize) < first_process);
        let times_ns = self.moments[first_moment..].iter().map(|moment| moment.time_ns);
        merged.add(path, legend, times_ns, &self.names[first_process..]);
    }

    pub(crate) fn warn(&mut self, warning: &str) {
        if !self.warnings.iter().any(|earlier| earlier == warning) {
            self.warnings.push(warning.to_owned());
        }
    }

    pub(crate) fn finish(mut self) -> Result<Merged, ParseError> {
        if let Err(distant) = sort(&mut self.moments) {
            let place = self.lines[distant.last.position].place;
            return Err(ParseError::at(place, distant.describe(), DistantTimes::HINT));
        }
        self.rename_namesakes();
        let legend = self.legend.take().map(|legend| legend.finish(&self.names));
        let Merge { lines, moments, omitted, warnings, instants, .. } = self;
        Ok(Merged { lines, moments: moments.into_iter(), omitted, warnings, legend, instants })
    }

    /// Gives an unused number to each client that has no name, or that of an earlier one.
    fn rename_namesakes(&mut self) {
        let mut fresh = self.names.iter().filter_map(Form::integer).max().unwrap_or(-1);
        let mut taken = FxHashSet::default();
        let mut numbers = vec![None; self.names.len()];
        for (name, number) in self.names.iter().zip(&mut numbers) {
            if name.is_nil() || (!is_nemesis(name) && !taken.insert(name)) {
                fresh = fresh.wrapping_add(1);
                *number = Some(fresh);
            }
        }
        for (name, number) in self.names.iter_mut().zip(&numbers) {
            if let Some(number) = *number {
                *name = Form::Int(number);
            }
        }
        for moment in &self.moments {
            if let Some(number) = numbers[moment.process as usize] {
                self.lines[moment.position].process = Form::Int(number);
            }
        }
    }
}

impl Lines for Merged {
    fn read(&mut self, line: &mut Line) -> Result<bool, ParseError> {
        let Some(moment) = self.moments.next() else { return Ok(false) };
        *line = std::mem::take(&mut self.lines[moment.position]);
        Ok(true)
    }

    fn omitted(&self) -> Option<String> {
        (!self.omitted.is_empty()).then(|| self.omitted.join("; "))
    }

    fn warnings(&self) -> Vec<String> {
        self.warnings.clone()
    }

    fn take_legend(&mut self) -> Option<Legend> {
        self.legend.take()
    }

    fn follow_times(&self) -> bool {
        true
    }

    fn instants(&self) -> Instants {
        self.instants
    }
}

const UNTIMED_HINT: &str = "give each line a time, or name its field with `--columns time=NAME`; \
                            `ordeal check --separately` checks files one by one";

const BACKWARDS_HINT: &str = "record with a monotonic clock, and give each client a process of its own";
