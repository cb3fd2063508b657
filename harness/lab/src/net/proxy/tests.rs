//! Tests of the framed proxy with real sockets: counters, loss, delay, reordering and cut links.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use ordeal_client::wire::{FrameBuilder, FrameReader, GroupId, Kind, decode};

use super::*;

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const LINK: Link = Link { from: N1, to: N2 };
/// Far longer than any frame's delay.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A proxy for two nodes, with the sockets at both ends of the link n1→n2.
struct Fixture {
    lab: ProxyLab,
    listener: TcpListener,
    near: TcpStream,
    far: TcpStream,
    reader: FrameReader,
}

impl Fixture {
    fn new(seed: u64) -> Fixture {
        let lab = ProxyLab::framed(&[N1, N2], seed).unwrap();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        lab.listening(N2, listener.local_addr().unwrap());
        let near = TcpStream::connect(&lab.dial(N1)[&N2]).unwrap();
        let (far, _) = listener.accept().unwrap();
        far.set_read_timeout(Some(TIMEOUT)).unwrap();
        Fixture { lab, listener, near, far, reader: FrameReader::new() }
    }

    fn send(&mut self, kind: Kind, number: u32) {
        self.near.write_all(&FrameBuilder::single(kind, GroupId(1), &number)).unwrap();
    }

    /// Receives until `last` arrives, and returns the numbers in arrival order.
    fn receive_until(&mut self, last: u32) -> Vec<u32> {
        let (mut numbers, mut bytes) = (Vec::new(), [0; 4096]);
        while !numbers.contains(&last) {
            let count = self.far.read(&mut bytes).expect("the last frame arrives");
            assert!(count > 0, "the connection closed before the last frame");
            self.reader.feed(&bytes[..count]);
            while let Some(messages) = self.reader.next_frame().unwrap() {
                numbers.extend(messages.iter().map(|message| decode::<u32>(&message.body).unwrap()));
            }
        }
        numbers
    }

    /// Sends `count` frames and returns those that arrive, in arrival order.
    fn send_burst(&mut self, kind: Kind, count: u32) -> Vec<u32> {
        (0..count).for_each(|number| self.send(kind, number));
        let deadline = Instant::now() + TIMEOUT;
        while self.frames().sent < u64::from(count) && Instant::now() < deadline {
            std::thread::yield_now();
        }
        // Frames sent without faults overtake delayed ones, so keep sending markers until all have arrived.
        self.lab.set_profile(FaultProfile::default()).unwrap();
        let mut numbers = Vec::new();
        for number in count.. {
            self.send(kind, number);
            numbers.extend(self.receive_until(number));
            let arrived = numbers.iter().filter(|&&number| number < count).count();
            if arrived as u64 + self.frames().lost == u64::from(count) {
                numbers.retain(|&number| number < count);
                return numbers;
            }
            assert!(Instant::now() < deadline, "{arrived} of {count} arrived");
        }
        numbers
    }

    fn frames(&self) -> Frames {
        self.lab.traffic().unwrap().frames()
    }
}

fn ascending(numbers: &[u32]) -> bool {
    numbers.windows(2).all(|pair| pair[0] < pair[1])
}

#[test]
fn without_faults_all_frames_arrive_in_order_and_are_counted() {
    let mut fixture = Fixture::new(1);
    assert_eq!(fixture.send_burst(Kind::AppendEntries, 500), (0..500).collect::<Vec<_>>());
    let traffic = fixture.lab.traffic().unwrap();
    let counted = traffic.between_nodes(|kind| kind == Kind::AppendEntries);
    // A number below 251 takes one byte and the others three. Each message has a 9-byte header.
    assert_eq!(counted.messages, 501);
    assert_eq!(counted.bytes, 501 * 9 + 251 + 250 * 3);
    assert_eq!(traffic.frames(), Frames { sent: 501, ..Frames::default() });
    assert_eq!(traffic.ways.keys().collect::<Vec<_>>(), [&Direction::Peers(LINK)]);
}

#[test]
fn an_unreliable_link_drops_a_tenth_and_reorders_by_seed() {
    let profile = FaultProfile { unreliable: true, ..FaultProfile::default() };
    let send_burst = |seed| {
        let mut fixture = Fixture::new(seed);
        fixture.lab.set_profile(profile).unwrap();
        let mut arrived = fixture.send_burst(Kind::AppendEntries, 1_000);
        let frames = fixture.frames();
        assert!((60..140).contains(&frames.lost), "{frames:?}");
        assert!(frames.delayed > 700 && frames.overtaken > 0 && !ascending(&arrived), "{frames:?}");
        assert_eq!(arrived.len() as u64, 1_000 - frames.lost);
        arrived.sort_unstable();
        arrived
    };
    let first = send_burst(7);
    assert_eq!(first, send_burst(7), "the same seed loses the same frames");
    assert_ne!(first, send_burst(8), "another seed loses others");
}

