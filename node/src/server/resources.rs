//! Derives a node's limits from its memory limit and the size of its disk. With plenty of both, the log's settings
//! keep their defaults.

use std::path::Path;

use crate::engine::{Budget, EngineConfig};
use crate::storage;

const MIB: u64 = 1 << 20;
/// Memory set aside for the process itself, the log, watch histories and connections.
const FIXED_BYTES: u64 = 192 * MIB;
/// The part of that which remains when a snapshot is installed.
const PROCESS_BYTES: u64 = 128 * MIB;
/// A follower that installs a snapshot holds its old state, the snapshot and the new state at once. The fourth
/// share is for fragmentation.
const DATA_SHARE: u64 = 4;

/// The memory limit and the size of the disk, in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Resources {
    memory: u64,
    disk: u64,
}

impl Resources {
    /// Measures the file system of `dir`.
    pub(super) fn of(dir: &Path, memory: u64) -> Resources {
        Resources { memory, disk: storage::disk_bytes(dir).unwrap_or(u64::MAX) }
    }

    /// The same disk, under another memory limit.
    pub(super) fn with_memory(self, memory: u64) -> Resources {
        Resources { memory, ..self }
    }

    /// Shortens the log, which is kept in memory and on disk.
    pub(super) fn engine(self, base: EngineConfig) -> EngineConfig {
        // Each group keeps some entries for its followers. The budget limits the growth of all logs together.
        let memory = self.memory / base.groups.len().clamp(1, 4) as u64;
        let snapshot_bytes = base.snapshot_bytes.min((memory.min(self.disk) / 32).max(MIB));
        EngineConfig { snapshot_bytes, ..base }
    }

    /// Shortens the segments on a small disk, and in a small memory: three of them may be mapped, each three times.
    pub(super) fn storage(self, base: storage::Options) -> storage::Options {
        let segment_bytes_max = base.segment_bytes_max.min(self.segment_bytes());
        storage::Options {
            segment_bytes_max,
            slack_bytes: base.slack_bytes.min(4 * segment_bytes_max),
            ..base
        }
    }

    /// The limits that the engine enforces.
    pub(super) fn budget(self, quota_bytes: Option<u64>) -> Budget {
        let default = (self.memory.saturating_sub(FIXED_BYTES) / DATA_SHARE).max(8 * MIB);
        let (quota_bytes, history_bytes) = (quota_bytes.unwrap_or(default), self.memory.min(self.disk) / 16);
        let state_bytes = self.memory.saturating_sub(PROCESS_BYTES).max(PROCESS_BYTES);
        Budget {
            quota_bytes,
            import_bytes: quota_bytes
                .saturating_add(quota_bytes / 4)
                .max((state_bytes / 3).saturating_sub(history_bytes)),
            state_bytes: state_bytes.max(quota_bytes.saturating_mul(DATA_SHARE)),
            history_bytes,
            memory_margin_bytes: (self.memory / 6).min(FIXED_BYTES),
            backlog_bytes: self.memory / 16,
            // The log allocates a segment at once, and a write of 2 MiB may overshoot.
            disk_margin_bytes: self.reserve_bytes() + self.segment_bytes() + 2 * MIB,
        }
    }

    /// The size of the reserve file.
    pub(super) fn reserve_bytes(self) -> u64 {
        (self.disk / 24).clamp(2 * MIB, 8 * MIB)
    }

    fn segment_bytes(self) -> u64 {
        (self.disk / 32).min(self.memory / 128).clamp(MIB, storage::Options::default().segment_bytes_max)
    }
}
