//! Follows which nodes claim to lead, and finds the groups that have more leaders than before the faults.
//!
//! A sharded system has several leaders by design, so only a rise in their number is suspect.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_client::wire::NodeId;
use ordeal_system::GroupView;

/// Two claims that were last repeated within this time count as simultaneous.
const OVERLAP_NS: u64 = 1_500_000_000;
/// A node that has stepped down may no longer answer at all. But the probes of a busy machine time out too, so only a
/// silence this long withdraws a claim.
const SILENCE_NS: u64 = 10_000_000_000;

#[derive(Default)]
pub(super) struct Leaders {
    /// By group and node, according to the last status of that node.
    claims: BTreeMap<(u32, NodeId), Claim>,
    /// Each time that a group had more leaders than ever before.
    peaks: Vec<Peak>,
}

/// A group with more leaders than it had before the faults.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Excess {
    pub(crate) group: u32,
    pub(crate) leaders: Vec<NodeId>,
    /// When the last of them began to lead.
    pub(crate) since_ns: u64,
    pub(crate) count_before: usize,
    /// The last time since which more than that many have repeated their claim.
    pub(crate) confirmed_ns: u64,
}

struct Claim {
    term: u64,
    since_ns: u64,
    confirmed_ns: u64,
}

struct Peak {
    group: u32,
    at_ns: u64,
    count: usize,
    /// When a leader stepped down, if that was soon enough to show that the peak was only a handover.
    withdrawn_ns: Option<u64>,
}

impl Leaders {
    /// Notes the status of a replica, and returns whether it leads in a term in which it did not before.
    pub(super) fn note(&mut self, node: NodeId, replica: &GroupView, now_ns: u64) -> bool {
        let GroupView { group, term, leads, .. } = *replica;
        let old = self.claims.remove(&(group, node));
        if !leads {
            if old.is_some() {
                self.withdraw_recent_peak(group, now_ns);
            }
            return false;
        }
        let old = old.filter(|old| old.term == term);
        let since_ns = old.as_ref().map_or(now_ns, |old| old.since_ns);
        self.claims.insert((group, node), Claim { term, since_ns, confirmed_ns: now_ns });
        let count = self.claims_since(group, now_ns.saturating_sub(OVERLAP_NS)).count();
        if count > self.most_before(group, u64::MAX) {
            self.peaks.push(Peak { group, at_ns: now_ns, count, withdrawn_ns: None });
        }
        old.is_none()
    }

    /// Returns the groups in which more of `nodes` lead now than at any time before the first fault.
    pub(super) fn excesses(&self, nodes: &[NodeId], first_fault_ns: u64, now_ns: u64) -> Vec<Excess> {
        let mut excesses = Vec::new();
        for group in BTreeSet::from_iter(self.claims.keys().map(|(group, _)| *group)) {
            // The first election may have come after the first fault.
            let count_before = self.most_before(group, first_fault_ns).max(1);
            let mut claims = Vec::from_iter(self.claims_since(group, now_ns.saturating_sub(SILENCE_NS)));
            claims.retain(|(node, _)| nodes.contains(node));
            let mut confirmations = Vec::from_iter(claims.iter().map(|(_, claim)| claim.confirmed_ns));
            confirmations.sort_unstable();
            if let Some(&confirmed_ns) = confirmations.iter().rev().nth(count_before) {
                let leaders = claims.iter().map(|(node, _)| *node).collect();
                let since_ns = claims.iter().map(|(_, claim)| claim.since_ns).max().unwrap_or(0);
                excesses.push(Excess { group, leaders, since_ns, count_before, confirmed_ns });
            }
        }
        excesses
    }

    pub(super) fn has_new_claim(&self, since_ns: u64) -> bool {
        self.claims.values().any(|claim| claim.since_ns >= since_ns)
    }

    fn claims_since(&self, group: u32, since_ns: u64) -> impl Iterator<Item = (NodeId, &Claim)> {
        let claims = self.claims.range((group, NodeId(0))..=(group, NodeId(u32::MAX)));
        let alive = claims.filter(move |(_, claim)| claim.confirmed_ns >= since_ns);
        alive.map(|((_, node), claim)| (*node, claim))
    }

    /// In a handover, the new leader may answer before the old one has withdrawn its claim.
    fn withdraw_recent_peak(&mut self, group: u32, now_ns: u64) {
        let latest = self.peaks.iter_mut().rfind(|peak| peak.group == group && peak.withdrawn_ns.is_none());
        if let Some(peak) = latest
            && now_ns.saturating_sub(peak.at_ns) <= OVERLAP_NS
        {
            peak.withdrawn_ns = Some(now_ns);
        }
    }

    /// A leader that steps down after `until_ns` withdraws nothing, since a fault may have deposed it.
    fn most_before(&self, group: u32, until_ns: u64) -> usize {
        let stands =
            |peak: &&Peak| peak.at_ns < until_ns && peak.withdrawn_ns.is_none_or(|at_ns| at_ns >= until_ns);
        let peaks = self.peaks.iter().filter(|peak| peak.group == group).filter(stands);
        peaks.map(|peak| peak.count).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_NS: u64 = 1_000_000_000;

    /// Each word is one poll, a second after the last: a node leads (L), follows (f) or is silent (-). The first fault
    /// comes after two polls.
    fn extra_leaders(polls: &str) -> Vec<u32> {
        let mut leaders = Leaders::default();
        let mut now_ns = 0;
        for poll in polls.split(' ') {
            now_ns += SECOND_NS;
            for (node, answer) in (1..).zip(poll.chars()).filter(|(_, answer)| *answer != '-') {
                let replica = GroupView { group: 1, leads: answer == 'L', ..GroupView::default() };
                leaders.note(NodeId(node), &replica, now_ns);
            }
        }
        let excesses = leaders.excesses(&[1, 2, 3].map(NodeId), 2 * SECOND_NS + 1, now_ns);
        excesses.iter().flat_map(|excess| &excess.leaders).map(|node| node.0).collect()
    }

    #[test]
    fn only_more_leaders_than_before_the_faults_are_an_excess() {
        let cases: [(&str, &str, &[u32]); 10] = [
            ("a split brain", "Lff Lff -Lf LLf LLf", &[1, 2]),
            ("a probe times out once", "Lff Lff LLf L-f", &[1, 2]),
            ("a handover", "Lff Lff -Lf LLf fLf", &[]),
            ("the old leader no longer answers", "Lff Lff -Lf -Lf -Lf -Lf -Lf -Lf -Lf -Lf -Lf -Lf -Lf", &[]),
            ("all probes time out for a while", "Lff Lff LLf --- --- --- ---", &[1, 2]),
            ("two shards, one elected late", "Lff LLf -LL fLL", &[]),
            ("a split brain in one of two shards", "LLf LLf -LL LLL", &[1, 2, 3]),
            ("a split brain after an earlier handover", "fLf Lff LLf LLf", &[1, 2]),
            ("a fault deposes the leader of a new shard", "Lff LLf Lff LLf", &[]),
            ("a late first election", "fff fff Lff", &[]),
        ];
        for (case, polls, expected) in cases {
            assert_eq!(extra_leaders(polls), expected, "{case}");
        }
    }
}
