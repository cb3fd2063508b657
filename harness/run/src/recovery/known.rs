//! Stops waiting for a failure that the night already knows, or in a run that has already seen a violation.
//!
//! To prove that a node is stuck takes half a minute or more, and a system with such a bug shows it in run after run. A
//! shorter wait proves nothing, so the run ends as undecided. Its history is still checked.
//!
//! After a violation, the result of a run outside a night is settled. The shorter wait then leaves the recovery not evaluated.

use std::time::Duration;

use ordeal_base::threads::Lock;
use ordeal_output::checks;
use ordeal_results::artifacts::{Warning, WarningKind};

use super::{Ability, Check, Missing, STALL_MIN};
use crate::request::AfterFailure;

/// The shorter wait is the longest of this time, so many failovers and so many starts.
const WAIT_MIN: Duration = Duration::from_secs(6);
const WAIT_FAILOVERS: u32 = 5;
const WAIT_STARTS: u32 = 2;
/// After a violation, it allows for only so many failovers.
const VIOLATION_WAIT_FAILOVERS: u32 = 2;
/// It then also ends after this many times as long on the clock, even on a busy machine or while a node catches up.
const VIOLATION_WAITS_MAX: u32 = 2;

impl Check<'_> {
    /// Ends the run if it has stalled for the shorter wait, and a known failure explains that.
    pub(super) fn abandon_if_known(&mut self, missing: &Missing, stall: Duration, limit: Duration) -> bool {
        if stall < self.shorter_wait(WAIT_FAILOVERS) {
            return false;
        }
        let known = &self.run.spec.guidance.known_failures;
        let Some(signature) = self.known_signature(known, missing, limit) else { return false };
        let session = &self.run.session;
        self.run.coverage.locked().known_failure = Some(signature);
        let text = "the wait for recovery was cut short, because the night has already seen this failure";
        session.report_missed(checks::Check::Recovery, text);
        self.abandon(missing);
        true
    }

    /// Ends the run if it has seen a violation or is a canary, and has waited for the shorter time.
    pub(super) fn abandon_after_violation(
        &mut self,
        missing: &Missing,
        stall: Duration,
        waited: Duration,
    ) -> bool {
        let Some(wait) = self.wait_after_violation(missing) else { return false };
        if stall < wait && waited < VIOLATION_WAITS_MAX * wait {
            return false;
        }
        let obstacle = self.obstacle(missing);
        let cause = if self.run.monitor.violation_seen().is_some() { "the violation" } else { "the night" };
        let message =
            format!("{obstacle} after {} s; {cause} cut the wait for recovery short", waited.as_secs());
        let session = &self.run.session;
        let since_ns = session.ns_of(self.since);
        session.checks().miss(checks::Check::Recovery, &message);
        session.warn(Warning::new(
            WarningKind::RecoveryCutShort,
            missing.keys().copied().collect(),
            since_ns,
            message,
        ));
        self.state.was_cut_short = true;
        self.abandon(missing);
        true
    }

    /// Returns the longest stall that is allowed, if the run need not wait in full.
    pub(super) fn wait_after_violation(&self, missing: &Missing) -> Option<Duration> {
        match (self.run.spec.guidance.after_failure, self.run.monitor.violation_seen()) {
            (AfterFailure::Finish, _) | (AfterFailure::Hurry, None) => return None,
            // To prove that a canary is stuck would say nothing about the real system.
            (AfterFailure::Stop, None) => {
                let declared = self.cluster.system().capabilities().recovery_timeout.unwrap_or_default();
                let start = self.cluster.supervisor().start_time();
                return Some(
                    STALL_MIN.max(declared).max(start).max(VIOLATION_WAIT_FAILOVERS * self.failover()),
                );
            }
            (_, Some(_)) => {}
        }
        // An election or a start is worth its time, because the final reads need it.
        let is_starting = missing.values().any(|ability| *ability <= Ability::Listens);
        if is_starting || !self.survey.takes_writes {
            return Some(self.shorter_wait(VIOLATION_WAIT_FAILOVERS));
        }
        Some(WAIT_MIN)
    }

    fn shorter_wait(&self, failovers: u32) -> Duration {
        WAIT_MIN.max(failovers * self.failover()).max(WAIT_STARTS * self.cluster.supervisor().start_time())
    }

    fn failover(&self) -> Duration {
        Duration::from_millis(self.run.coverage.locked().failover_ms.unwrap_or(0))
    }

    fn abandon(&mut self, missing: &Missing) {
        self.run.session.stop.set();
        self.write_off(missing);
    }

    /// Returns a line of `known`, if a report after `limit` would have only failures that are listed there.
    fn known_signature(&self, known: &[String], missing: &Missing, limit: Duration) -> Option<String> {
        let mut signature = None;
        for problem in self.problems(missing, limit) {
            signature = Some(known.iter().find(|line| problem.signature == **line)?);
        }
        signature.cloned()
    }
}
