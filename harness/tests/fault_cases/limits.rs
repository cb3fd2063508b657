//! Resource limits take effect and can be lifted.

use std::net::TcpStream;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Action, NodeState};
use ordeal_lab::LabKind;
use ordeal_lab::limits::ResourceLimit;

use super::{cluster, wait_until};
use crate::test_node::send;

/// A throttled node still replies, is visibly stopped at times, and can be paused, killed and restarted.
pub fn cpu(kind: LabKind) {
    let (cluster, _dir) = cluster(kind, 1);
    let node = NodeId(1);
    let address = cluster.network().address(node).unwrap().to_string();
    let act = |action: &Action| cluster.act(action).unwrap_or_else(|error| panic!("{error}")).proof;
    let is_stopped = || {
        let NodeState::Up { pid } = cluster.processes().state(node) else {
            panic!("{:?}", cluster.processes().state(node))
        };
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("it runs");
        stat.rsplit_once(") ").expect("a state follows its name").1.starts_with('T')
    };
    let throttle = Action::Limit { node, limit: ResourceLimit::Cpu { percent: 20 } };
    let proof = act(&throttle);
    assert!(proof.ends_with("threads are in state T for 80 % of the time"), "{proof}");
    for _ in 0..3 {
        wait_until("the node is stopped", is_stopped);
        wait_until("the node runs", || !is_stopped());
    }
    assert_eq!(send(&address, "who").as_deref(), Some("n1"), "a throttled node replies");
    assert!(
        cluster.act(&throttle).expect_err("a second limit is refused").reason.contains("already limited")
    );

    act(&Action::Pause { node });
    act(&Action::Resume { node });
    act(&Action::Kill { node });
    act(&Action::Start { node });
    wait_until("the limit survives a restart", is_stopped);
    let proof = act(&Action::ClearLimit { node });
    assert!(proof.contains("is in state T"), "{proof}");
    assert!(
        cluster
            .act(&Action::ClearLimit { node })
            .expect_err("no limit is left")
            .reason
            .contains("not limited")
    );
    act(&throttle);
    cluster.stop();
    assert_eq!(cluster.processes().crashed(), []);
}

/// A node can open only the allowed number of additional descriptors until the limit is lifted.
pub fn files() {
    let (cluster, _dir) = cluster(LabKind::Proxy, 1);
    let node = NodeId(1);
    let NodeState::Up { pid } = cluster.processes().state(node) else {
        panic!("{:?}", cluster.processes().state(node))
    };
    let open = || std::fs::read_dir(format!("/proc/{pid}/fd")).expect("it runs").count();
    let at_first = open();
    let proof = cluster.act(&Action::Limit { node, limit: ResourceLimit::Files { more: 6 } }).unwrap().proof;
    assert!(proof.contains("descriptors open, and gets none from"), "{proof}");
    let address = cluster.network().address(node).unwrap();
    let connections: Vec<TcpStream> = (0..20).filter_map(|_| TcpStream::connect(address).ok()).collect();
    wait_until("the node reaches its limit", || open() == at_first + 6);
    assert!(connections.len() > 6, "the others wait");
    cluster.act(&Action::ClearLimit { node }).unwrap();
    wait_until("the node opens more descriptors", || open() > at_first + 6);
}

/// The kernel reports the address space limit, and the original one after it is lifted. An abort that
/// ends just then is no crash, but one of the next start is.
pub fn memory() {
    let (cluster, _dir) = cluster(LabKind::Proxy, 1);
    let node = NodeId(1);
    let NodeState::Up { pid } = cluster.processes().state(node) else {
        panic!("{:?}", cluster.processes().state(node))
    };
    let limit = || {
        let limits = std::fs::read_to_string(format!("/proc/{pid}/limits")).expect("it runs");
        let line = limits.lines().find(|line| line.starts_with("Max address space")).expect("a limit");
        line.split_whitespace().nth(3).expect("a number").to_owned()
    };
    let before = limit();
    let throttle = Action::Limit { node, limit: ResourceLimit::Memory { more_mb: 64 } };
    let proof = cluster.act(&throttle).unwrap().proof;
    assert!(proof.ends_with("MB of address space, and gets 64 more"), "{proof}");
    assert!(limit().parse::<u64>().is_ok(), "{}", limit());
    let proof = cluster.act(&Action::ClearLimit { node }).unwrap().proof;
    assert!(proof.ends_with("as before") && limit() == before, "{proof}");

    // The signal is pending while the node is stopped, so it ends the node at once when the limit has been lifted.
    cluster.act(&throttle).unwrap();
    cluster.act(&Action::Pause { node }).unwrap();
    kill(Pid::from_raw(pid), Signal::SIGABRT).unwrap();
    cluster.act(&Action::ClearLimit { node }).unwrap();
    kill(Pid::from_raw(pid), Signal::SIGCONT).unwrap();
    wait_until("it has ended", || !matches!(cluster.processes().state(node), NodeState::Paused { .. }));
    assert_eq!(cluster.processes().crashed(), []);
    cluster.supervisor().restart_failed(false).expect("it is started again");
    assert_eq!(send(&cluster.network().address(node).unwrap().to_string(), "panic"), None);
    wait_until("the crash is noticed", || {
        matches!(cluster.processes().state(node), NodeState::Crashed { .. })
    });
}
