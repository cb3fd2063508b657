//! The faults that led up to a failure, as the list from which shrinking selects.
//!
//! A timed fault is one item of that list, and so is an episode. A walk has an item for each step that is a fault. Its other
//! steps only wait, or end a fault. Whatever began after the failure had shown is left out.

use ordeal_client::wire::NodeId;
use ordeal_plan::{Entry, Schedule, Verb, WalkStep};
use ordeal_results::artifacts::{Event, RunDir, RunState, spans};
use ordeal_results::verdict::histories::phase_ns;

use crate::replay::Replay;

const NS_PER_MS: u64 = 1_000_000;

/// The times of a failing run, in milliseconds since its clients started.
#[derive(Debug, Clone, Default)]
pub struct Timeline {
    /// For each entry of its schedule, when that began, or each step of its walk. A step that was not reached has no time.
    pub starts_ms: Vec<Vec<u64>>,
    /// When the faults began that its diagnosis suspects.
    pub suspects_ms: Vec<u64>,
    /// When the failure showed, if that is known.
    pub shown_ms: Option<u64>,
}

/// A schedule with the faults that may have caused its failure.
pub(super) struct Course {
    pub(super) schedule: Schedule,
    pub(super) timeline: Timeline,
    /// In the order of their times. A selection is an ascending list of positions here.
    pub(super) faults: Vec<CourseFault>,
}

pub(super) struct CourseFault {
    /// Its position in the schedule, and in the walk of that entry.
    pub(super) entry: usize,
    pub(super) step: Option<usize>,
    pub(super) at_ms: u64,
    /// Empty if it may have hit any.
    nodes: Vec<NodeId>,
}

impl Timeline {
    /// Returns the times that a schedule plans. The steps of a walk get equal parts of its time.
    pub fn planned(schedule: &Schedule) -> Timeline {
        let starts_ms = schedule.entries.iter().map(|entry| spread(entry, entry.at_ms)).collect();
        Timeline { starts_ms, ..Timeline::default() }
    }

    /// Returns the times that a run has recorded, and else those that were planned.
    pub fn of_run(run: &RunDir, replay: &Replay) -> Timeline {
        let entries = &replay.schedule.entries;
        let mut timeline = Timeline::planned(&replay.schedule);
        timeline.shown_ms = replay.window_ms.map(|(_, until_ms)| until_ms);
        let events = run.read_events().unwrap_or_default();
        let Some(clients_ns) = phase_ns(&events, "clients") else { return timeline };
        let since_clients = |at_ns: &u64| at_ns.saturating_sub(clients_ns) / NS_PER_MS;
        timeline.suspects_ms = replay.suspects_ns.iter().map(since_clients).collect();

        let faults = spans(&events);
        for event in &events {
            if let Event::FaultBegan { fault, done: Some(done), .. } = event
                && let Some(position) = entries.iter().position(|entry| entry == &**done)
                && let Some(span) = faults.iter().find(|span| span.fault == *fault)
            {
                timeline.starts_ms[position] = vec![since_clients(&span.asked_ns())];
            }
        }
        if let Ok(RunState::Judged(result)) = run.state()
            && let Some(coverage) = &result.coverage
            && coverage.episodes.len() == entries.len()
        {
            for (position, span) in coverage.episodes.iter().enumerate() {
                timeline.starts_ms[position] = match &span.steps_ns[..] {
                    [] => spread(&entries[position], since_clients(&span.from_ns)),
                    steps_ns => steps_ns.iter().map(since_clients).collect(),
                };
            }
        }
        timeline
    }
}

impl Course {
    pub(super) fn new(schedule: Schedule, timeline: Timeline) -> Course {
        let mut faults = Vec::new();
        for (position, entry) in schedule.entries.iter().enumerate() {
            let starts_ms = &timeline.starts_ms[position];
            if walk_of(entry).is_empty() {
                let nodes = entry.fault().map(|fault| fault.nodes().to_vec()).unwrap_or_default();
                faults.push(CourseFault { entry: position, step: None, at_ms: starts_ms[0], nodes });
            }
            for (index, (step, &at_ms)) in walk_of(entry).iter().zip(starts_ms).enumerate() {
                if step.is_fault() {
                    faults.push(CourseFault {
                        entry: position,
                        step: Some(index),
                        at_ms,
                        nodes: vec![step.node],
                    });
                }
            }
        }
        // A suspect may come after the first bad observation, if only a later one settles the matter.
        if let Some(shown_ms) = timeline.shown_ms {
            let last_ms = timeline.suspects_ms.iter().copied().fold(shown_ms, u64::max);
            faults.retain(|fault| fault.at_ms <= last_ms);
        }
        faults.sort_by_key(|fault| fault.at_ms);
        Course { schedule, timeline, faults }
    }

