//! Clock faults, checked against the time that the node itself reports.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use ordeal_client::wire::NodeId;
use ordeal_harness::cluster::{Action, Cluster, ClusterConfig};
use ordeal_harness::lab::clocks::ClockFault;
use ordeal_harness::lab::disk::Disks;
use ordeal_harness::lab::{LabKind, ProxyLab};

use super::{clock, cluster, nodes, wait_until};
use crate::test_node::{TestSystem, ask};

/// The tolerance for a slow reply on a busy machine, in milliseconds.
const LATE_MS: i64 = 1_500;

/// Returns a node's wall-clock offset from ours and its uptime, both in milliseconds.
fn node_clocks(cluster: &Cluster, node: NodeId) -> (i64, i64) {
    let address = cluster.address(node).expect("a node has an address").to_string();
    let answer = ask(&address, "time").expect("the node replies");
    let (time, uptime) = answer.split_once(' ').expect("two numbers");
    let ours = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("the time is after 1970");
    let ours = i64::try_from(ours.as_millis()).unwrap();
    (time.parse::<i64>().unwrap() - ours, uptime.parse().unwrap())
}

fn near(found: i64, expected: i64) -> bool {
    (found - expected).abs() <= LATE_MS
}

/// Injects and clears each kind of clock fault on n2. The clocks of n1 stay correct.
pub fn each_fault(kind: LabKind) {
    let (cluster, _dir) = cluster(kind, 2);
    let (healthy, faulty) = (NodeId(1), NodeId(2));
    let act = |action: &Action| cluster.act(action).unwrap_or_else(|error| panic!("{error}")).proof;
    let reset = || {
        let proof = act(&Action::RightClocks { node: faulty });
        assert!(proof.contains("its real time"), "{proof}");
        assert!(near(node_clocks(&cluster, faulty).0, 0), "{:?}", node_clocks(&cluster, faulty));
    };
    for ms in [3_600_000, -86_400_000] {
        let proof = act(&Action::SetClocks { node: faulty, wrong: ClockFault::Jump { ms } });
        assert!(proof.ends_with(&format!("its real time is {ms:+} ms off")), "{proof}");
        assert!(near(node_clocks(&cluster, faulty).0, ms), "{ms}: {:?}", node_clocks(&cluster, faulty));
        assert!(near(node_clocks(&cluster, healthy).0, 0), "{:?}", node_clocks(&cluster, healthy));
        reset();
    }
    act(&Action::SetClocks { node: faulty, wrong: ClockFault::Strobe { ms: 60_000 } });
    reset();

    // Leap, stop, slow down and speed up. The monotonic clock never goes backwards and ends up correct.
    let (_, uptime) = node_clocks(&cluster, faulty);
    act(&Action::SetClocks { node: faulty, wrong: ClockFault::Leap { ms: 1_000 } });
    assert!(
        node_clocks(&cluster, faulty).1 >= uptime + 1_000,
        "{uptime}, then {:?}",
        node_clocks(&cluster, faulty)
    );
    act(&Action::SetClocks { node: faulty, wrong: ClockFault::Pace { percent: 0 } });
    let (frozen, since) = (node_clocks(&cluster, faulty).1, Instant::now());
    while since.elapsed() < Duration::from_millis(100) {
        assert_eq!(node_clocks(&cluster, faulty).1, frozen, "the clock is stopped");
    }
    for percent in [10, 300] {
        act(&Action::SetClocks { node: faulty, wrong: ClockFault::Pace { percent } });
    }
    act(&Action::SetClocks { node: faulty, wrong: ClockFault::Leap { ms: 100 } });
    reset();
    wait_until("its monotonic clock is right", || {
        act(&Action::RightClocks { node: faulty }).ends_with("its monotonic clock are right")
    });

    // A clock fault does not survive a restart.
    act(&Action::SetClocks { node: faulty, wrong: ClockFault::Jump { ms: 3_600_000 } });
    act(&Action::Pause { node: faulty });
    assert!(act(&Action::RightClocks { node: faulty }).contains("is paused"));
    act(&Action::Kill { node: faulty });
    assert!(act(&Action::RightClocks { node: faulty }).contains("it is down"));
    act(&Action::Start { node: faulty });
    assert!(near(node_clocks(&cluster, faulty).0, 0), "{:?}", node_clocks(&cluster, faulty));
    assert!(node_clocks(&cluster, faulty).1 < 60_000, "{:?}", node_clocks(&cluster, faulty));
    assert_eq!(cluster.crashed(), [], "no clock went backwards");
}

/// A cluster that was started without replacement clocks refuses clock faults.
pub fn refused() {
    let dir = tempfile::tempdir().unwrap();
    let config = ClusterConfig {
        nodes: nodes(1),
        spares: vec![],
        dir: dir.path().to_owned(),
        ready_timeout: Duration::from_secs(10),
        disks: Disks::Plain,
        clocks: false,
    };
    let lab = Arc::new(ProxyLab::new(&nodes(1)).unwrap());
    let cluster = Cluster::start(config, lab, Arc::new(TestSystem), clock()).unwrap();
    let action = Action::SetClocks { node: NodeId(1), wrong: ClockFault::Jump { ms: 1 } };
    let error = cluster.act(&action).expect_err("the node has no replacement clocks");
    assert_eq!(error.reason, "this cluster was started without clock faults");
}
