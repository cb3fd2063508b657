//! Logs each group's leader changes, the first thing to check after a latency spike.

use std::collections::BTreeMap;

use ordeal_client::wire::{GroupId, NodeId};
use tracing::info;

use crate::engine::Engine;
use crate::raft::Term;

/// The last logged term and leader of each group.
#[derive(Debug, Default)]
pub(super) struct Leaders(BTreeMap<GroupId, (Term, Option<NodeId>)>);

impl Leaders {
    /// Logs the changes since the last call.
    pub(super) fn log(&mut self, engine: &Engine) {
        for (group, term, leader) in engine.leaders() {
            let logged = self.0.entry(group).or_default();
            match leader {
                Some(leader) if *logged != (term, Some(leader)) => {
                    info!(%group, term, %leader, "has a leader");
                }
                None if logged.1.is_some() => info!(%group, term, "has lost contact with its leader"),
                Some(_) | None => continue,
            }
            *logged = (term, leader);
        }
    }
}
