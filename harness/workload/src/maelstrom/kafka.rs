//! The kafka workload. A client sends to any key, polls the keys assigned to it, and commits what it has
//! polled.
//!
//! As in Maelstrom, a new assignment lists the committed offsets but starts at offset 0. At the end every
//! client polls every key from the start, until it has seen the last acknowledged message. It then lists the
//! committed offsets, until some client has seen the last commit of each key.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use ordeal_system::op::{Completion, Op, Shape};
use rand::RngExt;
use serde_json::{Value, json};

use super::driver::NODE_DOWN;
use super::keyed::Keys;
use crate::{Context, Generator};

/// The mix of Maelstrom 0.2.3: one operation in eight assigns a single key, and one assignment in three adds the
/// keys with messages that no client has polled.
const OPERATIONS_PER_ASSIGNMENT: u32 = 8;
const ASSIGNMENTS_PER_CATCH_UP: u32 = 3;
/// The keys in one final poll, and the pause after one that returned nothing.
const FINAL_KEYS_MAX: usize = 8;
const FINAL_BACKOFF: Duration = Duration::from_millis(100);

const OFFSETS: Shape = Shape::new("a map from keys to integers", |map, _| is_map_of(map, &Shape::INTEGER));
pub(super) const MESSAGES: Shape =
    Shape::new("a map from keys to lists of [offset, message]", |map, _| is_map_of(map, &Shape::PAIRS));

/// The next offset to poll on each key.
type Offsets = BTreeMap<String, i64>;

pub(super) struct Kafka {
    keys: Keys,
    /// The highest offsets that were acknowledged and that were polled.
    acknowledged: Offsets,
    polled: Offsets,
    /// The last acknowledged commit of each key, until a final listing shows it.
    unconfirmed: Offsets,
    assignments: HashMap<usize, Offsets>,
    finals: HashMap<usize, FinalPolls>,
}

struct FinalPolls {
    /// The keys that the client has yet to catch up on, each with its next offset.
    queue: VecDeque<(String, i64)>,
    is_stalled: bool,
}

impl Kafka {
    pub(super) fn new(keys: Keys) -> Kafka {
        let (acknowledged, polled, unconfirmed, assignments, finals) = Default::default();
        Kafka { keys, acknowledged, polled, unconfirmed, assignments, finals }
    }

    /// Advances a client past the messages of a poll, and returns their commit unless the poll is final.
    fn advance(&mut self, client: usize, messages: &Value) -> Option<Op> {
        let highest = |pairs: &Value| pairs.as_array()?.iter().filter_map(|pair| pair[0].as_i64()).max();
        let keys = messages.as_object().into_iter().flatten();
        let highest: Offsets = keys.filter_map(|(key, pairs)| Some((key.clone(), highest(pairs)?))).collect();
        let next =
            |key: &str, offset: i64| highest.get(key).map_or(offset, |it| offset.max(it.saturating_add(1)));
        if let Some(FinalPolls { queue, is_stalled }) = self.finals.get_mut(&client) {
            let requested = Vec::from_iter(queue.drain(..queue.len().min(FINAL_KEYS_MAX)));
            *is_stalled = requested.iter().all(|(key, offset)| next(key, *offset) == *offset);
            let advanced = requested.into_iter().map(|(key, offset)| (next(&key, offset), key));
            queue.extend(
                advanced.filter(|(at, key)| *at <= self.acknowledged[key]).map(|(at, key)| (key, at)),
            );
            return None;
        }
        for (key, offset) in self.assignments.entry(client).or_default() {
            *offset = next(key, *offset);
        }
        highest.iter().for_each(|(key, offset)| raise(&mut self.polled, key, *offset));
        (!highest.is_empty()).then(|| Op::write("commit_offsets", json!(highest)))
    }
}

