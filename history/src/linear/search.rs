//! The search over configurations, level by level. Three strategies take turns, each time for twice as long:
//!
//! * *Dive* is depth-first, and usually finds a linearization at once. For a model with slow steps, it is
//!   `lazy`.
//! * *Sweep* is a widening beam search that prefers configurations with few optional operations used. A dive
//!   notices only many levels later that it used them too early.
//! * *Wide* is breadth-first. It refutes a history with the memory of one level.
//!
//! The search is deterministic and does not recurse. A long one continues as two (see `pair`).

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::atomic::Ordering;
use std::time::Instant;

use super::classes::{Class, Classes, Member};
use super::configs::{Configs, NULL, Shape};
use super::expand::{Choice, Draft, Node};
use super::lazy::Attempts;
use super::needed::Needs;
use super::pair::{SOLO_STEPS, decide_as_pair};
use super::parts::decide_groups;
use super::plan::{Plan, Window};
use super::states::States;
use super::{Decision, Limit, Limits, Model, Stuck, Trace};

/// The steps between checks of the limits. A step takes about 50 ns, so the clock is read about every 50 µs.
const STEPS_PER_CHECK: u64 = 1024;

/// The number of configurations in the first dive, in addition to one per level.
const FIRST_DIVE: u64 = 4096;

/// The attempts of a lazy dive that count as one configuration. An attempt is a single step, and the other strategies
/// try many states that a model with slow steps cannot afford. Unit tests need turns that end within a few steps.
const ATTEMPTS_PER_VISIT: u64 = if cfg!(test) { 2 } else { 64 };

/// The beam width of the first sweep. A width of one would mostly repeat the first dive.
const FIRST_SWEEP: u64 = 4;

/// The largest level that is kept for reuse. Keeping larger ones would pin their memory.
const SPARE_BYTES_MAX: usize = 4096;

/// Flags a step that places an absorbable operation just before the last blind one.
pub(super) const ABSORBED: u32 = 1 << 31;

/// Decides whether a trace is linearizable from the state `initial`. Also returns the number of steps.
pub fn decide<M: Model>(initial: &M, trace: &Trace<M>, limits: &Limits<'_>) -> (Decision, u64) {
    if let Some(decided) = at_once(initial, trace) {
        return (decided, trace.len() as u64);
    }
    if let Some(groups) = M::groups(trace).filter(|groups| groups.len() > 1) {
        return decide_groups(initial, trace, &groups, limits);
    }
    let (classes, members) = Classes::of(initial, trace);
    search(&classes.all, &members, &mut States::new(initial, trace), limits)
}

/// Tries the model's fast path.
pub(super) fn at_once<M: Model>(initial: &M, trace: &Trace<M>) -> Option<Decision> {
    Some(match initial.at_once(trace)? {
        Ok(order) => Decision::Order(order),
        Err(culprit) => Decision::NoOrder(Stuck { culprit: Some(culprit), ..Stuck::default() }),
    })
}

/// Like [`decide`], for operations whose classes are known. `states` may come from an earlier search with the
/// same classes on a superset of these operations, since that distinguishes at least as many states.
pub(super) fn search<M: Model>(
    classes: &[Class<M>],
    members: &[Member],
    states: &mut States<M>,
    limits: &Limits<'_>,
) -> (Decision, u64) {
    let plan = Plan::new(classes, members);
    let first = FIRST_DIVE + plan.levels.len() as u64;
    let mut search = Search::new(&plan, states, limits, Turn::of(&Strategy::ALL, first));
    match search.resume(SOLO_STEPS) {
        Some(decision) => (decision, search.steps),
        None => decide_as_pair(search),
    }
}

