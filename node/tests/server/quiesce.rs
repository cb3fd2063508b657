//! On real connections, sixteen quiesced groups send no more messages than one.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use crate::support::{Running, TIMEOUT, Wire, cluster};
use ordeal_client::wire::{FrameReader, Kind, NodeId, Reply, RequestBody};
use ordeal_node::config::NodeConfig;

/// Messages by kind.
type Counts = BTreeMap<Kind, u64>;

/// The messages that have passed through a relay since counting began.
struct MessageCounter {
    counts: Mutex<(Instant, Counts)>,
    more: Condvar,
}

impl MessageCounter {
    fn note(&self, kind: Kind) {
        *self.counts.lock().unwrap().1.entry(kind).or_default() += 1;
        self.more.notify_all();
    }

    fn begin(&self) {
        *self.counts.lock().unwrap() = (Instant::now(), Counts::new());
    }

    /// Waits for `heartbeats` heartbeats. Returns the elapsed time and the messages seen during it.
    fn await_heartbeats(&self, heartbeats: u64) -> (Duration, Counts) {
        let counts = self.counts.lock().unwrap();
        let too_few =
            |(_, counts): &mut (Instant, Counts)| counts.get(&Kind::Beat).copied().unwrap_or(0) < heartbeats;
        let (counts, waited) = self.more.wait_timeout_while(counts, TIMEOUT, too_few).unwrap();
        assert!(!waited.timed_out(), "nobody beats");
        (counts.0.elapsed(), counts.1.clone())
    }
}

/// Forwards messages to `to` and counts them, until the connections close.
fn counting_relay(to: SocketAddr) -> (SocketAddr, Arc<MessageCounter>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let counter = Arc::new(MessageCounter {
        counts: Mutex::new((Instant::now(), Counts::new())),
        more: Condvar::new(),
    });
    let shared = Arc::clone(&counter);
    std::thread::spawn(move || {
        for downstream in listener.incoming().map_while(Result::ok) {
            let Ok(upstream) = TcpStream::connect(to) else { continue };
            let (back, forth) = (upstream.try_clone().unwrap(), downstream.try_clone().unwrap());
            let counter = Arc::clone(&shared);
            std::thread::spawn(move || {
                forward(downstream, upstream, |kind| counter.note(kind));
            });
            std::thread::spawn(move || forward(back, forth, |_| {}));
        }
    });
    (address, counter)
}

fn forward(mut from: TcpStream, mut to: TcpStream, mut note: impl FnMut(Kind)) {
    let (mut reader, mut bytes) = (FrameReader::new(), [0; 4096]);
    while let Ok(count @ 1..) = from.read(&mut bytes) {
        reader.feed(&bytes[..count]);
        while let Ok(Some(messages)) = reader.next_frame() {
            messages.iter().for_each(|message| note(message.kind));
        }
        if to.write_all(&bytes[..count]).is_err() {
            break;
        }
    }
    let _gone = to.shutdown(std::net::Shutdown::Both);
}

fn all_quiesced(nodes: &mut [Wire]) -> bool {
    nodes.iter_mut().all(|node| match node.request(RequestBody::Status) {
        Reply::Status(status) => status.groups.iter().all(|group| group.is_quiesced),
        other => panic!("expected a status: {other:?}"),
    })
}

/// 1.5 s of heartbeats.
const HEARTBEATS: u64 = 30;
/// How often to restart counting. On a busy machine a node may stall for more than two heartbeats, which
/// correctly wakes its groups.
const TRIES: usize = 10;

/// Runs two nodes with `groups` quiesced groups. Returns the duration and the message counts for each
/// direction.
fn quiesced_traffic(groups: u32) -> [(Duration, Counts); 2] {
    let dir = tempfile::tempdir().unwrap();
    let plan = cluster(dir.path(), 2);
    let addresses: Vec<SocketAddr> =
        plan.iter().map(|(_, listener)| listener.local_addr().unwrap()).collect();
    let mut nodes = Vec::new();
    let mut counters = Vec::new();
    for ((config, listener), other) in plan.into_iter().zip([1, 0]) {
        let (relay, counter) = counting_relay(addresses[other]);
        let dial = [(NodeId(u32::try_from(other).unwrap() + 1), relay)].into();
        nodes.push(Running::start(&NodeConfig { groups, dial, ..config }, listener));
        counters.push(counter);
    }
    let mut wires: Vec<Wire> = addresses.iter().map(|&address| Wire::client(address)).collect();
    for _ in 0..TRIES {
        let started = Instant::now();
        while !all_quiesced(&mut wires) {
            assert!(started.elapsed() < TIMEOUT, "the groups never quiesced");
        }
        counters.iter().for_each(|counter| counter.begin());
        let traffic = [0, 1].map(|node| counters[node].await_heartbeats(HEARTBEATS));
        if all_quiesced(&mut wires)
            && traffic.iter().all(|(_, counts)| counts.keys().all(|&kind| is_quiet(kind)))
        {
            return traffic;
        }
    }
    panic!("{groups} groups: quiesced groups sent messages in all {TRIES} attempts");
}

fn is_quiet(kind: Kind) -> bool {
    matches!(kind, Kind::Beat | Kind::Ping)
}

#[test]
fn sixteen_quiesced_groups_send_no_more_than_one() {
    for groups in [1, 16] {
        for (time, traffic) in quiesced_traffic(groups) {
            // One heartbeat per 50 ms. A busy machine may add delayed ones, but far fewer than sixteen times
            // as many.
            let (heartbeats, due) = (traffic[&Kind::Beat], 2 * time.as_millis() / 50 + 3);
            assert!(u128::from(heartbeats) <= due, "{groups} groups: {heartbeats} heartbeats in {time:?}");
        }
    }
}
