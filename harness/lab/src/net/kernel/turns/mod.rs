//! Crash points for the network: moments in a conversation between two nodes, at which its bytes can be held.
//!
//! Seen from outside, a catch-up or an election is a short conversation. A *turn* is what one node sends to another
//! until that one answers or the sender pauses. The turns between two nodes on one port are numbered from their latest
//! connection, or from the start of the watch. Data that fills whole TCP segments is also a *bulk* turn, whatever its
//! number, because a snapshot may follow any amount of small talk. Only TCP headers are read, so this needs no
//! knowledge of the protocol and works under TLS.
//!
//! When a turn begins, its points are offered to a [`TurnWatcher`]. If that claims one, a `gate` lets the bytes before
//! the point pass, and holds the rest until a fault is in place.

mod gate;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ordeal_client::wire::NodeId;

use self::gate::Gate;
pub(super) use self::gate::Output;
use super::listeners::Listeners;
use crate::Link;
use crate::net::impairment::datagram::{self, TcpHeader};

/// Stands for the number of a bulk turn.
pub const BULK: &str = "bulk";
/// Later turns are the steady state, in which any moment is like another.
const TURNS_MAX: u32 = 10;
/// A silence of this length ends a turn.
const PAUSE: Duration = Duration::from_millis(50);
/// The payload of a segment that fills the links' MTU of 1,500 bytes, with any TCP options.
const FULL_SEGMENT_BYTES: u32 = 1_420;
/// The number of flows at which all are forgotten. Few are still open by then.
const FLOWS_MAX: usize = 8_192;

/// Decides where bytes are held. It is called on the thread that forwards the packets, so it must not block.
pub trait TurnWatcher: Send + Sync {
    /// Returns a claim if the bytes are to be held at this point, which is still to come.
    fn offer(&self, point: TurnPoint) -> Option<Box<dyn Claim>>;
}

/// The watcher's side of a point at which bytes are held.
pub trait Claim: Send {
    /// Reports that the bytes before the point have passed, and that the others are held.
    fn reach(&mut self);

    fn disposition(&self) -> Disposition;
}

/// The next thing that happens to held bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disposition {
    Hold,
    /// They are lost, and TCP sends them again if the connection and the link are still there.
    Release,
    /// Their sender has crashed. Its kernel must not deliver them for it, so the connection ends at the point.
    Sever,
}

/// A moment in a turn. It prints as `2888/4 end` or `2380/bulk middle`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TurnPoint {
    pub link: Link,
    /// The port that accepted the connection.
    pub port: u16,
    pub turn: Turn,
    pub position: Position,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Turn {
    Number(u32),
    Bulk,
}

/// The part of a turn that is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
    /// All of it.
    Start,
    /// The second half, going by the length that this turn had last time.
    Middle,
    /// The last bytes of a bulk turn. That reaches the last message even if a heartbeat has followed it.
    Late,
    /// The last byte, so that every message but the last arrives.
    End,
}

/// The conversations on all links. `P` is the handle of a packet that waits in a queue.
pub(super) struct Turns<P> {
    watcher: Arc<dyn TurnWatcher>,
    listeners: Listeners,
    /// By the two nodes in ascending order, and the port.
    conversations: HashMap<(NodeId, NodeId, u16), Conversation>,
    flows: HashMap<FlowId, Flow>,
    /// The latest length of each turn, by port.
    lengths: HashMap<(u16, Turn), u32>,
    gates: BTreeMap<FlowId, Gate<P>>,
}

/// One direction of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct FlowId {
    from: NodeId,
    to: NodeId,
    source_port: u16,
    destination_port: u16,
    /// The one of these two that accepted the connection.
    port: u16,
}

struct Flow {
    /// The sequence number after the highest byte so far.
    next: u32,
    bulk: Option<Progress>,
}

struct Conversation {
    number: u32,
    speaker: NodeId,
    turn: Progress,
}

/// The part of a turn that has been seen.
#[derive(Clone, Copy)]
struct Progress {
    bytes: u32,
    last_at: Instant,
}

impl<P> Turns<P> {
    pub(super) fn new(watcher: Arc<dyn TurnWatcher>, listeners: Listeners) -> Self {
        Turns {
            watcher,
            listeners,
            conversations: HashMap::new(),
            flows: HashMap::new(),
            lengths: HashMap::new(),
            gates: BTreeMap::new(),
        }
    }

    /// Numbers the next turn of each conversation as its first.
    pub(super) fn restart(&mut self) {
        self.conversations.clear();
    }

