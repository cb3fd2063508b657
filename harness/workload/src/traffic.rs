//! The recent writes of the clients that are pinned to a node. For a system without a leader probe, they are the
//! evidence of a failover.
//!
//! A success on another node is no such evidence, since the system may be sharded or leaderless. A failover shows
//! as a node that could not take writes, or a share of them, and then can, while the fault still lasts. The onset
//! is found with a cumulative sum (Page, 1954) against the share of writes that fail without faults.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;

/// The writes that are kept for each node.
const WRITES_MAX: usize = 4_096;
/// The likelihood ratio at which failures count as an outage.
const OUTAGE_ODDS: f64 = 1e4;
/// An outage is over when so many writes succeed in a row that it would allow this with at most this probability.
const RECOVERY_PROBABILITY: f64 = 1e-3;
/// And at least this many. A few may succeed by chance, on keys that the fault has spared.
const RECOVERY_WRITES_MIN: u32 = 8;
/// The smallest share of failing writes that is an outage, such as one of three shards.
const OUTAGE_SHARE_MIN: f64 = 0.3;

/// The effect of a fault on the writes at some nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// They succeed as before.
    None,
    /// They fail.
    Outage,
    /// After `failed` writes had failed or hung at `node`, it acknowledged writes from `at` on.
    Failover { at: Instant, node: NodeId, failed: usize },
}

/// How writes behave without faults.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Baseline {
    /// The share that fails at nodes which take writes, for example over conflicts.
    pub failing: f64,
    /// The median latency, and the one that a tenth of the writes exceed.
    pub latency: Duration,
    pub high_latency: Duration,
}

#[derive(Default)]
pub struct Traffic(Mutex<State>);

#[derive(Default)]
struct State {
    /// By node, in the order of sending.
    writes: BTreeMap<NodeId, VecDeque<Write>>,
    /// The node of each client's open write.
    open: HashMap<usize, NodeId>,
}

#[derive(Debug, Clone, Copy)]
struct Write {
    client: usize,
    sent: Instant,
    /// When it ended, and whether it succeeded.
    ended: Option<(Instant, bool)>,
}

impl Traffic {
    pub(super) fn note_sent(&self, client: usize, node: NodeId) {
        let mut state = self.0.locked();
        state.open.insert(client, node);
        let writes = state.writes.entry(node).or_default();
        writes.push_back(Write { client, sent: Instant::now(), ended: None });
        if writes.len() > WRITES_MAX {
            writes.pop_front();
        }
    }

    pub(super) fn note_ended(&self, client: usize, is_ok: bool) {
        let mut state = self.0.locked();
        let writes = state.open.remove(&client).and_then(|node| state.writes.get_mut(&node));
        if let Some(write) = writes.and_then(|writes| writes.iter_mut().rfind(|write| write.client == client))
        {
            write.ended = Some((Instant::now(), is_ok));
        }
    }

    /// Summarizes the writes that were sent after `since`, or else all.
    pub fn baseline(&self, since: Option<Instant>) -> Baseline {
        let state = self.0.locked();
        let is_counted = |write: &&Write| write.ended.is_some() && Some(write.sent) >= since;
        let by_node = state.writes.values().map(|writes| Vec::from_iter(writes.iter().filter(is_counted)));
        let ended =
            Vec::from_iter(by_node.filter(|writes| writes.iter().any(|it| it.latency().is_some())).flatten());
        let mut latencies = Vec::from_iter(ended.iter().filter_map(|write| write.latency()));
        let failing = (ended.len() - latencies.len()) as f64 / ended.len().max(1) as f64;
        latencies.sort_unstable();
        let high_latency = latencies.get(latencies.len() * 9 / 10).copied().unwrap_or_default();
        Baseline { failing, high_latency, latency: median(latencies).unwrap_or_default() }
    }

    /// Returns the nodes that acknowledged a write that was sent after `since`, quickest first. A leader is usually
    /// quicker than the nodes that forward to it.
    pub fn quickest(&self, since: Instant) -> Vec<NodeId> {
        let state = self.0.locked();
        let mut nodes = Vec::from_iter(state.writes.iter().filter_map(|(&node, writes)| {
            let recent = writes.iter().rev().take_while(|write| write.sent >= since);
            Some((median(recent.filter_map(Write::latency).collect())?, node))
        }));
        nodes.sort_unstable();
        nodes.into_iter().map(|(_, node)| node).collect()
    }

    /// Returns the effect on `nodes` of a fault that began at `since`. A write that takes longer than `slow` counts
    /// as failed.
    pub fn effect(&self, nodes: &[NodeId], since: Instant, failing: f64, slow: Duration) -> Effect {
        let (state, now) = (self.0.locked(), Instant::now());
        let of_node = |&node: &NodeId| {
            let outcomes = state
                .writes
                .get(&node)?
                .iter()
                // A write that is still open may yet turn out to hang.
                .map_while(|write| Some((write.sent, write.outcome(now, slow)?)));
            Some(effect(node, &Vec::from_iter(outcomes), since, failing, slow))
        };
        nodes.iter().filter_map(of_node).max().unwrap_or(Effect::None)
    }
}

