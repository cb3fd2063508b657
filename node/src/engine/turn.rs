//! Limits the work of one turn, so that the node keeps receiving messages and sending heartbeats.

use ordeal_client::wire::scan::PAGE_BYTES;
use ordeal_client::wire::txn::TxnResult;
use ordeal_client::wire::{RefusalReason, Reply};

use super::config::EngineConfig;

/// Approximate limit on the values read per turn, equal to a client's reply queue. Further reads are refused
/// as busy.
const READ_BYTES_MAX: usize = 16 << 20;

/// The work done since [`Engine::poll`](super::Engine::poll) last returned `None`.
#[derive(Debug, Default)]
pub(super) struct Turn {
    read_bytes: usize,
    /// Full batches of entries applied by any group.
    apply_batches: usize,
    /// Whether the limit was reached with entries remaining.
    pub(super) is_over: bool,
}

impl Turn {
    /// Counts a full batch. A group may use the shares that others leave.
    pub(super) fn count_full_batch(&mut self, config: &EngineConfig) {
        self.apply_batches += 1;
        self.is_over |= self.apply_batches >= config.apply_batches();
    }

    /// Performs a read if the turn's byte limit allows.
    pub(super) fn read(&mut self, read: impl FnOnce() -> Reply) -> Reply {
        if self.read_bytes >= READ_BYTES_MAX {
            return Reply::Refused(RefusalReason::Busy);
        }
        let reply = read();
        self.read_bytes += value_bytes(&reply);
        reply
    }

    /// Returns a write's reply if the byte limit allows. Otherwise the client retries and gets the cached
    /// reply.
    pub(super) fn written(&mut self, reply: &Reply) -> Reply {
        let bytes = value_bytes(reply);
        if bytes > 0 && self.read_bytes >= READ_BYTES_MAX {
            return Reply::Unknown;
        }
        self.read_bytes += bytes;
        reply.clone()
    }
}

/// Bytes of the values in an answer.
fn value_bytes(reply: &Reply) -> usize {
    let found = |found: &Option<(Vec<u8>, _)>| found.as_ref().map_or(0, |(value, _)| value.len());
    match reply {
        Reply::Value(value) | Reply::CasFailed { found: value } => found(value),
        Reply::Txn { results, .. } => {
            let bytes = |result: &TxnResult| match result {
                TxnResult::Value(value) => found(value),
                TxnResult::Written { .. } => 0,
            };
            results.iter().map(bytes).sum()
        }
        // A page may examine many more keys than it returns, so even an empty one has a cost.
        Reply::Page(page) => PAGE_BYTES + page.entries.iter().map(|entry| entry.value.len()).sum::<usize>(),
        _ => 0,
    }
}
