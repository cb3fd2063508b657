//! Simulated disks under nodes that store words as files.

use std::collections::BTreeSet;
use std::sync::Arc;

use ordeal_base::latch::Latch;
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Action, Cluster, NodeState};
use ordeal_lab as lab;
use ordeal_lab::LabKind;
use ordeal_lab::disk::{DiskFault, Disks, Loss};
use test_support::Need;

use super::{cluster_on, nodes, skip_if, wait_until};
use crate::test_node::send;

/// Starts three nodes on simulated disks, or skips the case.
fn three_nodes() -> (Cluster, tempfile::TempDir) {
    skip_if(Need::SimulatedDisks.unmet());
    let dir = tempfile::tempdir().expect("a directory for the cluster");
    let lab = lab::open(LabKind::Kernel, &nodes(3)).expect("the network opens");
    let cluster = cluster_on(Disks::Forgetting, lab, nodes(3), dir.path()).expect("the cluster starts");
    (cluster, dir)
}

fn request(cluster: &Cluster, node: NodeId, line: &str) -> Option<String> {
    send(&cluster.network().address(node).expect("it has an address").to_string(), line)
}

fn has_word(cluster: &Cluster, node: NodeId, word: &str) -> bool {
    request(cluster, node, &format!("kept {word}")).as_deref() == Some(word)
}

/// Synced data survives a power loss, and unsynced data survives only a kill. Afterwards the disk is saved as
/// plain files.
pub fn power() {
    let (cluster, dir) = three_nodes();
    let act = |action: Action| cluster.act(&action).unwrap_or_else(|error| panic!("{error}")).proof;
    for node in nodes(3) {
        assert_eq!(request(&cluster, node, "sync durable").as_deref(), Some("kept"));
        assert_eq!(request(&cluster, node, "keep fleeting").as_deref(), Some("kept"));
    }
    assert!(cluster.disks().syncs(NodeId(1)).is_some_and(|count| count >= 2), "its syncs are counted");
    act(Action::Kill { node: NodeId(1) });
    act(Action::Start { node: NodeId(1) });
    assert!(has_word(&cluster, NodeId(1), "fleeting"), "the page cache survives a kill");
    // A node that is already down when the power fails also loses its unsynced data.
    act(Action::Kill { node: NodeId(2) });
    let all = BTreeSet::from_iter(nodes(3));
    let proof = act(Action::LosePower { nodes: all.clone(), loss: Loss::ALL });
    assert!(proof.contains("n2: it was down, 0 of 0 bytes and 1 of 1 names"), "{proof}");
    act(Action::StartAll { nodes: all });
    for node in nodes(3) {
        assert!(has_word(&cluster, node, "durable"), "{node} lost synced data");
        assert!(!has_word(&cluster, node, "fleeting"), "{node} kept unsynced data");
    }
    cluster.stop();
    cluster.disks().close().expect("the disks are saved");
    assert_eq!(std::fs::read(dir.path().join("n3/data/durable")).expect("a plain file"), b"durable");
}

/// Each disk fault takes effect and can be cleared. Sync errors miss a node that never syncs.
pub fn faults() {
    let (cluster, _dir) = three_nodes();
    let node = NodeId(1);
    let act = |action: Action| cluster.act(&action).unwrap_or_else(|error| panic!("{error}")).proof;
    let inject = |disk_fault| act(Action::DiskFault { node, fault: disk_fault });
    let proof = inject(DiskFault::Full);
    assert!(proof.contains("no space left"), "{proof}");
    act(Action::ClearDiskFault { node });
    let proof = inject(DiskFault::Slow { ms: 50 });
    assert!(proof.contains("a probe's sync was delayed"), "{proof}");
    act(Action::ClearDiskFault { node });
    let disk_fault = DiskFault::Errors { from: 2 };
    let missed =
        cluster.act(&Action::DiskFault { node, fault: disk_fault }).expect_err("the node syncs nothing");
    assert!(missed.unmet, "{missed}");
    assert_eq!(request(&cluster, node, "sync calm").as_deref(), Some("kept"), "the disk works again");
    // A node that keeps syncing exits with the error, which is expected, and is restarted.
    let cluster = Arc::new(cluster);
    let busy = std::thread::spawn({
        let cluster = Arc::clone(&cluster);
        move || while request(&cluster, node, "sync busy").is_some() {}
    });
    let proof = cluster
        .act(&Action::DiskFault { node, fault: DiskFault::Errors { from: 3 } })
        .expect("a sync fails")
        .proof;
    busy.join().expect("the thread ends when the node exits");
    assert!(proof.ends_with("the node exited (exit code 5)"), "{proof}");
    assert_eq!((cluster.processes().state(node), cluster.processes().crashed()), (NodeState::Down, vec![]));
    cluster.act(&Action::ClearDiskFault { node }).expect("it is started again");
    assert_eq!(request(&cluster, node, "sync well").as_deref(), Some("kept"));
}

