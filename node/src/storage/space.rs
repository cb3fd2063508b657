//! Measures free disk space and maintains the `reserve` file, on a thread, since either may block.
//!
//! The reserve is preallocated while there is space. When something else fills the disk, releasing it lets the
//! node start, log deletes and write a small snapshot.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::Duration;

use ordeal_wal::media::unlink_at_once;

use super::durable::private_file;
use super::{Storage, free_bytes};

const RESERVE: &str = "reserve";
const MEASURE_EVERY: Duration = Duration::from_millis(50);
/// The measurement of a file system that reports no size.
const UNKNOWN: u64 = u64::MAX;

/// The event loop's handle. Dropping it joins the thread.
#[derive(Debug)]
pub(crate) struct SpaceMonitor {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    dir: PathBuf,
    reserve_bytes: u64,
    available: AtomicU64,
    is_tight: Arc<AtomicBool>,
    must_release: AtomicBool,
    is_closing: AtomicBool,
}

impl SpaceMonitor {
    /// Takes the first measurement and starts the thread.
    pub(crate) fn start(storage: &Storage, reserve_bytes: u64) -> io::Result<SpaceMonitor> {
        let shared = Arc::new(Shared {
            dir: storage.dir.clone(),
            reserve_bytes,
            available: AtomicU64::new(UNKNOWN),
            is_tight: Arc::clone(&storage.is_tight),
            must_release: AtomicBool::new(false),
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
        Ok(SpaceMonitor { shared, thread: Some(thread) })
    }

    /// Free space plus the reserve, as last measured.
    pub(crate) fn available(&self) -> Option<u64> {
        Some(self.shared.available.load(Relaxed)).filter(|&bytes| bytes != UNKNOWN)
    }

    /// Sets whether the disk is nearly full, and returns the previous value. While it is, the log is shrunk
    /// eagerly and the reserve is not renewed.
    pub(crate) fn set_tight(&self, is_tight: bool) -> bool {
        self.shared.is_tight.swap(is_tight, Relaxed)
    }

    /// Gives up the reserve.
    pub(crate) fn release(&self) {
        self.shared.must_release.store(true, Relaxed);
        self.thread.iter().for_each(|thread| thread.thread().unpark());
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
        if self.must_release.swap(false, Relaxed) {
            release_reserve(&self.dir);
        }
        let Some(free) = disk_bytes(&self.dir).and_then(|_| free_bytes(&self.dir).ok()) else { return };
        let path = self.dir.join(RESERVE);
        let held = path.metadata().map_or(0, |file| file.len());
        self.available.store(free.saturating_add(held), Relaxed);
        if held < self.reserve_bytes && free >= 2 * self.reserve_bytes && !self.is_tight.load(Relaxed) {
            // A failure is retried at the next measurement.
            let _failed = self.allocate(&path);
        }
    }

    /// Allocates the reserve durably, so that it is still there when a node restarts after a power failure.
    fn allocate(&self, path: &Path) -> io::Result<()> {
        let file = private_file().open(path)?;
        nix::fcntl::posix_fallocate(&file, 0, self.reserve_bytes.cast_signed())?;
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

/// Deletes the reserve, if there is one.
pub(super) fn release_reserve(dir: &Path) {
    if unlink_at_once(&dir.join(RESERVE)).is_ok() {
        tracing::warn!("released the reserved disk space");
    }
}
