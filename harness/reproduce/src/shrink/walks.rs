//! Lays out a selection of episodes and of the steps of walks.
//!
//! A step that is left out passes its wait on to the step before it, so that a node that is away still misses writes. Each
//! fault keeps the `return` that ends it. The compact layout also joins walks that follow each other, since only within one
//! walk does a name always mean the same node.

use std::time::Duration;

use ordeal_base::units::millis;
use ordeal_client::wire::NodeId;
use ordeal_plan::{Absence, Entry, Item, PlannedEpisode, STEPS_MAX, Verb, WAIT_PERCENT_MAX, WalkStep};

use super::course::{Course, walk_of};

/// A guess of the time that a step takes besides its wait. It is low, because the next episode does not begin early.
const STEP_MS: u64 = 300;
const FAILOVER_DEFAULT: Duration = Duration::from_millis(500);
/// The longest wait that a compact step takes over from another.
const INHERITED_WAIT_PERCENT_MAX: u32 = 150;
/// The writes after a return that the original had no step for.
const RETURN_WRITES: u32 = 10;
/// The share of its recorded time that is planned for a walk in its original layout, in percent.
const RECORDED_PERCENT: u64 = 70;

/// The episodes of a candidate, while they are collected.
pub(super) struct EpisodeList<'a> {
    course: &'a Course,
    is_compact: bool,
    entries: Vec<Entry>,
    walk: Option<Walk>,
}

/// A walk that may still get more steps.
struct Walk {
    /// Its name, its conditions and its seed.
    model: PlannedEpisode,
    steps: Vec<WalkStep>,
    /// The nodes that are away, each with whether it has been removed from the members.
    away: Vec<(NodeId, bool)>,
    /// The time that the original took for these steps.
    recorded_ms: u64,
}

impl EpisodeList<'_> {
    pub(super) fn of(course: &Course, selection: &[usize], is_compact: bool) -> Vec<Entry> {
        let mut list = EpisodeList { course, is_compact, entries: Vec::new(), walk: None };
        for (position, entry) in course.schedule.entries.iter().enumerate() {
            let faults =
                selection.iter().map(|&index| &course.faults[index]).filter(|fault| fault.entry == position);
            let steps = Vec::from_iter(faults.map(|fault| fault.step));
            match (entry.episode(), &steps[..]) {
                (None, _) | (_, []) => {}
                (Some(episode), [None]) => {
                    list.close_walk();
                    list.push(episode.clone(), entry.for_ms);
                }
                (Some(episode), _) => {
                    list.add_walk(position, episode, &Vec::from_iter(steps.into_iter().flatten()));
                }
            }
        }
        list.close_walk();
        list.entries
    }

    /// Adds the `selected` steps of the walk at a position of the schedule.
    fn add_walk(&mut self, position: usize, episode: &PlannedEpisode, selected: &[usize]) {
        let original = &episode.sequence.walk;
        let can_join = |walk: &Walk| {
            walk.model.sequence.conditions.role == episode.sequence.conditions.role
                && 2 * (walk.steps.len() + original.len()) < STEPS_MAX
        };
        if !self.is_compact || !self.walk.as_ref().is_some_and(can_join) {
            self.close_walk();
        }
        let new = || Walk { model: episode.clone(), steps: Vec::new(), away: Vec::new(), recorded_ms: 0 };
        let walk = self.walk.get_or_insert_with(new);
        walk.heal();
        walk.model = episode.clone();

        // The steps that began after the failure are left out.
        let starts_ms = &self.course.timeline.starts_ms[position];
        let shown_ms = self.course.timeline.shown_ms.unwrap_or(u64::MAX);
        let begun = starts_ms.iter().filter(|at_ms| **at_ms <= shown_ms).count();
        let count = begun.max(selected.last().map_or(0, |last| last + 1)).min(original.len());
        for (index, step) in original[..count].iter().enumerate() {
            if selected.contains(&index) {
                walk.take(step.clone());
            } else if step.verb == Verb::Return && walk.awaits_return(step.node) {
                walk.take(WalkStep { strike: None, hold_ms: 0, ..step.clone() });
            } else {
                walk.inherit_wait(step, self.is_compact);
            }
        }
        let recorded_ms = self.course.schedule.entries[position].for_ms;
        walk.recorded_ms = recorded_ms * walk.steps.len().midpoint(count) as u64 / original.len() as u64;
    }

    fn close_walk(&mut self) {
        let Some(mut walk) = self.walk.take() else { return };
        let mut steps = self.course.schedule.entries.iter().flat_map(walk_of);
        if steps.any(|step| step.is_leader || step.is_follower) {
            walk.name_parts(self.is_compact);
        }
        let failover = self.course.schedule.options.real_failover().unwrap_or(FAILOVER_DEFAULT);
        let mut for_ms = estimate_ms(&walk.steps, failover);
        if !self.is_compact {
            for_ms = for_ms.max(walk.recorded_ms * RECORDED_PERCENT / 100);
        }
        walk.model.sequence.walk = walk.steps;
        self.push(walk.model, for_ms);
    }

    fn push(&mut self, episode: PlannedEpisode, for_ms: u64) {
        let at_ms = self.entries.last().map_or(0, Entry::until_ms);
        self.entries.push(Entry {
            at_ms,
            for_ms: for_ms.max(1),
            trigger: None,
            item: Item::Episode(episode),
        });
    }
}

