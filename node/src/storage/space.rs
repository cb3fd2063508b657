//! Measures free disk space and maintains the `reserve` file, on a thread, since either may block.
//!
//! The reserve is preallocated while there is space. When something else fills the disk, it lets the node log
//! deletes and write a small snapshot. Whatever filled the disk may also take what is released, so the reserve shrinks
//! only by what the node needs, and grows again as soon as space is left over.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ordeal_wal::media::unlink_at_once;

use super::durable::private_file;
use super::{Storage, free_bytes};

const RESERVE: &str = "reserve";
const MEASURE_EVERY: Duration = Duration::from_millis(50);
/// The reserve changes in multiples of this.
const STEP_BYTES: u64 = 256 << 10;
/// The part of the reserve that a running node keeps for its next start, which may need a short log segment.
const START_BYTES: u64 = STEP_BYTES;
/// The space that a blocked write most likely needs: a log segment of the initial size.
const SEGMENT_BYTES: u64 = (1 << 20) + STEP_BYTES;
/// A write that stays blocked for this long is larger, or has hit a disk quota, which the free space does not show.
const RELEASE_ALL_AFTER: Duration = Duration::from_secs(1);
/// The measurement of a file system that reports no size.
const UNKNOWN: u64 = u64::MAX;

/// The event loop's handle. Dropping it joins the thread.
#[derive(Debug)]
pub(crate) struct SpaceMonitor {
    shared: Arc<Shared>,
    is_tight: Arc<AtomicBool>,
    /// Since when a write has been waiting for space.
    blocked_since: Option<Instant>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    dir: PathBuf,
    reserve_bytes: u64,
    available: AtomicU64,
    /// How much space should be free.
    needed_bytes: AtomicU64,
    is_closing: AtomicBool,
}

impl SpaceMonitor {
    /// Takes the first measurement and starts the thread.
    pub(crate) fn start(storage: &Storage, reserve_bytes: u64) -> io::Result<SpaceMonitor> {
        let shared = Arc::new(Shared {
            dir: storage.dir.clone(),
            reserve_bytes,
            available: AtomicU64::new(UNKNOWN),
            needed_bytes: AtomicU64::new(0),
            is_closing: AtomicBool::new(false),
        });
        shared.measure();
        let worker = Arc::clone(&shared);
        let thread = std::thread::Builder::new().name("space".to_owned()).spawn(move || {
            while !worker.is_closing.load(Relaxed) {
                std::thread::park_timeout(MEASURE_EVERY);
                worker.measure();
            }
        })?;
        let is_tight = Arc::clone(&storage.is_tight);
        Ok(SpaceMonitor { shared, is_tight, blocked_since: None, thread: Some(thread) })
    }

    /// Free space plus what the reserve can release, as last measured.
    pub(crate) fn available(&self) -> Option<u64> {
        Some(self.shared.available.load(Relaxed)).filter(|&bytes| bytes != UNKNOWN)
    }

    /// Sets whether the disk is nearly full, and returns the previous value. While it is, the log is shrunk
    /// eagerly.
    pub(crate) fn set_tight(&self, is_tight: bool) -> bool {
        self.is_tight.swap(is_tight, Relaxed)
    }

    /// Sets what the node needs space for: a snapshot that frees space, and whether a write has found none.
    pub(crate) fn set_demand(&mut self, snapshot_bytes: u64, is_blocked: bool, now: Instant) {
        self.blocked_since = is_blocked.then(|| self.blocked_since.unwrap_or(now));
        let write_bytes = match self.blocked_since {
            None => 0,
            Some(since) if now.saturating_duration_since(since) < RELEASE_ALL_AFTER => SEGMENT_BYTES,
            Some(_) => u64::MAX,
        };
        let needed_bytes = snapshot_bytes.saturating_add(write_bytes);
        if self.shared.needed_bytes.swap(needed_bytes, Relaxed) < needed_bytes
            && let Some(thread) = &self.thread
        {
            thread.thread().unpark();
        }
    }
}

