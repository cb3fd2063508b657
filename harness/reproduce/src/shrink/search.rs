//! The order in which shrinking tries schedules.
//!
//! 1. Find any that fails. Each candidate gets turns in inverse proportion to the root of its cost, so the small ones
//!    have several before the whole has its first.
//! 2. Remove faults from it, in halves at first and finally one by one (delta debugging; Zeller and Hildebrandt, 2002).
//! 3. Apply the simplifications: all at once, and in halves if it then passes.
//! 4. Measure its rate. If that is low, go back on the simplifications, or repeat the faults.
//! 5. Try without each remaining fault, until passing by luck is unlikely at that rate. A success leads back to 4.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ordeal_base::units::millis;
use ordeal_plan::{Schedule, fault_count};

use super::course::Course;
use super::layout::{self, Shape};
use super::simplifications::Simplification;
use super::{Oracle, Play, Purpose, Rate, Shrunk, Trial};

/// A guess of the time that a run needs for starting, final reads and checking.
const OVERHEAD_MS: u64 = 5_000;
/// A failure counts as not reproducible once each first candidate has had this many replays, and all of them that many.
const FIRST_TRIES: u32 = 4;
const FIRST_REPLAYS_MIN: u32 = 20;
/// A fault counts as needed once the replays without it have at most this chance of having passed by luck.
const LUCK_MAX: f64 = 0.15;
const TRIES_MAX: u32 = 8;
/// A schedule with more faults is reduced in full before it is simplified, since its replays are long.
const FEW_FAULTS: usize = 3;
const SIMPLIFYING_REPLAYS_MAX: usize = 10;
/// The replays that measure a schedule that always fails, and any other.
const MEASURING_REPLAYS: u32 = 4;
const MEASURING_REPLAYS_MAX: u32 = 8;
/// More schedules never run at once.
const UPCOMING_MAX: usize = 8;

#[derive(Debug, Clone, PartialEq, Eq)]
struct Candidate {
    shape: Shape,
    /// The positions of the simplifications that it has.
    simplified: BTreeSet<usize>,
}

/// The replays of one schedule.
#[derive(Debug, Clone, Copy, Default)]
struct Evidence {
    /// With those that only seemed to fail.
    seen: Rate,
    proved: Rate,
    /// Whether it only ever seemed to fail, and has passed when it was measured.
    is_refuted: bool,
}

/// A search in progress.
pub(super) struct Search<'a> {
    course: &'a Course,
    simplifications: &'a [Simplification],
    oracle: &'a mut dyn Oracle,
    /// The candidates that have been the best one, which is the last.
    accepted: Vec<Candidate>,
    /// By the text of the schedule.
    evidence: BTreeMap<String, Evidence>,
    /// The same replays, whatever their simplifications.
    by_shape: BTreeMap<Shape, Rate>,
    replays: u32,
    /// Whether the budget has no more time for the search.
    is_exhausted: bool,
}

impl<'a> Search<'a> {
    pub(super) fn new(
        course: &'a Course,
        simplifications: &'a [Simplification],
        oracle: &'a mut dyn Oracle,
    ) -> Self {
        Search {
            course,
            simplifications,
            oracle,
            accepted: Vec::new(),
            evidence: BTreeMap::new(),
            by_shape: BTreeMap::new(),
            replays: 0,
            is_exhausted: false,
        }
    }

    pub(super) fn run(mut self) -> Option<Shrunk> {
        let first = self.find_first()?;
        self.accept(first);
        self.remove_faults(1);
        if self.best().shape.faults.len() > FEW_FAULTS {
            self.remove_faults(TRIES_MAX);
        }
        self.simplify();
        self.measure_best()?;
        while self.remove_faults(TRIES_MAX) {
            self.measure_best()?;
        }
        let best = self.best();
        let rate_without = |index: usize| {
            let shape = best.without(index..index + 1).shape;
            (
                self.course.name(best.shape.faults[index]),
                self.by_shape.get(&shape).copied().unwrap_or_default(),
            )
        };
        Some(Shrunk {
            schedule: self.schedule(&best),
            rate: self.evidence(&best).proved,
            faults_before: fault_count(&self.course.schedule.entries),
            without: (0..best.shape.faults.len()).map(rate_without).collect(),
            runs: self.replays,
            cut_short: self.is_exhausted,
        })
    }

