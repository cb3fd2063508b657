//! Drives a group's shard migrations on its leader, by proposing steps and messaging the other group's
//! leader. All decisions are in the logs (`shard::moving`). The mover holds only soft state, so a new leader
//! simply resumes.
//!
//! It is level-triggered: each pass compares the controller's configuration with the shards' stages, so a
//! lost message or step only costs time. Timers trigger retransmissions and requests for a decision, but
//! never decide ownership.
//!
//! [`message`] defines the messages; `donor` and `recipient` implement the two sides.

mod donor;
pub mod message;
mod recipient;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_invariants;
#[cfg(test)]
mod tests_scripted;
#[cfg(test)]
mod tests_silence;

use std::collections::BTreeMap;
use std::sync::Arc;

use ordeal_client::wire::{Configuration, GroupId, MoveEnd, MoveId, ShardId};

use crate::shard::moving::Step;
use crate::shard::{Command, Machine};
use donor::Sending;
pub use message::{Envelope, Message};
use recipient::Receiving;

/// Maximum concurrent exports per group, not counting stalled ones; also the maximum per recipient.
pub const EXPORTS_MAX: usize = 4;

/// Chunk size, small enough to stay in the CPU cache. The chunks of one tick share a sync.
pub const CHUNK_BYTES: usize = TICK_BYTES / 4;

/// Chunks in flight per shard: four ticks' worth, which hides the round trip and the recipient's commit.
pub const CHUNKS_MAX: usize = 16;

/// Rate limit per group and 10 ms tick for shards that are not frozen: 16 MB/s. Three replicas write each
/// byte to the WAL and to a snapshot, which is 100 MB/s on a shared disk.
pub const TICK_BYTES: usize = 160 << 10;

/// Exports yield to clients when this many entries await commit, a sign of saturation on any hardware. 5,000
/// writes per second at 2 ms per commit leave only 10 waiting.
pub const BACKLOG_MAX: u64 = 16;

/// Bytes per tick while yielding. Changes to copied keys are exempt, or the export might never finish.
pub const YIELDING_BYTES: usize = TICK_BYTES / 8;

/// A shard is frozen when at most this many changes remain. Sending them takes less time than a commit.
pub const FREEZE_CHANGES_MAX: usize = 64;

/// Period after which the freeze threshold may double, so that an export always finishes.
pub const CATCH_UP_TICKS: u64 = 100;

/// Delay before an ineffective proposal or message is repeated.
pub const RETRY_TICKS: u64 = 10;

/// Time without progress after which chunks are resent from the recipient's position.
pub const RESEND_TICKS: u64 = 5;

/// Retransmissions before exponential backoff starts, up to a factor of 64 (3.2 s).
pub const RESENDS_BEFORE_BACKOFF: u32 = 3;

/// Time without progress after which the donor of a frozen shard demands a decision.
pub const DECISION_TIMEOUT_TICKS: u64 = 15;

/// An import that the controller does not list is abandoned after its donor is silent for this long.
pub const IMPORT_TIMEOUT_TICKS: u64 = 500;

/// Limit on dirty keys and sessions while the recipient is stalled, about 16 MB. Beyond it, the migration is
/// cancelled.
pub const DIRTY_MAX: usize = 1 << 17;

/// An action that the mover requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Propose a command to this group's log.
    Propose(Arc<[u8]>),
    /// Send a message to another group's leader.
    Send(GroupId, Message),
    /// Report the end of a migration to the controller.
    Ended {
        /// The shard.
        shard: ShardId,
        /// The migration.
        id: MoveId,
        /// The outcome.
        end: MoveEnd,
    },
}

/// Drives the migrations of a group, while this node leads it.
#[derive(Debug)]
pub struct Mover {
    group: GroupId,
    /// Ticks since leadership began.
    now: u64,
    /// Bytes that may still be sent in this tick.
    budget: usize,
    /// The part of that budget available to the initial scan.
    copies: usize,
    /// Entries awaiting commit, smoothed by one per tick so that a brief disk stall does not count as load.
    waiting: u64,
    /// The last entry of the group's log when the tick began.
    log_end: u64,
    sending: BTreeMap<ShardId, Sending>,
    receiving: BTreeMap<ShardId, Receiving>,
    /// When each rate-limited action last happened.
    throttled: BTreeMap<(ShardId, Throttled), (MoveId, u64)>,
    actions: Vec<Action>,
}