/// A node that survives a failed sync may notice it later and exit cleanly; it is then restarted. A panic
/// still counts as a crash.
pub fn late() {
    let (cluster, _dir) = three_nodes();
    let (cluster, node) = (Arc::new(cluster), NodeId(1));
    let fail_a_sync = || {
        let stop = Arc::new(Latch::new());
        let busy = std::thread::spawn({
            let (cluster, stop) = (Arc::clone(&cluster), Arc::clone(&stop));
            move || while !stop.is_set() && request(&cluster, node, "try busy").is_some() {}
        });
        let disk_fault = DiskFault::Errors { from: 1 };
        let proof = cluster.act(&Action::DiskFault { node, fault: disk_fault }).expect("a sync fails").proof;
        assert!(
            proof.starts_with("a sync of the node") && proof.ends_with("the node keeps running"),
            "{proof}"
        );
        stop.set();
        busy.join().expect("it ends");
        cluster.act(&Action::ClearDiskFault { node }).expect("the fault is cleared");
    };
    fail_a_sync();
    assert_eq!(request(&cluster, node, "crash 5"), None);
    wait_until("it has ended", || cluster.processes().state(node) == NodeState::Down);
    assert!(!cluster.processes().is_up(), "a query does not restart the node");
    cluster.supervisor().restart_failed(false).expect("it is started again");
    assert!(cluster.processes().is_up(), "{:?}", cluster.processes().states());
    assert_eq!(cluster.processes().crashed(), []);
    fail_a_sync();
    assert_eq!(request(&cluster, node, "panic"), None);
    wait_until("the crash is noticed", || {
        matches!(cluster.processes().state(node), NodeState::Crashed { .. })
    });
    assert_eq!(cluster.processes().crashed(), [(node, "signal 6 (SIGABRT)".to_owned())]);
}

/// A held sync completes when it is released, including before a fault that could not be verified otherwise.
/// If the node is killed first, the sync never happens and a power loss discards the word.
pub fn held() {
    let (cluster, _dir) = three_nodes();
    let (cluster, node) = (Arc::new(cluster), NodeId(1));
    let sync = |word: &'static str| {
        let cluster = Arc::clone(&cluster);
        std::thread::spawn(move || request(&cluster, node, &format!("sync {word}")))
    };
    cluster.disks().hold_sync(node, Some(1));
    let late = sync("late");
    wait_until("the sync waits", || cluster.disks().holds_sync(node));
    assert!(!late.is_finished());
    cluster.disks().hold_sync(node, None);
    assert_eq!(late.join().expect("the sync is released").as_deref(), Some("kept"));
    let slow = Action::DiskFault { node, fault: DiskFault::Slow { ms: 5 } };
    for (word, fault, undo) in [
        ("paused", Action::Pause { node }, Action::Resume { node }),
        ("slow", slow, Action::ClearDiskFault { node }),
    ] {
        cluster.disks().hold_sync(node, Some(1));
        let waits = sync(word);
        wait_until("the sync waits", || cluster.disks().holds_sync(node));
        cluster.act(&fault).expect("the fault is verified");
        cluster.act(&undo).expect("the fault is undone");
        assert_eq!(waits.join().expect("the sync is released").as_deref(), Some("kept"), "{word}");
    }
    cluster.disks().hold_sync(node, Some(1));
    let never = sync("never");
    wait_until("the sync waits", || cluster.disks().holds_sync(node));
    let nodes = BTreeSet::from([node]);
    cluster.act(&Action::LosePower { nodes: nodes.clone(), loss: Loss::ALL }).expect("it can be killed");
    assert_eq!(never.join().expect("its connection ends"), None);
    cluster.act(&Action::StartAll { nodes }).expect("it starts");
    assert!(has_word(&cluster, node, "late") && !has_word(&cluster, node, "never"));
}
