//! Preallocates segments as zero-filled temporary files, on a background thread. A lack of space, descriptors
//! or memory thus surfaces here as an error, and not later as a signal.
//!
//! A preallocated file is not reused after a restart, because its pages would be read back in large folios or
//! at 40 µs per commit. The first segment after opening is small instead.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use crate::bytes;
use crate::error::{Shortage, WalError, space_error};
use crate::media::{Ahead, Media, Store};

/// The next segment, ready or being prepared by a thread.
#[derive(Debug)]
pub(crate) struct Spare {
    media: Arc<dyn Media>,
    name: String,
    length: u64,
    cancelled: Arc<AtomicBool>,
    work: Work,
}

#[derive(Debug)]
enum Work {
    InProgress(JoinHandle<io::Result<Box<dyn Store>>>),
    Done(io::Result<Box<dyn Store>>),
}

/// The state of a preallocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    Running,
    Ready,
    /// There is no space for it now.
    NoSpace,
    /// Another error, reported when the segment is needed.
    Failed,
}

/// Makes a segment now.
pub(crate) fn prepare(media: &dyn Media, name: &str, length: u64) -> Result<Box<dyn Store>, WalError> {
    let created = media.create(name, bytes::length(length), &AtomicBool::new(false));
    created.map_err(space_error("prepare", media.path(name), length))
}

impl Spare {
    /// Starts the preallocation. Returns `None` if no thread can be spawned; the segment is then created on
    /// demand.
    pub(crate) fn start(media: Arc<dyn Media>, name: String, length: u64) -> Option<Spare> {
        let cancelled = Arc::new(AtomicBool::new(false));
        let (thread_cancelled, thread_media, file) =
            (Arc::clone(&cancelled), Arc::clone(&media), name.clone());
        let work = move || thread_media.create(&file, bytes::length(length), &thread_cancelled);
        let work = match media.ahead() {
            Ahead::Never => return None,
            Ahead::InOrder => Work::Done(work()),
            Ahead::Thread => {
                let thread = std::thread::Builder::new().name("wal-prepare".to_owned()).spawn(work).ok()?;
                Work::InProgress(thread)
            }
        };
        Some(Spare { media, name, length, cancelled, work })
    }

    /// The state at the last [`Spare::settled`]. Does not block.
    pub(crate) fn progress(&self) -> Progress {
        match &self.work {
            Work::InProgress(_) => Progress::Running,
            Work::Done(Ok(_)) => Progress::Ready,
            Work::Done(Err(error)) if Shortage::behind(error).is_some() => Progress::NoSpace,
            Work::Done(Err(_)) => Progress::Failed,
        }
    }

    /// Collects the result if the thread has finished.
    pub(crate) fn settled(self) -> Spare {
        let work = match self.work {
            Work::InProgress(thread) if thread.is_finished() => Work::Done(join(thread)),
            work => work,
        };
        Spare { work, ..self }
    }

    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    /// Waits for the thread.
    pub(crate) fn finish(self) -> io::Result<Box<dyn Store>> {
        match self.work {
            Work::InProgress(thread) => join(thread),
            Work::Done(created) => created,
        }
    }

    /// The file and its size, if it has `at_least` bytes. Returns `None` after a shortage, which may have
    /// passed.
    pub(crate) fn created(self, at_least: u64) -> io::Result<Option<(Box<dyn Store>, u64)>> {
        let length = self.length;
        if length < at_least {
            self.discard();
            return Ok(None);
        }
        match self.finish() {
            Err(error) if Shortage::behind(&error).is_some() => Ok(None),
            created => created.map(|store| Some((store, length))),
        }
    }

    /// Cancels the thread and removes its file.
    pub(crate) fn discard(self) {
        self.cancelled.store(true, Ordering::Relaxed);
        let (media, name) = (Arc::clone(&self.media), self.name.clone());
        // The result does not matter. The next open removes any leftover.
        drop(self.finish());
        let _ = media.remove(&name);
    }
}

fn join(thread: JoinHandle<io::Result<Box<dyn Store>>>) -> io::Result<Box<dyn Store>> {
    thread.join().expect("preparing a segment does not panic")
}
