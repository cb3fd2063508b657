//! Turns and gates on one simulated connection.

use std::sync::Mutex;

use ordeal_base::threads::Lock;

use super::*;

const CLIENT_PORT: u16 = 40_000;
const REQUEST: Link = Link { from: NodeId(1), to: NodeId(2) };
const REPLY: Link = Link { from: NodeId(2), to: NodeId(1) };
/// The streams begin just before their sequence numbers wrap around.
const FIRST_SEQUENCE: u32 = u32::MAX - 100;

/// A watcher that claims one point.
#[derive(Default)]
struct Watcher {
    wanted: Mutex<&'static str>,
    offered: Mutex<Vec<String>>,
    hold: Arc<Mutex<Hold>>,
}

#[derive(Default)]
struct Hold {
    is_reached: bool,
    disposition: Option<Disposition>,
}

/// One connection from n1 to a port of n2.
struct Wire {
    port: u16,
    watcher: Arc<Watcher>,
    turns: Turns<Vec<u8>>,
    now: Instant,
    written: HashMap<NodeId, u32>,
    /// The number of bytes that have reached n1 without a gap.
    received: u32,
    resets: Vec<u32>,
}

impl TurnWatcher for Watcher {
    fn offer(&self, point: TurnPoint) -> Option<Box<dyn Claim>> {
        self.offered.locked().push(point.to_string());
        let mut wanted = self.wanted.locked();
        if *wanted != point.to_string() {
            return None;
        }
        *wanted = "";
        Some(Box::new(Arc::clone(&self.hold)))
    }
}

impl Claim for Arc<Mutex<Hold>> {
    fn reach(&mut self) {
        self.locked().is_reached = true;
    }

    fn disposition(&self) -> Disposition {
        self.locked().disposition.unwrap_or(Disposition::Hold)
    }
}

impl Wire {
    fn new(wanted: &'static str) -> Wire {
        let watcher = Arc::new(Watcher { wanted: wanted.into(), ..Watcher::default() });
        let turns = Turns::new(Arc::<Watcher>::clone(&watcher), Listeners::default());
        Wire {
            port: 7,
            watcher,
            turns,
            now: Instant::now(),
            written: HashMap::new(),
            received: 0,
            resets: Vec::new(),
        }
    }

    /// Sends new bytes in segments, as TCP would.
    fn write(&mut self, link: Link, bytes: u32) {
        let start = self.written.get(&link.from).copied().unwrap_or(0);
        self.written.insert(link.from, start + bytes);
        for offset in (0..bytes).step_by(1_448) {
            self.send(link, start + offset, (bytes - offset).min(1_448), TcpHeader::ACK);
        }
    }

    fn send(&mut self, link: Link, offset: u32, bytes: u32, flags: u8) {
        let ports = if link == REQUEST { [CLIENT_PORT, self.port] } else { [self.port, CLIENT_PORT] };
        let mut packet = vec![0; 40 + bytes as usize];
        packet[0] = 0x45;
        packet[2..4].copy_from_slice(&u16::try_from(40 + bytes).unwrap().to_be_bytes());
        packet[9] = 6;
        packet[20..24].copy_from_slice(&ports.map(u16::to_be_bytes).concat());
        packet[24..28].copy_from_slice(&FIRST_SEQUENCE.wrapping_add(offset).to_be_bytes());
        packet[32..34].copy_from_slice(&[5 << 4, flags]);
        if let Some(passed) = self.turns.admit(link, &packet, packet.clone(), self.now) {
            self.receive(&passed);
        }
        self.wait(0);
    }

    fn wait(&mut self, ms: u64) {
        self.now += Duration::from_millis(ms);
        for output in self.turns.poll(self.now) {
            if let Output::Deliver(packet) | Output::Send(_, packet) = output {
                self.receive(&packet);
            }
        }
    }

    fn receive(&mut self, packet: &[u8]) {
        let header = datagram::tcp_header(packet).unwrap();
        let offset = header.sequence.wrapping_sub(FIRST_SEQUENCE);
        if header.has(TcpHeader::RST) {
            self.resets.push(offset);
        } else if header.destination_port == CLIENT_PORT && offset <= self.received {
            self.received = self.received.max(offset + datagram::payload_length(packet));
        }
    }

    fn is_reached(&self) -> bool {
        self.watcher.hold.locked().is_reached
    }

    fn begun_turns(&self) -> String {
        let offered = std::mem::take(&mut *self.watcher.offered.locked());
        Vec::from_iter(offered.iter().filter_map(|point| point.strip_suffix(" start"))).join(" ")
    }
}