    /// Step 1.
    fn find_first(&mut self) -> Option<Candidate> {
        let mut candidates = self.first_candidates();
        loop {
            let turns = self.next_turns(&candidates);
            let (next, upcoming) = turns.split_first()?;
            match self.play(next, upcoming, Purpose::Search) {
                Some(true) => return Some(next.clone()),
                Some(false) => {}
                // A shorter one may still fit.
                None => candidates.retain(|candidate| candidate != next),
            }
        }
    }

    fn first_candidates(&self) -> Vec<Candidate> {
        let selections = self.course.first_selections();
        let whole = Vec::from_iter(0..self.course.faults.len());
        let last_entries = self.course.last_entries();
        let mut shapes = Vec::new();
        for faults in selections.iter().chain([&last_entries]) {
            shapes.push(Shape { faults: faults.clone(), is_compact: true, is_repeated: false });
        }
        for faults in [self.course.completed_suspects(), last_entries, whole] {
            let shape = Shape { faults, is_compact: true, is_repeated: true };
            if layout::can_repeat(&shape.schedule(self.course)) {
                shapes.push(shape.clone());
            }
            shapes.push(Shape { is_compact: false, is_repeated: false, ..shape });
        }
        let mut texts = BTreeSet::new();
        let candidates = shapes.into_iter().map(|shape| Candidate { shape, simplified: BTreeSet::new() });
        candidates.filter(|candidate| texts.insert(self.schedule(candidate).to_string())).collect()
    }

    /// Returns the next replays of step 1, if all of them pass.
    fn next_turns(&self, candidates: &[Candidate]) -> Vec<Candidate> {
        let cost_ms = |candidate| self.schedule(candidate).options.time.map_or(0, millis) + OVERHEAD_MS;
        let costs_ms = Vec::from_iter(candidates.iter().map(cost_ms));
        let mut tries = Vec::from_iter(candidates.iter().map(|candidate| self.evidence(candidate).seen.runs));
        let mut turns = Vec::new();
        for replays in (self.replays..).take(UPCOMING_MAX) {
            let due = (0..candidates.len())
                .filter(|&index| tries[index] < FIRST_TRIES || replays < FIRST_REPLAYS_MIN);
            let Some(next) = due.min_by_key(|&index| costs_ms[index] * u64::from(tries[index] + 1).pow(2))
            else {
                break;
            };
            tries[next] += 1;
            turns.push(candidates[next].clone());
        }
        turns
    }

    /// Steps 2 and 5. Each candidate gets at most `tries_max` replays. Returns whether the best one has changed.
    fn remove_faults(&mut self, tries_max: u32) -> bool {
        let before = self.accepted.len();
        let mut size = self.best().shape.faults.len().div_ceil(2).max(1);
        loop {
            let best = self.best();
            let count = best.shape.faults.len();
            let mut smaller =
                Vec::from_iter((0..count).step_by(size).map(|at| best.without(at..count.min(at + size))));
            if tries_max == 1 {
                smaller.retain(|candidate| !self.is_within_passed(&candidate.shape));
            }
            if !best.shape.is_compact {
                smaller.insert(0, best.with_shape(Shape { is_compact: true, ..best.shape.clone() }));
            }
            let tries = self.pooled_rate().passes_for(LUCK_MAX, tries_max);
            match self.first_to_fail(&smaller, tries) {
                Some(found) => {
                    size = size.min(found.shape.faults.len().div_ceil(2)).max(1);
                    self.accept(found);
                }
                None if size > 1 && !self.is_exhausted => size = size.div_ceil(2),
                None => return self.accepted.len() > before,
            }
        }
    }

