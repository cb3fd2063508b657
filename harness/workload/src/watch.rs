//! The watch workload: puts and deletes keys, and follows their changes.
//!
//! A `watch` names the last revision that its client saw. The client can therefore keep one stream open across many
//! operations, and the checker still sees an event that is lost or repeated between two of them. After a failure the
//! watch resumes at the same revision, and after a compaction at the oldest one that the server has.
//!
//! Most clients never leave their stream, so that it lives through faults and snapshots. The others are *restless*:
//! they often begin again at a recent revision, which their node may have compacted or may not have reached.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;

use ordeal_history::models::ModelKind;
use ordeal_system::Feature;
use ordeal_system::op::{Completion, Op, Shape, watch};

use super::builtin::Builtin;
use super::{Context, Generator};

/// Every watcher of a key gets each of its changes, so their number sets the cost of a write.
const CLIENTS_PER_KEY: usize = 9;
/// One client in this many is restless. It is coprime to the cycle of the clients' roles.
const RESTLESS_EVERY: usize = 4;
/// A restless client begins again with one watch in this many.
const RESTART_EVERY: u64 = 5;
/// A client may report a compaction as a plain failure, so one retry in this many begins at the latest revision.
const SKIP_EVERY: u64 = 8;
const RECENT_MAX: usize = 64;

pub(super) const WORKLOAD: Builtin = Builtin {
    joins_mix: Some(Feature::Watch),
    ..Builtin::new(
        "watch",
        "Changes a key, and follows its changes from a revision",
        || ModelKind::Watch,
        |setup| {
            Box::new(Watches {
                has_slow_watcher: setup.options.mix(&setup.settings).has_slow_watcher,
                ..Watches::default()
            })
        },
    )
};

#[derive(Default)]
struct Watches {
    /// Whether the first client falls far behind.
    has_slow_watcher: bool,
    /// The last acknowledged revisions of each key, in ascending order.
    recent: HashMap<usize, VecDeque<i64>>,
    watchers: HashMap<usize, Watcher>,
    /// The highest value that has been put.
    last_value: u64,
    /// The keys that have had their final put.
    finished: HashSet<usize>,
}

#[derive(Default)]
struct Watcher {
    /// The revision after which it continues.
    position: i64,
    /// Whether its last watch failed.
    has_failed: bool,
    /// Whether its last watch was ended by a compaction.
    was_compacted: bool,
}

impl Generator for Watches {
    fn next(&mut self, context: &mut Context<'_>) -> anyhow::Result<Op> {
        let percent = if self.is_slow(context.client) { 3 } else { 35 };
        let start = if context.reads(percent) { self.start(context) } else { None };
        let op = match start {
            Some(after) => Op::new("watch", after).returning(watch::SHAPE),
            None if context.below(4) == 0 => {
                Op::new("delete", ()).returning(Shape::INTEGER_OR_NULL.stored_as("revision"))
            }
            None => {
                self.last_value = self.last_value.max(context.unique());
                put(context.unique())
            }
        };
        Ok(op.on(key_name(context.client / CLIENTS_PER_KEY)))
    }

    fn complete(&mut self, client: usize, op: &Op, completion: &Completion) -> Option<Op> {
        match (op.f.as_str(), completion) {
            ("watch", Completion::Ok(result)) => {
                let mut position = watch::next_position(op.value.as_i64()?, result);
                let was_compacted = result["compacted"].is_i64();
                // A server that compacts all the time would keep the watcher from ever catching up.
                if was_compacted && self.watchers.get(&client).is_some_and(|watcher| watcher.was_compacted) {
                    position = position.max(*self.recent.get(&(client / CLIENTS_PER_KEY))?.back()?);
                }
                self.watchers.insert(client, Watcher { position, has_failed: false, was_compacted });
            }
            ("watch", _) => self.watchers.get_mut(&client)?.has_failed = true,
            (_, Completion::Ok(revision)) => {
                let revision = revision.as_i64()?;
                let recent = self.recent.entry(client / CLIENTS_PER_KEY).or_default();
                recent.insert(recent.partition_point(|known| *known < revision), revision);
                if recent.len() > RECENT_MAX {
                    recent.pop_front();
                }
            }
            _ => {}
        }
        None
    }

    /// One more put of each key after healing shows whether the last fault has set its revision back.
    fn final_op(&mut self, _client: usize) -> Option<(Op, Duration)> {
        let key = *self.recent.keys().find(|key| !self.finished.contains(key))?;
        self.finished.insert(key);
        self.last_value += 1;
        Some((put(self.last_value).on(key_name(key)), Duration::ZERO))
    }
}

impl Watches {
    fn is_slow(&self, client: usize) -> bool {
        self.has_slow_watcher && client == 0
    }

    /// Chooses the revision after which a client watches. Returns `None` until its key has been written.
    fn start(&mut self, context: &mut Context<'_>) -> Option<i64> {
        let client = context.client;
        let is_restless = client.is_multiple_of(RESTLESS_EVERY) && !self.is_slow(client);
        let recent = self.recent.get(&(client / CLIENTS_PER_KEY))?;
        let latest = *recent.back()?;
        let watcher =
            self.watchers.entry(client).or_insert(Watcher { position: latest, ..Watcher::default() });
        Some(if watcher.has_failed && context.below(SKIP_EVERY) == 0 {
            latest
        } else if is_restless && context.below(RESTART_EVERY) == 0 {
            // Half of the draws are beyond the end.
            let index = usize::try_from(context.below(2 * recent.len() as u64)).ok()?;
            recent.get(index).copied().unwrap_or(latest)
        } else {
            watcher.position
        })
    }
}

fn put(value: u64) -> Op {
    Op::new("put", value).returning(Shape::INTEGER.stored_as("revision"))
}

fn key_name(number: usize) -> String {
    format!("w{number}")
}

#[cfg(test)]
mod tests {
    use ordeal_base::rng::{Stream, generator};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_watch_continues_where_the_last_one_ended() {
        let mut watches = Watches::default();
        let mut rng = generator(1, Stream::Lane(1));
        watches.complete(1, &Op::new("put", 1), &Completion::Ok(json!(50)));
        for (completion, expected) in [
            (Completion::Ok(json!([[6, 1], [7, null]])), vec![7]),
            (Completion::Ok(json!([])), vec![5]),
            (Completion::Ok(json!({"events": [[6, 1]], "compacted": 3})), vec![6]),
            (Completion::Ok(json!({"events": [[6, 1]], "progress": 9})), vec![9]),
            (Completion::Ok(json!({"compacted": 20})), vec![20]),
            (Completion::Failed("connection closed".to_owned()), vec![20, 50]),
            (Completion::Ok(json!({"compacted": 30})), vec![50]),
        ] {
            watches.complete(1, &Op::new("watch", 5), &completion);
            let starts = (0..200).filter_map(|_| watches.start(&mut Context::new(1, 1, &mut rng)));
            let starts = std::collections::BTreeSet::from_iter(starts);
            assert_eq!(Vec::from_iter(starts), expected, "{completion:?}");
        }
    }
}