pub(super) struct Search<'a, M: Model> {
    pub(super) plan: &'a Plan<'a, M>,
    pub(super) limits: Limits<'a>,
    pub(super) shape: Shape,
    pub(super) states: &'a mut States<M>,
    pub(super) window: Window,
    levels: Vec<Option<Box<LevelConfigs>>>,
    /// Finished levels, cleared for reuse.
    spare: Vec<LevelConfigs>,
    /// The stack of the depth-first search: every configuration that may still be unexpanded, newest last.
    stack: Vec<(u32, u32)>,
    /// Takes the place of the stack for a model with slow steps.
    pub(super) attempts: Attempts,
    pub(super) needs: Needs,
    /// All unexpanded configurations are in levels `lowest..=highest`.
    lowest: usize,
    highest: usize,
    pub(super) turn: Turn,
    sweep: Sweep,
    /// The steps of all partial orders: the linearized operation, and the index of the previous step.
    pub(super) trails: Vec<(u32, u32)>,
    pub(super) draft: Draft,
    pub(super) choices: Vec<Choice>,
    /// The highest level reached, and the last step of the order that reached it.
    best: (usize, u32),
    level_bytes: usize,
    pub(super) steps: u64,
    next_check: u64,
}

/// The configurations of one level.
#[derive(Default)]
struct LevelConfigs {
    known: Configs,
    /// The unexpanded configurations, each with the number of optional operations that it has used.
    todo: BinaryHeap<(Reverse<u64>, u32)>,
}

/// The outcome of a finished search.
enum Found {
    /// A linearization that ends with this step.
    Order(u32),
    /// The trace is not linearizable.
    NoOrder,
}

/// The rule that chooses the next configuration to expand.
#[derive(Debug, Clone, Copy)]
pub(super) enum Strategy {
    Dive,
    Sweep,
    Wide,
}

impl Strategy {
    const ALL: [Strategy; 3] = [Strategy::Dive, Strategy::Sweep, Strategy::Wide];
}

/// The rotation of strategies. The current one may expand `left` more configurations out of `length`.
pub(super) struct Turn {
    strategies: &'static [Strategy],
    strategy: usize,
    left: u64,
    length: u64,
}

impl Turn {
    /// Returns a rotation through `strategies` whose turns double in length after each cycle.
    pub(super) fn of(strategies: &'static [Strategy], length: u64) -> Turn {
        Turn { strategies, strategy: 0, left: length, length }
    }

    fn next(&mut self) -> Strategy {
        if self.left == 0 {
            self.strategy += 1;
            if self.strategy == self.strategies.len() {
                (self.strategy, self.length) = (0, self.length * 2);
            }
            self.left = self.length;
        }
        self.left -= 1;
        self.strategies[self.strategy]
    }
}

/// The position of a beam search. It may expand `left` more configurations on this level, out of `width`.
struct Sweep {
    level: usize,
    left: u64,
    width: u64,
}

impl LevelConfigs {
    /// Returns the unexpanded configuration with the fewest optional operations used, preferring the newest.
    /// It stays in the queue.
    fn next(&mut self) -> Option<u32> {
        while let Some(&(_, id)) = self.todo.peek() {
            if self.known.needs_expanding(id) {
                return Some(id);
            }
            self.todo.pop();
        }
        None
    }
}

impl<'a, M: Model> Search<'a, M> {
    pub(super) fn new(
        plan: &'a Plan<'a, M>,
        states: &'a mut States<M>,
        limits: &Limits<'a>,
        turn: Turn,
    ) -> Self {
        Search {
            plan,
            limits: *limits,
            shape: Shape { words: plan.words },
            states,
            window: Window::new(plan),
            levels: std::iter::repeat_with(|| None).take(plan.levels.len()).collect(),
            spare: Vec::new(),
            stack: Vec::new(),
            attempts: Attempts::default(),
            needs: Needs::default(),
            lowest: 0,
            highest: 0,
            turn,
            sweep: Sweep { level: 0, left: FIRST_SWEEP, width: FIRST_SWEEP },
            trails: Vec::new(),
            draft: Draft::default(),
            choices: Vec::new(),
            best: (0, NULL),
            level_bytes: 0,
            steps: 0,
            next_check: 0,
        }
    }

    /// Continues until the trace is decided or the total number of steps reaches `until`.
    pub(super) fn resume(&mut self, until: u64) -> Option<Decision> {
        match self.run(until) {
            Ok(Some(Found::Order(trail))) => Some(Decision::Order(self.order_of(trail))),
            Ok(Some(Found::NoOrder)) => Some(Decision::NoOrder(self.stuck())),
            Ok(None) => None,
            Err(limit) => Some(Decision::GaveUp(limit, self.stuck())),
        }
    }

