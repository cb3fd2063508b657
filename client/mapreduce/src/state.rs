//! The job's record in the store, and the scheduling rules that change it. This module does no I/O.
//!
//! Tasks are numbered with the maps first. The record lists only tasks in progress, so its size depends on the
//! number of workers rather than on the input. Every transition is idempotent, because a write with an unknown
//! outcome is retried.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::stderr::Counters;
use crate::{FORMAT, mutant};

/// A task may lose this many leases for each failure that it is allowed. A lost lease is rarely the task's
/// fault, but a task that kills its workers must not run forever.
const LOSSES_PER_FAILURE: u32 = 5;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct State {
    pub format: u32,
    /// The id in the job's manifest.
    pub job: u64,
    pub maps: u32,
    pub reducers: u32,
    failures_max: u32,
    pub outcome: Option<Outcome>,
    /// The first task that has never been assigned.
    next_task: u32,
    next_attempt: u64,
    committed: u32,
    /// Total running time of the current phase's committed attempts.
    phase_ms: u64,
    /// The attempts that hold a lease.
    pub running: Vec<Attempt>,
    /// The uncommitted tasks that have had an unsuccessful attempt.
    retries: BTreeMap<u32, RetryCounts>,
    #[serde(rename = "setbacks")]
    pub retry_totals: RetryCounts,
    pub backups: u32,
    /// The sums over the committed attempts.
    #[serde(default, skip_serializing_if = "Counters::is_empty")]
    pub counters: Counters,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Succeeded,
    Failed(String),
}

/// One execution of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Attempt {
    /// The fencing token, never reused within a job.
    pub id: u64,
    pub task: u32,
    worker: u64,
    /// Counts lease renewals. The coordinator times the changes, so clocks need not agree.
    pub renewals: u64,
    /// Set by the coordinator to allow a backup attempt.
    pub is_straggler: bool,
}

/// Counts of unsuccessful attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RetryCounts {
    pub failed: u32,
    /// Attempts whose lease expired.
    pub lost: u32,
}

impl State {
    pub fn new(job: u64, maps: u32, reducers: u32, failures_max: u32) -> State {
        State { format: FORMAT, job, maps, reducers, failures_max, ..State::default() }
    }

    /// Leases a task to `worker`: a retry, else a new task, else a backup of a straggler.
    pub fn claim(&mut self, worker: u64) -> Option<Attempt> {
        if self.outcome.is_some() {
            return None;
        }
        if let Some(held) = self.running.iter().find(|attempt| attempt.worker == worker) {
            return Some(*held);
        }
        let phase_end = if self.committed < self.maps { self.maps } else { self.maps + self.reducers };
        let task = if let Some(&task) = self.retries.keys().find(|&&task| self.attempts_of(task) == 0) {
            task
        } else if self.next_task < phase_end {
            self.next_task += 1;
            self.next_task - 1
        } else {
            let needs_backup = |attempt: &&Attempt| {
                attempt.is_straggler && self.attempts_of(attempt.task) == 1 && self.may_retry(attempt.task)
            };
            let task = self.running.iter().find(needs_backup)?.task;
            self.backups += 1;
            task
        };
        let attempt = Attempt { id: self.next_attempt, task, worker, renewals: 0, is_straggler: false };
        self.next_attempt += 1;
        self.running.push(attempt);
        Some(attempt)
    }

    /// Renews a lease. Returns false if it has been revoked.
    pub fn renew(&mut self, attempt: &Attempt) -> bool {
        let held = self.running.iter_mut().find(|held| held.id == attempt.id);
        held.map(|held| held.renewals += 1).is_some() || mutant("mr-stale-attempt-commits")
    }

    /// Makes the attempt its task's result, unless its lease has been revoked. Returns whether it did.
    pub fn commit(&mut self, attempt: &Attempt, elapsed_ms: u64) -> bool {
        if !self.running.iter().any(|held| held.id == attempt.id) {
            return mutant("mr-stale-attempt-commits");
        }
        self.running.retain(|other| other.task != attempt.task);
        self.retries.remove(&attempt.task);
        self.committed += 1;
        self.phase_ms = if self.committed == self.maps { 0 } else { self.phase_ms + elapsed_ms };
        true
    }

    /// Records that an attempt failed.
    pub fn fail(&mut self, attempt: &Attempt, reason: &str) {
        self.revoke(attempt, reason, |counts| counts.failed += 1);
    }

    /// Revokes the lease of an attempt whose worker is silent.
    pub fn expire(&mut self, attempt: &Attempt, task_name: &str) {
        let reason = format!("{task_name}: the worker stopped renewing its lease");
        self.revoke(attempt, &reason, |counts| counts.lost += 1);
    }

    /// Revokes all leases without counting them against their tasks.
    pub fn release_all(&mut self) {
        for attempt in std::mem::take(&mut self.running) {
            self.retries.entry(attempt.task).or_default();
        }
    }