impl Drop for SpaceMonitor {
    fn drop(&mut self) {
        self.shared.is_closing.store(true, Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            // The panic has already been reported.
            let _panicked = thread.join();
        }
    }
}

impl Shared {
    fn measure(&self) {
        let Some(free) = disk_bytes(&self.dir).and_then(|_| free_bytes(&self.dir).ok()) else { return };
        let path = self.dir.join(RESERVE);
        let held = path.metadata().map_or(0, |file| file.len());
        self.available.store(free.saturating_add(held.saturating_sub(START_BYTES)), Relaxed);
        let target = self.target_bytes(held, free);
        if target < held && shorten(&path, target).is_ok() {
            tracing::warn!(bytes = held - target, "released reserved disk space");
        } else if target > held {
            // A failure is retried at the next measurement.
            let _failed = self.allocate(&path, target);
        }
    }

    /// The size that the reserve should have, given its size and the free space.
    fn target_bytes(&self, held: u64, free: u64) -> u64 {
        let needed = self.needed_bytes.load(Relaxed);
        if needed > free {
            let released = (needed - free).div_ceil(STEP_BYTES).saturating_mul(STEP_BYTES);
            return held.saturating_sub(released).max(held.min(START_BYTES));
        }
        // Leave a step free for small files, such as the stamp.
        let spare = ((free - needed) / STEP_BYTES).saturating_sub(1) * STEP_BYTES;
        held.saturating_add(spare).min(self.reserve_bytes).max(held)
    }

    /// Allocates the reserve durably, so that it is still there when a node restarts after a power failure.
    fn allocate(&self, path: &Path, bytes: u64) -> io::Result<()> {
        let file = private_file().open(path)?;
        nix::fcntl::posix_fallocate(&file, 0, bytes.cast_signed())?;
        file.sync_all()?;
        std::fs::File::open(&self.dir)?.sync_all()
    }
}

/// The size of the file system that holds or will hold `dir`, if it reports one.
pub(crate) fn disk_bytes(dir: &Path) -> Option<u64> {
    let dir = std::path::absolute(dir).ok()?;
    let stat = dir.ancestors().find_map(|path| nix::sys::statvfs::statvfs(path).ok())?;
    Some(stat.blocks().saturating_mul(stat.fragment_size())).filter(|&bytes| bytes > 0)
}

/// Deletes the whole reserve for a start that lacks space. Returns whether there was one.
pub(super) fn release_reserve(dir: &Path) -> bool {
    let is_released = unlink_at_once(&dir.join(RESERVE)).is_ok();
    if is_released {
        tracing::warn!("released all reserved disk space");
    }
    is_released
}

fn shorten(path: &Path, bytes: u64) -> io::Result<()> {
    private_file().open(path)?.set_len(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_gives_what_is_needed_and_takes_back_the_rest() {
        const MIB: u64 = 1 << 20;
        for (case, held, free, needed, expected) in [
            ("a first start", 0, 90 * MIB, 0, 4 * MIB),
            ("a full disk alone", 4 * MIB, 0, 0, 4 * MIB),
            ("a need that fits", 4 * MIB, 2 * MIB, MIB, 4 * MIB),
            ("a need that does not", 4 * MIB, MIB, 2 * MIB, 3 * MIB),
            ("an unknown need", 4 * MIB, 0, u64::MAX, START_BYTES),
            ("a spent reserve", 0, 0, u64::MAX, 0),
            ("a little space returns", START_BYTES, 2 * MIB, 0, 2 * MIB),
            ("some of it is needed", START_BYTES, 2 * MIB, MIB, MIB),
        ] {
            let shared = Shared {
                dir: PathBuf::new(),
                reserve_bytes: 4 * MIB,
                available: AtomicU64::new(UNKNOWN),
                needed_bytes: AtomicU64::new(needed),
                is_closing: AtomicBool::new(false),
            };
            assert_eq!(shared.target_bytes(held, free), expected, "{case}");
        }
    }
}
