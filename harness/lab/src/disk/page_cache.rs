//! Removes the bytes of a failed write from the kernel's page cache.
//!
//! The kernel copies a write into its cache before it sends the request, and some versions keep those pages if the
//! request fails. A program would then read and sync data that the disk never got, and lose it in the next power loss.

use std::ops::Range;
use std::sync::{Mutex, mpsc};
use std::time::Duration;

use fuser::{INodeNo, Notifier};
use ordeal_base::threads::Lock;

/// The longest wait for an eviction. The write itself may keep a page locked until it is answered.
const EVICTION_TIME_MAX: Duration = Duration::from_millis(20);

/// The kernel's cache of one disk.
#[derive(Debug, Default)]
pub(super) struct PageCache {
    /// `None` while the disk is unmounted.
    notifier: Mutex<Option<Notifier>>,
}

impl PageCache {
    pub(super) fn set_notifier(&self, notifier: Option<Notifier>) {
        *self.notifier.locked() = notifier;
    }

    /// Evicts a range of a file, before the write that failed there is answered.
    pub(super) fn evict(&self, ino: INodeNo, range: Range<usize>, file_size: usize) {
        let Some(notifier) = self.notifier.locked().clone() else { return };
        let Ok(offset) = i64::try_from(range.start) else { return };
        let length = i64::try_from(range.len()).expect("a request is short");
        // The kernel may need answers to other requests first, so no thread that serves them can ask for this.
        let (sender, evicted) = mpsc::channel();
        std::thread::spawn(move || sender.send(notifier.inval_inode(ino, offset, length)));
        // Nothing beyond the end of the file can be read yet. An error means that the cache is gone anyway.
        if range.start < file_size {
            let _ = evicted.recv_timeout(EVICTION_TIME_MAX);
        }
    }
}
