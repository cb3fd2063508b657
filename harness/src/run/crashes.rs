//! Nodes that ended uninvited, as they are told: once each, with their last words.

use super::interrupt::Interrupt;
use crate::artifacts::Event;
use crate::cluster::{Cluster, NodeState};
use crate::exit::Cause;

/// Those that are not among the causes yet: what to say of each, and what to keep of it.
///
/// They count after an interruption, too: a terminal sends Ctrl-C to none of the nodes, which have process groups of their own. But
/// `systemctl stop`, or a CI that gives up, tells all processes to end: a node that does so in order has not crashed.
pub(crate) fn untold(
    cluster: &Cluster,
    interrupt: &Interrupt,
    causes: &[(Cause, String)],
    at_ns: u64,
) -> Vec<(String, Event)> {
    let crashes = if interrupt.asked() { cluster.crashed_in_disorder() } else { cluster.crashed() };
    let told = crashes.into_iter().filter_map(|(node, how)| {
        let what = format!("{node} ended uninvited: {how}");
        if causes.iter().any(|(_, known)| known.starts_with(&what)) {
            return None;
        }
        let last_words = match cluster.state(node) {
            NodeState::Crashed { last_words, .. } => last_words,
            NodeState::Down | NodeState::Up { .. } | NodeState::Paused { .. } => Vec::new(),
        };
        let said = last_words.last().map(|line| format!(" (last words: {line})")).unwrap_or_default();
        Some((format!("{what}{said}"), Event::Crashed { at_ns, node, how, last_words }))
    });
    told.collect()
}
