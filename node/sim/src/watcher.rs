//! One watcher per shard, which must receive exactly the writes, once each and in order.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_client::wire::{
    Change, Interest, Mark, NodeId, RefusalReason, Reply, Request, RequestBody, ShardId, Version, shard_of,
};
use ordeal_history::{Call, Event, OpId, Outcome};
use ordeal_node::engine::ClientKey;
use rand::RngExt;

use crate::client::{Action, Context};
use crate::plan::SECOND_US;

/// The attempt timeout: the server's one-second long poll, plus half a second.
const ATTEMPT_US: u64 = SECOND_US * 3 / 2;
/// The delay between a refusal and the next attempt.
const PAUSE_US: u64 = 20_000;
/// An occasional long delay, during which nodes crash and shards move.
const LAG_US: u64 = 5 * SECOND_US;
/// The most consecutive redirects without a delay.
const HOPS_MAX: u32 = 3;

/// A client that watches a shard.
#[derive(Debug)]
pub struct Watcher {
    shard: ShardId,
    position: Mark,
    /// The position since which it has received every change.
    since: Mark,
    received: Vec<Change>,
    leader: Option<NodeId>,
    epoch: u64,
    round_robin: u32,
    hops: u32,
    pending_at: Option<(NodeId, ClientKey)>,
    /// The number of the current attempt or delay.
    number: u64,
}

impl Watcher {
    pub fn new(shard: ShardId) -> Self {
        Watcher {
            shard,
            position: Mark::BEGINNING,
            since: Mark::BEGINNING,
            received: Vec::new(),
            leader: None,
            epoch: 1,
            round_robin: shard.0,
            hops: 0,
            pending_at: None,
            number: 0,
        }
    }

    /// The number of changes received.
    pub fn received(&self) -> u64 {
        self.received.len() as u64
    }

    pub fn expects(&self, number: u64) -> bool {
        self.number == number
    }

    /// Starts watching, or handles the end of an attempt's timeout or of a delay.
    pub fn wake(&mut self, context: &mut Context<'_>) {
        if let Some((node, connection)) = self.pending_at.take() {
            context.actions.push(Action::Hangup { node, connection });
            self.leader = None;
        }
        self.attempt(context);
    }

    /// Handles a broken connection.
    pub fn broken(&mut self, context: &mut Context<'_>, connection: ClientKey) {
        if self.pending_at.is_some_and(|(_, pending_at)| pending_at == connection) {
            self.pending_at = None;
            self.leader = None;
            self.pause(context, PAUSE_US);
        }
    }

    /// Handles a reply.
    pub fn answered(
        &mut self,
        context: &mut Context<'_>,
        node: NodeId,
        connection: ClientKey,
        id: u64,
        reply: Reply,
    ) {
        if id != self.number || self.pending_at != Some((node, connection)) {
            return;
        }
        self.pending_at = None;
        context.actions.push(Action::Hangup { node, connection });
        match reply {
            Reply::Changes { changes, upto } => {
                for change in changes {
                    let previous =
                        self.received.last().map_or(Mark::BEGINNING, |last| last.mark).max(self.position);
                    assert!(
                        change.mark > previous && change.mark <= upto,
                        "watch: {node} sent {} of {}, which is not after {previous} and up to {upto}",
                        change.mark,
                        self.shard
                    );
                    self.received.push(change);
                }
                assert!(upto >= self.position, "watch: {node} goes back from {} to {upto}", self.position);
                (self.position, self.leader, self.hops) = (upto, Some(node), 0);
                // Sometimes fall far behind before the next request.
                if context.rng.random_bool(0.1) {
                    self.pause(context, LAG_US);
                } else {
                    self.attempt(context);
                }
            }
            Reply::Refused(reason) => self.refused(context, node, &reason),
            other => panic!("watch: unexpected reply {other:?}"),
        }
    }