impl Generator for Kafka {
    fn next(&mut self, context: &mut Context<'_>) -> anyhow::Result<Op> {
        let (client, rng) = (context.client, &mut *context.rng);
        let assignment = self.assignments.entry(client).or_default();
        if assignment.is_empty() || rng.random_ratio(1, OPERATIONS_PER_ASSIGNMENT) {
            let mut keys = vec![self.keys.read(rng).to_string()];
            if rng.random_ratio(1, ASSIGNMENTS_PER_CATCH_UP) {
                let unseen =
                    self.acknowledged.iter().filter(|(key, last)| self.polled.get(*key) < Some(*last));
                keys.extend(unseen.map(|(key, _)| key.clone()));
            }
            let offset = |key: &String| assignment.get(key).copied().unwrap_or(0);
            *assignment = keys.into_iter().map(|key| (key.clone(), offset(&key))).collect();
            return Ok(list(assignment));
        }
        if rng.random() {
            return Ok(poll(assignment));
        }
        let (key, message) = self.keys.write(rng);
        Ok(Op::new("send", message).on(key.to_string()).returning(Shape::INTEGER.stored_as("offset")))
    }

    fn complete(&mut self, client: usize, operation: &Op, completion: &Completion) -> Option<Op> {
        match (operation.f.as_str(), completion) {
            ("poll", Completion::Ok(messages)) => return self.advance(client, messages),
            ("send", Completion::Ok(offset)) => {
                raise(&mut self.acknowledged, operation.key_str(), offset.as_i64()?);
            }
            ("commit_offsets", Completion::Ok(_)) => {
                for (key, offset) in operation.value.as_object()? {
                    self.unconfirmed.insert(key.clone(), offset.as_i64()?);
                }
            }
            ("list_committed_offsets", Completion::Ok(listed)) if self.finals.contains_key(&client) => {
                self.unconfirmed.retain(|key, committed| listed[key].as_i64() < Some(*committed));
                self.finals.get_mut(&client)?.is_stalled = true;
            }
            // A restarted node gets every kind of request, even in a short test.
            (_, Completion::Failed(error)) if error == NODE_DOWN => drop(self.assignments.remove(&client)),
            // The client continues under a new name, which has no assignment.
            (_, Completion::Unknown(_)) => drop(self.assignments.remove(&client)),
            _ => {}
        }
        None
    }

    fn final_op(&mut self, client: usize) -> Option<(Op, Duration)> {
        let polls = self.finals.entry(client).or_insert_with(|| {
            let mut keys = Vec::from_iter(self.acknowledged.keys().map(|key| (key.clone(), 0)));
            // If time runs out, it matters most that each message was polled by some client.
            let shift = (client * 7_919).checked_rem(keys.len()).unwrap_or(0);
            keys.rotate_left(shift);
            keys.sort_by_key(|(key, _)| self.polled.get(key) >= self.acknowledged.get(key));
            FinalPolls { queue: keys.into(), is_stalled: false }
        });
        let offsets: Offsets = polls.queue.iter().take(FINAL_KEYS_MAX).cloned().collect();
        let delay = if polls.is_stalled { FINAL_BACKOFF } else { Duration::ZERO };
        if !offsets.is_empty() {
            Some((poll(&offsets), delay))
        } else if !self.unconfirmed.is_empty() {
            Some((list(&self.unconfirmed), delay))
        } else {
            None
        }
    }
}

fn poll(offsets: &Offsets) -> Op {
    Op::new("poll", json!(offsets)).returning(MESSAGES)
}

fn list(offsets: &Offsets) -> Op {
    Op::new("list_committed_offsets", json!({"keys": Vec::from_iter(offsets.keys())})).returning(OFFSETS)
}

fn raise(offsets: &mut Offsets, key: &str, offset: i64) {
    let highest = offsets.entry(key.to_owned()).or_insert(offset);
    *highest = offset.max(*highest);
}

fn is_map_of(map: &Value, shape: &Shape) -> bool {
    map.is_null()
        || map.as_object().is_some_and(|map| map.values().all(|value| shape.fits(value, &Value::Null)))
}
