//! Disks that forget, under nodes that keep a word each.

use std::collections::BTreeSet;
use std::sync::Arc;

use ordeal_client::wire::NodeId;
use ordeal_harness::cluster::{Action, Cluster, NodeState};
use ordeal_harness::lab::disk::{self, Disks, Loss, Trouble};
use ordeal_harness::lab::{self, LabKind};
use ordeal_harness::latch::Latch;

use super::{cluster_on, nodes, soon};
use crate::lab_node::ask;

/// Three nodes on disks of ours; `None`, and it says why, where there can be none.
fn three() -> Option<(Cluster, tempfile::TempDir)> {
    if let Some(why) = disk::refused(LabKind::Kernel) {
        println!("skipped: {why}");
        return None;
    }
    let dir = tempfile::tempdir().expect("a directory for the cluster");
    let lab = lab::open(LabKind::Kernel, &nodes(3)).expect("the lab opens");
    let cluster = cluster_on(Disks::Forgetting, lab, nodes(3), dir.path()).expect("the cluster starts");
    Some((cluster, dir))
}

fn asked(cluster: &Cluster, node: NodeId, question: &str) -> Option<String> {
    ask(&cluster.address(node).expect("it has an address").to_string(), question)
}

fn keeps(cluster: &Cluster, node: NodeId, word: &str) -> bool {
    asked(cluster, node, &format!("kept {word}")).as_deref() == Some(word)
}

/// What was synced survives a loss of power, what was not survives a kill only, and afterwards all of it lies there as plain files.
pub fn power() {
    let Some((cluster, dir)) = three() else { return };
    let act = |action: Action| cluster.act(&action).unwrap_or_else(|error| panic!("{error}")).proof;
    for node in nodes(3) {
        assert_eq!(asked(&cluster, node, "sync durable").as_deref(), Some("kept"));
        assert_eq!(asked(&cluster, node, "keep fleeting").as_deref(), Some("kept"));
    }
    assert!(cluster.syncs(NodeId(1)).is_some_and(|count| count >= 2), "its syncs are counted");
    act(Action::Kill { node: NodeId(1) });
    act(Action::Start { node: NodeId(1) });
    assert!(keeps(&cluster, NodeId(1), "fleeting"), "the page cache survives a kill");
    // One of them is down when the power fails, and loses it all the same.
    act(Action::Kill { node: NodeId(2) });
    let all = BTreeSet::from_iter(nodes(3));
    let proof = act(Action::LosePower { nodes: all.clone(), loss: Loss::ALL });
    assert!(proof.contains("n2: it was down, 0 of 0 bytes and 1 of 1 names"), "{proof}");
    act(Action::StartAll { nodes: all });
    for node in nodes(3) {
        assert!(keeps(&cluster, node, "durable"), "{node} lost what was synced");
        assert!(!keeps(&cluster, node, "fleeting"), "{node} kept what was not synced");
    }
    cluster.stop();
    cluster.close_disks().expect("what they hold is written");
    assert_eq!(std::fs::read(dir.path().join("n3/data/durable")).expect("a plain file"), b"durable");
}

/// Each trouble is felt, and is over when it is mended; syncs that fail are missed by a node that makes none.
pub fn troubles() {
    let Some((cluster, _dir)) = three() else { return };
    let node = NodeId(1);
    let act = |action: Action| cluster.act(&action).unwrap_or_else(|error| panic!("{error}")).proof;
    let spoil = |trouble| act(Action::SpoilDisk { node, trouble });
    let proof = spoil(Trouble::Full);
    assert!(proof.contains("no space left"), "{proof}");
    act(Action::MendDisk { node });
    let proof = spoil(Trouble::Slow { ms: 50 });
    assert!(proof.contains("a probe's sync was delayed"), "{proof}");
    act(Action::MendDisk { node });
    let trouble = Trouble::Errors { from: 2 };
    let missed = cluster.act(&Action::SpoilDisk { node, trouble }).expect_err("the node syncs nothing");
    assert!(missed.unmet, "{missed}");
    assert_eq!(asked(&cluster, node, "sync calm").as_deref(), Some("kept"), "its disk is as it was");
    // One that syncs all the time ends with the error, as it was invited to, and is started again.
    let cluster = Arc::new(cluster);
    let busy = std::thread::spawn({
        let cluster = Arc::clone(&cluster);
        move || while asked(&cluster, node, "sync busy").is_some() {}
    });
    let proof =
        cluster.act(&Action::SpoilDisk { node, trouble: Trouble::Errors { from: 3 } }).expect("felt").proof;
    busy.join().expect("it ends with the node");
    assert!(proof.ends_with("the node exited (exit code 5)"), "{proof}");
    assert_eq!((cluster.state(node), cluster.crashed()), (NodeState::Down, vec![]));
    cluster.act(&Action::MendDisk { node }).expect("it is started again");
    assert_eq!(asked(&cluster, node, "sync well").as_deref(), Some("kept"));
}