    fn refused(&mut self, context: &mut Context<'_>, node: NodeId, reason: &RefusalReason) {
        self.leader = None;
        match reason {
            RefusalReason::NotLeader { leader, .. } => {
                self.leader = leader.as_ref().map(|(leader, _)| *leader).filter(|&leader| leader != node);
            }
            RefusalReason::Moved { epoch, .. } => self.epoch = self.epoch.max(*epoch),
            RefusalReason::Compacted { oldest, .. } => {
                assert!(
                    *oldest > self.position,
                    "watch: {node} reports compaction but retains the changes after {}",
                    self.position
                );
                (self.since, self.position) = (*oldest, *oldest);
                self.received.clear();
                self.leader = Some(node);
            }
            RefusalReason::Frozen { .. } | RefusalReason::WrongGroup { .. } | RefusalReason::Busy => {}
            other => panic!("watch: unexpected refusal `{other}`"),
        }
        if self.leader.is_some() && self.hops < HOPS_MAX {
            self.hops += 1;
            self.attempt(context);
        } else {
            self.pause(context, PAUSE_US);
        }
    }

    fn attempt(&mut self, context: &mut Context<'_>) {
        let node = self.leader.unwrap_or_else(|| {
            self.round_robin += 1;
            NodeId(1 + self.round_robin % u32::try_from(context.plan.nodes).expect("a simulation is small"))
        });
        *context.connections += 1;
        let connection = ClientKey(*context.connections);
        self.number += 1;
        self.pending_at = Some((node, connection));
        let (of, behind) = (Interest::Prefix(Vec::new()), Some(self.position));
        let body = RequestBody::Changes { shard: self.shard, of, behind };
        let request = Request { id: self.number, epoch: self.epoch, body };
        context.actions.push(Action::Send { node, connection, request });
        context.actions.push(Action::Wake { at_us: context.now_us + ATTEMPT_US, number: self.number });
    }

    fn pause(&mut self, context: &mut Context<'_>, pause_us: u64) {
        (self.hops, self.number) = (0, self.number + 1);
        context.actions.push(Action::Wake { at_us: context.now_us + pause_us, number: self.number });
    }
}

/// A write from the clients' history.
struct Write<'a> {
    op: OpId,
    call: &'a Call,
    /// The versions that it created and replaced, if it was acknowledged.
    created: Option<(Version, Option<Version>)>,
}

impl Write<'_> {
    /// The value after applying this write to `before`.
    fn of(&self, before: Option<&[u8]>) -> Option<Vec<u8>> {
        let bytes = |value: &ordeal_history::Value| value.as_str().as_bytes().to_vec();
        match self.call {
            Call::Write(value) | Call::Cas { new: value, .. } => Some(bytes(value)),
            Call::Append(tail) => Some([before.unwrap_or_default(), &bytes(tail)].concat()),
            Call::Delete => None,
            other => panic!("watch: {other:?} is not a write"),
        }
    }

    /// Whether this write can produce `after` from some previous value.
    fn may_produce(&self, after: Option<&[u8]>) -> bool {
        if let Call::Append(tail) = self.call {
            return after.is_some_and(|after| after.ends_with(tail.as_str().as_bytes()));
        }
        self.of(None).as_deref() == after
    }
}

/// The writes of each key in invocation order, except those that certainly had no effect.
fn writes(history: &[Event]) -> BTreeMap<&str, Vec<Write<'_>>> {
    let mut calls: BTreeMap<OpId, (&str, Write<'_>)> = BTreeMap::new();
    for event in history {
        match event {
            Event::Invoke { call: Call::Read, .. } => {}
            Event::Invoke { op, key, call, .. } => {
                calls.insert(*op, (key, Write { op: *op, call, created: None }));
            }
            Event::Return { op, outcome: Outcome::Ok(_, claim), .. } => match claim.created {
                Some(created) => {
                    let version = |of: ordeal_history::Version| Version { epoch: of.epoch, index: of.index };
                    if let Some((_, write)) = calls.get_mut(op) {
                        write.created = Some((version(created), claim.replaced.map(version)));
                    }
                }
                None => _ = calls.remove(op),
            },
            Event::Return { op, outcome: Outcome::Failed(_), .. } => _ = calls.remove(op),
            Event::Return { outcome: Outcome::Unknown(_), .. } => {}
        }
    }
    let mut writes: BTreeMap<&str, Vec<Write<'_>>> = BTreeMap::new();
    for (key, write) in calls.into_values() {
        writes.entry(key).or_default().push(write);
    }
    writes
}

