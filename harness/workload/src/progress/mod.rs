//! Records which operations of the workload make progress, and on which node. The check of recovery asks it what has
//! worked before the faults, and whether that works again. It has no I/O, and is handed the time.
//!
//! An operation counts for the node that was asked, which may have passed it on. It counts at three levels:
//!
//! - Its *class*, reads or writes. A node's first operations of each class are a `sample`, which shows whether the node is
//!   meant to perform that class. Followers may refuse.
//! - Its *kind*, which is its function, or the name of a command. A node gets a few operations to show its common
//!   kinds again. Nothing waits for a rare one until it has been seen to fail.
//! - Its *key*. A node may serve new keys and have lost the old ones, and one shard may be down while others work.

mod record;
mod sample;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::{Duration, Instant};

use ordeal_client::wire::NodeId;
use ordeal_system::op::{Completion, Op};

pub use self::record::Failing;
use self::record::Record;
use self::sample::Attempts;
pub use self::sample::Sample;

/// The keys that are remembered as served by one node.
const SERVED_KEYS_MAX: usize = 10_000;
/// The old keys that a node must read again. Each costs time after an episode, and one that stays unreadable is enough.
const UNREAD_KEYS_MAX: usize = 4;
/// A kind is common if it makes up one in so many answers of its class. It has had its chance after so many further ones.
const COMMON_ONE_IN: u64 = 5;
const CHANCES: u32 = 20;
/// A longer gap between two acknowledged writes was an outage of the whole cluster, which says nothing about a key.
const OUTAGE_MIN: Duration = Duration::from_millis(250);
/// An operation that fails sooner was refused, and one that takes longer hangs.
const HANG_MIN: Duration = Duration::from_millis(250);
/// A queue that pops refuses every `ack`.
const OPTIONAL_KINDS: [&str; 1] = ["ack"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Class {
    Reads,
    Writes,
}

/// An operation that has ended.
#[derive(Clone, Copy)]
pub(crate) struct Attempt<'a> {
    /// Absent for a command, and for a client that finds its own way.
    pub node: Option<NodeId>,
    pub op: &'a Op,
    pub completion: &'a Completion,
    pub sent: Instant,
    pub ended: Instant,
}

#[derive(Default)]
pub struct Progress {
    nodes: BTreeMap<NodeId, Node>,
    /// The kinds at any node. An operation that finds nothing to do is a miss here.
    kinds: BTreeMap<String, Record>,
    /// The reads and the writes of each key that was used lately.
    keys: HashMap<(Class, String), Record>,
    /// When the last acknowledged write was sent, and when it ended.
    last_write: Option<(Instant, Instant)>,
    /// The end of the last outage of the whole cluster.
    resumed: Option<Instant>,
    /// The nodes to which roaming clients return.
    watched: BTreeSet<NodeId>,
}

#[derive(Default)]
struct Node {
    /// Whether a client begins with it. Otherwise none may ask it again.
    has_client: bool,
    samples: BTreeMap<Class, Attempts>,
    classes: BTreeMap<Class, Record>,
    /// A miss counts here only if the node has answered the operation before it. Otherwise the whole node is away.
    kinds: BTreeMap<(Class, String), Record>,
    is_answering: bool,
    /// Its answers since it was last called back.
    fresh_answers: BTreeMap<Class, u32>,
    last_refused_read: Option<Instant>,
    served_keys: HashSet<String>,
    /// The first read that it has served.
    oldest_read: Option<Op>,
    /// Reads that it has served, and must serve again.
    unread: BTreeMap<String, Op>,
}

impl Class {
    pub const ALL: [Class; 2] = [Class::Reads, Class::Writes];

    fn of(op: &Op) -> Class {
        if op.is_write() { Class::Writes } else { Class::Reads }
    }
}

impl Progress {
    /// Calls the clients that have left these nodes back, and has each node read its oldest key again.
    pub fn watch(&mut self, nodes: &[NodeId], now: Instant) {
        self.watched = nodes.iter().copied().collect();
        self.keys.retain(|_, record| record.is_in_use(now));
        for (_, node) in self.nodes.iter_mut().filter(|(id, _)| nodes.contains(id)) {
            node.fresh_answers.clear();
            if let Some(op) = &node.oldest_read {
                node.unread.insert(op.key_str().to_owned(), op.clone());
            }
        }
    }

