//! Moves a set of configurations from one level to the next, exhaustively or as a beam.
//!
//! A configuration takes steps until the level's target has taken effect. These rules lose no linearization:
//!
//! * An operation that changes nothing takes effect as soon as the state fits.
//! * Among operations with equal effects, the one that returns first goes first, and optional ones go last.
//! * A write never directly follows a write of the same level. The first one can wait until it returns, or
//!   until an operation that observes it does. It is then *hidden*: placed just before the latest write,
//!   together with its observers.
//! * A dominated configuration is dropped.
//!
//! A beam keeps only the most promising configurations: those that owe little and have used little.

use std::sync::atomic::Ordering;
use std::time::Instant;

use super::config::{Antichain, Config, NO_STEP};
use super::timeline::{Change, Effect, Operation, Pending, Slots, State, index};
use crate::linear::{Limit, Limits};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Advanced,
    /// No configuration gets past the level.
    Empty,
    /// An exhaustive sweep needs more configurations than it may keep.
    TooWide,
}

pub(super) struct Sweep<'a> {
    pub pending: Pending<'a>,
    /// The configurations at the start of the level.
    pub configs: Vec<Config>,
    /// The successors in which the target has taken effect, and the others.
    finished: Vec<Candidate>,
    unfinished: Vec<Candidate>,
    kept: Antichain,
    /// Scratch space: the effects already tried from one configuration, and candidates by rank.
    tried: Vec<(Effect, bool)>,
    ranking: Vec<(u64, u32)>,
}

impl<'a> Sweep<'a> {
    pub fn new(pending: Pending<'a>, configs: Vec<Config>) -> Self {
        Sweep {
            pending,
            configs,
            finished: Vec::new(),
            unfinished: Vec::new(),
            kept: Antichain::default(),
            tried: Vec::new(),
            ranking: Vec::new(),
        }
    }

    /// Moves to the next level with at most `width` configurations. With a trail this is a beam, which drops
    /// the excess and records its steps. Without one it is exhaustive.
    pub fn advance(
        &mut self,
        width: usize,
        mut trail: Option<&mut Trail>,
        meter: &mut Meter<'_>,
    ) -> Result<Outcome, Limit> {
        let timeline = self.pending.timeline;
        let target = *timeline.operation(timeline.target(self.pending.level));
        meter.trail_bytes = trail.as_ref().map_or(meter.trail_bytes, |trail| trail.bytes());
        meter.charge(self.configs.len() as u64, 0)?;
        if !self.configs.iter().all(|config| is_done(config, &target)) {
            let is_exhaustive = trail.is_none() || width >= EXHAUSTIVE_WIDTH;
            let mut layer = std::mem::take(&mut self.configs);
            self.kept.clear();
            layer.iter().for_each(|config| self.settle(config, &target));
            layer.retain(|config| !is_done(config, &target));
            layer.iter().for_each(|config| self.kept.push(config.clone(), self.pending.swaps));
            while !layer.is_empty() {
                for config in layer.drain(..) {
                    let before = self.finished.len() + self.unfinished.len();
                    self.expand(&config, &target, is_exhaustive);
                    let candidates = self.finished.len() + self.unfinished.len();
                    let held = 2 * (candidates + self.kept.configs.len());
                    meter.charge((1 + candidates - before) as u64, held * Config::bytes(timeline))?;
                }
                let begin = self.kept.configs.len();
                if !self.select(false, width, trail.as_deref_mut(), meter)? {
                    return Ok(Outcome::TooWide);
                }
                layer.extend_from_slice(&self.kept.configs[begin..]);
            }
            self.kept.clear();
            if !self.select(true, width, trail, meter)? {
                return Ok(Outcome::TooWide);
            }
            layer.append(&mut self.kept.configs);
            self.configs = layer;
        }
        if self.configs.is_empty() {
            return Ok(Outcome::Empty);
        }
        self.pending.advance();
        for config in &mut self.configs {
            config.applied &= !target.bit();
            config.admit(timeline, self.pending.level);
        }
        Ok(Outcome::Advanced)
    }

