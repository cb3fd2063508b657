//! Requires that a system which fails over serves while only a minority is [away](super::absence).
//!
//! The end of a fault would hide a failover that never completes. So if some keys get no service when the fault is due to
//! end, it is held until they do, or until the time for recovery is up. A fault that is too short for a failover ends on
//! time, because it is meant to strike during one.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Cluster, NodeState};
use ordeal_results::artifacts::Warning;
use ordeal_system::Copies;
use ordeal_workload::progress::StarvedKey;
use ordeal_workload::{Demand, Observers};

use super::absence::{Absence, Situation};
use super::flaws::Flaw;
use super::{Check, supervise};
use crate::state::RunState;

/// A fault is held only if it has lasted so many failovers, or this time while none is known.
const OVERDUE_FAILOVERS: u32 = 2;
const OVERDUE_TIME_DEFAULT: Duration = Duration::from_secs(1);
const DOUBT: &str = "if that is by design, declare `fails_over = false`, and otherwise `fails_over = true`";

/// Holds the faults of a run.
pub(crate) struct Failovers<'a> {
    pub run: &'a RunState<'a>,
    pub cluster: &'a Cluster,
    pub clients: &'a Observers,
}

/// A fault that is being held.
struct Hold {
    absence: Absence,
    since: Instant,
    /// The processes of the other nodes. If one ends, more than a minority has been away.
    present: BTreeMap<NodeId, NodeState>,
    starved: Vec<StarvedKey>,
}

impl Failovers<'_> {
    /// Waits, before a fault ends, for the service that the cluster owes.
    pub(crate) fn await_service(&self) {
        let Self { run, cluster, clients } = *self;
        let Some(hold) = self.hold() else { return };
        let give_up = || run.session.stop.is_set() || !run.monitor.violations().is_empty();
        let mut check = Check::begin(run, cluster, Some(clients), &give_up);
        if check.state.has_flaw || check.state.is_down || check.state.doubts_failover {
            return;
        }
        clients.progress.locked().watch(&Vec::from_iter(hold.present.keys().copied()), Instant::now());
        let demand = clients.demand_writes(Some(Demand::All));
        check.survey.takes_writes = true;
        check.wait(|check| {
            supervise(&run.session, cluster, false);
            check.flaws = Vec::from_iter(self.lack(&hold));
            (Vec::new(), BTreeMap::new())
        });
        clients.demand_writes(demand);
    }

    /// Returns the hold, if the active faults need one.
    fn hold(&self) -> Option<Hold> {
        let Self { run, cluster, clients } = *self;
        let capabilities = cluster.system().capabilities();
        // Only of a built-in workload is it known that its writes can succeed.
        if !capabilities.recovers || run.workloads[0].builtin().is_none() || run.session.stop.is_set() {
            return None;
        }
        let origin = run.session.origin;
        let progress = clients.progress.locked();
        let absence = Situation {
            faults: &run.session.events.verified.locked(),
            roles: cluster.roles(),
            has_majority_copies: capabilities.durable_copies == Some(Copies::Majority),
            recovered_ns: *run.recovery.recovered_ns.locked(),
            last_answer_ns: &|node| progress.last_answer(node).map(|sent| run.session.ns_of(sent)),
        }
        .absence()?;
        let since = origin + Duration::from_nanos(absence.since_ns);
        if since.elapsed() < self.overdue_time() || !progress.has_written(None, origin) {
            return None;
        }
        let mut asked = cluster.serving_nodes();
        asked.retain(|node| !absence.away.contains(node));
        let starved = progress.starved_keys(&asked, since, Instant::now());
        let has_outage = !progress.has_written(None, since) && clients.has_unanswered_write();
        drop(progress);
        let mut present = BTreeMap::new();
        for &node in cluster.nodes().iter().filter(|node| !absence.away.contains(node)) {
            let state @ NodeState::Up { .. } = cluster.processes().state(node) else { return None };
            present.insert(node, state);
        }
        let is_owed = cluster.supervisor().lost().is_empty() && (has_outage || !starved.is_empty());
        if is_owed && self.are_all_members() {
            return Some(Hold { absence, since, present, starved });
        }
        None
    }

    fn overdue_time(&self) -> Duration {
        let measured = self.run.coverage.locked().failover_ms.map(Duration::from_millis);
        match self.run.spec.options.real_failover().or(measured) {
            Some(failover) => OVERDUE_FAILOVERS * failover,
            None => OVERDUE_TIME_DEFAULT,
        }
    }

    /// Returns whether no status tells of a membership in which the absent nodes could be more than a minority.
    fn are_all_members(&self) -> bool {
        if !self.cluster.supervisor().retired().is_empty() {
            return false;
        }
        for view in self.cluster.membership().views().values() {
            let nodes = &self.cluster.role_of(view.node).nodes;
            for group in &view.groups {
                let lacks_voter =
                    !group.voters.is_empty() && nodes.iter().any(|node| !group.voters.contains(node));
                if group.changing || lacks_voter {
                    return false;
                }
            }
        }
        true
    }

    /// Describes the service that is still missing.
    fn lack(&self, hold: &Hold) -> Option<Flaw> {
        if hold.present.iter().any(|(&node, state)| self.cluster.processes().state(node) != *state) {
            return None;
        }
        let progress = self.clients.progress.locked();
        let starving = hold.starved.iter().find_map(|key| progress.starvation(key, Instant::now()));
        let (subject, symptom, error) = match starving {
            _ if !progress.has_written(None, hold.since) => {
                ("the cluster takes no writes".to_owned(), "no writes", String::new())
            }
            Some(key) => {
                (format!("key {} gets no service", key.name), "no service for some keys", key.last_error)
            }
            None => return None,
        };
        drop(progress);
        let verb = if hold.absence.away.len() == 1 { "is" } else { "are" };
        Some(Flaw {
            text: format!("{subject} while only {} {verb} away", Warning::list(&hold.absence.away)),
            symptom: format!("{symptom} while only a minority is away"),
            error,
            node: None,
            doubt: if self.is_known_to_fail_over(hold) { None } else { Some(DOUBT) },
        })
    }

    fn is_known_to_fail_over(&self, hold: &Hold) -> bool {
        self.cluster.system().capabilities().declares_failover
            || self.run.monitor.has_new_leader(hold.absence.since_ns)
            || self.run.coverage.locked().failover_ms.is_some()
    }
}