    /// Returns whether these faults have passed together with others, but without some of the best candidate's.
    fn is_within_passed(&self, shape: &Shape) -> bool {
        let best = self.best().shape;
        let includes =
            |outer: &Shape, inner: &Shape| inner.faults.iter().all(|fault| outer.faults.contains(fault));
        self.by_shape.iter().any(|(other, rate)| {
            let is_alike = other.is_compact == shape.is_compact && other.is_repeated == shape.is_repeated;
            rate.failed == 0 && is_alike && includes(other, shape) && !includes(other, &best)
        })
    }

    /// Replays the candidates in turn until one fails, or each has had `tries` replays.
    fn first_to_fail(&mut self, candidates: &[Candidate], tries: u32) -> Option<Candidate> {
        let mut queue = Vec::new();
        for round in 0..tries {
            for candidate in candidates {
                let evidence = self.evidence(candidate);
                if evidence.seen.failed > 0 && !evidence.is_refuted {
                    return Some(candidate.clone());
                }
                if !evidence.is_refuted
                    && self.by_shape.get(&candidate.shape).map_or(0, |rate| rate.runs) <= round
                {
                    queue.push(candidate.clone());
                }
            }
        }
        for (position, candidate) in queue.iter().enumerate() {
            if self.play_or_end(candidate, &queue[position + 1..])? {
                return Some(candidate.clone());
            }
        }
        None
    }

    /// Step 3.
    fn simplify(&mut self) {
        let best = self.best();
        let once = best.with_shape(Shape { is_repeated: false, ..best.shape.clone() });
        if let Some(once) = self.first_to_fail(&[once], 1).filter(|once| *once != best) {
            self.accept(once);
        }
        let best = self.best();
        let changes_best = |position: &usize| self.schedule(&best.with(&[*position])) != self.schedule(&best);
        let useful = Vec::from_iter((0..self.simplifications.len()).filter(changes_best));
        let mut groups = VecDeque::from([useful]);
        for _ in 0..SIMPLIFYING_REPLAYS_MAX {
            let Some(group) = groups.pop_front().filter(|group| !group.is_empty()) else { return };
            let candidate = self.best().with(&group);
            // These are next if it passes.
            let halves = group.chunks(group.len().div_ceil(2)).filter(|half| half.len() < group.len());
            let halves = Vec::from_iter(halves.map(<[usize]>::to_vec));
            let upcoming = Vec::from_iter(groups.iter().chain(&halves).map(|next| self.best().with(next)));
            match self.play_or_end(&candidate, &upcoming) {
                Some(true) => self.accept(candidate),
                Some(false) => groups.extend(halves),
                None => return,
            }
        }
    }

    /// Step 4. Returns `None` if every candidate has only seemed to fail.
    fn measure_best(&mut self) -> Option<()> {
        while self.measure(&self.best()).is_some_and(|rate| rate.failed == 0) {
            let refuted = self.accepted.pop()?;
            self.evidence.entry(self.schedule(&refuted).to_string()).or_default().is_refuted = true;
            let previous = self.accepted.pop()?;
            self.accept(previous);
        }
        let best = self.best();
        let mut alternatives = vec![Candidate { simplified: BTreeSet::new(), ..best.clone() }];
        if layout::can_repeat(&best.shape.schedule(self.course)) {
            alternatives.push(best.with_shape(Shape { is_repeated: true, ..best.shape.clone() }));
        }
        for alternative in alternatives.into_iter().filter(|alternative| *alternative != best) {
            let own = self.evidence(&self.best()).proved;
            if 2 * own.failed >= own.runs || self.is_exhausted {
                break;
            }
            if self
                .measure(&alternative)
                .is_some_and(|other| other.failed * own.runs > own.failed * other.runs)
            {
                self.accept(alternative);
            }
        }
        Some(())
    }