/// A node that goes on after a failed sync may find out about it later and end in order; then it is started again. That it panics has
/// nothing to do with it.
pub fn late() {
    let Some((cluster, _dir)) = three() else { return };
    let (cluster, node) = (Arc::new(cluster), NodeId(1));
    let fail_a_sync = || {
        let over = Arc::new(Latch::new());
        let busy = std::thread::spawn({
            let (cluster, over) = (Arc::clone(&cluster), Arc::clone(&over));
            move || while !over.is_set() && asked(&cluster, node, "try busy").is_some() {}
        });
        let trouble = Trouble::Errors { from: 1 };
        let proof = cluster.act(&Action::SpoilDisk { node, trouble }).expect("felt").proof;
        assert!(
            proof.starts_with("a sync of the node") && proof.ends_with("the node keeps running"),
            "{proof}"
        );
        over.set();
        busy.join().expect("it ends");
        cluster.act(&Action::MendDisk { node }).expect("it is mended");
    };
    fail_a_sync();
    assert_eq!(asked(&cluster, node, "crash 5"), None);
    soon("it has ended", || cluster.state(node) == NodeState::Down);
    assert!(!cluster.is_up(), "who asks changes nothing");
    cluster.start_late().expect("it is started again");
    assert!(cluster.is_up(), "{:?}", cluster.states());
    assert_eq!(cluster.crashed(), []);
    fail_a_sync();
    assert_eq!(asked(&cluster, node, "panic"), None);
    soon("the crash is noticed", || matches!(cluster.state(node), NodeState::Crashed { .. }));
    assert_eq!(cluster.crashed(), [(node, "signal 6 (SIGABRT)".to_owned())]);
}

/// A sync that is held ends when it is let go, as before a fault that could not be proven else, and never if its node is killed meanwhile: then the word is gone with the power.
pub fn held() {
    let Some((cluster, _dir)) = three() else { return };
    let (cluster, node) = (Arc::new(cluster), NodeId(1));
    let sync = |word: &'static str| {
        let cluster = Arc::clone(&cluster);
        std::thread::spawn(move || asked(&cluster, node, &format!("sync {word}")))
    };
    cluster.hold_sync(node, Some(1));
    let late = sync("late");
    soon("the sync waits", || cluster.holds_sync(node));
    assert!(!late.is_finished());
    cluster.hold_sync(node, None);
    assert_eq!(late.join().expect("it is let go").as_deref(), Some("kept"));
    let slow = Action::SpoilDisk { node, trouble: Trouble::Slow { ms: 5 } };
    for (word, fault, undo) in [
        ("paused", Action::Pause { node }, Action::Resume { node }),
        ("slow", slow, Action::MendDisk { node }),
    ] {
        cluster.hold_sync(node, Some(1));
        let waits = sync(word);
        soon("the sync waits", || cluster.holds_sync(node));
        cluster.act(&fault).expect("it can be proven");
        cluster.act(&undo).expect("and undone");
        assert_eq!(waits.join().expect("it is let go").as_deref(), Some("kept"), "{word}");
    }
    cluster.hold_sync(node, Some(1));
    let never = sync("never");
    soon("the sync waits", || cluster.holds_sync(node));
    let nodes = BTreeSet::from([node]);
    cluster.act(&Action::LosePower { nodes: nodes.clone(), loss: Loss::ALL }).expect("it can be killed");
    assert_eq!(never.join().expect("its connection ends"), None);
    cluster.act(&Action::StartAll { nodes }).expect("it starts");
    assert!(keeps(&cluster, node, "late") && !keeps(&cluster, node, "never"));
}