    /// Adds the ways to pass the level without a change of state.
    fn settle(&mut self, config: &Config, target: &Operation) {
        let timeline = self.pending.timeline;
        let is_write = matches!(target.effect, Effect::Write(_));
        if is_done(config, target) || !is_write && config.required_ops & target.bit() == 0 {
            return self.offer(config.clone(), None, target, true);
        }
        if target.called >= config.hides_before || matches!(target.effect, Effect::Swap(..)) {
            return;
        }
        let early = self.pending.observers_before(config.hides_before);
        let hide = |sweep: &mut Self, mut next: Config, operation, state| {
            next.required_ops &= !(early & sweep.pending.satisfied_by(state));
            sweep.offer(next, Some(Step { operation, is_write: true, is_hidden: true }), target, true);
        };
        self.tried.clear();
        for at in 0..self.pending.changes.len() {
            let (id, operation) = self.pending.changes[at];
            let Effect::Write(state) = operation.effect else { continue };
            let is_free = config.applied & operation.bit() == 0 && operation.called < config.hides_before;
            if is_free && target.effect.accepts(state) && self.is_first(operation.effect, false) {
                hide(self, Config { applied: config.applied | operation.bit(), ..config.clone() }, id, state);
                if is_write {
                    // The target returns first, so this was the target.
                    return;
                }
            }
        }
        for &pool in &timeline.write_pools {
            let state = timeline.pools[pool as usize].to;
            if target.effect.accepts(state)
                && !self.tried.contains(&(Effect::Write(state), false))
                && let Some((id, next)) = self.draw(config, pool, config.hides_before)
            {
                hide(self, next, id, state);
            }
        }
    }

    /// Adds the successors of a configuration by one write or swap. Unless `is_exhaustive`, an optional
    /// operation is used only if the target needs its result.
    fn expand(&mut self, config: &Config, target: &Operation, is_exhaustive: bool) {
        let timeline = self.pending.timeline;
        let is_needed = |state| !matches!(target.effect, Effect::Write(_)) && target.effect.accepts(state);
        self.tried.clear();
        for at in 0..self.pending.changes.len() {
            let (id, operation) = self.pending.changes[at];
            let (bit, effect) = (operation.bit(), operation.effect);
            if config.applied & bit != 0 || !effect.accepts(config.state) {
                continue;
            }
            let is_useful = match effect {
                Effect::Write(_) if config.follows_write => false,
                Effect::Write(state) => {
                    bit == target.bit() || is_needed(state) || self.may_swap(config, state, is_exhaustive)
                }
                _ => true,
            };
            // A swap that is not required cannot stand in for one that is.
            if is_useful && self.is_first(effect, config.required_ops & bit != 0) {
                let next = Config {
                    applied: config.applied | bit,
                    required_ops: config.required_ops & !bit,
                    ..config.clone()
                };
                self.apply(next, id, effect, target);
            }
        }
        let writes = if config.follows_write { &[][..] } else { &timeline.write_pools };
        for &at in writes.iter().chain(&timeline.swap_pools[config.state as usize]) {
            let pool = &timeline.pools[at as usize];
            let effect = pool.from.map_or(Effect::Write(pool.to), |from| Effect::Swap(from, pool.to));
            let is_useful = is_needed(pool.to)
                || is_exhaustive && (pool.from.is_some() || self.may_swap(config, pool.to, true));
            if is_useful
                && self.tried.iter().all(|&(other, _)| other != effect)
                && let Some((id, next)) = self.draw(config, at, self.pending.level + 1)
            {
                self.apply(next, id, effect, target);
            }
        }
    }

