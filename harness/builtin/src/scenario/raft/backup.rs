//! TestBackup with ten thousand divergent entries. Repairing a log may take one round trip per term, plus
//! two.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ordeal_client::wire::{Kind, NodeId};
use ordeal_lab::{Direction, Link};
use ordeal_system::Flood;

use crate::scenario::context::{Testbed, ms};
use crate::scenario::{Halt, Step};

scenarios! {
    // A long timeout lets the isolated leader accept all writes before it steps down.
    defaults { nodes: 5, node_args: &["--election-timeout", "3s"] }

    /// Two leaders in turn accept 5,000 to 10,000 writes that never commit; each log is repaired in a few
    /// round trips.
    "backup-ten-thousand" { source: "TestBackup 2B/3B", seconds: 25, script: backup }
}

/// Clients and pending writes per client. A session allows 256 pending writes, and a node 10,000.
const CLIENTS: usize = 40;
const WRITES: usize = 250;
/// A busy machine may accept fewer than 10,000 in time. Half is enough.
const DIVERGENT_MIN: f64 = 5_000.0;
/// The time for submitting the writes, and then for the leader and follower to append them.
const SUBMIT_TIME: Duration = Duration::from_secs(1);
const APPEND_TIME_MAX: Duration = Duration::from_secs(1);
/// The time limit for repairing the logs, including an election.
const REPAIR_TIME_MAX: Duration = Duration::from_secs(15);
/// The time limit for committing 10,000 writes: 100 times the usual duration.
const COMMIT_TIME_MAX: Duration = Duration::from_secs(20);
/// All divergent entries of a log are from one term.
const TERMS: f64 = 1.0;
/// Extra requests allowed: the repair is detected up to 50 ms late, and a heartbeat is sent every 50 ms.
const LATE: f64 = 2.0;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

fn backup(testbed: &mut Testbed<'_>) -> Step {
    testbed.agree(5)?;
    let first = testbed.one_leader()?;
    let follower = testbed.others(&[first])[0];
    let three = testbed.others(&[first, follower]);
    diverge(testbed, first, follower, &three)?;
    testbed.connect_only(&three)?;
    commit(testbed, 3)?;
    let second = testbed.one_leader()?;
    let peer = testbed.others(&[first, follower, second])[0];
    let other = testbed.others(&[first, follower, second, peer])[0];
    // Neither side has a majority, but the second leader does not know yet.
    diverge(testbed, second, peer, &[first, follower, other])?;
    // Only `other` has the committed entries, so it must win the election.
    repair(testbed, &[first, follower, other], &[first, follower])?;
    commit(testbed, 3)?;
    repair(testbed, &testbed.nodes(), &[second, peer])?;
    testbed.agree(5)?;
    Ok(())
}

/// Commits 10,000 writes on `nodes` nodes, so that both logs extend far beyond the point of divergence.
fn commit(testbed: &mut Testbed<'_>, nodes: usize) -> Step {
    testbed.agree(nodes)?;
    let leader = testbed.one_leader()?;
    let mut flood = open_sessions(testbed, leader)?;
    let acknowledged = flood.pour(WRITES, COMMIT_TIME_MAX)?;
    testbed.at_least("writes committed meanwhile", acknowledged as f64, (CLIENTS * WRITES) as f64, "");
    testbed.agree(nodes)?;
    Ok(())
}

/// Creates pipelined clients with open sessions at the leader.
fn open_sessions(testbed: &mut Testbed<'_>, leader: NodeId) -> Step<Box<dyn Flood>> {
    let mut flood = testbed.factory.flood(leader, CLIENTS)?;
    if flood.pour(1, crate::scenario::context::expect::AGREE_TIME_MAX)? < CLIENTS {
        return Halt::limit_missed("a client has no session within 10 s");
    }
    Ok(flood)
}

/// Disconnects the `isolated` nodes, and leaves 10,000 uncommitted writes on the leader and one follower.
fn diverge(testbed: &mut Testbed<'_>, leader: NodeId, follower: NodeId, isolated: &[NodeId]) -> Step {
    let mut flood = open_sessions(testbed, leader)?;
    let before = last(testbed, leader)?;
    testbed.disconnect(isolated)?;
    let acknowledged = flood.pour(WRITES, SUBMIT_TIME)?;
    if acknowledged > 0 {
        return Halt::violation(format!("{acknowledged} writes were acknowledged without a majority"));
    }
    let since = Instant::now();
    let accepted = loop {
        let accepted = last(testbed, leader)?.min(last(testbed, follower)?).saturating_sub(before) as f64;
        if accepted >= (CLIENTS * WRITES) as f64 || since.elapsed() >= APPEND_TIME_MAX {
            break accepted;
        }
        testbed.pause(POLL_INTERVAL)?;
    };
    testbed.at_least("divergent entries", accepted, DIVERGENT_MIN, "");
    Ok(())
}

/// Connects these nodes, and counts the new leader's requests to each lagging node until its log matches.
fn repair(testbed: &mut Testbed<'_>, connected: &[NodeId], lagging: &[NodeId]) -> Step {
    let before: BTreeMap<(NodeId, NodeId), u64> = requests(testbed)?;
    testbed.connect_only(connected)?;
    let since = Instant::now();
    let leader = testbed.retry(REPAIR_TIME_MAX, POLL_INTERVAL, || match testbed.leader_now() {
        Some(leader) if !lagging.contains(&leader) && is_repaired(testbed, leader, lagging) => Ok(leader),
        _ => Halt::limit_missed(format!("the logs were not repaired within {} s", REPAIR_TIME_MAX.as_secs())),
    })?;
    let after = requests(testbed)?;
    for &node in lagging {
        let link = (leader, node);
        let sent = after.get(&link).unwrap_or(&0) - before.get(&link).unwrap_or(&0);
        testbed.at_most("round trips to repair a log", sent as f64, TERMS + 2.0 + LATE, "requests");
    }
    testbed.note("logs repaired after", ms(since.elapsed()), "ms");
    Ok(())
}

/// Whether the lagging nodes have applied the leader's whole log.
fn is_repaired(testbed: &Testbed<'_>, leader: NodeId, lagging: &[NodeId]) -> bool {
    let views = testbed.monitor.poll();
    let replica = |node: NodeId| views.get(&node).and_then(|view| view.data().next());
    let Some(leading) = replica(leader) else { return false };
    lagging.iter().all(|&node| replica(node).is_some_and(|group| group.applied == leading.last))
}

fn last(testbed: &Testbed<'_>, node: NodeId) -> Step<u64> {
    let views = testbed.monitor.poll();
    let group = views.get(&node).and_then(|view| view.data().next());
    match group {
        Some(group) => Ok(group.last),
        None => Halt::limit_missed(format!("{node} did not report its log length")),
    }
}

/// AppendEntries sent so far, by sender and receiver.
fn requests(testbed: &Testbed<'_>) -> Step<BTreeMap<(NodeId, NodeId), u64>> {
    let traffic = testbed.lab.traffic()?;
    let sent = traffic.ways.iter().filter_map(|(link, tally)| match link {
        Direction::Peers(Link { from, to }) => {
            let count = tally.kinds.get(&Kind::AppendEntries)?;
            Some(((*from, *to), count.messages))
        }
        Direction::ToNode(_) | Direction::FromNode(_) => None,
    });
    Ok(sent.collect())
}
