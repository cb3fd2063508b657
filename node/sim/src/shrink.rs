//! Minimizes a failing simulation by removing faults, operations, clients and fault kinds while the same
//! check fails.
//!
//! Uses delta debugging (Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing Input", 2002).
//! Each node, link and client has its own random stream, so a removal changes little else.

use crate::plan::{Plan, SECOND_US};
use crate::run::{Failure, simulate};
use crate::script::{Line, Script, ScriptAction};

/// The most simulations to run. With the longest scripts, that takes a few minutes.
const RUNS_MAX: u32 = 2_000;

/// A minimized simulation that fails the same check as the original.
#[derive(Debug)]
pub struct Shrunk {
    pub plan: Plan,
    pub script: Script,
    pub failure: Failure,
    lines_before: usize,
    runs: u32,
}

impl Shrunk {
    pub fn summary(&self) -> String {
        format!(
            "shrunk from {} lines to {} in {} runs; fails at {:.6} s: {}",
            self.lines_before,
            self.script.0.len(),
            self.runs,
            self.failure.at_us as f64 / 1e6,
            self.failure.message
        )
    }
}

/// Minimizes a failing simulation.
pub fn shrink(plan: &Plan, script: &Script, failure: &Failure) -> Shrunk {
    let mut shrunk = Shrunk {
        plan: plan.clone(),
        script: script.clone(),
        failure: failure.clone(),
        lines_before: script.0.len(),
        runs: 0,
    };
    loop {
        let before = (shrunk.plan.clone(), shrunk.script.0.len());
        shrunk.truncate();
        shrunk.simplify_settings();
        shrunk.remove_lines(|line| matches!(line.action, ScriptAction::Fault { .. }));
        shrunk.remove_lines(|line| matches!(line.action, ScriptAction::ShardCommand(_)));
        shrunk.remove_lines(|line| matches!(line.action, ScriptAction::Call { .. }));
        shrunk.shorten_faults();
        if before == (shrunk.plan.clone(), shrunk.script.0.len()) || shrunk.runs >= RUNS_MAX {
            return shrunk;
        }
    }
}

impl Shrunk {
    /// Adopts the candidate if it fails the same check.
    fn try_candidate(&mut self, plan: Plan, script: Script) -> bool {
        if self.runs >= RUNS_MAX {
            return false;
        }
        self.runs += 1;
        let result = simulate(&plan, &script, false);
        match result.failure {
            Some(failure) if failure.check == self.failure.check => {
                (self.plan, self.script, self.failure) = (plan, script, failure);
                true
            }
            Some(_) | None => false,
        }
    }

    /// Drops everything after the failure. A failure that shows only at the end may also occur in a shorter
    /// run.
    fn truncate(&mut self) {
        let seconds = self.plan.seconds;
        let by_failure = self.failure.at_us / SECOND_US + 1;
        for seconds in [by_failure, seconds / 2, seconds * 3 / 4, seconds - 1] {
            if seconds < self.plan.seconds && seconds > 0 {
                let end_us = seconds * SECOND_US;
                let lines = self.script.0.iter().filter(|line| line.at_us < end_us).cloned().collect();
                self.try_candidate(Plan { seconds, ..self.plan.clone() }, Script(lines));
            }
        }
    }

    /// Tries simpler values for the settings.
    fn simplify_settings(&mut self) {
        let names: Vec<&str> = self.plan.settings().into_iter().map(|(name, _)| name).collect();
        for name in names {
            let simpler: &[u64] = match name {
                "lost_permille" | "doubled_permille" | "late_permille" | "slow_sync_permille" => &[0],
                "drift_permille" | "leases" | "follower_reads" | "replicas" | "late" => &[0],
                "groups" | "shards" | "slots" | "sharing" => &[1],
                "clients" => &[1, 2, 3],
                "nodes" => &[3],
                "snapshot_entries" => &[1_000_000],
                _ => &[],
            };
            for &value in simpler {
                let mut plan = self.plan.clone();
                let setting = plan.settings().into_iter().find(|(known, _)| *known == name);
                let setting = setting.expect("the setting was just listed").1;
                if *setting <= value && value < 1_000 || *setting == value {
                    continue;
                }
                *setting = value;
                let script = self.script.fit(&plan);
                if self.try_candidate(plan, script) {
                    break;
                }
            }
        }
    }

    /// Removes as many matching lines as possible, first in halves and finally one by one.
    fn remove_lines(&mut self, of: impl Fn(&Line) -> bool) {
        let mut size = self.script.0.iter().filter(|line| of(line)).count().div_ceil(2);
        while size > 0 {
            let mut taken = 0;
            loop {
                let indexes: Vec<usize> =
                    (0..self.script.0.len()).filter(|&at| of(&self.script.0[at])).collect();
                let Some(chunk) = indexes.get(taken..).filter(|rest| !rest.is_empty()) else { break };
                let out = &chunk[..size.min(chunk.len())];
                let lines = self.script.0.iter().enumerate();
                let left = lines.filter(|(at, _)| !out.contains(at)).map(|(_, line)| line.clone()).collect();
                if !self.try_candidate(self.plan.clone(), Script(left)) {
                    taken += size;
                }
            }
            size = if size == 1 { 0 } else { size.div_ceil(2) };
        }
    }

    /// Tries shorter fault durations.
    fn shorten_faults(&mut self) {
        for at in 0..self.script.0.len() {
            let mut script = self.script.clone();
            let ScriptAction::Fault { lasts_us, .. } = &mut script.0[at].action else { continue };
            let rounded = *lasts_us / 4 / 10_000 * 10_000;
            if rounded == 0 {
                continue;
            }
            *lasts_us = rounded;
            self.try_candidate(self.plan.clone(), script);
        }
    }
}