    /// Whether a swap may follow a write of `state`.
    fn may_swap(&self, config: &Config, state: State, is_exhaustive: bool) -> bool {
        let is_next = |(_, operation): &(u32, Operation)| {
            operation.effect.required() == Some(state) && config.applied & operation.bit() == 0
        };
        (is_exhaustive && !self.pending.timeline.swap_pools[state as usize].is_empty())
            || (self.pending.swaps & !config.applied != 0 && self.pending.changes.iter().any(is_next))
    }

    fn is_first(&mut self, effect: Effect, is_required: bool) -> bool {
        let is_first = !self.tried.contains(&(effect, is_required));
        self.tried.extend(is_first.then_some((effect, is_required)));
        is_first
    }

    /// Takes the next member of a pool, if it was invoked before the level `end`.
    fn draw(&self, config: &Config, at: u32, end: u32) -> Option<(u32, Config)> {
        let timeline = self.pending.timeline;
        let pool = &timeline.pools[at as usize];
        let is_invoked = |member: &&u32| timeline.operation(**member).called < end;
        let unused = &pool.members[config.used[at as usize] as usize..];
        let &member = unused.first().filter(is_invoked)?;
        let left = unused.iter().take(POOL_SIZE_CAP).take_while(is_invoked).count() as u64;
        let cost = if pool.from.is_none() { WRITE_COST } else { SWAP_COST };
        let used = (0..).zip(&*config.used).map(|(pool, &count)| count + u32::from(pool == at)).collect();
        Some((member, Config { used, cost: config.cost + cost + cost / left, ..config.clone() }))
    }

    fn apply(&mut self, mut next: Config, operation: u32, effect: Effect, target: &Operation) {
        next.state = effect.result().expect("a step changes the state");
        next.required_ops &= !self.pending.satisfied_by(next.state);
        next.follows_write = matches!(effect, Effect::Write(_));
        if next.follows_write {
            next.hides_before = self.pending.level + 1;
        }
        let is_finished = is_done(&next, target);
        let step = Step { operation, is_write: next.follows_write, is_hidden: false };
        self.offer(next, Some(step), target, is_finished);
    }

    fn offer(&mut self, mut config: Config, step: Option<Step>, target: &Operation, is_finished: bool) {
        if is_finished {
            config.follows_write = false;
            config.applied &= !target.bit();
        }
        let list = if is_finished { &mut self.finished } else { &mut self.unfinished };
        list.push(Candidate { config, step });
    }

    /// Moves up to `width` of the best candidates that are not dominated to `kept`. Returns `false` if that
    /// is too few for an exhaustive sweep.
    fn select(
        &mut self,
        is_finished: bool,
        width: usize,
        mut trail: Option<&mut Trail>,
        meter: &mut Meter<'_>,
    ) -> Result<bool, Limit> {
        let candidates = if is_finished { &mut self.finished } else { &mut self.unfinished };
        let (level, swaps) = (self.pending.level, self.pending.swaps);
        self.ranking.clear();
        self.ranking
            .extend(candidates.iter().map(|candidate| score(&candidate.config, level, swaps)).zip(0..));
        self.ranking.sort_unstable();
        let mut capacity = width;
        for &(_, at) in &self.ranking {
            let Candidate { config, step } = &candidates[at as usize];
            let mut comparisons = 0;
            let is_covered = self.kept.covers(config, swaps, &mut comparisons);
            meter.charge(comparisons / COMPARISONS_PER_STEP, 0)?;
            if is_covered {
                continue;
            }
            if capacity == 0 {
                return Ok(false);
            }
            capacity -= 1;
            let last = match (&mut trail, step) {
                (Some(trail), Some(step)) => trail.push(*step, level, config.trail),
                _ => config.trail,
            };
            self.kept.push(Config { trail: last, ..config.clone() }, swaps);
            if capacity == 0 && trail.is_some() {
                break;
            }
        }
        candidates.clear();
        Ok(true)
    }
}

/// The steps of all configurations, as a tree.
#[derive(Default)]
pub(super) struct Trail {
    /// A step, its level, and the step before it.
    nodes: Vec<(Step, u32, u32)>,
}