#[test]
fn long_reordering_delays_replies_but_not_requests() {
    let profile = FaultProfile { long_reordering: true, ..FaultProfile::default() };
    let mut fixture = Fixture::new(3);
    fixture.lab.set_profile(profile).unwrap();
    let requests = fixture.send_burst(Kind::Heartbeat, 100);
    assert!(ascending(&requests) && requests.len() == 100, "{requests:?}");
    let mut fixture = Fixture::new(3);
    fixture.lab.set_profile(profile).unwrap();
    let replies = fixture.send_burst(Kind::HeartbeatReply, 100);
    assert!(!ascending(&replies) && replies.len() == 100, "{replies:?}");
    let frames = fixture.frames();
    assert!((50..85).contains(&frames.delayed) && frames.overtaken > 10, "{frames:?}");
}

#[test]
fn handshakes_and_clients_are_spared() {
    let profile = FaultProfile { unreliable: true, long_reordering: true, ..FaultProfile::default() };
    let mut fixture = Fixture::new(4);
    fixture.lab.set_profile(profile).unwrap();
    assert_eq!(fixture.send_burst(Kind::Ping, 200), (0..200).collect::<Vec<_>>());
    fixture.lab.set_profile(profile).unwrap();
    fixture.near = TcpStream::connect(&fixture.lab.members()[&N2]).unwrap();
    (fixture.far, _) = fixture.listener.accept().unwrap();
    fixture.far.set_read_timeout(Some(TIMEOUT)).unwrap();
    (0..200).for_each(|number| fixture.send(Kind::Request, number));
    assert_eq!(fixture.receive_until(199), (0..200).collect::<Vec<_>>());
}

#[test]
fn a_cut_link_discards_frames_and_keeps_the_connection() {
    let mut fixture = Fixture::new(5);
    fixture.send(Kind::Heartbeat, 0);
    fixture.receive_until(0);
    fixture.lab.cut(&BTreeSet::from([LINK])).unwrap();
    assert!(!fixture.lab.probe(LINK, Duration::from_millis(50)).unwrap());
    (1..100).for_each(|number| fixture.send(Kind::Heartbeat, number));
    let deadline = Instant::now() + TIMEOUT;
    while fixture.frames().swallowed < 99 {
        assert!(Instant::now() < deadline, "{:?}", fixture.frames());
        std::thread::yield_now();
    }
    fixture.lab.cut(&BTreeSet::new()).unwrap();
    assert!(fixture.lab.probe(LINK, TIMEOUT).unwrap());
    fixture.send(Kind::Heartbeat, 100);
    assert_eq!(fixture.receive_until(100), [100], "frames sent during the cut are lost");
}

#[test]
fn a_cut_in_reset_mode_closes_connections_and_refuses_new_ones() {
    let mut fixture = Fixture::new(6);
    fixture.send(Kind::Heartbeat, 0);
    fixture.receive_until(0);
    fixture.lab.set_cut_mode(CutMode::Reset).unwrap();
    fixture.lab.cut(&BTreeSet::from([LINK])).unwrap();
    fixture.near.set_read_timeout(Some(TIMEOUT)).unwrap();
    let ended = fixture.near.read(&mut [0; 8]);
    assert!(
        ended.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::ConnectionReset),
        "{ended:?}"
    );
    let mut again = TcpStream::connect(&fixture.lab.dial(N1)[&N2]).unwrap();
    again.set_read_timeout(Some(TIMEOUT)).unwrap();
    assert!(!matches!(again.read(&mut [0; 8]), Ok(1..)), "nothing comes over a cut link");
    assert!(fixture.lab.traffic().unwrap().resets >= 2);
}

#[test]
fn an_invalid_frame_closes_the_connection() {
    let mut fixture = Fixture::new(7);
    fixture.near.write_all(&[0xff; 64]).unwrap();
    assert_eq!(fixture.far.read(&mut [0; 8]).unwrap_or(0), 0);
}

#[test]
fn nowhere_refuses_connections_and_direct_bypasses_the_proxy() {
    let fixture = Fixture::new(8);
    assert!(TcpStream::connect(fixture.lab.nowhere()).is_err());
    assert_eq!(fixture.lab.direct(N2), fixture.listener.local_addr().ok());
    fixture.lab.ended(N2);
    assert_eq!(fixture.lab.direct(N2), None);
}
