//! The flaws of a healed cluster in which each node works: more leaders than before, a kind of operation that no
//! longer succeeds anywhere, or nodes that disagree on the members.
//!
//! All are normal for a while after a fault, so they count only if they outlast the time for recovery.

use std::time::Instant;

use ordeal_base::text::printable;
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_history::display::moment;
use ordeal_results::artifacts::Warning;

use super::Check;
use crate::monitor::leaders::Excess;

/// One late or partial answer can look like a leader that has stepped down. So many polls in a row must find no extra
/// leader at the end of a run, and more once one has.
const CLEAN_POLLS: u32 = 3;
const CLEAN_POLLS_AFTER_EXCESS: u32 = 10;

#[derive(Clone, Default)]
pub(super) struct Flaw {
    /// Its description, in the present tense.
    pub(super) text: String,
    /// The same without what varies between runs.
    pub(super) symptom: String,
    /// The last error of the system, if any.
    pub(super) error: String,
    pub(super) node: Option<NodeId>,
    /// A hint about the system file, if the flaw may be the system's design.
    pub(super) doubt: Option<&'static str>,
}

impl Check<'_> {
    /// Looks for flaws. Some would follow from a node that does not work, so they count only if `nodes_work`.
    pub(super) fn find_flaws(&mut self, nodes: &[NodeId], nodes_work: bool) -> Vec<Flaw> {
        if self.state.has_flaw || !self.survey.takes_writes {
            return Vec::new();
        }
        let mut flaws = Vec::from_iter(self.extra_leaders(nodes));
        if flaws.is_empty() && nodes_work && self.cluster.supervisor().lost().is_empty() {
            flaws.extend(self.failing_kind().or_else(|| self.disputed_member(nodes)));
        }
        flaws
    }

    /// Returns whether the end of a run has begun to poll the leaders, and has not done so often enough.
    pub(super) fn awaits_leader_polls(&self) -> bool {
        let is_due = self.clients.is_none() && self.cluster.system().capabilities().reports_leader;
        is_due && (1..CLEAN_POLLS).contains(&self.polls_without_excess)
    }

    fn extra_leaders(&mut self, nodes: &[NodeId]) -> Option<Flaw> {
        let session = &self.run.session;
        let mut excesses = match self.first_fault() {
            Some(first) => self.run.monitor.leader_excesses(nodes, session.ns_of(first), session.now_ns()),
            None => Vec::new(),
        };
        // A leader that has stepped down may not answer at all. Only the end of a run has time to wait out its claim.
        if self.clients.is_some() {
            excesses.retain(|excess| excess.confirmed_ns >= session.ns_of(self.since));
        }
        if let Some(excess) = excesses.pop() {
            self.last_excess = Some(self.describe_leaders(&excess));
            self.polls_without_excess = 0;
        } else {
            self.polls_without_excess += 1;
        }
        let needed = if self.clients.is_some() { CLEAN_POLLS } else { CLEAN_POLLS_AFTER_EXCESS };
        if self.polls_without_excess >= needed {
            self.last_excess = None;
        }
        self.last_excess.clone()
    }

    fn describe_leaders(&self, excess: &Excess) -> Flaw {
        let Excess { group, leaders, since_ns, count_before, .. } = excess;
        let has_groups = self.run.spec.settings().groups > 1 || *group == 0;
        let text = format!(
            "there are {} leaders{} since {} ({}), but there were {count_before} before the faults",
            leaders.len(),
            if has_groups { format!(" of g{group}") } else { String::new() },
            moment(*since_ns),
            Warning::list(leaders),
        );
        let symptom = "more leaders than before the faults".to_owned();
        Flaw { text, symptom, node: leaders.last().copied(), ..Flaw::default() }
    }

    /// A user's workload may run out of operations that can succeed. A command declares its failed requests.
    fn failing_kind(&self) -> Option<Flaw> {
        if self.run.workloads[0].builtin().is_none() && !self.cluster.system().capabilities().runs_commands {
            return None;
        }
        let mut workloads = self.clients.iter().chain(&self.companions);
        let failing = workloads
            .find_map(|clients| clients.progress.locked().failing_kind(self.since, Instant::now()))?;
        let symptom = printable(&format!("`{}` no longer succeeds", failing.name));
        let text = format!("{symptom} ({} attempts in a row)", failing.misses);
        Some(Flaw { text, symptom, error: failing.last_error, ..Flaw::default() })
    }

    fn disputed_member(&self, nodes: &[NodeId]) -> Option<Flaw> {
        let node = self.cluster.system().disputed_member(nodes)?;
        Some(Flaw {
            text: format!("the nodes disagree on whether {node} is a member"),
            symptom: "the nodes disagree on the members".to_owned(),
            node: Some(node),
            ..Flaw::default()
        })
    }
}