    /// Classifies a node by its operations so far.
    pub fn sample(&self, node: NodeId) -> Sample {
        match self.nodes.get(&node) {
            Some(node) if node.has_client => Sample::of(node.samples.values()),
            _ => Sample::NoClient,
        }
    }

    /// Returns the most nodes among `nodes` that performed a class reliably at one time before the first fault.
    pub fn performers(&self, nodes: &[NodeId], class: Class, first_fault: Option<Instant>) -> Vec<NodeId> {
        let mut samples = Vec::new();
        for (id, node) in self.nodes.iter().filter(|(id, node)| nodes.contains(id) && node.has_client) {
            if let Some(attempts) = node.samples.get(&class) {
                samples.push((*id, attempts));
            }
        }
        sample::simultaneous(&samples, first_fault)
    }

    /// Returns when the last operation that a node has answered was sent.
    pub fn last_answer(&self, node: NodeId) -> Option<Instant> {
        self.nodes.get(&node)?.kinds.values().filter_map(Record::last_success).max()
    }

    /// Returns whether clients have asked a node, and it has never answered one.
    pub fn has_never_answered(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|it| !it.classes.is_empty()) && self.last_answer(node).is_none()
    }

    /// Returns whether a write that was sent from `since` on has taken effect, at this node or at any.
    pub fn has_written(&self, node: Option<NodeId>, since: Instant) -> bool {
        let sent = match node {
            Some(node) => self.class(node, Class::Writes).and_then(Record::last_success),
            None => self.last_write.map(|(sent, _)| sent),
        };
        sent >= Some(since)
    }

    /// Returns the error of a node's last operation of a class, if that has failed.
    pub fn last_error(&self, node: NodeId, class: Class) -> Option<&str> {
        self.class(node, class)?.last_error()
    }

    /// Returns whether the reads that a node has failed since `since` only hang: it has had time to refuse one, and has
    /// not done so lately.
    pub fn has_only_slow_reads(&self, node: NodeId, since: Instant, now: Instant) -> bool {
        let refused = self.nodes.get(&node).and_then(|node| node.last_refused_read);
        now >= refused.map_or(since, |refused| refused.max(since)) + HANG_MIN
    }

    /// Returns a key that a node has served, and has not read again.
    pub fn unread_key(&self, node: NodeId) -> Option<&str> {
        self.nodes.get(&node)?.unread.keys().next().map(String::as_str)
    }

    /// Returns a kind that has worked before, that has not since `since`, and that keeps failing at all nodes.
    pub fn failing_kind(&self, since: Instant, now: Instant) -> Option<Failing> {
        let (kind, record) = self.kinds.iter().find(|(_, record)| record.keeps_failing(since, now))?;
        Some(record.describe(kind))
    }

    /// Returns a kind of one class that a node still owes: it keeps failing there, or is common and has not worked yet.
    pub fn owed_kind(&self, node: NodeId, class: Class, since: Instant, now: Instant) -> Option<Failing> {
        let node = self.nodes.get(&node)?;
        let kinds = node.kinds.iter().filter(|((own, _), _)| *own == class);
        let answers: u64 = kinds.clone().map(|(_, record)| record.successes()).sum();
        let has_had_chance = node.fresh_answers.get(&class) >= Some(&CHANCES);
        for ((_, kind), record) in kinds {
            let is_common = record.successes() > 0 && COMMON_ONE_IN * record.successes() >= answers;
            let is_pending =
                record.last_success() < Some(since) && (!has_had_chance || record.is_recent(now));
            if (is_common && is_pending) || record.keeps_failing(since, now) {
                return Some(record.describe(kind));
            }
        }
        None
    }

    /// Returns a kind that has often been tried, and has never worked.
    pub fn futile_kind(&self) -> Option<Failing> {
        let mut kinds = self.kinds.iter().filter(|(kind, _)| !OPTIONAL_KINDS.contains(&kind.as_str()));
        let (kind, record) = kinds.find(|(_, record)| record.is_futile())?;
        Some(record.describe(kind))
    }

    /// Returns the keys that each of the `present` nodes has failed since `since`, while other keys were written.
    pub fn starved_keys(&self, present: &[NodeId], since: Instant, now: Instant) -> Vec<StarvedKey> {
        let since = self.resumed.map_or(since, |resumed| resumed.max(since));
        let mut starved = Vec::new();
        for (id, record) in &self.keys {
            if record.is_recent(now) && record.was_missed_by_all(present, since) {
                starved.push(StarvedKey { id: id.clone(), found: now });
            }
        }
        starved
    }

    /// Describes a starved key, unless it has got service or the clients no longer ask for it.
    pub fn starvation(&self, key: &StarvedKey, now: Instant) -> Option<Failing> {
        let record = self.keys.get(&key.id)?;
        if !record.is_recent(now) || !record.has_failed_since_before(key.found) {
            return None;
        }
        Some(record.describe(&key.id.1))
    }

    pub(crate) fn note_client(&mut self, first_node: NodeId) {
        self.nodes.entry(first_node).or_default().has_client = true;
    }

    pub(crate) fn is_watched(&self, node: NodeId) -> bool {
        self.watched.contains(&node)
    }

    /// Returns the reads that the clients of a node should repeat now.
    pub(crate) fn due_reads(&self, node: NodeId) -> Vec<Op> {
        match self.nodes.get(&node) {
            Some(record) if self.is_watched(node) => record.unread.values().cloned().collect(),
            _ => Vec::new(),
        }
    }

    /// Counts an operation. `is_repeatable` says that it is a read which a client may send again at any time.
    pub(crate) fn note(&mut self, attempt: Attempt<'_>, is_repeatable: bool) {
        let Attempt { node, op, completion, sent, ended } = attempt;
        let class = Class::of(op);
        let has_worked = completion.is_ok() && !op.has_found_nothing(completion);
        self.kinds.entry(op.f.clone()).or_default().note(attempt, has_worked);
        if has_worked && class == Class::Writes {
            let previous = self.last_write.replace((sent, ended));
            if previous.is_some_and(|(_, at)| ended >= at + OUTAGE_MIN) {
                self.resumed = Some(ended);
            }
        }
        if !op.key_str().is_empty() {
            self.keys.entry((class, op.key_str().to_owned())).or_default().note(attempt, completion.is_ok());
        }
        if let Some(node) = node {
            let node = self.nodes.entry(node).or_default();
            node.note(attempt, class, has_worked);
            if is_repeatable {
                node.note_read(op, completion.is_ok());
            }
        }
    }

    fn class(&self, node: NodeId, class: Class) -> Option<&Record> {
        self.nodes.get(&node)?.classes.get(&class)
    }
}

