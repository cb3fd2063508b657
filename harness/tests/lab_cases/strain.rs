//! Nodes run short of something, and have enough again.

use std::net::TcpStream;

use ordeal_client::wire::NodeId;
use ordeal_harness::cluster::{Action, NodeState};
use ordeal_harness::lab::LabKind;
use ordeal_harness::lab::strain::Strain;

use super::{cluster, soon};
use crate::lab_node::ask;

/// Of time: it answers, its threads are seen stopped by others, and kills, pauses and starts find it as ever.
pub fn of_time(kind: LabKind) {
    let (cluster, _dir) = cluster(kind, 1);
    let node = NodeId(1);
    let address = cluster.address(node).unwrap().to_string();
    let does = |action: &Action| cluster.act(action).unwrap_or_else(|error| panic!("{error}")).proof;
    let is_stopped = || {
        let NodeState::Up { pid } = cluster.state(node) else { panic!("{:?}", cluster.state(node)) };
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("it runs");
        stat.rsplit_once(") ").expect("a state follows its name").1.starts_with('T')
    };
    let strain = Action::Strain { node, strain: Strain::Cpu { percent: 20 } };
    let proof = does(&strain);
    assert!(proof.ends_with("threads are in state T for 80 % of the time"), "{proof}");
    for _ in 0..3 {
        soon("it stands still", is_stopped);
        soon("it goes on", || !is_stopped());
    }
    assert_eq!(ask(&address, "who").as_deref(), Some("n1"), "slow is not dead");
    assert!(cluster.act(&strain).expect_err("once is enough").reason.contains("already limited"));

    does(&Action::Pause { node });
    does(&Action::Resume { node });
    does(&Action::Kill { node });
    does(&Action::Start { node });
    soon("the next process is as slow", is_stopped);
    let proof = does(&Action::Relieve { node });
    assert!(proof.contains("is in state T"), "{proof}");
    assert!(cluster.act(&Action::Relieve { node }).expect_err("enough").reason.contains("not limited"));
    does(&strain);
    cluster.stop();
    assert_eq!(cluster.crashed(), []);
}

/// Of descriptors: so many more connections are answered, and no other until it may have more.
pub fn of_files() {
    let (cluster, _dir) = cluster(LabKind::Proxy, 1);
    let node = NodeId(1);
    let NodeState::Up { pid } = cluster.state(node) else { panic!("{:?}", cluster.state(node)) };
    let open = || std::fs::read_dir(format!("/proc/{pid}/fd")).expect("it runs").count();
    let at_first = open();
    let proof = cluster.act(&Action::Strain { node, strain: Strain::Files { more: 6 } }).unwrap().proof;
    assert!(proof.contains("descriptors open, and gets none from"), "{proof}");
    let address = cluster.address(node).unwrap();
    let connections: Vec<TcpStream> = (0..20).filter_map(|_| TcpStream::connect(address).ok()).collect();
    soon("it has all that it may have", || open() == at_first + 6);
    assert!(connections.len() > 6, "the others wait");
    cluster.act(&Action::Relieve { node }).unwrap();
    soon("it has more", || open() > at_first + 6);
}

/// Of memory: the kernel says how much it may have, and as much as before in the end.
pub fn of_memory() {
    let (cluster, _dir) = cluster(LabKind::Proxy, 1);
    let node = NodeId(1);
    let NodeState::Up { pid } = cluster.state(node) else { panic!("{:?}", cluster.state(node)) };
    let limit = || {
        let limits = std::fs::read_to_string(format!("/proc/{pid}/limits")).expect("it runs");
        let line = limits.lines().find(|line| line.starts_with("Max address space")).expect("a limit");
        line.split_whitespace().nth(3).expect("a number").to_owned()
    };
    let before = limit();
    let strain = Action::Strain { node, strain: Strain::Memory { more_mb: 64 } };
    let proof = cluster.act(&strain).unwrap().proof;
    assert!(proof.ends_with("MB of address space, and gets 64 more"), "{proof}");
    assert!(limit().parse::<u64>().is_ok(), "{}", limit());
    let proof = cluster.act(&Action::Relieve { node }).unwrap().proof;
    assert!(proof.ends_with("as before") && limit() == before, "{proof}");
}
