//! Counts how often a plain file is opened for writing. A second SDK that opens one erases the lines of the first, and
//! the file itself need not show that.

use std::collections::BTreeMap;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, Reader, WatchFlags};

/// Watches the file with one name in several directories.
#[derive(Debug)]
pub(super) struct Opens {
    name: &'static str,
    events: OwnedFd,
    counts: BTreeMap<Watch, u64>,
}

/// One directory. The kernel stops watching it when it is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Watch(i32);

impl Opens {
    /// Returns `None` if the user's limit on inotify is reached.
    pub(super) fn new(name: &'static str) -> Option<Opens> {
        let events = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok()?;
        Some(Opens { name, events, counts: BTreeMap::new() })
    }

    pub(super) fn watch(&mut self, dir: &Path) -> Option<Watch> {
        // The kernel merges equal events in a row. Writes and closes keep the opens apart.
        let flags = WatchFlags::OPEN | WatchFlags::MODIFY | WatchFlags::CLOSE;
        let watch = Watch(inotify::add_watch(&self.events, dir, flags).ok()?);
        self.counts.insert(watch, 0);
        Some(watch)
    }

    /// Reads the events, of which the kernel keeps only some thousands.
    pub(super) fn poll(&mut self) {
        let mut buffer = [MaybeUninit::uninit(); 4_096];
        let mut reader = Reader::new(&self.events, &mut buffer);
        while let Ok(event) = reader.next() {
            let is_ours = event.file_name().is_some_and(|name| name.to_bytes() == self.name.as_bytes());
            let Some(count) = self.counts.get_mut(&Watch(event.wd())).filter(|_| is_ours) else { continue };
            if event.events().contains(ReadFlags::OPEN) {
                *count += 1;
            } else if event.events().contains(ReadFlags::CLOSE_NOWRITE) {
                *count = count.saturating_sub(1);
            }
        }
    }

    /// Returns the count of a directory, and forgets it.
    pub(super) fn take(&mut self, watch: Watch) -> u64 {
        self.poll();
        self.counts.remove(&watch).unwrap_or(0)
    }
}
