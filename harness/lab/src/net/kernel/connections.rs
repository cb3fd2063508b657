//! Reports TCP connections between nodes as they open and close. The kernel passes on only the segments that have
//! SYN, FIN or RST set, so the traffic itself costs almost nothing.

use std::collections::HashMap;
use std::io::Read;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Context;
use ordeal_client::wire::NodeId;
use socket2::{Domain, Protocol, SockFilter, Socket, Type};

use super::listeners::{End, Listeners};
use super::node_at;

const ETH_P_ALL: u16 = 3;
const FIN: u8 = 0x01;
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;
/// Enough for an IPv4 header with options and the start of a TCP header.
const SNAP_BYTES: u16 = 80;
const CONNECTIONS_MAX: usize = 8_192;
/// How often the thread checks whether to stop.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A connection has opened or closed.
#[derive(Debug, PartialEq, Eq)]
pub struct Transition {
    /// The node that connected, or that closed first.
    pub node: NodeId,
    /// The port that accepted the connection.
    pub port: u16,
    pub is_open: bool,
}

/// The thread that watches, which stops on drop.
pub struct ConnectionWatch {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Clone, Copy)]
enum ConnectionState {
    Connecting,
    Open { port: u16 },
    Closed,
}

#[derive(Default)]
struct Connections {
    /// By the two ends. Each segment is seen on both sides of the bridge.
    states: HashMap<[End; 2], ConnectionState>,
    listeners: Listeners,
}

impl ConnectionWatch {
    /// Must be called in the bridge's namespace. `listeners` name the connections that are already open.
    pub fn start(
        listeners: Listeners,
        report: impl Fn(Transition) + Send + 'static,
    ) -> anyhow::Result<ConnectionWatch> {
        let protocol = Protocol::from(i32::from(ETH_P_ALL.to_be()));
        let socket =
            Socket::new(Domain::PACKET, Type::DGRAM, Some(protocol)).context("open a packet socket")?;
        // Classic BPF, on the packet from its IP header on.
        socket.attach_filter(&[
            SockFilter::new(0x30, 0, 0, 9),                          // load the protocol
            SockFilter::new(0x15, 0, 4, 6),                          // unless it is TCP, drop
            SockFilter::new(0xb1, 0, 0, 0),                          // x = the length of the IP header
            SockFilter::new(0x50, 0, 0, 13),                         // load the TCP flags
            SockFilter::new(0x45, 0, 1, u32::from(FIN | SYN | RST)), // unless one is set, drop
            SockFilter::new(0x06, 0, 0, SNAP_BYTES.into()),
            SockFilter::new(0x06, 0, 0, 0),
        ])?;
        socket.set_read_timeout(Some(POLL_INTERVAL))?;
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = std::thread::Builder::new().name("connections".to_owned()).spawn(move || {
            let mut connections = Connections { states: HashMap::new(), listeners };
            let mut packet = [0; SNAP_BYTES as usize];
            while !stopped.load(Ordering::Relaxed) {
                let length = (&socket).read(&mut packet).unwrap_or(0);
                connections.observe(&packet[..length]).into_iter().for_each(&report);
            }
        })?;
        Ok(ConnectionWatch { stop, thread: Some(thread) })
    }
}

impl Drop for ConnectionWatch {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

impl Connections {
    fn observe(&mut self, packet: &[u8]) -> Option<Transition> {
        let header: &[u8; 20] =
            packet.first_chunk().filter(|header: &&[u8; 20]| header[0] >> 4 == 4 && header[9] == 6)?;
        let tcp: &[u8; 14] = packet.get(usize::from(header[0] & 0xf) * 4..)?.first_chunk()?;
        let end = |address: usize, port: usize| {
            let node = node_at(Ipv4Addr::from(*header[address..].first_chunk::<4>()?))?;
            Some((node, u16::from_be_bytes([tcp[port], tcp[port + 1]])))
        };
        let (from, to, flags) = (end(12, 0)?, end(16, 2)?, tcp[13]);
        if self.states.len() >= CONNECTIONS_MAX {
            self.states.clear();
        }
        let ends = [from.min(to), from.max(to)];
        if flags & (SYN | ACK) == SYN | ACK {
            self.listeners.insert(from);
        }
        let port = self.listeners.port_of(from, to);
        let state = self.states.entry(ends).or_insert(ConnectionState::Open { port });
        let (next, transition) = match (*state, flags & (SYN | ACK), flags & (FIN | RST) != 0) {
            (_, SYN, _) => (ConnectionState::Connecting, None),
            (ConnectionState::Connecting, _, false) if flags & SYN != 0 => (
                ConnectionState::Open { port: from.1 },
                Some(Transition { node: to.0, port: from.1, is_open: true }),
            ),
            (ConnectionState::Open { port }, _, true) => {
                (ConnectionState::Closed, Some(Transition { node: from.0, port, is_open: false }))
            }
            (state, ..) => (state, None),
        };
        *state = next;
        transition
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_opens_and_closes_once_and_a_refused_one_never() {
        let mut connections = Connections::default();
        connections.listeners.insert((NodeId(2), 61_616));
        let mut observe = |from: (u8, u16), to: (u8, u16), flags: u8| {
            let mut packet = vec![0x45, 0, 0, 0, 0, 0, 0, 0, 0, 6, 0, 0, 10, 77, 0, from.0, 10, 77, 0, to.0];
            packet.extend([from.1.to_be_bytes(), to.1.to_be_bytes()].concat());
            packet.extend([0; 9].into_iter().chain([flags]));
            let (first, copy) = (connections.observe(&packet), connections.observe(&packet));
            assert_eq!(copy, None);
            first.map(|it| (it.node.0, it.port, it.is_open))
        };
        let (client, server, harness) = ((1, 40_000), (2, 2_380), (254, 40_000));
        assert_eq!([observe(client, server, SYN), observe(server, client, RST | ACK)], [None, None]);
        assert_eq!(
            [observe(client, server, SYN), observe(server, client, SYN | ACK)],
            [None, Some((1, 2_380, true))]
        );
        assert_eq!(
            [observe(server, client, FIN | ACK), observe(client, server, RST)],
            [Some((2, 2_380, false)), None]
        );
        assert_eq!([observe(harness, server, SYN), observe(server, harness, SYN | ACK)], [None, None]);
        assert_eq!(observe(client, (2, 61_616), FIN | ACK), Some((1, 61_616, false)), "it was open before");
    }
}
