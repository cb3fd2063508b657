//! Holds refusals for a frozen shard until its new owner is known, which is faster than letting clients poll.
//! The held requests had no effect.

use std::collections::BTreeMap;

use ordeal_client::wire::{GroupId, RefusalReason, Reply, ShardId};

use super::node::Engine;
use super::waiters::{Awaited, Waiter};
use crate::shard::moving::Stage;

/// Maximum hold: 100 ms, about ten handovers and less than a client's first attempt timeout.
const HELD_TICKS: u64 = 10;

/// Held requests by shard, each with its deadline.
#[derive(Debug, Default)]
pub(super) struct Frozen(BTreeMap<(GroupId, ShardId), Vec<(u64, u64)>>);

impl Engine {
    /// Sends a reply, or holds it if the shard is frozen.
    pub(super) fn answer(&mut self, group: GroupId, waiter: &Waiter, reply: Reply) {
        let &Waiter { client, request, awaited: _ } = waiter;
        match reply {
            Reply::Refused(RefusalReason::Frozen { shard }) if self.waiters.has_capacity(client) => {
                let token = self.waiters.add(Waiter { client, request, awaited: Awaited::Owner });
                let until = self.moves.ticks() + HELD_TICKS;
                self.frozen.0.entry((group, shard)).or_default().push((until, token));
            }
            reply => self.reply(client, request, reply),
        }
    }

    /// Answers held requests once the handover is decided or their deadline passes.
    pub(super) fn thaw(&mut self) {
        if self.frozen.0.is_empty() {
            return;
        }
        let now = self.moves.ticks();
        for ((group, shard), waiting) in std::mem::take(&mut self.frozen.0) {
            let refusal = self.refusal_after_freeze(group, shard);
            for (until, token) in waiting {
                let reason = match &refusal {
                    Some(reason) => reason.clone(),
                    None if until <= now => RefusalReason::Frozen { shard },
                    None => {
                        self.frozen.0.entry((group, shard)).or_default().push((until, token));
                        continue;
                    }
                };
                if let Some(waiter) = self.waiters.take(token) {
                    self.reply(waiter.client, waiter.request, Reply::Refused(reason));
                }
            }
        }
    }

    /// The refusal for a shard that was frozen, or `None` while the handover is undecided.
    fn refusal_after_freeze(&self, group: GroupId, shard: ShardId) -> Option<RefusalReason> {
        let member = &self.groups[group];
        match member.state.data()?.stage(shard) {
            Stage::Frozen { epoch, id, to } => {
                // The recipient serves the shard before our log records the end of the migration.
                let taken = member.mover.as_ref().is_some_and(|(_, mover)| mover.is_taken(shard, id));
                taken.then_some(RefusalReason::Moved { shard, epoch: epoch + 1, group: to })
            }
            Stage::Away { epoch, to } => Some(RefusalReason::Moved { shard, epoch, group: to }),
            Stage::Owned { .. } | Stage::Leaving { .. } | Stage::Arriving { .. } | Stage::Absent => {
                Some(RefusalReason::Frozen { shard })
            }
        }
    }
}
