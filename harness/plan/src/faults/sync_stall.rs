//! `sync-stall n2`: makes a node's syncs hang.

use std::time::Duration;

use ordeal_cluster::observe::Release;
use ordeal_cluster::until;

use crate::definition::{Definition, Draw, KindEpisode, Syntax};
use crate::injectable::{Injectable, Injected, Site};
use crate::{Fault, FaultKind, SyntaxError, Victims, Words};

pub(super) static DEFINITION: Definition = Definition {
    syntax: &[Syntax { keyword: "sync-stall", read }],
    episode: Some(KindEpisode::new(draw)),
    ..Definition::NONE
};

/// A node under load syncs within this time, even if it does so only once a second.
const NEXT_SYNC_TIME_MAX: Duration = Duration::from_secs(2);

struct Stall;

impl Injectable for Stall {
    fn text(&self, victims: &Victims) -> String {
        format!("sync-stall {victims}")
    }

    fn inject(&self, site: &Site<'_>) -> anyhow::Result<Injected> {
        let cluster = site.cluster()?;
        for &node in site.nodes() {
            cluster.disks().hold_sync(node, Some(1));
            // A trigger may hold the node at a call until the fault is in place. That call now runs into the stall.
            cluster.hub().release(node, Release::Proceed);
        }
        // A local cluster has no workload, so its next sync comes only with the user's next write.
        if cluster.completed().get().is_none() {
            return Ok(Injected::Verified("the next sync will hang".to_owned()));
        }
        let waiting = || site.nodes().iter().find(|node| cluster.disks().holds_sync(**node));
        Ok(match until(NEXT_SYNC_TIME_MAX, waiting, Option::is_some) {
            (Some(node), _) => Injected::Verified(format!("{node} waits for a sync")),
            (None, _) => Injected::Skipped("no node made a sync".to_owned()),
        })
    }

    fn heal(&self, site: &Site<'_>) -> anyhow::Result<String> {
        for &node in site.nodes() {
            site.cluster()?.disks().hold_sync(node, None);
        }
        Ok("the syncs are released".to_owned())
    }
}

fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    Ok(Fault::new(FaultKind::SyncStall, Victims::read(words)?, Stall))
}

fn draw(choices: &mut Draw<'_>) -> Fault {
    Fault::new(FaultKind::SyncStall, choices.one_node(), Stall)
}
