//! Bounds the memory that other nodes can make this one use: a leader's entries and snapshots, and a donor's shards.
//!
//! A message that does not fit is dropped before Raft or the mover sees it. Both tolerate lost messages, so the
//! sender repeats it, and the group proceeds at the pace of a majority that has capacity.
//!
//! An engine without a [`Budget`] accepts everything.

use std::ops::RangeInclusive;

use ordeal_client::wire::GroupId;

use super::backoff::Backoff;
use super::capacity::Budget;
use super::config::CONTROLLER;
use super::node::Engine;
use crate::mover;
use crate::raft::{Message, Payload};
use crate::shard::KEY_OVERHEAD_BYTES;
use crate::shard::moving::{MigrationOutcome, Stage};

/// Backoff, from 1 s to 30 s, after an import was abandoned. The controller repeats the migration.
const IMPORT_TICKS: RangeInclusive<u32> = 100..=3_000;
/// How long a shortage is reported after the last message that it stopped: longer than that backoff.
const SHORTAGE_TICKS: u64 = 4_000;
/// Appends up to this size pass when the process is near its limit, since deletes and trims are what frees memory.
const SMALL_BYTES: u64 = 64 << 10;

/// The state of admission control for other nodes' messages.
#[derive(Debug, Default)]
pub(super) struct Intake {
    /// Bytes of entries that may be accepted in this tick without measuring again.
    headroom: u64,
    imports: Backoff,
    /// The tick until which memory counts as short.
    short_until: u64,
}

impl Engine {
    /// Whether this node has recently turned data away because it would not fit in memory.
    pub(crate) fn lacks_memory(&self) -> bool {
        self.ticks < self.intake.short_until
    }

    pub(super) fn note_shortage(&mut self) {
        self.intake.short_until = self.ticks + SHORTAGE_TICKS;
    }

    pub(super) fn tick_intake(&mut self) {
        self.intake.headroom = 0;
        self.intake.imports.tick();
    }

    /// Whether there is memory for a leader's message.
    pub(super) fn admits_message(&mut self, group: GroupId, message: &Message) -> bool {
        let Some(budget) = self.budget().filter(|_| group != CONTROLLER) else { return true };
        match message {
            Message::AppendEntries { entries, .. } => {
                let commands = entries.iter().filter(|entry| matches!(entry.payload, Payload::Command(_)));
                let bytes: u64 = commands.map(|entry| entry.payload.len() as u64 + KEY_OVERHEAD_BYTES).sum();
                if self.intake.headroom < bytes {
                    let Some(headroom) = self.follower_headroom(budget, group, bytes) else { return false };
                    self.intake.headroom = headroom;
                }
                self.intake.headroom = self.intake.headroom.saturating_sub(bytes);
                true
            }
            // The old state, the snapshot and the new state exist at once.
            Message::InstallSnapshot { total_bytes, offset: 0, .. } => {
                let available = budget.state_bytes.saturating_sub(self.footprint().data_bytes);
                let fits =
                    self.fits(total_bytes.saturating_mul(2), available.min(self.memory_for_snapshots()));
                // An earlier transfer may be what occupies the memory.
                if !fits && let Some(member) = self.groups.get_mut(group) {
                    member.raft.abandon_snapshot();
                }
                fits
            }
            _ => true,
        }
    }

    /// Returns what the mover should hear of a donor's message. An import that outgrows the memory is refused, which
    /// frees it and leaves the shard with the donor.
    pub(super) fn admit_import(&mut self, group: GroupId, message: mover::Message) -> Option<mover::Message> {
        use mover::Message::{Ask, Last, Offer, Part};
        let (Some(budget), Some(machine)) = (self.budget(), self.groups[group].state.data()) else {
            return Some(message);
        };
        let (Offer { shard, id, .. } | Part { shard, id, .. } | Last { shard, id, .. }) = message else {
            return Some(message);
        };
        match (&message, machine.stage(shard)) {
            (Part { .. } | Last { .. }, Stage::Arriving { id: open, epoch, .. }) if open == id => {
                if self.fits(self.footprint().data_bytes, budget.import_bytes) {
                    return Some(message);
                }
                if self.intake.imports.is_over() {
                    self.intake.imports.begin(IMPORT_TICKS);
                }
                Some(Ask { shard, id, epoch })
            }
            (Offer { .. }, Stage::Arriving { id: open, .. }) if open == id => Some(message),
            (&Offer { epoch, .. }, _)
                if machine.migration_outcome(shard, id, epoch) == MigrationOutcome::Open =>
            {
                if !self.lacks_memory() {
                    self.intake.imports.reset();
                }
                // Shards that do not fit together may fit one by one.
                let waits = !self.intake.imports.is_over() || (self.lacks_memory() && machine.has_arrivals());
                (self.fits(self.footprint().data_bytes, budget.import_bytes) && !waits).then_some(message)
            }
            _ => Some(message),
        }
    }

    /// The bytes of entries that a follower can accept, if any.
    fn follower_headroom(&mut self, budget: Budget, group: GroupId, bytes: u64) -> Option<u64> {
        let spare = self.spare_memory();
        if spare == 0 && bytes > SMALL_BYTES {
            return None;
        }
        let member = self.groups.get(group)?;
        // Waiting helps only while this node is working the log off. Entries that await a commit may need more.
        let is_working =
            member.taking_snapshot || member.restoring.is_some() || member.raft.has_more_to_apply();
        let log = budget.backlog_bytes.checked_sub(self.backlog_bytes());
        let log = if is_working { log? } else { log.unwrap_or(0) };
        let (footprint, limit) = (self.footprint(), budget.state_bytes / 2);
        let used = footprint.data_bytes + footprint.history_bytes;
        self.fits(used, limit).then(|| log.min(limit - used).min(spare))
    }

    /// Compares, and records a shortage.
    fn fits(&mut self, bytes: u64, limit: u64) -> bool {
        if bytes > limit {
            self.note_shortage();
        }
        bytes <= limit
    }
}
