//! Looks up the host names of unreachable peers again, on a thread of its own because DNS can take seconds.
//!
//! A container's name vanishes with the container, and may come back with another address.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};
use std::time::{Duration, Instant};

use ordeal_client::wire::NodeId;
use ordeal_client::wire::address::resolve;

/// The pause between two rounds of lookups.
const INTERVAL: Duration = Duration::from_secs(1);

/// The event loop's handle. The thread ends when it is dropped.
#[derive(Debug)]
pub(super) struct Resolver {
    peers: Vec<NodeId>,
    requests: SyncSender<Vec<NodeId>>,
    found: Receiver<(NodeId, SocketAddr)>,
    next_round: Instant,
}

impl Resolver {
    /// Starts the thread for these peers, each with its `HOST:PORT`.
    pub(super) fn start(names: BTreeMap<NodeId, String>) -> io::Result<Resolver> {
        let peers = names.keys().copied().collect();
        let (requests, rounds) = sync_channel::<Vec<NodeId>>(0);
        let (results, found) = channel();
        std::thread::Builder::new().name("resolver".to_owned()).spawn(move || {
            for peer in rounds.iter().flatten() {
                if let Ok(address) = resolve(&names[&peer]) {
                    let _stopping = results.send((peer, address));
                }
            }
        })?;
        Ok(Resolver { peers, requests, found, next_round: Instant::now() })
    }

    /// Starts a round if one is due, and returns an address that has been found.
    pub(super) fn poll(
        &mut self,
        now: Instant,
        is_unreachable: impl Fn(NodeId) -> bool,
    ) -> Option<(NodeId, SocketAddr)> {
        if now >= self.next_round {
            self.next_round = now + INTERVAL;
            let peers = self.peers.iter().copied().filter(|&peer| is_unreachable(peer));
            let _still_busy = self.requests.try_send(peers.collect());
        }
        self.found.try_recv().ok()
    }
}