impl Write {
    fn latency(&self) -> Option<Duration> {
        self.ended.filter(|(_, is_ok)| *is_ok).map(|(at, _)| at - self.sent)
    }

    /// Returns whether it succeeded in time, or `None` if that is still open.
    fn outcome(&self, now: Instant, slow: Duration) -> Option<bool> {
        match self.ended {
            Some((at, is_ok)) => Some(is_ok && at - self.sent <= slow),
            None => (now.saturating_duration_since(self.sent) > slow).then_some(false),
        }
    }
}

/// `writes` has the time at which each write was sent to `node`, and whether it succeeded. An outage that is over
/// within `shortest` cannot be told from a busy machine.
fn effect(
    node: NodeId,
    writes: &[(Instant, bool)],
    since: Instant,
    failing: f64,
    shortest: Duration,
) -> Effect {
    let after = writes.partition_point(|(sent, _)| *sent < since);
    // A follower that does not forward has been refusing writes all along.
    let first = writes[..after].iter().rposition(|(_, is_ok)| *is_ok).map_or(0, |at| at + 1);
    let normal = failing.clamp(0.01, 0.8);
    let outage = (2.0 * normal).clamp(OUTAGE_SHARE_MIN, 0.95);
    let (mut score, mut failed, mut all, mut streak) = (0.0_f64, 0_u32, 0_u32, 0_u32);
    let mut is_outage = false;
    for (index, &(_, is_ok)) in writes.iter().enumerate().skip(first) {
        score += if is_ok { (1.0 - outage) / (1.0 - normal) } else { outage / normal }.ln();
        (failed, all, streak) = (failed + u32::from(!is_ok), all + 1, if is_ok { streak + 1 } else { 0 });
        is_outage |= score >= OUTAGE_ODDS.ln();
        if !is_outage {
            if score <= 0.0 {
                (score, failed, all) = (0.0, 0, 0);
            }
            continue;
        }
        let succeeding = 1.0 - f64::from(failed) / f64::from(all - streak);
        if streak >= RECOVERY_WRITES_MIN && succeeding.powf(streak.into()) <= RECOVERY_PROBABILITY {
            let (at, _) = writes[index + 1 - streak as usize];
            if at.saturating_duration_since(since) >= shortest {
                return Effect::Failover { at, node, failed: failed as usize };
            }
            (score, failed, all, streak, is_outage) = (0.0, 0, 0, 0, false);
        }
    }
    // Refusals that began before the fault are not its effect.
    let has_changed = first > 0 && after - first < 3;
    if is_outage && has_changed { Effect::Outage } else { Effect::None }
}

fn median(mut times: Vec<Duration>) -> Option<Duration> {
    times.sort_unstable();
    times.get(times.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `+` is a success and `-` a failure, 10 ms apart. Returns the effect, and the time to a failover.
    fn classify(before: &str, after: &str, failing: f64) -> (&'static str, u128) {
        let (start, step) = (Instant::now(), Duration::from_millis(10));
        let writes =
            (0..).zip(before.chars().chain(after.chars())).map(|(at, sign)| (start + step * at, sign == '+'));
        let since = start + step * u32::try_from(before.len()).unwrap();
        match effect(NodeId(2), &Vec::from_iter(writes), since, failing, 2 * step) {
            Effect::None => ("none", 0),
            Effect::Outage => ("outage", 0),
            Effect::Failover { at, .. } => ("failover", (at - since).as_millis()),
        }
    }

    #[test]
    fn only_an_outage_that_ends_is_a_failover() {
        let (healthy, one_shard_down) = ("+".repeat(40), "-++".repeat(10));
        for (system, before, after, expected) in [
            ("leaderless", "++++", healthy.clone(), ("none", 0)),
            ("one lost request", "++++", format!("-{healthy}"), ("none", 0)),
            ("fixed primary", "++++", "-".repeat(30), ("outage", 0)),
            ("a follower that stays one", "----", "-".repeat(30), ("none", 0)),
            ("forwarding", "++++", format!("-----{healthy}"), ("failover", 50)),
            ("a few keys that the fault spares", "++++", "-----+++---".to_owned(), ("outage", 0)),
            ("clients that were still connecting", "----", format!("-{healthy}"), ("none", 0)),
            ("a follower that takes over", "----", format!("--{healthy}"), ("failover", 20)),
            ("sharded, still down", "++++", format!("{healthy}{one_shard_down}+++"), ("outage", 0)),
            ("sharded", "++++", format!("{healthy}{one_shard_down}{healthy}"), ("failover", 680)),
            ("an earlier outage", "------++", healthy, ("none", 0)),
        ] {
            assert_eq!(classify(before, &after, 0.0), expected, "{system}");
        }
    }

    #[test]
    fn the_usual_conflicts_are_no_outage() {
        let conflicts = format!("{}{}", "+-+++--+++".repeat(20), "+".repeat(40));
        assert_eq!(classify("++", &conflicts, 0.3), ("none", 0));
        assert_eq!(classify("++", &format!("{}++++++++", "-".repeat(20)), 0.3), ("failover", 200));
    }
}
