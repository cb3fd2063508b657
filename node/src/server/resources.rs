//! Derives a node's limits from the memory and the disk that it finds at start-up. With 2 GiB of each, only
//! the quota differs from the defaults.

use std::path::Path;

use nix::sys::resource::{Resource, getrlimit};

use crate::engine::{Budget, EngineConfig};
use crate::storage;

const MIB: u64 = 1 << 20;
/// Memory set aside for the process itself, the log, watch histories and connections.
const FIXED_BYTES: u64 = 192 * MIB;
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
    /// Measures this process and the file system of `dir`.
    pub(super) fn of(dir: &Path) -> Resources {
        let limits = [Resource::RLIMIT_DATA, Resource::RLIMIT_AS].map(|limit| getrlimit(limit).ok());
        let limits = limits.into_iter().flatten().map(|(soft, _)| soft);
        let physical = nix::sys::sysinfo::sysinfo().ok().map(|info| info.ram_total());
        let memory = limits.chain(physical).chain(cgroup_limit()).min().unwrap_or(u64::MAX);
        Resources { memory, disk: storage::disk_bytes(dir).unwrap_or(u64::MAX) }
    }

    /// Shortens the log, which is kept in memory and on disk.
    pub(super) fn engine(self, base: EngineConfig) -> EngineConfig {
        let snapshot_bytes = base.snapshot_bytes.min((self.memory.min(self.disk) / 32).max(MIB));
        EngineConfig { snapshot_bytes, ..base }
    }

    /// Shortens the segments on a small disk.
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
        Budget {
            quota_bytes: quota_bytes.unwrap_or(default),
            history_bytes: self.memory.min(self.disk) / 16,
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
        (self.disk / 32).clamp(MIB, storage::Options::default().segment_bytes_max)
    }
}

/// The lowest memory limit of this process's control group and its ancestors, in version 2 or 1.
fn cgroup_limit() -> Option<u64> {
    let groups = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    let limit = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let (root, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            "memory" => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
            _ => return None,
        };
        let read = |group: &Path| std::fs::read_to_string(Path::new(root).join(group).join(file)).ok();
        Path::new(group).ancestors().filter_map(|group| read(group)?.trim().parse::<u64>().ok()).min()
    };
    groups.lines().filter_map(limit).min()
}
