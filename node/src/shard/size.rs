//! Measures a group's state, and trims watch histories, which retain deleted and overwritten values.
//!
//! A trim is logged as the [`Step::Freeze`] of a migration id that the controller never assigns. Nodes that
//! predate trims ignore that step and only retain more history, so a rolling upgrade needs no coordination.

use std::sync::Arc;

use ordeal_client::wire::txn::{Txn, TxnOp};
use ordeal_client::wire::{MoveId, ShardId, shard_of};

use super::Command;
use super::machine::Machine;
use super::moving::Step;
use crate::kv::{Kv, Op};

/// Memory per key beyond its encoded size: its slot in the map and its allocation.
pub(crate) const KEY_OVERHEAD_BYTES: u64 = 104;
/// Approximate size of a session with one cached reply in a snapshot.
const SESSION_BYTES: u64 = 64;
/// Marks a migration id as a trim. The other bits are the bytes to retain.
const TRIM: u64 = 1 << 63;

/// The size of a group's state, including shards that are being imported.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Footprint {
    /// Memory of the keys and values, which counts towards the quota.
    pub data_bytes: u64,
    /// Watch history that a trim can drop.
    pub history_bytes: u64,
    /// Estimated size of a snapshot.
    pub snapshot_bytes: u64,
}

impl Command<'_> {
    /// The bytes of history to retain, if this command is a trim.
    pub(crate) fn trimmed_to(&self) -> Option<u64> {
        match *self {
            Command::Move { id, step: Step::Freeze, .. } => id.0.checked_sub(TRIM),
            Command::Move { .. } | Command::OpenSession { .. } | Command::Write { .. } => None,
        }
    }
}

impl Machine {
    /// Measures the state, in time proportional to the number of shards.
    pub(crate) fn footprint(&self) -> Footprint {
        let arriving = self.arriving.values().map(|import| &import.kv);
        let mut sum = Footprint::default();
        for kv in self.held.values().map(|held| &held.kv).chain(arriving) {
            let (items, history) = (kv.parts().bytes() as u64, kv.history().trimmable_bytes() as u64);
            sum.data_bytes += items + kv.keys() as u64 * KEY_OVERHEAD_BYTES;
            sum.history_bytes += history;
            sum.snapshot_bytes += items + history + kv.sessions().len() as u64 * SESSION_BYTES;
        }
        sum
    }

    /// Whether a write could make the data larger.
    pub(crate) fn grows(&self, key: &[u8], op: Op<'_>) -> bool {
        let Some(held) = self.held.get(&shard_of(key, self.shards)) else { return false };
        let kv = &held.kv;
        match op {
            Op::Put(new) | Op::Cas { new, .. } => size(key, new) > stored(kv, key),
            Op::Append(tail) => !tail.is_empty() || stored(kv, key) == 0,
            Op::Delete => false,
            Op::Txn(bytes) => Txn::from_bytes(bytes)
                .is_ok_and(|txn| branch_grows(kv, &txn.then) || branch_grows(kv, &txn.otherwise)),
        }
    }

    /// The commands that trim each larger history to `bytes`.
    pub(crate) fn trims(&self, bytes: u64) -> Vec<Arc<[u8]>> {
        let trim = |shard| Command::Move { shard, id: MoveId(TRIM | bytes), step: Step::Freeze }.encode();
        let staying = self.held.iter().filter(|(_, held)| held.leaving.is_none());
        let large = staying.filter(|(_, held)| held.kv.history().trimmable_bytes() as u64 > bytes);
        large.map(|(&shard, _)| trim(shard)).collect()
    }

    /// Applies a trim. A migrating shard is exempt, because its copy must match it.
    pub(super) fn trim_history(&mut self, shard: ShardId, bytes: u64) {
        if let Some(held) = self.held.get_mut(&shard).filter(|held| held.leaving.is_none()) {
            Arc::make_mut(held).kv.trim_history(usize::try_from(bytes).unwrap_or(usize::MAX));
        }
    }
}

/// A branch writes each key at most once, so its operations can be weighed independently.
fn branch_grows(kv: &Kv, branch: &[TxnOp]) -> bool {
    let after = |op: &TxnOp| match op {
        TxnOp::Get { key } => stored(kv, key),
        TxnOp::Put { key, value } => size(key, value),
        TxnOp::Append { key, tail } => stored(kv, key).max(size(key, &[])) + tail.len() as u64,
        TxnOp::Delete { .. } => 0,
    };
    branch.iter().map(after).sum::<u64>() > branch.iter().map(|op| stored(kv, op.key())).sum()
}

fn stored(kv: &Kv, key: &[u8]) -> u64 {
    kv.item(key).map_or(0, |item| size(key, item.value()))
}

fn size(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64 + KEY_OVERHEAD_BYTES
}