impl Walk {
    fn take(&mut self, step: WalkStep) {
        self.away.retain(|(node, _)| *node != step.node || step.verb != Verb::Return);
        if matches!(step.verb, Verb::Leave(_)) || step.strike.is_some() {
            self.away.push((step.node, step.verb == Verb::Leave(Absence::Remove)));
        }
        self.steps.push(step);
    }

    /// After `lead` or a strike, a node may be away that no step has named.
    fn awaits_return(&self, node: NodeId) -> bool {
        let may_have_replaced = |last: &WalkStep| last.verb == Verb::Lead || last.strike.is_some();
        self.away.iter().any(|(away, _)| *away == node) || self.steps.last().is_some_and(may_have_replaced)
    }

    /// Gives the last step the wait of one that is left out.
    fn inherit_wait(&mut self, dropped: &WalkStep, is_compact: bool) {
        if self.steps.is_empty() && !is_compact {
            self.steps.push(WalkStep::new(Verb::Watch, dropped.node));
        }
        let Some(last) = self.steps.last_mut() else { return };
        let is_degraded = last.verb == Verb::Degrade;
        if is_compact {
            last.writes = last.writes.max(dropped.writes);
            if is_degraded || !self.away.is_empty() {
                last.wait_percent =
                    last.wait_percent.max(dropped.wait_percent.min(INHERITED_WAIT_PERCENT_MAX));
            }
            if !self.away.is_empty() {
                last.fill = last.fill.max(dropped.fill);
            }
        } else {
            last.writes = last.writes.saturating_add(dropped.writes);
            last.wait_percent = (last.wait_percent + dropped.wait_percent).min(WAIT_PERCENT_MAX);
            last.fill = last.fill.max(dropped.fill);
        }
        // A degradation has ended with the step that followed it.
        if is_degraded {
            let node = last.node;
            self.push_return(node);
        }
    }

    /// Ends all faults, as the end of a walk does. A node that joins with new files needs all others.
    fn heal(&mut self) {
        if let Some(&WalkStep { verb: Verb::Degrade, node, .. }) = self.steps.last() {
            self.push_return(node);
        }
        self.away.sort_by_key(|(_, is_removed)| *is_removed);
        while let Some(&(node, _)) = self.away.first() {
            self.push_return(node);
        }
    }

    fn push_return(&mut self, node: NodeId) {
        self.take(WalkStep { writes: RETURN_WRITES, ..WalkStep::new(Verb::Return, node) });
    }

    /// Keeps each node in its part, although the steps that had made one the leader may be gone.
    fn name_parts(&mut self, is_compact: bool) {
        let mut named = Vec::new();
        let mut firsts = Vec::new();
        for (index, step) in self.steps.iter_mut().enumerate() {
            if !named.contains(&step.node) {
                named.push(step.node);
                firsts.push(index);
            } else if is_compact {
                step.is_leader = false;
            }
        }
        if self.steps.iter().all(|step| !step.is_leader) {
            for index in firsts {
                self.steps[index].is_follower = true;
            }
        }
    }
}

/// Returns a low guess of the time that some steps take.
fn estimate_ms(steps: &[WalkStep], failover: Duration) -> u64 {
    steps.iter().map(|step| STEP_MS + millis(failover * step.wait_percent / 100)).sum()
}
