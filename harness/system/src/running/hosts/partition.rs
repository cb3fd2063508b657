//! Decides which hosts need new rules for a cut, and when that cut is verified. It has no I/O.
//!
//! Rules prove nothing by themselves, because an address or a port may be wrong. A dropped packet proves both for its two
//! nodes. A link between nodes that are proven needs no further packet, which an idle link may never carry.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_client::wire::NodeId;
use ordeal_lab::Link;

#[derive(Debug, Default)]
pub(super) struct Partition {
    links: BTreeSet<Link>,
    proven: BTreeSet<NodeId>,
}

impl Partition {
    pub(super) fn links(&self) -> &BTreeSet<Link> {
        &self.links
    }

    /// Makes these the cut links. Returns each node whose rules change, with the nodes that it no longer hears.
    pub(super) fn change(&mut self, links: &BTreeSet<Link>) -> BTreeMap<NodeId, BTreeSet<NodeId>> {
        let mut changes = BTreeMap::new();
        for changed in self.links.symmetric_difference(links) {
            let senders = links.iter().filter(|link| link.to == changed.to).map(|link| link.from);
            changes.insert(changed.to, senders.collect());
        }
        self.links.clone_from(links);
        changes
    }

    /// Takes the packets that were dropped on some links, and returns their sum.
    pub(super) fn note_drops(&mut self, drops: &BTreeMap<Link, u64>) -> u64 {
        for (link, _) in drops.iter().filter(|(_, packets)| **packets > 0) {
            self.proven.extend([link.from, link.to]);
        }
        drops.values().sum()
    }

    pub(super) fn are_proven(&self, links: &BTreeSet<Link>) -> bool {
        links.iter().all(|link| self.proven.contains(&link.from) && self.proven.contains(&link.to))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn links(pairs: &[(u32, u32)]) -> BTreeSet<Link> {
        pairs.iter().map(|&(from, to)| Link { from: NodeId(from), to: NodeId(to) }).collect()
    }

    #[test]
    fn only_the_receivers_of_changed_links_get_new_rules() {
        let mut partition = Partition::default();
        let mut change = |pairs| format!("{:?}", partition.change(&links(pairs)));
        assert_eq!(change(&[(1, 2), (2, 1)]), "{n1: {n2}, n2: {n1}}");
        assert_eq!(change(&[(1, 2), (2, 1), (3, 1)]), "{n1: {n2, n3}}");
        assert_eq!(change(&[]), "{n1: {}, n2: {}}");
        assert_eq!(change(&[]), "{}");
    }

    #[test]
    fn a_dropped_packet_proves_its_two_nodes_and_no_other() {
        let mut partition = Partition::default();
        let drops = links(&[(1, 2), (1, 3)]).into_iter().zip([4, 0]).collect();
        assert_eq!(partition.note_drops(&drops), 4);
        assert!(partition.are_proven(&links(&[(2, 1)])));
        assert!(!partition.are_proven(&links(&[(2, 1), (1, 3)])));
    }
}