    /// Returns the proved rate of a candidate, unless the budget has ended first.
    fn measure(&mut self, candidate: &Candidate) -> Option<Rate> {
        loop {
            let rate = self.evidence(candidate).proved;
            let is_mixed = 0 < rate.failed && rate.failed < rate.runs;
            let wanted = if is_mixed { MEASURING_REPLAYS_MAX } else { MEASURING_REPLAYS };
            if rate.runs >= wanted {
                return Some(rate);
            }
            let upcoming = vec![candidate.clone(); (wanted - rate.runs - 1) as usize];
            self.play(candidate, &upcoming, Purpose::Measure)?;
        }
    }

    /// Returns the rate of the best candidate. While that has always failed, its last predecessors count too.
    fn pooled_rate(&self) -> Rate {
        let own = self.evidence(&self.best()).seen;
        if own.failed < own.runs {
            return own;
        }
        let mut pooled = own;
        for earlier in self.accepted.iter().rev().skip(1).take(2) {
            pooled.add(self.evidence(earlier).seen);
        }
        pooled
    }

    fn accept(&mut self, better: Candidate) {
        self.oracle.keep(&self.schedule(&better));
        self.accepted.push(better);
    }

    /// Like [`Search::play`], and the first replay that does not fit ends the search.
    fn play_or_end(&mut self, candidate: &Candidate, upcoming: &[Candidate]) -> Option<bool> {
        if self.is_exhausted {
            return None;
        }
        let has_failed = self.play(candidate, upcoming, Purpose::Search);
        self.is_exhausted = has_failed.is_none();
        has_failed
    }

    /// Returns whether a replay fails, or `None` if the budget has no time for it.
    fn play(&mut self, candidate: &Candidate, upcoming: &[Candidate], purpose: Purpose) -> Option<bool> {
        let schedule = self.schedule(candidate);
        let upcoming = upcoming.iter().take(UPCOMING_MAX).map(|next| self.schedule(next)).collect();
        let known = self.accepted.last().map(|best| best.simplified.clone()).unwrap_or_default();
        let changes = candidate
            .simplified
            .difference(&known)
            .map(|&position| self.simplifications[position].name.as_str());
        let trial =
            self.oracle.play(Play { schedule: &schedule, changes: changes.collect(), purpose, upcoming })?;
        self.replays += 1;
        let has_failed = trial != Trial::Passed;
        self.by_shape.entry(candidate.shape.clone()).or_default().note(has_failed);
        let evidence = self.evidence.entry(schedule.to_string()).or_default();
        evidence.seen.note(has_failed);
        if trial != Trial::SeemsFailed {
            evidence.proved.note(has_failed);
        }
        Some(has_failed)
    }

    fn best(&self) -> Candidate {
        self.accepted.last().expect("step 1 has found a candidate").clone()
    }

    fn evidence(&self, candidate: &Candidate) -> Evidence {
        self.evidence.get(&self.schedule(candidate).to_string()).copied().unwrap_or_default()
    }

    fn schedule(&self, candidate: &Candidate) -> Schedule {
        let mut schedule = candidate.shape.schedule(self.course);
        for &position in &candidate.simplified {
            (self.simplifications[position].apply)(&mut schedule);
        }
        if candidate.shape.is_repeated {
            layout::repeat(&mut schedule);
        }
        schedule
    }
}

impl Candidate {
    /// Returns it without some of its faults, counted from its first.
    fn without(&self, removed: std::ops::Range<usize>) -> Candidate {
        let mut candidate = self.clone();
        candidate.shape.faults.drain(removed);
        candidate
    }

    fn with_shape(&self, shape: Shape) -> Candidate {
        Candidate { shape, simplified: self.simplified.clone() }
    }

    /// Returns it with further simplifications.
    fn with(&self, simplifications: &[usize]) -> Candidate {
        let mut candidate = self.clone();
        candidate.simplified.extend(simplifications);
        candidate
    }
}
