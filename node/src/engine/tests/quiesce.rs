//! Quiesced groups: node-level heartbeats and idle snapshots.

use std::collections::BTreeMap;

use ordeal_client::wire::NodeId;

use super::rig::{Rig, append, config, started};
use crate::engine::Output;

const N1: NodeId = NodeId(1);

#[test]
fn a_node_sends_one_heartbeat_for_all_quiesced_groups() {
    let mut rig = Rig::new(3, 4);
    (0..300).for_each(|_| rig.tick());
    assert!(rig.is_quiesced(), "idle groups quiesce");
    let mut heartbeats: BTreeMap<NodeId, usize> = BTreeMap::new();
    for _ in 0..100 {
        for (from, output) in rig.tick_and_collect() {
            assert!(matches!(output, Output::NodeHeartbeat { .. }), "{output:?}");
            *heartbeats.entry(from).or_default() += 1;
        }
    }
    // Heartbeats flow between each leader and its two followers, so no node has more than two peers to send
    // to.
    assert!(heartbeats.values().all(|&count| count <= 2 * 100 / 5), "{heartbeats:?}");
    assert!(heartbeats.values().sum::<usize>() >= 4 * 100 / 5, "{heartbeats:?}");
    assert!(rig.is_quiesced());
}

/// A restart replays every entry after the snapshot.
#[test]
fn a_quiesced_group_takes_a_snapshot_sooner() {
    for (bytes, taken) in [(3 << 20, false), (5 << 20, true)] {
        let mut rig = Rig::new(1, 1);
        rig.engines.insert(N1, started(config(1, 1, 1), BTreeMap::new()));
        rig.elect();
        let session = rig.session(N1, "a");
        for sequence in 1..=8 {
            rig.call(N1, append(session, sequence, &format!("key-{sequence}"), &"x".repeat(bytes / 8)));
        }
        let snapshot = |rig: &Rig| rig.engines[&N1].status(0, 0).groups[1].snapshot;
        assert_eq!(snapshot(&rig), 0, "well below the thresholds for a busy group");
        (0..200).for_each(|_| rig.tick());
        assert!(rig.is_quiesced());
        assert_eq!(snapshot(&rig) > 0, taken, "{bytes} bytes after the snapshot");
    }
}