#[test]
fn an_answer_or_a_pause_ends_a_turn_and_a_connection_begins_anew() {
    let mut wire = Wire::new("");
    wire.write(REQUEST, 10);
    wire.send(REPLY, 0, 0, TcpHeader::ACK);
    wire.write(REQUEST, 10);
    wire.write(REPLY, 20);
    wire.send(REQUEST, 0, 10, TcpHeader::ACK);
    wire.write(REPLY, 9_000);
    wire.wait(60);
    wire.write(REPLY, 5);
    assert_eq!(wire.begun_turns(), "7/1 7/2 7/bulk 7/3");

    for _ in 0..20 {
        wire.write(REQUEST, 1);
        wire.write(REPLY, 1);
    }
    assert_eq!(wire.begun_turns(), "7/4 7/5 7/6 7/7 7/8 7/9 7/10");
    wire.send(REQUEST, 0, 0, TcpHeader::SYN);
    wire.write(REQUEST, 1);
    assert_eq!(wire.begun_turns(), "7/1");
}

#[test]
fn a_turn_has_the_port_that_listens_also_if_that_is_the_higher() {
    for has_seen_handshake in [true, false] {
        let mut wire = Wire { port: 61_616, ..Wire::new("") };
        if has_seen_handshake {
            wire.send(REQUEST, 0, 0, TcpHeader::SYN);
            wire.send(REPLY, 0, 0, TcpHeader::SYN | TcpHeader::ACK);
        } else {
            wire.turns.listeners.insert((REQUEST.to, wire.port));
        }
        wire.write(REQUEST, 10);
        wire.write(REPLY, 10);
        assert_eq!(wire.begun_turns(), "61616/1 61616/2");
    }
}

#[test]
fn exactly_the_bytes_before_the_point_arrive() {
    for (point, expected) in [
        ("7/2 start", 0),
        ("7/2 middle", 10),
        ("7/2 end", 5_019),
        ("7/bulk start", 20),
        ("7/bulk middle", 744),
        ("7/bulk late", 4_956),
        ("7/bulk end", 5_019),
    ] {
        let mut wire = Wire::new(point);
        wire.write(REQUEST, 10);
        wire.write(REPLY, 20);
        wire.write(REPLY, 5_000);
        wire.wait(50);
        assert!(wire.is_reached(), "{point}");
        // Neither a retransmission nor a later message moves the point.
        wire.send(REPLY, 4_364, 656, TcpHeader::ACK);
        wire.write(REPLY, 30);
        wire.wait(1_000);
        assert_eq!(wire.received, expected, "{point}");
    }
}

#[test]
fn the_middle_is_that_of_the_previous_turn() {
    let mut wire = Wire::new("");
    wire.write(REPLY, 10 * 1_448);
    wire.wait(60);
    *wire.watcher.wanted.locked() = "7/bulk middle";
    wire.write(REPLY, 12 * 1_448);
    assert_eq!((wire.is_reached(), wire.received), (true, 15 * 1_448));
}

#[test]
fn a_sender_that_waits_for_its_receiver_has_not_ended_its_turn() {
    let mut wire = Wire::new("7/bulk end");
    wire.write(REPLY, 2 * 1_448);
    wire.wait(200);
    assert!(!wire.is_reached());
    wire.write(REPLY, 4);
    wire.wait(20);
    assert_eq!((wire.is_reached(), wire.received), (true, 2_899));
}

#[test]
fn the_late_point_is_in_the_last_message_although_heartbeats_follow_that() {
    let mut wire = Wire::new("7/bulk late");
    for (bytes, pause_ms) in [(2_000, 40), (150, 20), (20, 20), (20, 20), (20, 20), (20, 20)] {
        wire.write(REPLY, bytes);
        wire.wait(pause_ms);
    }
    assert!(wire.is_reached() && (2_000..2_150).contains(&wire.received), "{}", wire.received);
}

#[test]
fn held_bytes_pass_after_a_release_and_never_after_a_crash_of_their_sender() {
    for (disposition, resets) in [(Disposition::Release, vec![]), (Disposition::Sever, vec![19])] {
        let mut wire = Wire::new("7/1 end");
        wire.send(REPLY, 0, 20, TcpHeader::ACK | TcpHeader::FIN);
        wire.wait(20);
        wire.watcher.hold.locked().disposition = Some(disposition);
        wire.wait(1);
        assert_eq!((wire.received, &wire.resets), (19, &resets));
        assert!(!wire.turns.has_gates());
    }
}
