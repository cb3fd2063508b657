//! Partition probes. They are datagrams between sockets that the harness owns in the nodes' namespaces, so a
//! link can be probed even if its nodes are paused or dead.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, UdpSocket};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use ordeal_client::wire::NodeId;

use super::probe_sockets::ProbeSockets;
use crate::{Link, SILENCE};

/// The interval between retransmissions. Several fit within [`SILENCE`].
const RESEND_INTERVAL: Duration = Duration::from_millis(20);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The harness's id in a probe. Its links are never cut.
const HARNESS: NodeId = NodeId(0);
/// The size of a probe: round, sender and receiver.
const PROBE_BYTES: usize = 16;

/// Probes links with one UDP socket per namespace.
#[derive(Debug)]
pub(crate) struct Prober {
    sockets: ProbeSockets,
}

impl Prober {
    /// Takes a socket in each node's namespace and opens one for the harness.
    pub(crate) fn new(harness: Ipv4Addr, mut sockets: BTreeMap<NodeId, UdpSocket>) -> anyhow::Result<Prober> {
        let own =
            UdpSocket::bind((harness, 0)).with_context(|| format!("bind a probe socket to {harness}"))?;
        sockets.insert(HARNESS, own);
        Ok(Prober { sockets: ProbeSockets::new(sockets)? })
    }

    /// Probes `links` concurrently and returns those on which a probe arrived. Ends when all but the `silent`
    /// links have answered and [`SILENCE`] has passed for those, or after `timeout`.
    ///
    /// As a control, the harness also probes each receiver over a link that is never cut. Otherwise silence
    /// would prove nothing.
    pub(crate) fn survey(
        &self,
        links: &BTreeSet<Link>,
        silent: &BTreeSet<Link>,
        timeout: Duration,
    ) -> anyhow::Result<BTreeSet<Link>> {
        let round = self.sockets.begin_round();
        let controls: BTreeSet<Link> = links.iter().map(|link| Link { from: HARNESS, to: link.to }).collect();
        let probed: BTreeSet<Link> = links.union(&controls).copied().collect();
        let awaited: BTreeSet<Link> = probed.difference(silent).copied().collect();
        let duration_min = if links.is_disjoint(silent) { Duration::ZERO } else { SILENCE.min(timeout) };
        let mut arrived = BTreeSet::new();
        let (start, mut sends) = (Instant::now(), 0u32);
        loop {
            if start.elapsed() >= RESEND_INTERVAL * sends {
                for link in probed.difference(&arrived) {
                    // A probe that the buffers refuse will be resent.
                    self.sockets.send(*link, &probe(*link, *round))?;
                }
                sends += 1;
            }
            // Reads the clock before the sockets, so that a probe that arrived in time counts even if this
            // thread was descheduled.
            let elapsed = start.elapsed();
            self.sockets.receive(&mut [0; PROBE_BYTES], |link, bytes| {
                if bytes == probe(link, *round) {
                    arrived.insert(link);
                }
            })?;
            let complete = awaited.is_subset(&arrived) && elapsed >= duration_min;
            if complete || elapsed >= timeout {
                break;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        if let Some(unreached) = controls.iter().find(|control| !arrived.contains(control)) {
            bail!("the harness's own probe did not reach {} within {timeout:?}", unreached.to);
        }
        Ok(arrived.intersection(links).copied().collect())
    }
}

fn probe(link: Link, round: u64) -> [u8; PROBE_BYTES] {
    let mut probe = [0; PROBE_BYTES];
    probe[..8].copy_from_slice(&round.to_le_bytes());
    probe[8..12].copy_from_slice(&link.from.0.to_le_bytes());
    probe[12..].copy_from_slice(&link.to.0.to_le_bytes());
    probe
}
