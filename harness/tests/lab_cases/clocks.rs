//! Clocks of nodes: what the harness says it has done to them is what the node tells when it is asked from outside.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use ordeal_client::wire::NodeId;
use ordeal_harness::cluster::{Action, Cluster, ClusterConfig};
use ordeal_harness::lab::clocks::Wrong;
use ordeal_harness::lab::disk::Disks;
use ordeal_harness::lab::{LabKind, ProxyLab};

use super::{clock, cluster, nodes, soon};
use crate::lab_node::{Askable, ask};

/// How late an answer may be on a busy machine, in milliseconds.
const LATE_MS: i64 = 1_500;

/// What a node says of its clocks: how far its time of day is ahead of ours, and how long it has run, both in milliseconds.
fn asked(cluster: &Cluster, node: NodeId) -> (i64, i64) {
    let address = cluster.address(node).expect("a node has an address").to_string();
    let answer = ask(&address, "time").expect("it answers");
    let (time, age) = answer.split_once(' ').expect("two numbers");
    let ours = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("we live after 1970");
    let ours = i64::try_from(ours.as_millis()).unwrap();
    (time.parse::<i64>().unwrap() - ours, age.parse().unwrap())
}

fn near(found: i64, expected: i64) -> bool {
    (found - expected).abs() <= LATE_MS
}

/// Each thing that can be wrong, one after the other, and right again; n1 goes right all the time.
pub fn go_wrong(kind: LabKind) {
    let (cluster, _dir) = cluster(kind, 2);
    let (well, ill) = (NodeId(1), NodeId(2));
    let does = |action: &Action| cluster.act(action).unwrap_or_else(|error| panic!("{error}")).proof;
    let right = || {
        let proof = does(&Action::RightClocks { node: ill });
        assert!(proof.contains("its real time"), "{proof}");
        assert!(near(asked(&cluster, ill).0, 0), "{:?}", asked(&cluster, ill));
    };
    for ms in [3_600_000, -86_400_000] {
        let proof = does(&Action::SetClocks { node: ill, wrong: Wrong::Jump { ms } });
        assert!(proof.ends_with(&format!("its real time is {ms:+} ms off")), "{proof}");
        assert!(near(asked(&cluster, ill).0, ms), "{ms}: {:?}", asked(&cluster, ill));
        assert!(near(asked(&cluster, well).0, 0), "{:?}", asked(&cluster, well));
        right();
    }
    does(&Action::SetClocks { node: ill, wrong: Wrong::Strobe { ms: 60_000 } });
    right();

    // Ahead, still, slow, fast: never backwards, and right in the end.
    let (_, age) = asked(&cluster, ill);
    does(&Action::SetClocks { node: ill, wrong: Wrong::Leap { ms: 1_000 } });
    assert!(asked(&cluster, ill).1 >= age + 1_000, "{age}, then {:?}", asked(&cluster, ill));
    does(&Action::SetClocks { node: ill, wrong: Wrong::Pace { percent: 0 } });
    let (still, since) = (asked(&cluster, ill).1, Instant::now());
    while since.elapsed() < Duration::from_millis(100) {
        assert_eq!(asked(&cluster, ill).1, still, "a clock that stands still");
    }
    for percent in [10, 300] {
        does(&Action::SetClocks { node: ill, wrong: Wrong::Pace { percent } });
    }
    does(&Action::SetClocks { node: ill, wrong: Wrong::Leap { ms: 100 } });
    right();
    soon("its monotonic clock is right", || {
        does(&Action::RightClocks { node: ill }).ends_with("its monotonic clock are right")
    });

    // A process that is gone takes its clocks with it.
    does(&Action::SetClocks { node: ill, wrong: Wrong::Jump { ms: 3_600_000 } });
    does(&Action::Pause { node: ill });
    assert!(does(&Action::RightClocks { node: ill }).contains("is paused"));
    does(&Action::Kill { node: ill });
    assert!(does(&Action::RightClocks { node: ill }).contains("it is down"));
    does(&Action::Start { node: ill });
    assert!(near(asked(&cluster, ill).0, 0), "{:?}", asked(&cluster, ill));
    assert!(asked(&cluster, ill).1 < 60_000, "{:?}", asked(&cluster, ill));
    assert_eq!(cluster.crashed(), [], "no clock went backwards");
}

/// Nodes that were started as usual.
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
    let cluster = Cluster::start(config, lab, Arc::new(Askable), clock()).unwrap();
    let action = Action::SetClocks { node: NodeId(1), wrong: Wrong::Jump { ms: 1 } };
    let error = cluster.act(&action).expect_err("its clocks are the machine's");
    assert_eq!(error.reason, "this cluster was started without clock faults");
}
