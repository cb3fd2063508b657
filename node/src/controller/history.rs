//! Every past configuration, stored as *segments*: a checkpoint and the steps after it. A query replays at
//! most one segment.
//!
//! Clones share the segments, and the last one is copied on write.

use std::sync::Arc;

use ordeal_client::wire::{Cause, Configuration, GroupInfo, NUMBER_FIRST};

use super::config::{State, Step};

/// Limit on the encoded size of all steps, over a million migrations. Beyond it, admin commands are rejected
/// but migrations still finish.
pub const HISTORY_BYTES_MAX: usize = 64 << 20;

/// All configurations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct History {
    /// In ascending order; never empty.
    segments: Vec<Arc<Segment>>,
    /// Length of all steps, encoded.
    bytes: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Segment {
    first: State,
    /// Each leads to the next number.
    steps: Vec<Step>,
    /// Changes left before the next checkpoint. It starts at the checkpoint's size, which bounds both space
    /// and replay time.
    left: usize,
}

impl History {
    pub(super) fn new(first: State) -> Self {
        History { segments: vec![Segment::new(first)], bytes: 0 }
    }

    /// Adds the step that led to the state `after`; `bytes` is its length.
    pub(super) fn push(&mut self, step: Step, bytes: usize, after: &State) {
        let segment = Arc::make_mut(self.segments.last_mut().expect("the history is never empty"));
        let groups: usize = step.groups.values().map(|info| info.as_ref().map_or(1, record_count)).sum();
        segment.left = segment.left.saturating_sub(1 + step.shards.len() + groups);
        segment.steps.push(step);
        self.bytes += bytes;
        if segment.left == 0 {
            self.segments.push(Segment::new(after.clone()));
        }
    }

    /// Whether [`HISTORY_BYTES_MAX`] is reached.
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= HISTORY_BYTES_MAX
    }

    /// The configuration with this number, if it exists.
    pub(super) fn query(&self, number: u64) -> Option<Configuration> {
        let after = self.segments.partition_point(|segment| segment.first() <= number);
        let segment = self.segments[..after].last()?;
        let steps = usize::try_from(number - segment.first()).ok()?;
        let mut state = segment.first.clone();
        segment.steps.get(..steps)?.iter().for_each(|step| state.take(step));
        Some(state.configuration)
    }

    /// Searches the causes, newest first, and returns the match with its configuration number.
    pub(super) fn find_map<'a, T>(&'a self, of: impl Fn(&'a Cause) -> Option<T>) -> Option<(u64, T)> {
        let mut causes = self.segments.iter().rev().flat_map(|segment| {
            let steps = segment.steps.iter().enumerate().rev();
            steps.map(|(at, step)| (segment.first() + 1 + at as u64, &step.cause))
        });
        causes.find_map(|(number, cause)| Some((number, of(cause)?)))
    }

    /// All steps, from the first number on.
    pub(super) fn steps(&self) -> impl Iterator<Item = &Step> {
        self.segments.iter().flat_map(|segment| &segment.steps)
    }

    /// The initial configuration.
    pub(super) fn first(&self) -> &Configuration {
        let first = &self.segments[0].first.configuration;
        assert!(first.number == NUMBER_FIRST, "the first era starts at the first configuration");
        first
    }
}

impl Segment {
    fn new(first: State) -> Arc<Self> {
        let groups: usize = first.configuration.groups.values().map(record_count).sum();
        let left = first.targets.len() + groups;
        Arc::new(Segment { first, steps: Vec::new(), left })
    }

    fn first(&self) -> u64 {
        self.first.configuration.number
    }
}

fn record_count(info: &GroupInfo) -> usize {
    1 + info.members.len()
}

#[cfg(test)]
impl History {
    /// Pretends that the steps take `bytes`.
    pub(super) fn fill(&mut self, bytes: usize) {
        self.bytes = bytes;
    }

    pub(super) fn segments(&self) -> usize {
        self.segments.len()
    }
}
