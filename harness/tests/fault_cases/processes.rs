//! Faults on processes.

use std::sync::Arc;

use ordeal_client::wire::NodeId;
use ordeal_cluster::{Action, Cluster, Evidence, NodeState};
use ordeal_lab::corruption::Corruption;
use ordeal_lab::{LabKind, ProxyLab};

use super::{cluster, cluster_in, wait_until};
use crate::test_node::send;

fn act(cluster: &Cluster, action: &Action) -> Evidence {
    let evidence = cluster.act(action).unwrap_or_else(|error| panic!("{error}"));
    assert!(evidence.asked_ns <= evidence.applied_ns, "{action}: {evidence:?}");
    assert!(evidence.applied_ns <= evidence.verified_ns, "{action}: {evidence:?}");
    evidence
}

fn refuses(cluster: &Cluster, action: &Action, reason: &str) {
    let error = cluster.act(action).expect_err("this cannot be done");
    assert!(error.reason.contains(reason), "{error}");
}

/// Kill, start, pause and resume work, and each is refused in the wrong state.
pub fn lifecycle(kind: LabKind) {
    let (cluster, dir) = cluster(kind, 3);
    let node = NodeId(2);
    let address = cluster.network().address(node).unwrap().to_string();
    assert_eq!(send(&address, "who").as_deref(), Some("n2"));
    assert_eq!(cluster.membership().views().len(), 3);
    assert_eq!(cluster.membership().leader(0), Some(NodeId(3)));

    let NodeState::Up { pid } = cluster.processes().state(node) else {
        panic!("{:?}", cluster.processes().state(node))
    };
    let evidence = act(&cluster, &Action::Pause { node });
    assert!(evidence.proof.contains("threads are in state T"), "{}", evidence.proof);
    assert_eq!(cluster.processes().state(node), NodeState::Paused { pid });
    assert_eq!(send(&address, "who"), None, "a paused node does not answer");
    refuses(&cluster, &Action::Pause { node }, "is paused");
    act(&cluster, &Action::Resume { node });
    assert_eq!(send(&address, "who").as_deref(), Some("n2"));
    refuses(&cluster, &Action::Resume { node }, "it is not paused");
    refuses(&cluster, &Action::Start { node }, "it runs already");

    // A paused node can be killed too.
    act(&cluster, &Action::Pause { node });
    let evidence = act(&cluster, &Action::Kill { node });
    assert_eq!(evidence.proof, format!("pid {pid} is gone (signal 9)"));
    assert_eq!(cluster.processes().state(node), NodeState::Down);
    assert_eq!(send(&address, "who"), None);
    refuses(&cluster, &Action::Kill { node }, "it is down");
    refuses(&cluster, &Action::Kill { node: NodeId(9) }, "n9 is not in this cluster");
    act(&cluster, &Action::Start { node });
    assert_eq!(send(&address, "who").as_deref(), Some("n2"), "the address stays the same");
    assert_eq!(cluster.processes().crashed(), [], "a requested kill is not a crash");

    let read_log = || std::fs::read_to_string(dir.path().join("n2/log")).unwrap();
    // A node's stderr is copied asynchronously.
    wait_until("both starts have logged", || read_log().matches("n2: my directory is").count() == 2);
    let log = read_log();
    assert_eq!(log.matches("n2 starts as pid").count(), 2, "{log}");
    assert!(log.contains("n2 has ended: signal 9 (SIGKILL)"), "{log}");
    act(&cluster, &Action::Pause { node });
    cluster.stop();
    assert!(
        cluster.processes().states().into_values().all(|state| state == NodeState::Down),
        "{:?}",
        cluster.processes().states()
    );
    refuses(&cluster, &Action::Start { node }, "shut down");
}

/// A node exits unexpectedly.
pub fn crash(kind: LabKind) {
    let (cluster, _dir) = cluster(kind, 2);
    let node = NodeId(1);
    let address = cluster.network().address(node).unwrap().to_string();
    assert_eq!(send(&address, "crash 7"), None);
    wait_until("the crash is noticed", || {
        matches!(cluster.processes().state(node), NodeState::Crashed { .. })
    });
    let NodeState::Crashed { how, stderr_tail } = cluster.processes().state(node) else { unreachable!() };
    assert_eq!(how, "exit code 7");
    assert_eq!(stderr_tail.last().map(String::as_str), Some("n1: exiting on request"));
    assert_eq!(cluster.processes().crashed(), [(node, "exit code 7".to_owned())]);
    refuses(&cluster, &Action::Kill { node }, "it has crashed before: exit code 7");
    refuses(&cluster, &Action::Pause { node }, "it has crashed: exit code 7");
    act(&cluster, &Action::Start { node });
    assert_eq!(cluster.processes().crashed().len(), 1, "a crash is not forgotten when the node starts again");
    cluster.stop();
}

/// Nodes that refuse to start, panic or hang on a corrupt log. Each then continues with its files restored.
pub fn damaged() {
    let (cluster, _dir) = cluster(LabKind::Proxy, 1);
    let node = NodeId(1);
    std::fs::write(cluster.data_dir(node).join("log"), [1; 2 * 4096]).unwrap();
    let crashes_after = |what: &str| {
        std::fs::write(cluster.data_dir(node).join("if-damaged"), what).unwrap();
        act(&cluster, &Action::Damage { node, corruption: Corruption::Torn, seed: 1 });
        let proof = act(&cluster, &Action::StartDamaged { node }).proof;
        assert!(proof.ends_with("with its files restored"), "{proof}");
        cluster.processes().crashed().into_iter().map(|(_, how)| how).collect::<Vec<_>>()
    };
    assert_eq!(crashes_after("refuse"), Vec::<String>::new());
    assert_eq!(crashes_after("panic"), ["signal 6 (SIGABRT)"]);
    let crashes = crashes_after("hang");
    assert!(crashes.len() == 2 && crashes[1].starts_with("killed, because it was not ready"), "{crashes:?}");
}

/// n13 does not start.
pub fn no_start() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = vec![NodeId(1), NodeId(13)];
    let lab = Arc::new(ProxyLab::new(&nodes).unwrap());
    let Err(error) = cluster_in(lab, nodes, dir.path()) else { panic!("n13 cannot start") };
    let text = format!("{error:#}");
    assert!(text.contains("start n13: it exited during start-up: exit code 3"), "{text}");
    assert!(text.contains("n13: I will not start"), "{text}");
}
