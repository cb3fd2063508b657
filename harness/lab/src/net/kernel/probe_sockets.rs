//! The UDP sockets that carry one kind of probe, one in each namespace.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Mutex, MutexGuard};

use anyhow::{Context, bail};
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;

use crate::Link;
use crate::net::nonblocking::try_io;

#[derive(Debug)]
pub(super) struct ProbeSockets {
    sockets: BTreeMap<NodeId, UdpSocket>,
    addresses: BTreeMap<NodeId, SocketAddr>,
    /// The current round. Late probes of earlier rounds are ignored.
    round: Mutex<u64>,
}

impl ProbeSockets {
    pub(super) fn new(sockets: BTreeMap<NodeId, UdpSocket>) -> io::Result<ProbeSockets> {
        let mut addresses = BTreeMap::new();
        for (&node, socket) in &sockets {
            socket.set_nonblocking(true)?;
            addresses.insert(node, socket.local_addr()?);
        }
        Ok(ProbeSockets { sockets, addresses, round: Mutex::new(0) })
    }

    /// Returns the number of a new round, which lasts until the guard is dropped.
    pub(super) fn begin_round(&self) -> MutexGuard<'_, u64> {
        let mut round = self.round.locked();
        *round += 1;
        round
    }

    /// Sends a probe. Returns `false` if the buffers are full, as they are under load.
    pub(super) fn send(&self, link: Link, probe: &[u8]) -> anyhow::Result<bool> {
        let (Some(socket), Some(to)) = (self.sockets.get(&link.from), self.addresses.get(&link.to)) else {
            bail!("no probe socket for {link}");
        };
        match socket.send_to(probe, to) {
            Ok(_) => Ok(true),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::OutOfMemory) => Ok(false),
            Err(error) => Err(error).with_context(|| format!("send a probe over {link}")),
        }
    }

    /// Passes each datagram that has arrived from one of the sockets to `visit`, with its link.
    pub(super) fn receive(
        &self,
        buffer: &mut [u8],
        mut visit: impl FnMut(Link, &[u8]),
    ) -> anyhow::Result<()> {
        for (&to, socket) in &self.sockets {
            let context = || format!("receive probes at {to}");
            while let Some((length, source)) = try_io(|| socket.recv_from(buffer)).with_context(context)? {
                if let Some((&from, _)) = self.addresses.iter().find(|(_, address)| **address == source) {
                    visit(Link { from, to }, &buffer[..length]);
                }
            }
        }
        Ok(())
    }
}