/// The position of each shard's last acknowledged write. Call it once all writes have ended.
pub fn newest(watchers: &[Watcher], history: &[Event]) -> Vec<Mark> {
    let shards = u32::try_from(watchers.len()).expect("a simulation is small");
    let mut newest = vec![Mark::BEGINNING; watchers.len()];
    for (key, writes) in writes(history) {
        let of = &mut newest[shard_of(key.as_bytes(), shards).0 as usize];
        *of = writes
            .iter()
            .filter_map(|write| write.created)
            .map(|(created, _)| Mark::after(created))
            .fold(*of, Mark::max);
    }
    newest
}

/// Whether every watcher has reached its position in `newest`.
pub fn have_caught_up(watchers: &[Watcher], newest: &[Mark]) -> bool {
    watchers.iter().zip(newest).all(|(watcher, newest)| watcher.position >= *newest)
}

/// Checks the received changes against the history, from each watcher's last gap on. Each acknowledged write
/// appears once, with its version, after the change that it replaced. Each change is some client's write.
pub fn check_changes(watchers: &[Watcher], history: &[Event]) {
    let shards = u32::try_from(watchers.len()).expect("a simulation is small");
    let writes = writes(history);
    let mut received: BTreeMap<&[u8], Vec<&Change>> = BTreeMap::new();
    for watcher in watchers {
        for change in &watcher.received {
            assert!(shard_of(&change.key, shards) == watcher.shard, "watch: {change:?} of {}", watcher.shard);
            received.entry(&change.key).or_default().push(change);
        }
    }
    for (key, writes) in &writes {
        let since = watchers[shard_of(key.as_bytes(), shards).0 as usize].since;
        check_key(key, writes, since, received.remove(key.as_bytes()).unwrap_or_default());
    }
    assert!(received.is_empty(), "watch: no client wrote {:?}", received.keys());
}

fn check_key(key: &str, writes: &[Write<'_>], since: Mark, received: Vec<&Change>) {
    let mut missing: BTreeMap<Version, &Write<'_>> = BTreeMap::new();
    let later = |write: &&Write<'_>| write.created.is_none_or(|(created, _)| Mark::after(created) > since);
    for write in writes.iter().filter(later) {
        // Deleting an absent key is not a change.
        let is_no_op = matches!((write.call, write.created), (Call::Delete, Some((_, None))));
        if let (false, Some((created, _))) = (is_no_op, write.created) {
            missing.insert(created, write);
        }
    }
    let mut used: BTreeSet<OpId> = BTreeSet::new();
    // The previous value and version, which are unknown if the watcher missed earlier changes.
    let mut before: Option<(Option<&[u8]>, Option<Version>)> =
        (since == Mark::BEGINNING).then_some((None, None));
    for change in received {
        let fits = |write: &Write<'_>| match before {
            Some((value, _)) => write.of(value) == change.value,
            None => write.may_produce(change.value.as_deref()),
        };
        let created = change.mark.version;
        let write = match missing.remove(&created) {
            Some(write) => {
                let replaced = write.created.and_then(|(_, replaced)| replaced);
                assert!(
                    before.is_none_or(|(_, version)| replaced == version),
                    "watch: {created} of {key} replaced {replaced:?}, but the previous change is {before:?}"
                );
                assert!(fits(write), "watch: {created} of {key} has the wrong value {:?}", change.value);
                write
            }
            None => {
                let open = writes.iter().filter(|write| write.created.is_none() && !used.contains(&write.op));
                let mut open = open.filter(|write| fits(write));
                open.next().unwrap_or_else(|| {
                    panic!("watch: no client wrote {:?} to {key} at {created}", change.value)
                })
            }
        };
        assert!(used.insert(write.op), "watch: {created} of {key} was delivered twice");
        let value = change.value.as_deref();
        before = Some((value, value.map(|_| created)));
    }
    assert!(missing.is_empty(), "watch: changes of {key} were never delivered: {:?}", missing.keys());
}
