//! Stops waiting for a failure that the night already knows.
//!
//! To prove that a node is stuck takes half a minute or more, and a system with such a bug shows it in run after run. A
//! shorter wait proves nothing, so the run ends as undecided. Its history is still checked. The same goes for a run in
//! which the cluster has already failed, since that failure is the likely cause.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Ability, Check, describe_outage};
use crate::exit::Cause;
use crate::node_id::NodeId;
use crate::problem::{Problem, ProblemKind};
use crate::threads::Lock;

/// The environment variable in which a night lists the signatures of those failures, one on each line. Without
/// it, every wait is in full.
pub const KNOWN_FAILURES_VARIABLE: &str = "ORDEAL_KNOWN_FAILURES";
/// The shorter wait is the longest of this time, so many failovers and so many starts.
const WAIT_MIN: Duration = Duration::from_secs(6);
const WAIT_FAILOVERS: u32 = 5;
const WAIT_STARTS: u32 = 2;

impl Check<'_> {
    /// Ends the run if it has stalled for the shorter wait, and a known failure explains that.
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
        let session = &self.run.session;
        let own_failure = session.first_signature(Cause::Cluster);
        let Some(signature) = self.known_signature(&known, missing, limit).or(own_failure) else {
            return false;
        };
        self.run.coverage.locked().known_failure = Some(signature);
        let text = "the wait for recovery was cut short, because the night has already seen this failure";
        session.report(Problem::new(ProblemKind::Undecided, text));
        session.stop.set();
        if self.survey.takes_writes {
            // The other nodes still get their final reads.
            for &node in missing.keys() {
                self.cluster.mark_lost(node);
            }
        } else {
            self.state.is_down = true;
        }
        true
    }

    /// Returns a line of `known`, if a report after `limit` would have only failures that are listed there.
    fn known_signature(
        &self,
        known: &str,
        missing: &BTreeMap<NodeId, Ability>,
        limit: Duration,
    ) -> Option<String> {
        let reasons = if self.survey.takes_writes {
            missing.iter().map(|(&node, &ability)| self.describe_stuck_node(node, ability, limit)).collect()
        } else {
            vec![describe_outage(missing, limit)]
        };
        let mut signature = None;
        for reason in reasons {
            let problem = Problem::new(ProblemKind::NotRecovered, reason);
            signature = Some(known.lines().find(|line| problem.has_signature(line))?);
        }
        signature.map(str::to_owned)
    }
}
