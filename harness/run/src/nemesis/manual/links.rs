//! Describes any set of links by the few network faults that hit exactly those.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_client::wire::NodeId;
use ordeal_lab::{Impairment, Link, all_links};
use ordeal_plan::{Fault, Victims, Ways};

/// The links from each sender to each receiver.
#[derive(PartialEq)]
struct Direction {
    senders: Vec<NodeId>,
    receivers: Vec<NodeId>,
}

/// Returns the cuts of these links. Two opposite directions become one cut.
pub(super) fn as_cuts(links: &BTreeSet<Link>) -> Vec<Fault> {
    let directions = directions(links);
    let mut cuts = Vec::new();
    for Direction { senders, receivers } in &directions {
        let is_mutual =
            directions.contains(&Direction { senders: receivers.clone(), receivers: senders.clone() });
        if is_mutual && senders > receivers {
            continue;
        }
        let ways = if is_mutual { Ways::Both } else { Ways::Out };
        cuts.push(Fault::cut(Victims::Nodes(senders.clone()), ways, receivers.clone()));
    }
    cuts
}

pub(super) fn as_packet_faults(links: &BTreeSet<Link>, impairment: Impairment, seed: u64) -> Vec<Fault> {
    let mut faults = Vec::new();
    for Direction { senders, receivers } in directions(links) {
        faults.push(Fault::packets_to(Victims::Nodes(senders), receivers, impairment, seed));
    }
    faults
}

/// Groups the senders that have the same receivers.
fn directions(links: &BTreeSet<Link>) -> Vec<Direction> {
    let mut receivers_of: BTreeMap<NodeId, Vec<NodeId>> = BTreeMap::new();
    for link in links {
        receivers_of.entry(link.from).or_default().push(link.to);
    }
    // No node has a link to itself, so all links among some nodes are one direction.
    let nodes: Vec<NodeId> = receivers_of.keys().copied().collect();
    if nodes.len() > 2 && *links == all_links(&nodes) {
        return vec![Direction { senders: nodes.clone(), receivers: nodes }];
    }
    let mut senders_to: BTreeMap<Vec<NodeId>, Vec<NodeId>> = BTreeMap::new();
    for (sender, receivers) in receivers_of {
        senders_to.entry(receivers).or_default().push(sender);
    }
    senders_to.into_iter().map(|(receivers, senders)| Direction { senders, receivers }).collect()
}