/// The rate-limited actions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Throttled {
    ExportBegin,
    ExportCancel,
    Freeze,
    ExportDone,
    Unfreeze,
    ImportBegin,
    Refuse,
    Offer,
    Ask,
    Decided,
    Ended,
}

impl Mover {
    /// Creates the mover of a new leader that has applied all earlier terms' entries.
    #[must_use]
    pub fn new(group: GroupId) -> Self {
        Mover {
            group,
            now: 0,
            budget: TICK_BYTES,
            copies: TICK_BYTES,
            waiting: 0,
            log_end: 0,
            sending: BTreeMap::new(),
            receiving: BTreeMap::new(),
            throttled: BTreeMap::new(),
            actions: Vec::new(),
        }
    }

    /// Advances time. The entries after `applied`, through `log_end`, await commit.
    pub fn tick(&mut self, applied: u64, log_end: u64) {
        self.now += 1;
        self.budget = TICK_BYTES;
        self.log_end = log_end;
        let waiting = log_end - applied;
        self.waiting = waiting.clamp(self.waiting.saturating_sub(1), self.waiting + 1);
        self.copies = if self.waiting < BACKLOG_MAX { TICK_BYTES } else { YIELDING_BYTES };
    }

    /// Reconciles the shards' stages with the configuration. Call it after a tick, an apply or a new
    /// configuration.
    pub fn reconcile(&mut self, machine: &Machine, configuration: &Configuration) {
        self.poll_exports(machine, configuration);
        self.poll_imports(machine, configuration);
        self.throttled.retain(|_, (_, at)| *at + RETRY_TICKS > self.now);
    }

    /// Handles a message. For an open migration, only the other participating group is accepted.
    pub fn handle(&mut self, machine: &Machine, from: GroupId, message: Message) {
        match message {
            Message::Offer { shard, id, epoch } => self.offered(machine, from, shard, id, epoch),
            Message::Part { shard, id, way: range, bytes } => {
                self.part(machine, from, (shard, id), range, &bytes, None);
            }
            Message::Last { shard, id, way: range, bytes, seal } => {
                self.part(machine, from, (shard, id), range, &bytes, Some(seal));
            }
            Message::Ask { shard, id, epoch } => self.on_decision_request(machine, from, shard, id, epoch),
            Message::Progress { shard, id, fate: outcome, cursor } => {
                self.progress(machine, from, (shard, id), outcome, cursor);
            }
        }
    }

    /// Whether the recipient recently reported that it adopted this frozen shard.
    #[must_use]
    pub fn is_taken(&self, shard: ShardId, id: MoveId) -> bool {
        self.throttled.get(&(shard, Throttled::ExportDone)).is_some_and(|&(of, _)| of == id)
    }

    /// Drains the pending actions, in order.
    pub fn actions(&mut self) -> impl Iterator<Item = Action> {
        self.actions.drain(..)
    }

    fn send_message(&mut self, to: GroupId, message: Message) {
        self.actions.push(Action::Send(to, message));
    }

    fn propose(&mut self, shard: ShardId, id: MoveId, step: Step<'_>) {
        self.actions.push(Action::Propose(Command::Move { shard, id, step }.encode()));
    }

    /// Proposes a step, unless it was proposed recently.
    fn propose_once(&mut self, shard: ShardId, id: MoveId, action: Throttled, step: Step<'_>) {
        if self.throttle_allows(shard, id, action) {
            self.propose(shard, id, step);
        }
    }

    /// Whether the rate limit allows the action. If so, records it.
    fn throttle_allows(&mut self, shard: ShardId, id: MoveId, action: Throttled) -> bool {
        let last = self.throttled.get(&(shard, action));
        if last.is_some_and(|&(of, at)| of == id && at + RETRY_TICKS > self.now) {
            return false;
        }
        self.throttled.insert((shard, action), (id, self.now));
        true
    }
}