/// A key that got no service at some moment.
pub struct StarvedKey {
    id: (Class, String),
    found: Instant,
}

impl Node {
    fn note(&mut self, attempt: Attempt<'_>, class: Class, has_worked: bool) {
        let is_answered = attempt.completion.is_ok();
        // A node that refuses all writes may still find that a comparison fails.
        let says_nothing = class == Class::Writes && is_answered && !has_worked;
        if !says_nothing {
            self.samples.entry(class).or_default().add(attempt.sent, attempt.ended, is_answered);
            self.classes.entry(class).or_default().note(attempt, is_answered);
        }
        if is_answered || self.is_answering {
            self.kinds.entry((class, attempt.op.f.clone())).or_default().note(attempt, is_answered);
        }
        if class == Class::Reads && !is_answered && attempt.ended < attempt.sent + HANG_MIN {
            self.last_refused_read = Some(attempt.ended);
        }
        self.is_answering = is_answered;
        *self.fresh_answers.entry(class).or_default() += u32::from(is_answered);
    }

    fn note_read(&mut self, op: &Op, is_answered: bool) {
        let key = op.key_str();
        if is_answered {
            self.unread.remove(key);
            self.oldest_read.get_or_insert_with(|| op.clone());
            if self.served_keys.len() < SERVED_KEYS_MAX && !self.served_keys.contains(key) {
                self.served_keys.insert(key.to_owned());
            }
        } else if self.served_keys.contains(key) && self.unread.len() < UNREAD_KEYS_MAX {
            self.unread.insert(key.to_owned(), op.clone());
        }
    }
}