    /// Returns the selections with which to begin: the suspects alone, with ever more of the earlier faults on their
    /// nodes, and with ever more of all faults before the failure.
    pub(super) fn first_selections(&self) -> Vec<Vec<usize>> {
        let suspects = self.suspects();
        let mut selections = Vec::new();
        if let [first, _, .., last] = suspects[..] {
            selections.extend([vec![last], vec![first]]);
        }
        selections.push(suspects.clone());
        let all = Vec::from_iter(0..self.faults.len());
        let is_related = |position: &usize| {
            let shares_node =
                |suspect: &usize| self.faults[*suspect].shares_node_with(&self.faults[*position]);
            !suspects.contains(position)
                && suspects.last() > Some(position)
                && suspects.iter().any(shares_node)
        };
        let related = Vec::from_iter(all.iter().copied().filter(is_related));
        for (pool, fewest) in [(related, 1), (all, 3)] {
            let mut count = fewest;
            while count < 2 * pool.len().max(fewest) {
                selections.push([&suspects, &pool[pool.len().saturating_sub(count)..]].concat());
                count *= 2;
            }
        }
        selections.into_iter().map(|selection| self.completed(selection)).collect()
    }

    /// Returns the suspects, with the steps without which they could not be taken.
    pub(super) fn completed_suspects(&self) -> Vec<usize> {
        self.completed(self.suspects())
    }

    /// Returns the faults of the entry in which the failure showed, and those of the entries with suspects.
    pub(super) fn last_entries(&self) -> Vec<usize> {
        let suspects = self.suspects().into_iter().map(|position| &self.faults[position]);
        let entries = Vec::from_iter(suspects.chain(self.faults.last()).map(|fault| fault.entry));
        (0..self.faults.len()).filter(|&position| entries.contains(&self.faults[position].entry)).collect()
    }

    /// Returns the text of a fault, without its times.
    pub(super) fn name(&self, position: usize) -> String {
        let fault = &self.faults[position];
        match self.step(fault) {
            Some(step) => WalkStep { wait_percent: 0, writes: 0, fill: None, ..step.clone() }.to_string(),
            None => self.schedule.entries[fault.entry].item.to_string(),
        }
    }

    /// Returns the faults during which the suspects began. Without any, that is the last fault.
    fn suspects(&self) -> Vec<usize> {
        let mut suspects = Vec::new();
        for &suspect_ms in &self.timeline.suspects_ms {
            let earlier = self.faults.iter().filter(|fault| fault.at_ms <= suspect_ms);
            let latest_ms = earlier.map(|fault| fault.at_ms).max();
            suspects.extend(
                (0..self.faults.len()).filter(|&position| Some(self.faults[position].at_ms) == latest_ms),
            );
        }
        if suspects.is_empty() {
            suspects.extend(self.faults.len().checked_sub(1));
        }
        suspects.sort_unstable();
        suspects.dedup();
        suspects
    }

    /// Sorts a selection. A strike during a node's return also needs the step that took the node away.
    fn completed(&self, mut selection: Vec<usize>) -> Vec<usize> {
        for position in selection.clone() {
            let fault = &self.faults[position];
            if self.step(fault).is_some_and(|step| step.verb == Verb::Return) {
                let is_departure =
                    |other: &CourseFault| other.entry == fault.entry && other.nodes == fault.nodes;
                selection.extend(self.faults[..position].iter().rposition(is_departure));
            }
        }
        selection.sort_unstable();
        selection.dedup();
        selection
    }

    fn step(&self, fault: &CourseFault) -> Option<&WalkStep> {
        Some(&walk_of(&self.schedule.entries[fault.entry])[fault.step?])
    }
}

impl CourseFault {
    fn shares_node_with(&self, other: &CourseFault) -> bool {
        self.nodes.is_empty()
            || other.nodes.is_empty()
            || self.nodes.iter().any(|node| other.nodes.contains(node))
    }
}

/// Returns the steps of an entry, if it is a walk.
pub(super) fn walk_of(entry: &Entry) -> &[WalkStep] {
    entry.episode().map_or(&[], |episode| &episode.sequence.walk)
}

fn spread(entry: &Entry, from_ms: u64) -> Vec<u64> {
    let count = walk_of(entry).len().max(1) as u64;
    (0..count).map(|index| from_ms + entry.for_ms * index / count).collect()
}
