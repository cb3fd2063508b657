//! Writes the run's schedule: first as planned, and at the end as executed.
//!
//! The executed schedule of a run with goals has its real length in their place. With them, a candidate of `shrink` that
//! lacks some faults would be refused, and one with a shorter time would fail for that reason alone.

use std::time::Duration;

use ordeal_base::threads::Lock;
use ordeal_base::units::millis;
use ordeal_plan::{Entry, Item, Schedule, TIME_MS_MAX, TIME_MS_MIN, has_episodes};
use ordeal_results::artifacts::{Event, StoreError};

use crate::state::RunState;

/// The schedule and the plan in the directory of a run.
pub(crate) struct Record<'a> {
    pub run: &'a RunState<'a>,
}

impl Record<'_> {
    pub(super) fn write_planned(&self) -> Result<(), StoreError> {
        self.write_schedule(self.run.session.plan.entries.clone(), None, "as planned")
    }

    /// Missed faults are kept as planned. Faults whose time never came are left out.
    pub(super) fn executed_entries(&self) -> Result<Vec<Entry>, StoreError> {
        let has_episodes = has_episodes(&self.run.spec.entries);
        let mut faults = if has_episodes { self.episodes_as_executed() } else { self.faults_as_executed()? };
        faults.sort_by_key(|planned| planned.at_ms);
        Ok(faults)
    }

    pub(super) fn write_executed(&self, faults: Vec<Entry>) -> Result<(), StoreError> {
        let run = self.run;
        // From here on, the run is one of the length that it turned out to have.
        let end_ms = faults.iter().map(Entry::until_ms).fold(TIME_MS_MIN, u64::max);
        // Timed faults extend a run when they wait for a count of operations.
        let may_extend = run.spec.may_extend || !has_episodes(&run.spec.entries);
        let is_extended =
            may_extend && faults.last().is_some_and(|last| last.at_ms >= run.spec.settings().time_ms);
        let mut time_ms = (run.spec.options.auto_time || is_extended).then_some(end_ms);
        let mut plan = run.session.plan.clone();
        if let Some(goals) = &run.goals {
            time_ms = Some(goals.length().map_or(0, millis).max(end_ms).min(TIME_MS_MAX));
            // Later timed faults must not count as planned in vain. Later episodes stay, to be listed as not tested.
            if !has_episodes(&plan.entries) {
                plan.entries.clone_from(&faults);
            }
        }
        if let Some(time_ms) = time_ms {
            plan.settings.time_ms = time_ms;
            run.session.dir.write_plan(&plan)?;
        }
        self.write_schedule(faults, time_ms, "as executed; `ordeal run --schedule` runs it again")
    }

    fn episodes_as_executed(&self) -> Vec<Entry> {
        let spans = &self.run.coverage.locked().episodes;
        let mut executed = Vec::new();
        for (span, episode) in spans.iter().zip(self.run.executed_episodes.locked().iter()) {
            executed.push(Entry {
                at_ms: self.run.spec.entries[0].at_ms + (span.from_ns - spans[0].from_ns) / 1_000_000,
                for_ms: (span.until_ns - span.from_ns).div_ceil(1_000_000),
                trigger: None,
                item: Item::Episode(episode.clone()),
            });
        }
        executed
    }

    fn faults_as_executed(&self) -> Result<Vec<Entry>, StoreError> {
        let mut executed = Vec::new();
        for event in self.run.session.dir.read_events()? {
            match event {
                Event::FaultBegan { done: Some(done), .. } => executed.push(*done),
                Event::FaultMissed { fault, .. } => {
                    executed.extend(self.run.session.plan.entries.get(fault).cloned());
                }
                _ => {}
            }
        }
        Ok(executed)
    }

    fn write_schedule(
        &self,
        faults: Vec<Entry>,
        time_ms: Option<u64>,
        comment: &str,
    ) -> Result<(), StoreError> {
        let mut options = self.run.spec.stored_options();
        if let Some(time_ms) = time_ms {
            options.time = Some(Duration::from_millis(time_ms));
            options.auto_time = false;
            options.until.clear();
        }
        // The measurement is in real time, but the setting is on the nodes' clocks.
        let measured = self.run.coverage.locked().failover_ms.map(Duration::from_millis);
        options.failover = options.failover.or(measured.map(|time| options.speed().to_node(time)));
        self.run.session.dir.write_schedule(&Schedule { options, entries: faults }, comment)
    }
}
