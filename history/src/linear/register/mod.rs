//! Decides a register whose values repeat, even with many clients and timeouts.
//!
//! 1. `sources` looks, in one pass, for a result that no write can explain.
//! 2. A narrow beam search (`sweep`) follows the history from return to return, in linear time.
//! 3. Where the beam dies, two searches start a little earlier. An exhaustive one starts from every state
//!    and may ignore the operations that are pending there, so its failure refutes the whole history. A wider
//!    beam tries to get past. Each retry starts earlier and is wider, so in the end the search is complete.

mod config;
mod sources;
mod sweep;
mod timeline;

use self::config::Config;
use self::sweep::{Meter, Outcome, Sweep, Trail};
use self::timeline::{Pending, Timeline};
use super::{Decision, Limit, Limits, Stuck, Trace};
use crate::models::key::KeyModel;

/// The result of [`decide`].
pub(crate) struct Attempt {
    pub(crate) decision: Decision,
    pub(crate) steps: u64,
    /// Whether the search gave up at a hard place, and not merely because the trace is long.
    pub(crate) is_stalled: bool,
}

/// Decides a key that starts absent. Returns `None` if it has appends or transactions, or if it has no evident
/// violation and is too concurrent for this search.
pub(crate) fn decide(trace: &Trace<KeyModel>, limits: &Limits<'_>) -> Option<Attempt> {
    let timeline = Timeline::of(trace)?;
    if let Some(level) = sources::first_unexplained(&timeline) {
        let stuck = Stuck { culprit: Some(timeline.target(level) as usize), ..Stuck::default() };
        return Some(Attempt {
            decision: Decision::NoOrder(stuck),
            steps: trace.len() as u64,
            is_stalled: false,
        });
    }
    timeline.is_searchable().then(|| search(&timeline, limits, WIDTH))
}

/// The width of the beam where nothing is hard.
const WIDTH: usize = 4;

/// The distance between the levels to which the beam can return.
const CHECKPOINT_LEVELS: u32 = 16;

/// A search that has failed this often at one level counts as stalled.
const STALLED_RETRIES: u32 = 3;

fn search(timeline: &Timeline, limits: &Limits<'_>, width: usize) -> Attempt {
    let mut search = Search {
        timeline,
        meter: Meter::new(limits, timeline.bytes()),
        trail: Trail::default(),
        checkpoints: Vec::new(),
        furthest: 0,
        retries: 0,
    };
    let result = search.run(width);
    let culprit = (search.furthest < timeline.levels()).then(|| timeline.target(search.furthest) as usize);
    let stuck = Stuck { returns: search.furthest as usize, order: Vec::new(), culprit };
    let decision = match result {
        Ok(Some(order)) => Decision::Order(order),
        Ok(None) => Decision::NoOrder(stuck),
        Err(limit) => Decision::GaveUp(limit, stuck),
    };
    Attempt { decision, steps: search.meter.steps, is_stalled: search.retries >= STALLED_RETRIES }
}

struct Search<'a> {
    timeline: &'a Timeline,
    meter: Meter<'a>,
    trail: Trail,
    /// The beam at every [`CHECKPOINT_LEVELS`]th level.
    checkpoints: Vec<Checkpoint>,
    /// The highest level that the beam has reached, and the number of times that it has not got further.
    furthest: u32,
    retries: u32,
}

struct Checkpoint {
    pending: Vec<u32>,
    configs: Vec<Config>,
    trail_len: usize,
}

impl Search<'_> {
    /// Returns a linearization, or `None` if there is none.
    fn run(&mut self, narrow: usize) -> Result<Option<Vec<usize>>, Limit> {
        self.save(&Pending::first(self.timeline), &[Config::initial(self.timeline)]);
        let (mut start, mut width) = (0, narrow);
        loop {
            if let Some(last) = self.follow(start, width, narrow)? {
                return Ok(Some(self.timeline.linearization(&self.trail.changes(last))));
            }
            let lookback = CHECKPOINT_LEVELS << self.retries.min(24);
            start = self.furthest.saturating_sub(lookback) / CHECKPOINT_LEVELS;
            start = start.min(timeline::index(self.checkpoints.len() - 1));
            self.retries += 1;
            width = narrow << (self.retries + 1).min(28);
            if self.refutes(start, width * 4)? {
                return Ok(None);
            }
        }
    }

    /// Runs the beam from a checkpoint, and narrows it once it is well past the furthest level so far.
    /// Returns the end of the trail of a linearization, or `None` if the beam dies.
    fn follow(&mut self, start: u32, width: usize, narrow: usize) -> Result<Option<u32>, Limit> {
        for dropped in self.checkpoints.drain(start as usize + 1..) {
            self.meter.held_bytes -= dropped.bytes(self.timeline);
        }
        let checkpoint = &self.checkpoints[start as usize];
        self.trail.truncate(checkpoint.trail_len);
        let pending = Pending::at(self.timeline, start * CHECKPOINT_LEVELS, &checkpoint.pending);
        let mut sweep = Sweep::new(pending, checkpoint.configs.clone());
        let wide_until = self.furthest + CHECKPOINT_LEVELS;
        while sweep.pending.level < self.timeline.levels() {
            let width = if sweep.pending.level < wide_until { width } else { narrow };
            if sweep.advance(width, Some(&mut self.trail), &mut self.meter)? == Outcome::Empty {
                return Ok(None);
            }
            let level = sweep.pending.level;
            if level > self.furthest {
                (self.furthest, self.retries) = (level, 0);
            }
            if level.is_multiple_of(CHECKPOINT_LEVELS) {
                self.save(&sweep.pending, &sweep.configs);
            }
        }
        Ok(Some(sweep.configs[0].trail))
    }

    /// Whether an exhaustive search from a checkpoint fails at the furthest level, without ever needing more
    /// than `width` configurations.
    fn refutes(&mut self, start: u32, width: usize) -> Result<bool, Limit> {
        let level = start * CHECKPOINT_LEVELS;
        let pending = Pending::at(self.timeline, level, &self.checkpoints[start as usize].pending);
        let configs = match level {
            0 => vec![Config::initial(self.timeline)],
            _ => Config::any(self.timeline, level),
        };
        let mut sweep = Sweep::new(pending, configs);
        while sweep.pending.level <= self.furthest {
            match sweep.advance(width, None, &mut self.meter)? {
                Outcome::Empty => return Ok(true),
                Outcome::TooWide => break,
                Outcome::Advanced => {}
            }
        }
        Ok(false)
    }

    fn save(&mut self, pending: &Pending<'_>, configs: &[Config]) {
        let checkpoint = Checkpoint {
            pending: pending.operations(),
            configs: configs.to_vec(),
            trail_len: self.trail.len(),
        };
        self.meter.held_bytes += checkpoint.bytes(self.timeline);
        self.checkpoints.push(checkpoint);
    }
}

impl Checkpoint {
    fn bytes(&self, timeline: &Timeline) -> usize {
        size_of::<Self>() + size_of_val(&*self.pending) + self.configs.len() * Config::bytes(timeline)
    }
}

#[cfg(test)]
mod tests;