    /// The mean running time of the current phase's committed tasks, if there are any.
    pub fn mean_task_ms(&self) -> Option<u64> {
        let committed = self.committed.checked_sub(self.maps).unwrap_or(self.committed);
        self.phase_ms.checked_div(committed.into())
    }

    pub fn maps_done(&self) -> u32 {
        self.committed.min(self.maps)
    }

    pub fn reduces_done(&self) -> u32 {
        self.committed.saturating_sub(self.maps)
    }

    pub fn is_committed(&self) -> bool {
        self.committed == self.maps + self.reducers
    }

    pub fn phase(&self) -> &'static str {
        match self.outcome {
            Some(Outcome::Succeeded) => "succeeded",
            Some(Outcome::Failed(_)) => "failed",
            None if self.committed < self.maps => "map",
            None if self.reduces_done() < self.reducers => "reduce",
            None => "publish",
        }
    }

    fn revoke(&mut self, attempt: &Attempt, reason: &str, count: fn(&mut RetryCounts)) {
        let Some(index) = self.running.iter().position(|held| held.id == attempt.id) else { return };
        self.running.remove(index);
        count(&mut self.retry_totals);
        count(self.retries.entry(attempt.task).or_default());
        if !self.may_retry(attempt.task) && self.attempts_of(attempt.task) == 0 {
            let RetryCounts { failed, lost } = self.retries[&attempt.task];
            self.outcome = Some(Outcome::Failed(format!("attempt {} of {reason}", failed + lost)));
            self.running.clear();
        }
    }

    fn attempts_of(&self, task: u32) -> usize {
        self.running.iter().filter(|attempt| attempt.task == task).count()
    }

    fn may_retry(&self, task: u32) -> bool {
        let RetryCounts { failed, lost } = self.retries.get(&task).copied().unwrap_or_default();
        failed < self.failures_max && lost < self.failures_max * LOSSES_PER_FAILURE
    }
}

/// The progress line.
impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "map {}/{}, reduce {}/{}",
            self.maps_done(),
            self.maps,
            self.reduces_done(),
            self.reducers
        )?;
        if !self.running.is_empty() {
            write!(f, ", {} running", self.running.len())?;
        }
        let counts = [
            (self.retry_totals.failed, "failed"),
            (self.retry_totals.lost, "lost"),
            (self.backups, "backup"),
        ];
        counts.iter().filter(|(count, _)| *count > 0).try_for_each(|(count, kind)| {
            write!(f, ", {count} {kind} attempt{}", if *count == 1 { "" } else { "s" })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reduces_wait_for_all_maps_and_repeated_requests_change_nothing() {
        let mut state = State::new(1, 1, 1, 4);
        let map = state.claim(1).unwrap();
        assert_eq!((state.claim(1), state.claim(2)), (Some(map), None));
        assert!(state.commit(&map, 10) && !state.commit(&map, 10));
        assert_eq!((state.phase(), state.mean_task_ms()), ("reduce", None));
        assert_eq!(state.claim(2).unwrap().task, 1);
    }

    #[test]
    fn an_expired_attempt_cannot_renew_commit_or_fail() {
        let mut state = State::new(1, 2, 1, 1);
        let stale = state.claim(1).unwrap();
        state.expire(&stale, "map 0");
        assert_eq!(state.claim(1).unwrap().task, stale.task);
        let before = state.clone();
        assert!(!state.renew(&stale) && !state.commit(&stale, 10));
        state.fail(&stale, "late");
        assert_eq!(state, before);
    }

    #[test]
    fn a_straggler_gets_one_backup_and_the_first_commit_wins() {
        let mut state = State::new(1, 1, 1, 4);
        let slow = state.claim(1).unwrap();
        state.running[0].is_straggler = true;
        let backup = state.claim(2).unwrap();
        assert_eq!((backup.task, state.claim(3)), (slow.task, None));
        assert!(state.commit(&backup, 10) && !state.commit(&slow, 10));
    }

    #[test]
    fn a_failed_backup_does_not_fail_the_job() {
        let mut state = State::new(1, 1, 1, 1);
        let slow = state.claim(1).unwrap();
        state.running[0].is_straggler = true;
        let backup = state.claim(2).unwrap();
        state.fail(&backup, "no memory");
        assert_eq!(state.claim(2), None);
        assert!(state.commit(&slow, 10));
    }

    #[test]
    fn failures_and_lost_leases_are_bounded() {
        for (end, limit) in [(State::fail as fn(&mut State, &Attempt, &str), 2), (State::expire, 10)] {
            let mut state = State::new(1, 3, 1, 2);
            for _ in 0..limit {
                let attempt = state.claim(1).unwrap();
                end(&mut state, &attempt, "map 0");
            }
            assert_eq!((state.phase(), state.claim(1)), ("failed", None));
        }
    }
}
