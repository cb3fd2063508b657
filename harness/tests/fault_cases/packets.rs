//! Network impairments: their verification, their effect on nodes, and their overhead.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::UdpSocket;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, setns};
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Action, Cluster};
use ordeal_lab as lab;
use ordeal_lab::net::impairment::{Impairment, PacketRecord};
use ordeal_lab::{Keep, Lab, LabKind, Link, all_links};
use test_support::Need;

use super::{cluster, link, nodes, set, skip_if, wait_until};
use crate::test_node::send;

fn require_nfqueue() {
    skip_if(Need::PacketFaults.unmet());
}

fn impair(links: &BTreeSet<Link>, text: &str) -> Action {
    let impairment: Impairment = text.parse().expect("a valid impairment");
    Action::Impair { links: links.clone(), impairment, seed: 7 }
}

/// Returns how long one node takes to connect to another and get a reply.
fn dial_time(cluster: &Cluster, from: u32, to: u32) -> Option<Duration> {
    let address = cluster.network().address(NodeId(from)).expect("it has an address").to_string();
    let start = Instant::now();
    (send(&address, &format!("dial n{to}")).as_deref() == Some("heard")).then(|| start.elapsed())
}

/// Each impairment takes effect and ends, even on a link that is also cut.
pub fn verified() {
    require_nfqueue();
    let (cluster, dir) = cluster(LabKind::Kernel, 3);
    cluster.lab().keep(&Keep { dir: dir.path().to_owned(), origin: Instant::now(), pcap: true }).unwrap();
    let (one, all) = (set(&[link(1, 2)]), all_links(cluster.nodes()));
    for text in [
        "delay=20ms jitter=10ms",
        "delay=2500ms",
        "loss=1%",
        "loss=10%",
        "loss=20% burst=8",
        "loss=100%",
        "duplicate=10%",
        "reorder=20%",
        "corrupt=5%",
        "rate=2mbit",
        "hold",
        "delay=5ms loss=5% duplicate=10% reorder=10% corrupt=5%",
    ] {
        for links in [&one, &all] {
            let evidence =
                cluster.act(&impair(links, text)).unwrap_or_else(|error| panic!("{text}: {error}"));
            let took = (evidence.verified_ns - evidence.applied_ns) / 1_000_000;
            println!("{text}, {} links, {took} ms: {}", links.len(), evidence.proof);
            let evidence =
                cluster.act(&impair(links, "")).unwrap_or_else(|error| panic!("after {text}: {error}"));
            assert!(evidence.proof.ends_with("arrive once, whole and in order"), "{}", evidence.proof);
        }
    }
    cluster.act(&impair(&one, "delay=50ms")).unwrap();
    let slow = dial_time(&cluster, 1, 2).expect("slow, and not silent");
    assert!(slow >= Duration::from_millis(100), "a handshake and a request: {slow:?}");
    wait_until("n1→n3 is unimpaired", || dial_time(&cluster, 1, 3).is_some_and(|time| time < slow));
    // Partitions and impairments can overlap, and each is verified separately.
    cluster.act(&Action::Cut { links: one }).unwrap();
    cluster.act(&impair(&all, "delay=20ms")).unwrap();
    assert_eq!(dial_time(&cluster, 1, 2), None);
    cluster.act(&Action::Heal).unwrap();
    assert!(dial_time(&cluster, 1, 2).expect("healed") >= Duration::from_millis(40));
    cluster.act(&impair(&all, "")).unwrap();
    let log = std::fs::read_to_string(dir.path().join("packets.log")).unwrap();
    let lines = log.lines().map(|line| line.parse::<PacketRecord>().expect(line));
    assert!(lines.filter(|record| record.link == link(1, 2) && record.wait_us >= 50_000).count() >= 2);
}

/// The proxy can delay, rate-limit, hold and break streams. It refuses packet-level impairments.
pub fn streams() {
    let (cluster, _dir) = cluster(LabKind::Proxy, 3);
    let (one, all) = (set(&[link(1, 2)]), all_links(cluster.nodes()));
    for text in ["delay=10ms jitter=10ms", "rate=2mbit", "hold", "reset", "half-open"] {
        for links in [&one, &all] {
            let evidence =
                cluster.act(&impair(links, text)).unwrap_or_else(|error| panic!("{text}: {error}"));
            println!("{text}, {} links: {}", links.len(), evidence.proof);
            cluster.act(&impair(links, "")).unwrap_or_else(|error| panic!("after {text}: {error}"));
        }
    }
    cluster.act(&impair(&one, "delay=50ms")).unwrap();
    assert!(dial_time(&cluster, 1, 2).expect("slow, and not silent") >= Duration::from_millis(50));
    let is_quick = || dial_time(&cluster, 1, 3).is_some_and(|time| time < Duration::from_millis(50));
    wait_until("n1→n3 is unimpaired", is_quick);
    let refused = cluster.act(&impair(&one, "loss=10%")).unwrap_err();
    assert!(refused.reason.contains("delay, jitter, rate, hold, reset and half-open"), "{refused}");
}

/// Held packets arrive in order when the impairment ends.
pub fn held() {
    require_nfqueue();
    let lab = lab::open(LabKind::Kernel, &nodes(2)).unwrap();
    let (one, two) = (socket(lab.as_ref(), 1), socket(lab.as_ref(), 2));
    two.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    lab.impair_alike(&set(&[link(1, 2)]), &"hold".parse().unwrap(), 7).unwrap();
    for number in 0..5 {
        one.send_to(&[number], two.local_addr().unwrap()).unwrap();
    }
    let mut byte = [0];
    assert!(two.recv(&mut byte).is_err(), "nothing arrives while it is held");
    lab.impair_alike(&BTreeSet::new(), &Impairment::default(), 7).unwrap();
    let arrived: Vec<u8> =
        (0..5).map(|_| two.recv(&mut byte).map(|_| byte[0]).expect("it arrives")).collect();
    assert_eq!(arrived, [0, 1, 2, 3, 4]);
}

