//! Key watches, served by long polling. A request waits until a watched key changes, or for one second, after
//! which the reply only advances the watcher's position.
//!
//! The leader answers from its applied state. A deposed leader may report fewer changes, but never wrong
//! ones.

use ordeal_client::wire::{
    CHANGES_BYTES_MAX, GroupId, Interest, KEY_BYTES_MAX, Mark, RefusalReason, Reply, ShardId, shard_of,
};
use ordeal_wal::mutant;

use super::group::Group;
use super::io::ClientKey;
use super::node::Engine;
use super::requests::check_length;
use super::waiters::{Awaited, Waiter};
use crate::raft::{Index, Raft, Role};
use crate::shard::{ChangeBatch, Machine};

/// Maximum pending watches per node, each for one shard. They also count as pending requests.
pub const WATCHES_MAX: usize = 4_096;

/// Long-poll duration: one second.
const WATCH_TICKS: u64 = 100;

/// Bytes of changes sent per tick. Remaining watchers wait for the next tick.
const TICK_BYTES_MAX: usize = 16 << 20;

/// A pending watch.
#[derive(Debug)]
struct Watch {
    token: u64,
    until: u64,
    shard: ShardId,
    of: Interest,
    behind: Option<Mark>,
}

/// The watches on one group's shards.
#[derive(Debug, Default)]
pub(super) struct GroupWatches {
    /// In arrival order.
    watches: Vec<Watch>,
    /// The applied index at the last check; `None` if a watch is unchecked.
    checked_index: Option<Index>,
}

/// Node-wide watch accounting.
#[derive(Debug, Default)]
pub(super) struct Watches {
    count: usize,
    /// Bytes sent since the last tick.
    sent_bytes: usize,
    /// Whether positions in the future are refused.
    checks_positions: bool,
}

/// The reply to a watcher that was ahead of the leader, once a read has confirmed the leader's state.
pub(super) fn confirm_position(machine: &Machine, shard: ShardId, mark: Mark) -> Reply {
    match machine.position(shard) {
        Ok(now) if mark.version <= now => Reply::Changes { changes: Vec::new(), upto: mark },
        Ok(now) => Reply::Refused(RefusalReason::invalid(format!(
            "position {mark} is in the future: {shard} is at {now}"
        ))),
        Err(reason) => Reply::Refused(reason),
    }
}

impl Engine {
    /// Refuses watches from a position in the future, which would skip changes. This takes a linearizable
    /// read, because a new or deposed leader may just be behind the watcher.
    pub(crate) fn check_watch_positions(&mut self) {
        self.watches.checks_positions = true;
    }

    /// Registers a watch for changes after a mark.
    pub(super) fn watch_changes(
        &mut self,
        client: ClientKey,
        request: u64,
        shard: ShardId,
        of: Interest,
        behind: Option<Mark>,
    ) -> Result<(), Reply> {
        match &of {
            Interest::Key(key) => {
                check_length("key", key, KEY_BYTES_MAX)?;
                let own = shard_of(key, self.config.shards);
                if own != shard {
                    let text = format!("the watched key is in shard {own}, not {shard}");
                    return Err(Reply::Refused(RefusalReason::invalid(text)));
                }
            }
            Interest::Prefix(prefix) => check_length("prefix", prefix, KEY_BYTES_MAX)?,
        }
        if shard.0 >= self.config.shards {
            return Err(Reply::Refused(RefusalReason::WrongGroup { shard }));
        }
        if !self.waiters.has_capacity(client) || self.watches.count >= WATCHES_MAX {
            return Err(Reply::Refused(RefusalReason::Busy));
        }
        let group = self.serving(shard);
        if let Some(refusal) = self.refusal_unless_leader(group) {
            return Err(refusal);
        }
        let machine = self.groups[group].state.data().expect("the group is a data group");
        if let Some(mark) = behind.filter(|_| self.watches.checks_positions)
            && !mutant("watch-rewound-by-lagging-leader")
            && machine.position(shard).is_ok_and(|now| mark.version > now)
        {
            return self.start_read(
                group,
                Raft::read,
                Waiter { client, request, awaited: Awaited::Position { shard, mark } },
            );
        }
        let token = self.waiters.add(Waiter { client, request, awaited: Awaited::Changes });
        let until = self.moves.ticks() + WATCH_TICKS;
        let group_watches = &mut self.groups[group].watchers;
        group_watches.watches.push(Watch { token, until, shard, of, behind });
        group_watches.checked_index = None;
        self.watches.count += 1;
        Ok(())
    }

    /// Sends newly applied changes to watchers. Returns whether it sent any.
    pub(super) fn notify_watchers(&mut self) -> bool {
        let mut any = false;
        for position in 0..self.groups.len() {
            let Group { id, applied, ref watchers, .. } = *self.groups.at(position);
            if !watchers.watches.is_empty() && watchers.checked_index != Some(applied.index) {
                any |= self.poll_watches(id, false);
            }
        }
        any
    }

    /// Answers watches that timed out or whose group is now led elsewhere.
    pub(super) fn tick_watches(&mut self) {
        self.watches.sent_bytes = 0;
        for position in 0..self.groups.len() {
            let Group { id, ref watchers, .. } = *self.groups.at(position);
            if !watchers.watches.is_empty() {
                self.poll_watches(id, true);
            }
        }
    }

    fn poll_watches(&mut self, group: GroupId, is_tick: bool) -> bool {
        let mut watches = std::mem::take(&mut self.groups[group].watchers.watches);
        let (before, refusal) = (watches.len(), self.refusal_unless_leader(group));
        watches.retain_mut(|watch| {
            // The client has disconnected.
            if !self.waiters.is_waiting(watch.token) {
                return false;
            }
            let reply = refusal.clone().or_else(|| self.poll_watch(group, watch, is_tick));
            let Some(reply) = reply else { return true };
            let waiter = self.waiters.take(watch.token).expect("the watcher is waiting");
            self.answer(group, &waiter, reply);
            false
        });
        let (removed, member) = (before - watches.len(), &mut self.groups[group]);
        self.watches.count -= removed;
        member.watchers = GroupWatches { watches, checked_index: Some(member.applied.index) };
        removed > 0
    }

    /// The reply to a watch, or `None` if it keeps waiting.
    fn poll_watch(&mut self, group: GroupId, watch: &mut Watch, is_tick: bool) -> Option<Reply> {
        if self.watches.sent_bytes >= TICK_BYTES_MAX {
            return None;
        }
        let machine = self.groups[group].state.data().expect("the group is a data group");
        match machine.changes(watch.shard, &watch.of, watch.behind, CHANGES_BYTES_MAX) {
            Err(reason) => Some(Reply::Refused(reason)),
            Ok(ChangeBatch { changes, upto, bytes }) => {
                let is_late = is_tick && watch.until <= self.moves.ticks();
                if changes.is_empty() && watch.behind.is_some() && !is_late {
                    watch.behind = Some(upto);
                    return None;
                }
                self.watches.sent_bytes += bytes;
                Some(Reply::Changes { changes, upto })
            }
        }
    }

    /// The refusal to send if this node does not lead the group.
    fn refusal_unless_leader(&self, group: GroupId) -> Option<Reply> {
        let Some(member) = self.groups.get(group) else { return Some(self.moves.elsewhere(group)) };
        let status = member.raft.status();
        if status.role == Role::Leader {
            return None;
        }
        Some(if member.raft.membership().is_empty() {
            self.moves.elsewhere(group)
        } else {
            member.not_leader(&self.config, status.leader)
        })
    }
}
