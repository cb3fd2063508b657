//! Counts how often the nodes' logs show each rare state that the system declares.

use std::ops::RangeInclusive;

use ordeal_base::threads::Lock;
use ordeal_plan::{Entry, FaultKind, Variation};
use ordeal_results::artifacts::{StateCount, spans};
use ordeal_results::verdict::weak::ExpectedStates;
use ordeal_system::file::states::is_marker;

use crate::state::RunState;

/// The recovery from a fault belongs to it. Outside an episode, it is taken to last this long.
const RECOVERY_NS: u64 = 1_000_000_000;

/// The rare states of a run.
pub(crate) struct RareStates<'a> {
    pub run: &'a RunState<'a>,
}

impl RareStates<'_> {
    /// Adds the counts to the coverage. The nodes must have stopped.
    pub(super) fn count(&self) -> anyhow::Result<()> {
        self.count_logged_states()?;
        // One run of a night need not reach each possible state, but some run must.
        let possible = self.possible_states();
        let mut coverage = self.run.coverage.locked();
        for name in possible.names {
            let count = coverage.states.get(&name).map_or(0, |count| count.under_faults);
            coverage.possible_states.insert(name, count);
        }
        if possible.installation
            && let Some(count) = coverage.snapshots_installed
        {
            coverage.possible_states.insert("snapshot installation".to_owned(), count);
        }
        Ok(())
    }

    fn count_logged_states(&self) -> anyhow::Result<()> {
        let run = self.run;
        let states = run.session.system.rare_states();
        if states.is_empty() {
            return Ok(());
        }
        let faulty = self.times_under_faults()?;
        let nodes =
            Vec::from_iter(run.spec.adapter.nodes(run.spec.settings())?.iter().map(ToString::to_string));
        let mut counts = vec![StateCount::default(); states.len()];
        for line in run.session.dir.log_lines(Vec::new()) {
            let is_of_node = line.node.is_some_and(|name| nodes.iter().any(|node| **node == *name));
            if !is_of_node || is_marker(&line.text) {
                continue;
            }
            for (state, count) in states.iter().zip(&mut counts) {
                if state.pattern.is_match(&line.text) {
                    let at_ns = line.at_ns.unwrap_or_default();
                    count.seen += 1;
                    count.under_faults += u64::from(faulty.iter().any(|time| time.contains(&at_ns)));
                }
            }
        }
        run.coverage.locked().states = states.into_iter().map(|state| state.name).zip(counts).collect();
        Ok(())
    }

    /// Returns the states that the run should reach. One that has only some of the episodes promises none.
    pub(super) fn expected(&self) -> ExpectedStates {
        if self.run.spec.options.varies(Variation::Episodes) || self.run.goals.is_some() {
            return ExpectedStates::default();
        }
        self.possible_states()
    }

    /// Returns the states that the settings allow, if the run is free to choose its episodes.
    fn possible_states(&self) -> ExpectedStates {
        let run = self.run;
        if !run.spec.entries.iter().any(Entry::is_untimed_episode) || !run.spec.options.nemesis.is_empty() {
            return ExpectedStates::default();
        }
        let system = &run.session.system;
        let states = system.rare_states();
        let (capabilities, settings) = (system.capabilities(), run.spec.settings());
        ExpectedStates {
            names: states.into_iter().filter(|state| state.is_expected).map(|state| state.name).collect(),
            installation: system.snapshot_marker().is_some()
                && (1..=super::episodes::SHORT_LAG_MAX).contains(&capabilities.snapshot_lag)
                && settings.nodes >= 3
                && run.spec.kinds.can_inject(FaultKind::Kill),
        }
    }

    /// Returns the times at which a fault was active, or the cluster recovered from one.
    fn times_under_faults(&self) -> anyhow::Result<Vec<RangeInclusive<u64>>> {
        let faults = spans(&self.run.session.dir.read_events()?);
        let coverage = self.run.coverage.locked();
        let mut times = Vec::new();
        for fault in &faults {
            let undone_ns = fault.undone_ns().unwrap_or(u64::MAX);
            let episode = coverage.episodes.iter().find(|it| (it.from_ns..=it.until_ns).contains(&undone_ns));
            let recovered_ns = episode.map_or(undone_ns.saturating_add(RECOVERY_NS), |it| it.until_ns);
            times.push(fault.asked_ns()..=recovered_ns);
        }
        Ok(times)
    }
}