impl Trail {
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    pub fn truncate(&mut self, len: usize) {
        self.nodes.truncate(len);
    }

    /// Returns the changes that end with the step `last`, in the order in which they take effect.
    pub fn changes(&self, mut last: u32) -> Vec<Change> {
        let (mut changes, mut hidden) = (Vec::new(), Vec::new());
        while last != NO_STEP {
            let (step, level, before) = self.nodes[last as usize];
            last = before;
            if step.is_hidden {
                hidden.push(step.operation);
                continue;
            }
            changes.push(Change { operation: step.operation, level });
            if step.is_write {
                changes.extend(hidden.drain(..).map(|operation| Change { operation, level }));
            }
        }
        changes.reverse();
        changes
    }

    fn push(&mut self, step: Step, level: u32, before: u32) -> u32 {
        self.nodes.push((step, level, before));
        index(self.nodes.len() - 1)
    }

    fn bytes(&self) -> usize {
        self.nodes.capacity() * size_of::<(Step, u32, u32)>()
    }
}

/// Counts steps and memory against the limits.
pub(super) struct Meter<'a> {
    limits: Limits<'a>,
    pub steps: u64,
    /// The memory that is held outside the sweep and the trail.
    pub held_bytes: usize,
    trail_bytes: usize,
    next_check: u64,
}

impl<'a> Meter<'a> {
    pub fn new(limits: &Limits<'a>, held_bytes: usize) -> Self {
        Meter { limits: *limits, steps: 0, held_bytes, trail_bytes: 0, next_check: 0 }
    }

    #[inline]
    fn charge(&mut self, steps: u64, sweep_bytes: usize) -> Result<(), Limit> {
        self.steps += steps;
        if self.held_bytes + self.trail_bytes + sweep_bytes >= self.limits.memory_bytes {
            return Err(Limit::Memory);
        }
        if self.steps < self.next_check {
            return Ok(());
        }
        self.next_check = self.steps + STEPS_PER_CHECK;
        if self.steps >= self.limits.steps {
            return Err(Limit::Steps);
        }
        if self.limits.stop.load(Ordering::Relaxed) {
            return Err(Limit::Stopped);
        }
        if Instant::now() >= self.limits.deadline { Err(Limit::Time) } else { Ok(()) }
    }
}

/// From this width on, a beam takes every step that an exhaustive sweep takes.
const EXHAUSTIVE_WIDTH: usize = 32;

const STEPS_PER_CHECK: u64 = 1024;

/// Comparing two configurations is much cheaper than creating one.
const COMPARISONS_PER_STEP: u64 = 8;

/// The costs of optional operations, on the scale of [`score`]. They double for the last one of a pool.
const WRITE_COST: u64 = 160;
const SWAP_COST: u64 = 100;

/// Further members of a pool do not lower the cost.
const POOL_SIZE_CAP: usize = 8;

struct Candidate {
    config: Config,
    /// The step that leads to it, which is not in the trail yet.
    step: Option<Step>,
}

#[derive(Clone, Copy)]
struct Step {
    operation: u32,
    is_write: bool,
    is_hidden: bool,
}

fn is_done(config: &Config, target: &Operation) -> bool {
    match target.effect.result() {
        Some(_) => config.applied & target.bit() != 0,
        None => config.required_ops & target.bit() == 0,
    }
}

/// Estimates how hard the future is for a configuration. One that dominates another has no greater score,
/// apart from the costs of equal operations.
fn score(config: &Config, level: u32, swaps: Slots) -> u64 {
    let required_ops =
        16 * config.required_ops.count_ones() + 48 * (config.required_ops & swaps).count_ones();
    let since_write = (level + 1 - config.hides_before).min(16);
    config.cost + u64::from(required_ops + 16 * (config.applied & !swaps).count_ones() + 2 * since_write)
}