    fn run(&mut self, until: u64) -> Result<Option<Found>, Limit> {
        if self.draft.config.is_empty() {
            if self.plan.levels.is_empty() {
                return Ok(Some(Found::Order(NULL)));
            }
            self.draft.config = vec![0; 1 + 2 * self.shape.words];
            if let Some(trail) = self.arrive(0, NULL)? {
                return Ok(Some(Found::Order(trail)));
            }
        }
        while self.steps < until {
            let found = match self.turn.next() {
                Strategy::Dive if M::has_slow_steps() => self.dive_lazily()?,
                strategy => match self.next(strategy) {
                    Some((level, id)) => self.visit(level, id)?.map(Found::Order),
                    None => Some(Found::NoOrder),
                },
            };
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// Makes the next few attempts. Those of a configuration that is expanded or dominated by now are void.
    fn dive_lazily(&mut self) -> Result<Option<Found>, Limit> {
        for _ in 0..ATTEMPTS_PER_VISIT {
            let Some(attempt) = self.attempts.pop() else { return Ok(Some(Found::NoOrder)) };
            if self.needs_expanding(attempt.level, attempt.id)
                && let Some(trail) = self.attempt(&self.node(attempt.level, attempt.id), attempt)?
            {
                return Ok(Some(Found::Order(trail)));
            }
        }
        Ok(None)
    }

    /// Returns the next configuration to expand, or `None` if none remains.
    fn next(&mut self, strategy: Strategy) -> Option<(usize, u32)> {
        // A finished lowest level can receive no new configurations, so it can be freed.
        while self.lowest < self.highest && self.is_finished(self.lowest) {
            self.forget(self.lowest);
            self.lowest += 1;
        }
        match strategy {
            Strategy::Dive => self.next_of_dive(),
            Strategy::Sweep => self.next_of_sweep(),
            Strategy::Wide => self.next_at(self.lowest),
        }
    }

    fn next_at(&mut self, level: usize) -> Option<(usize, u32)> {
        let id = self.levels[level].as_mut()?.next()?;
        Some((level, id))
    }

    fn next_of_dive(&mut self) -> Option<(usize, u32)> {
        while let Some((level, id)) = self.stack.pop() {
            if self.needs_expanding(level as usize, id) {
                return Some((level as usize, id));
            }
        }
        None
    }

    fn needs_expanding(&self, level: usize, id: u32) -> bool {
        self.levels[level].as_ref().is_some_and(|at| at.known.needs_expanding(id))
    }

    fn next_of_sweep(&mut self) -> Option<(usize, u32)> {
        // If the lowest level is finished here, all levels are.
        self.next_at(self.lowest)?;
        loop {
            if self.sweep.level > self.highest {
                self.sweep.width = self.sweep.width.saturating_mul(2);
            }
            if !(self.lowest..=self.highest).contains(&self.sweep.level) {
                self.sweep.level = self.lowest;
                self.sweep.left = self.sweep.width;
            }
            if let Some(left) = self.sweep.left.checked_sub(1)
                && let Some(next) = self.next_at(self.sweep.level)
            {
                self.sweep.left = left;
                return Some(next);
            }
            self.sweep.level += 1;
            self.sweep.left = self.sweep.width;
        }
    }

    fn is_finished(&mut self, level: usize) -> bool {
        self.levels[level].as_mut().is_none_or(|at| at.next().is_none())
    }

    fn forget(&mut self, level: usize) {
        if let Some(mut at) = self.levels[level].take() {
            self.level_bytes -= at.known.bytes();
            if at.known.bytes() <= SPARE_BYTES_MAX {
                at.known.clear();
                at.todo.clear();
                self.spare.push(*at);
            }
        }
    }

    fn visit(&mut self, level: usize, id: u32) -> Result<Option<u32>, Limit> {
        self.set_expanded(level, id);
        self.expand(&self.node(level, id))
    }

    pub(super) fn set_expanded(&mut self, level: usize, id: u32) {
        self.levels[level]
            .as_mut()
            .expect("the level of a queued configuration exists")
            .known
            .set_expanded(id);
    }

    fn node(&self, level: usize, id: u32) -> Node {
        let known = &self.levels[level].as_ref().expect("the level of a queued configuration exists").known;
        Node { level, config: known.config(id).to_vec(), trail: known.trail(id), is_idle: known.is_idle(id) }
    }

    /// Stores the draft unless a known configuration dominates it.
    pub(super) fn keep(&mut self, level: usize, trail: u32, is_idle: bool) {
        let at = self.levels[level].get_or_insert_with(|| Box::new(self.spare.pop().unwrap_or_default()));
        let before = at.known.bytes();
        let Some(id) = at.known.insert(self.shape, &self.draft.config, is_idle) else { return };
        at.todo.push((Reverse(self.shape.count_all_used(&self.draft.config)), id));
        if M::has_slow_steps() {
            self.attempts.add(level, id, level > self.best.0);
        } else {
            self.stack.push((u32::try_from(level).expect("fewer levels than operations"), id));
        }
        self.level_bytes += at.known.bytes() - before;
        self.highest = self.highest.max(level);
        let trail = self.steps_taken(trail);
        if let Some(at) = &mut self.levels[level] {
            at.known.set_trail(id, trail);
        }
        if level > self.best.0 || self.best.1 == NULL {
            self.best = (level, trail);
        }
    }

    /// Appends the draft's steps to a trail, and returns the last step.
    pub(super) fn steps_taken(&mut self, trail: u32) -> u32 {
        let mut trail = trail;
        for &operation in &self.draft.steps {
            self.trails.push((operation, trail));
            trail = u32::try_from(self.trails.len() - 1).expect("the memory limit keeps steps below 2^32");
        }
        trail
    }

    /// Counts a step, and periodically checks the limits.
    pub(super) fn tick(&mut self) -> Result<(), Limit> {
        self.steps += 1;
        if self.steps < self.next_check {
            return Ok(());
        }
        self.next_check = self.steps + STEPS_PER_CHECK;
        if self.steps >= self.limits.steps {
            return Err(Limit::Steps);
        }
        if self.bytes() >= self.limits.memory_bytes {
            return Err(Limit::Memory);
        }
        if self.limits.stop.load(Ordering::Relaxed) {
            return Err(Limit::Stopped);
        }
        if Instant::now() >= self.limits.deadline { Err(Limit::Time) } else { Ok(()) }
    }

    /// Returns the memory that the search holds. Its tables grow by doubling, so they count twice.
    pub(super) fn bytes(&self) -> usize {
        let queued = self.attempts.bytes() + 8 * self.stack.len();
        self.states.bytes + 2 * (self.level_bytes + 8 * self.trails.len() + queued + self.needs.bytes())
    }

    fn stuck(&self) -> Stuck {
        let (returns, trail) = self.best;
        let culprit = self.plan.levels.get(returns).map(|level| level.target as usize);
        Stuck { returns, order: self.order_of(trail), culprit }
    }

    /// Reconstructs the order that ends with the step `last`.
    fn order_of(&self, last: u32) -> Vec<usize> {
        let mut steps = Vec::new();
        let mut at = last;
        while at != NULL {
            let (operation, before) = self.trails[at as usize];
            steps.push(operation);
            at = before;
        }
        steps.reverse();
        let is_blind = |operation: u32| self.plan.classes[self.plan.class_of[operation as usize]].is_blind;
        // Each step with its final position. Absorbed operations move before the last blind one.
        let mut placed: Vec<(usize, bool, usize)> = Vec::with_capacity(steps.len());
        let mut last_blind = 0;
        for (index, &step) in steps.iter().enumerate() {
            let operation = step & !ABSORBED;
            if step & ABSORBED != 0 {
                placed.push((last_blind, false, operation as usize));
            } else {
                placed.push((index, true, operation as usize));
                if is_blind(operation) {
                    last_blind = index;
                }
            }
        }
        placed.sort_by_key(|&(index, is_own, _)| (index, is_own));
        placed.into_iter().map(|(.., operation)| operation).collect()
    }
}

#[cfg(test)]
mod tests;