    /// Sees a packet that is about to arrive. Returns its handle, unless a gate has taken it.
    pub(super) fn admit(&mut self, link: Link, packet: &[u8], handle: P, now: Instant) -> Option<P> {
        let Some(header) = datagram::tcp_header(packet) else { return Some(handle) };
        let TcpHeader { source_port, destination_port, .. } = header;
        let source = (link.from, source_port);
        let destination = (link.to, destination_port);
        if header.has(TcpHeader::SYN) {
            self.listeners.insert(if header.has(TcpHeader::ACK) { source } else { destination });
        }
        let port = self.listeners.port_of(source, destination);
        let id = FlowId { from: link.from, to: link.to, source_port, destination_port, port };
        if header.has(TcpHeader::SYN) {
            self.conversations.remove(&id.conversation());
            self.flows.remove(&id);
            return Some(handle);
        }
        let bytes = datagram::payload_length(packet);
        for turn in self.begun_turns(id, header.sequence, bytes, now) {
            let previous_bytes = self.lengths.insert((id.port, turn), bytes);
            if !self.gates.contains_key(&id)
                && let Some((position, claim)) = self.offer(link, id.port, turn)
            {
                let expected_bytes = previous_bytes.unwrap_or(bytes);
                self.gates.insert(id, Gate::new(link, claim, packet, position, expected_bytes, now));
            }
        }
        match self.gates.get_mut(&id) {
            Some(gate) => gate.admit(packet, handle, now),
            None => Some(handle),
        }
    }

    /// Returns whether [`Turns::poll`] has work, now or soon.
    pub(super) fn has_gates(&self) -> bool {
        !self.gates.is_empty()
    }

    /// Moves the gates on, and returns what to do with their packets.
    pub(super) fn poll(&mut self, now: Instant) -> Vec<Output<P>> {
        let mut outputs = Vec::new();
        self.gates.retain(|_, gate| gate.poll(now, &mut outputs));
        outputs
    }

    /// Accounts for a segment, and returns the turns that begin with it.
    fn begun_turns(&mut self, id: FlowId, sequence: u32, bytes: u32, now: Instant) -> Vec<Turn> {
        // 1. Acknowledgements and retransmissions say nothing new. Sequence numbers wrap around.
        if self.flows.len() >= FLOWS_MAX {
            self.flows.clear();
        }
        let end = sequence.wrapping_add(bytes);
        let flow = self.flows.entry(id).or_insert(Flow { next: sequence, bulk: None });
        if bytes == 0 || end.wrapping_sub(flow.next).cast_signed() <= 0 {
            return Vec::new();
        }
        flow.next = end;
        let first = Progress { bytes, last_at: now };
        let mut begun = Vec::new();

        // 2. The segment continues a numbered turn, or begins the next.
        let mut number = 1;
        let mut progress = first;
        if let Some(conversation) = self.conversations.get(&id.conversation()) {
            number = conversation.number;
            match conversation.turn.continued(bytes, now) {
                Some(longer) if conversation.speaker == id.from => progress = longer,
                _ => number = number.saturating_add(1),
            }
        }
        self.conversations
            .insert(id.conversation(), Conversation { number, speaker: id.from, turn: progress });
        if number <= TURNS_MAX && progress.bytes == bytes {
            begun.push(Turn::Number(number));
        } else if number <= TURNS_MAX {
            self.lengths.insert((id.port, Turn::Number(number)), progress.bytes);
        }

        // 3. A full segment does the same for a bulk turn.
        if bytes >= FULL_SEGMENT_BYTES {
            let longer = flow.bulk.and_then(|bulk| bulk.continued(bytes, now));
            match longer {
                Some(longer) => _ = self.lengths.insert((id.port, Turn::Bulk), longer.bytes),
                None => begun.push(Turn::Bulk),
            }
            flow.bulk = Some(longer.unwrap_or(first));
        }
        begun
    }

    fn offer(&self, link: Link, port: u16, turn: Turn) -> Option<(Position, Box<dyn Claim>)> {
        for &position in turn.positions() {
            if let Some(claim) = self.watcher.offer(TurnPoint { link, port, turn, position }) {
                return Some((position, claim));
            }
        }
        None
    }
}

impl TurnPoint {
    /// Returns the names of the points on any port, without that.
    pub fn names() -> Vec<String> {
        let mut names = Vec::new();
        for turn in (1..=TURNS_MAX).map(Turn::Number).chain([Turn::Bulk]) {
            for position in turn.positions() {
                names.push(format!("{turn} {position}"));
            }
        }
        names
    }
}

impl Turn {
    fn positions(self) -> &'static [Position] {
        match self {
            Turn::Number(_) => &[Position::Start, Position::Middle, Position::End],
            Turn::Bulk => &[Position::Start, Position::Middle, Position::Late, Position::End],
        }
    }
}

impl FlowId {
    fn conversation(self) -> (NodeId, NodeId, u16) {
        (self.from.min(self.to), self.from.max(self.to), self.port)
    }
}

impl Progress {
    /// Returns the turn with further bytes, unless a pause has ended it.
    fn continued(self, bytes: u32, now: Instant) -> Option<Progress> {
        if now.saturating_duration_since(self.last_at) >= PAUSE {
            return None;
        }
        Some(Progress { bytes: self.bytes.saturating_add(bytes), last_at: now })
    }
}

impl fmt::Display for TurnPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} {}", self.port, self.turn, self.position)
    }
}

impl fmt::Display for Turn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Turn::Number(number) => write!(f, "{number}"),
            Turn::Bulk => f.write_str(BULK),
        }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Position::Start => "start",
            Position::Middle => "middle",
            Position::Late => "late",
            Position::End => "end",
        })
    }
}

impl<P> fmt::Debug for Turns<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "turns with {} gates", self.gates.len())
    }
}