/// Opens a socket in a node's namespace.
fn socket(lab: &dyn Lab, node: u32) -> UdpSocket {
    let namespace = lab.namespace(NodeId(node)).expect("a namespace");
    let address = lab.listen(NodeId(node)).rsplit_once(':').expect("ip:port").0.to_owned();
    let open = move || {
        setns(File::open(namespace).unwrap(), CloneFlags::CLONE_NEWNET).unwrap();
        UdpSocket::bind((address.as_str(), 0)).unwrap()
    };
    std::thread::spawn(open).join().unwrap()
}

fn quantile(times: &mut [Duration], numerator: usize, denominator: usize) -> Duration {
    times.sort_unstable();
    times[times.len() * numerator / denominator]
}

/// Times `count` sequential round trips.
fn round_trips(one: &UdpSocket, two: &UdpSocket, count: usize) -> Vec<Duration> {
    let mut bytes = [0; 64];
    let mut trip = |_| {
        let start = Instant::now();
        one.send_to(&bytes, two.local_addr().unwrap()).unwrap();
        two.recv_from(&mut bytes).unwrap();
        two.send_to(&bytes, one.local_addr().unwrap()).unwrap();
        one.recv_from(&mut bytes).unwrap();
        start.elapsed()
    };
    (0..count).map(&mut trip).collect()
}

/// Prints the overhead of NFQUEUE, and checks that every delayed packet arrives and that none is early.
pub fn speed() {
    require_nfqueue();
    let lab = lab::open(LabKind::Kernel, &nodes(2)).unwrap();
    let (one, two) = (socket(lab.as_ref(), 1), socket(lab.as_ref(), 2));
    let links = set(&[link(1, 2)]);
    let baseline = quantile(&mut round_trips(&one, &two, 5_000), 1, 2);
    // The smallest impairment: every packet goes through the queue, and none is delayed.
    lab.impair_alike(&links, &"jitter=1us".parse().unwrap(), 7).unwrap();
    let queued = quantile(&mut round_trips(&one, &two, 5_000), 1, 2);
    let added = queued.saturating_sub(baseline);
    println!(
        "measured: a packet takes {added:?} longer through the queue (median, {baseline:?} round trip without it)"
    );

    let (start, cpu) = (Instant::now(), cpu_time("packets"));
    let arrived = flood(&one, &two, Duration::from_secs(1)) as f64;
    let (rate, busy) = (arrived / start.elapsed().as_secs_f64(), cpu_time("packets") - cpu);
    let per_cpu_second = arrived / busy.as_secs_f64();
    println!(
        "measured: {rate:.0} packets/s went through the queue, {per_cpu_second:.0} per CPU second of the shaper"
    );

    lab.impair_alike(&links, &"delay=20ms".parse().unwrap(), 7).unwrap();
    let mut late = one_way(&one, &two, 1_000);
    let (median, p99) = (quantile(&mut late, 1, 2), quantile(&mut late, 99, 100));
    println!(
        "measured: a delay of 20 ms comes {median:?} late at the median, {p99:?} at the 99th percentile"
    );
    assert!(arrived > 0.0, "no packet passed the queue");
}

/// Returns the CPU time, user and system, of the thread with this name.
fn cpu_time(thread: &str) -> Duration {
    let tasks = std::fs::read_dir("/proc/self/task").unwrap().map(|task| task.unwrap().path());
    let has_name =
        |task: &PathBuf| std::fs::read_to_string(task.join("comm")).is_ok_and(|name| name.trim() == thread);
    let task = tasks.into_iter().find(has_name).expect("the thread exists");
    let stat = std::fs::read_to_string(task.join("schedstat")).unwrap();
    Duration::from_nanos(stat.split(' ').next().unwrap().parse().unwrap())
}

/// Sends bursts of packets for `time` and returns how many arrived.
fn flood(one: &UdpSocket, two: &UdpSocket, time: Duration) -> usize {
    let (start, mut arrived, mut bytes) = (Instant::now(), 0, [0; 64]);
    two.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    while start.elapsed() < time {
        let sent = 64;
        for _ in 0..sent {
            one.send_to(&bytes, two.local_addr().unwrap()).unwrap();
        }
        arrived += (0..sent).take_while(|_| two.recv_from(&mut bytes).is_ok()).count();
    }
    // Drains late packets, which would disturb the next measurement.
    while two.recv_from(&mut bytes).is_ok() {}
    two.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    arrived
}

/// Sends a steady stream and returns each packet's latency beyond 20 ms.
fn one_way(one: &UdpSocket, two: &UdpSocket, count: u64) -> Vec<Duration> {
    let start = Instant::now();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for number in 0..count {
                std::thread::park_timeout(
                    (start + Duration::from_millis(number)).saturating_duration_since(Instant::now()),
                );
                let now = u64::try_from(start.elapsed().as_nanos()).unwrap();
                one.send_to(&now.to_le_bytes(), two.local_addr().unwrap()).unwrap();
            }
        });
        let mut bytes = [0; 8];
        let mut lateness = |_| {
            two.recv_from(&mut bytes).unwrap();
            let sent = Duration::from_nanos(u64::from_le_bytes(bytes));
            start.elapsed().checked_sub(sent + Duration::from_millis(20)).expect("none comes too early")
        };
        (0..count).map(&mut lateness).collect()
    })
}
