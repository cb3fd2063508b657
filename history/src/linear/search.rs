//! The search over configurations, level by level. Three strategies take turns, each time for twice as long:
//!
//! * *Dive* is depth-first, and usually finds a linearization at once.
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
use super::configs::{Configs, NOTHING, Shape};
use super::expand::{Choice, Draft, Node};
use super::pair::{ALONE_STEPS, decide_as_pair};
use super::parts::decide_groups;
use super::plan::{Plan, Window};
use super::states::States;
use super::{Decision, Limit, Limits, Model, Stuck, Trace};

/// How often the clock is read: a step takes some 50 ns, so about every 50 µs.
const STEPS_PER_LOOK: u64 = 1024;

/// Configurations of the first dive beside one for each level.
const FIRST_DIVE: u64 = 4096;

/// Configurations of a level in the first sweep: of one alone most of the way is that of the first dive.
const FIRST_SWEEP: u64 = 4;

/// Larger levels are not kept to be used again: what they took would stay taken.
const SPARE_BYTES_MAX: usize = 4096;

/// Marks a step that puts a blind operation right before the last blind one.
pub(super) const ABSORBED: u32 = 1 << 31;

/// Decides whether any order explains a trace that starts from this state; also gives the number of steps.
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

/// The decision on a trace that needs no search.
pub(super) fn at_once<M: Model>(initial: &M, trace: &Trace<M>) -> Option<Decision> {
    Some(match initial.at_once(trace)? {
        Ok(order) => Decision::Order(order),
        Err(culprit) => Decision::NoOrder(Stuck { culprit: Some(culprit), ..Stuck::default() }),
    })
}

