//! Stops waiting for a failure that the night already knows.
//!
//! To prove that a node is stuck takes half a minute or more, and a system with such a bug shows it in run after run. A
//! shorter wait proves nothing, so the run ends as undecided. Its history is still checked.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Ability, Check, describe_outage};
use crate::node_id::NodeId;
use crate::problem::{Problem, ProblemKind};
use crate::threads::Lock;

/// The environment variable in which a night lists the signatures of those failures, one on each line.
pub const KNOWN_FAILURES_VARIABLE: &str = "ORDEAL_KNOWN_FAILURES";
/// The shorter wait is the longest of this time, so many failovers and so many starts.
const WAIT_MIN: Duration = Duration::from_secs(6);
const WAIT_FAILOVERS: u32 = 5;
const WAIT_STARTS: u32 = 2;

impl Check<'_> {
    /// Ends the run if it has stalled for the shorter wait, and a report after `limit` would have only known failures.
    pub(super) fn abandon_if_known(
        &mut self,
        missing: &BTreeMap<NodeId, Ability>,
        stall: Duration,
        limit: Duration,
    ) -> bool {
        let failover = Duration::from_millis(self.run.coverage.locked().failover_ms.unwrap_or(0));
        if stall < WAIT_MIN.max(WAIT_FAILOVERS * failover).max(WAIT_STARTS * self.cluster.start_time) {
            return false;
        }
        let Ok(known) = std::env::var(KNOWN_FAILURES_VARIABLE) else { return false };
        let reasons = if self.survey.takes_writes {
            missing.iter().map(|(&node, &ability)| self.describe_stuck_node(node, ability, limit)).collect()
        } else {
            vec![describe_outage(missing, limit)]
        };
        let mut signature = None;
        for reason in reasons {
            let problem = Problem::new(ProblemKind::NotRecovered, reason);
            signature = known.lines().find(|line| problem.has_signature(line));
            if signature.is_none() {
                return false;
            }
        }
        self.run.coverage.locked().known_failure = signature.map(str::to_owned);
        let text = "the wait for recovery was cut short, because the night has already seen this failure";
        self.run.session.report(Problem::new(ProblemKind::Undecided, text));
        self.run.session.stop.set();
        self.state.is_down = true;
        true
    }
}