/// As [`decide`], for operations whose classes are known. The states may be those of an earlier search with these classes, for a
/// trace that held all of these operations: it could tell as many states from each other.
pub(super) fn search<M: Model>(
    classes: &[Class<M>],
    members: &[Member],
    states: &mut States<M>,
    limits: &Limits<'_>,
) -> (Decision, u64) {
    let plan = Plan::new(classes, members);
    let first = FIRST_DIVE + plan.levels.len() as u64;
    let mut search = Search::new(&plan, states, limits, Turn::of(&Way::ALL, first));
    match search.go_on(ALONE_STEPS) {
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
    levels: Vec<Option<Box<AtLevel>>>,
    /// Levels that were finished, empty, to be used again.
    spare: Vec<AtLevel>,
    /// Every configuration that may not have been looked at yet, the newest last: where a dive goes on.
    stack: Vec<(u32, u32)>,
    /// Nothing is left to do below the first, nor above the second.
    lowest: usize,
    highest: usize,
    pub(super) turn: Turn,
    sweep: Sweep,
    /// The steps of all orders: what was put in, and the step before it.
    pub(super) trails: Vec<(u32, u32)>,
    pub(super) draft: Draft,
    pub(super) choices: Vec<Choice>,
    /// The highest level that was reached, and by which order.
    best: (usize, u32),
    level_bytes: usize,
    pub(super) steps: u64,
    next_look: u64,
}

/// The configurations of a level, and those of them that are not looked at yet.
#[derive(Default)]
struct AtLevel {
    known: Configs,
    /// With the number of optional operations that each has used.
    todo: BinaryHeap<(Reverse<u64>, u32)>,
}

/// What a search has found.
enum Found {
    /// An order, which ends with this step.
    Order(u32),
    /// That there is none.
    NoOrder,
}

/// How it is chosen what to look at next.
#[derive(Debug, Clone, Copy)]
pub(super) enum Way {
    Dive,
    Sweep,
    Wide,
}

impl Way {
    const ALL: [Way; 3] = [Way::Dive, Way::Sweep, Way::Wide];
}

/// Whose turn it is: so many configurations are left to it, of so many.
pub(super) struct Turn {
    ways: &'static [Way],
    way: usize,
    left: u64,
    length: u64,
}

impl Turn {
    /// Of these ways, one after the other, each time for twice as long.
    pub(super) fn of(ways: &'static [Way], length: u64) -> Turn {
        Turn { ways, way: 0, left: length, length }
    }

    fn next(&mut self) -> Way {
        if self.left == 0 {
            self.way += 1;
            if self.way == self.ways.len() {
                (self.way, self.length) = (0, self.length * 2);
            }
            self.left = self.length;
        }
        self.left -= 1;
        self.ways[self.way]
    }
}

/// Where a sweep is: so many are left to look at on this level, of so many on each.
struct Sweep {
    level: usize,
    left: u64,
    width: u64,
}

impl AtLevel {
    /// That which used the fewest optional operations, and of these the newest, of those that are not looked at yet; it stays
    /// where it is.
    fn next(&mut self) -> Option<u32> {
        while let Some(&(_, id)) = self.todo.peek() {
            if self.known.is_due(id) {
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
            lowest: 0,
            highest: 0,
            turn,
            sweep: Sweep { level: 0, left: FIRST_SWEEP, width: FIRST_SWEEP },
            trails: Vec::new(),
            draft: Draft::default(),
            choices: Vec::new(),
            best: (0, NOTHING),
            level_bytes: 0,
            steps: 0,
            next_look: 0,
        }
    }

    /// Goes on until that is decided, or it has taken so many steps in all.
    pub(super) fn go_on(&mut self, until: u64) -> Option<Decision> {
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
                return Ok(Some(Found::Order(NOTHING)));
            }
            self.draft.config = vec![0; 1 + 2 * self.shape.words];
            if let Some(trail) = self.arrive(0, NOTHING)? {
                return Ok(Some(Found::Order(trail)));
            }
        }
        while self.steps < until {
            let way = self.turn.next();
            let Some((level, id)) = self.next(way) else { return Ok(Some(Found::NoOrder)) };
            if let Some(trail) = self.look_at(level, id)? {
                return Ok(Some(Found::Order(trail)));
            }
        }
        Ok(None)
    }

    /// The next configuration to look at; `None` when all were.
    fn next(&mut self, way: Way) -> Option<(usize, u32)> {
        // Nothing can come any more to where nothing is left to do, and nothing below.
        while self.lowest < self.highest && self.is_finished(self.lowest) {
            self.forget(self.lowest);
            self.lowest += 1;
        }
        match way {
            Way::Dive => self.next_of_dive(),
            Way::Sweep => self.next_of_sweep(),
            Way::Wide => self.next_at(self.lowest),
        }
    }

    fn next_at(&mut self, level: usize) -> Option<(usize, u32)> {
        let id = self.levels[level].as_mut()?.next()?;
        Some((level, id))
    }

    fn next_of_dive(&mut self) -> Option<(usize, u32)> {
        while let Some((level, id)) = self.stack.pop() {
            let level = level as usize;
            let is_due = |at: &AtLevel| at.known.is_due(id);
            if self.levels[level].as_deref().is_some_and(is_due) {
                return Some((level, id));
            }
        }
        None
    }

    fn next_of_sweep(&mut self) -> Option<(usize, u32)> {
        // Nothing is left anywhere if nothing is left at the lowest.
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

    fn look_at(&mut self, level: usize, id: u32) -> Result<Option<u32>, Limit> {
        let known = &mut self.levels[level].as_mut().expect("what is to be looked at is there").known;
        known.set_looked_at(id);
        let (config, trail, is_idle) = (known.config(id).to_vec(), known.trail(id), known.is_idle(id));
        self.expand(&Node { level, config, trail, is_idle })
    }

    /// Remembers the draft, unless another is known to cover it.
    pub(super) fn keep(&mut self, level: usize, trail: u32, is_idle: bool) {
        let at = self.levels[level].get_or_insert_with(|| Box::new(self.spare.pop().unwrap_or_default()));
        let before = at.known.bytes();
        let Some(id) = at.known.insert(self.shape, &self.draft.config, is_idle) else { return };
        at.todo.push((Reverse(self.shape.count_all_used(&self.draft.config)), id));
        self.stack.push((u32::try_from(level).expect("fewer levels than operations"), id));
        self.level_bytes += at.known.bytes() - before;
        self.highest = self.highest.max(level);
        let trail = self.steps_taken(trail);
        if let Some(at) = &mut self.levels[level] {
            at.known.set_trail(id, trail);
        }
        if level > self.best.0 || self.best.1 == NOTHING {
            self.best = (level, trail);
        }
    }

    /// Takes the steps of the draft over into the orders; returns the last one.
    pub(super) fn steps_taken(&mut self, trail: u32) -> u32 {
        let mut trail = trail;
        for &operation in &self.draft.steps {
            self.trails.push((operation, trail));
            trail = u32::try_from(self.trails.len() - 1).expect("4 G steps are beyond any memory limit");
        }
        trail
    }

    /// Counts a step, and sees whether it is one too many.
    pub(super) fn tick(&mut self) -> Result<(), Limit> {
        self.steps += 1;
        if self.steps < self.next_look {
            return Ok(());
        }
        self.next_look = self.steps + STEPS_PER_LOOK;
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

    /// Bytes of all that it remembers.
    pub(super) fn bytes(&self) -> usize {
        self.level_bytes + self.states.bytes + 8 * (self.trails.len() + self.stack.len())
    }

    fn stuck(&self) -> Stuck {
        let (returns, trail) = self.best;
        let culprit = self.plan.levels.get(returns).map(|level| level.target as usize);
        Stuck { returns, order: self.order_of(trail), culprit }
    }

    /// The order that a step ends.
    fn order_of(&self, last: u32) -> Vec<usize> {
        let mut steps = Vec::new();
        let mut at = last;
        while at != NOTHING {
            let (operation, before) = self.trails[at as usize];
            steps.push(operation);
            at = before;
        }
        steps.reverse();
        let is_blind = |operation: u32| self.plan.classes[self.plan.class_of[operation as usize]].is_blind;
        // Each step with the place that it is put to: absorbed ones before the last blind one.
        let mut placed: Vec<(usize, bool, usize)> = Vec::with_capacity(steps.len());
        let mut last_blind = 0;
        for (place, &step) in steps.iter().enumerate() {
            let operation = step & !ABSORBED;
            if step & ABSORBED != 0 {
                placed.push((last_blind, false, operation as usize));
            } else {
                placed.push((place, true, operation as usize));
                if is_blind(operation) {
                    last_blind = place;
                }
            }
        }
        placed.sort_by_key(|&(place, is_own, _)| (place, is_own));
        placed.into_iter().map(|(.., operation)| operation).collect()
    }
}

#[cfg(test)]
mod tests;
