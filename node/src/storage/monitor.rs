//! Renews the stamp of a running node, and notices if its files are moved, deleted or replaced. Both run on a
//! thread, since either may block.
//!
//! Open files stay writable after they lose their names, so the log itself would never fail.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ordeal_client::wire::{DirectoryId, NodeId};

use super::durable::sync_dir;
use super::error::{OperatorError, io_error, unless_full};
use super::fingerprint::{Fingerprint, Segment, Similarity};
use super::history::{History, Mark};
use super::stamp::{self, Stamp, TrustState};
use super::{StorageError, identity};

const CHECK_EVERY: Duration = Duration::from_millis(50);
/// A renewal costs two syncs.
const RENEW_EVERY: Duration = Duration::from_secs(1);

/// The event loop's handle. Dropping it writes the last stamp and joins the thread.
#[derive(Debug)]
pub(crate) struct DirectoryMonitor {
    dir: PathBuf,
    marks: MarkRegistry,
    thread: Option<JoinHandle<()>>,
}

/// The history and trust state of this directory, and the marks of its peers. Changes become durable in the
/// background.
#[derive(Debug, Clone)]
pub(crate) struct MarkRegistry(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    directory: DirectoryId,
    state: Mutex<State>,
    /// Whether the log was written since the last mark.
    is_written: AtomicBool,
    is_closing: AtomicBool,
    has_failed: AtomicBool,
}

#[derive(Debug)]
struct State {
    /// Always durable, so that no crash can lose a mark that a peer knows.
    history: History,
    trust_state: TrustState,
    peers: BTreeMap<NodeId, Mark>,
    failure: Option<StorageError>,
}

/// The thread's state.
struct Worker {
    dir: PathBuf,
    marks: MarkRegistry,
    nonce: u64,
    /// The stamp as last written, or as it should have been if the disk was full.
    stamp: Stamp,
    stamp_file: Option<Fingerprint>,
    /// The newest segment at the last check.
    segment: Option<Segment>,
    renewed: Instant,
    /// Whether the last renewal found no space or descriptor.
    is_overdue: bool,
}

impl DirectoryMonitor {
    /// Writes the stamp of this start, which `nonce` identifies, and starts the thread.
    pub(super) fn start(
        dir: PathBuf,
        directory: DirectoryId,
        stamp: Stamp,
        nonce: u64,
    ) -> Result<DirectoryMonitor, StorageError> {
        let Stamp { history, trust_state, peers, .. } = stamp.clone();
        let marks = MarkRegistry(Arc::new(Shared {
            directory,
            state: Mutex::new(State { history, trust_state, peers, failure: None }),
            is_written: AtomicBool::new(true),
            is_closing: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
        }));
        let mut worker = Worker {
            segment: Segment::newest(&dir)?,
            dir: dir.clone(),
            marks: marks.clone(),
            nonce,
            stamp,
            stamp_file: None,
            renewed: Instant::now(),
            is_overdue: false,
        };
        worker.renew()?;
        let thread = std::thread::Builder::new().name("stamp".to_owned()).spawn(move || worker.work());
        let thread = thread.map_err(io_error("start a thread to monitor", &dir))?;
        Ok(DirectoryMonitor { dir, marks, thread: Some(thread) })
    }

    pub(crate) fn marks(&self) -> &MarkRegistry {
        &self.marks
    }

    /// Records that the log was written.
    pub(crate) fn note_write(&self) {
        self.marks.0.is_written.store(true, Relaxed);
    }

    /// Returns the fatal error that ended the thread.
    pub(crate) fn failure(&self) -> Result<(), StorageError> {
        if !self.marks.0.has_failed.load(Relaxed) {
            return Ok(());
        }
        self.marks.state().failure.take().map_or(Ok(()), Err)
    }

    /// Ends the quarantine.
    pub(crate) fn trust(&self) {
        self.set_trust_state(TrustState::Trusted);
    }

    /// Records that a peer proved the directory outdated, so that it never starts again. Returns that error.
    pub(crate) fn mark_outdated(&self, by: NodeId) -> StorageError {
        self.set_trust_state(TrustState::Outdated { by });
        OperatorError::Outdated { by }.at(&self.dir)
    }

    fn set_trust_state(&self, trust_state: TrustState) {
        self.marks.state().trust_state = trust_state;
        self.thread.iter().for_each(|thread| thread.thread().unpark());
    }
}

impl Drop for DirectoryMonitor {
    fn drop(&mut self) {
        self.marks.0.is_closing.store(true, Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            // The panic has already been reported.
            let _panicked = thread.join();
        }
    }
}

impl MarkRegistry {
    /// The latest durable mark of this directory.
    pub(crate) fn mark(&self) -> Option<Mark> {
        self.state().history.last()
    }

    /// Whether this directory has lost a mark that a peer remembers.
    pub(crate) fn lacks(&self, mark: Mark) -> bool {
        self.state().history.lacks(self.0.directory, mark)
    }

    pub(crate) fn mark_of(&self, peer: NodeId) -> Option<Mark> {
        self.state().peers.get(&peer).copied()
    }

    pub(crate) fn remember(&self, peer: NodeId, mark: Mark) {
        self.state().peers.insert(peer, mark);
    }

    pub(crate) fn is_quarantined(&self) -> bool {
        matches!(self.state().trust_state, TrustState::Quarantined { .. })
    }

    /// Poisoning is ignored, because every update is a single step.
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Worker {
    fn work(mut self) {
        loop {
            std::thread::park_timeout(CHECK_EVERY);
            let is_closing = self.marks.0.is_closing.load(Relaxed);
            let done =
                self.check().and_then(|()| if self.is_due(is_closing) { self.renew() } else { Ok(()) });
            if let Err(failure) = done {
                self.marks.state().failure = Some(failure);
                return self.marks.0.has_failed.store(true, Relaxed);
            }
            if is_closing {
                return;
            }
        }
    }

    /// Fails if a file that the node depends on is gone or is another file. Other errors prove nothing.
    fn check(&mut self) -> Result<(), StorageError> {
        let gone = |name: &str| Err(OperatorError::Gone.at(&self.dir.join(name)));
        let stamp = self.stamp_file.map(|file| (stamp::FILE, Some(file)));
        for (name, expected) in [(identity::FILE, None), ("snapshots", None)].into_iter().chain(stamp) {
            let is_gone = match self.dir.join(name).metadata() {
                Ok(file) => expected.is_some_and(|it| it.compare((&file).into()) != Similarity::Same),
                Err(error) => is_missing(&error),
            };
            if is_gone {
                return gone(name);
            }
        }
        let Ok(newest) = Segment::newest(&self.dir) else { return Ok(()) };
        if let Some(before) = &self.segment {
            let is_behind = newest.as_ref().is_none_or(|newest| newest.name < before.name);
            if is_behind || before.compare(&self.dir) != Similarity::Same {
                return gone(&format!("wal/{}", before.name));
            }
        }
        self.segment = newest;
        Ok(())
    }

    /// A new trust state or a peer's restart is written at once, and anything else at intervals.
    fn is_due(&self, is_closing: bool) -> bool {
        let state = self.marks.state();
        let has_restarted = |(peer, mark): (&NodeId, &Mark)| {
            self.stamp.peers.get(peer).is_none_or(|existing| !existing.is_of_same_start(*mark))
        };
        let is_urgent = state.trust_state != self.stamp.trust_state || state.peers.iter().any(has_restarted);
        let has_changes =
            self.is_overdue || self.marks.0.is_written.load(Relaxed) || state.peers != self.stamp.peers;
        is_urgent || (has_changes && (is_closing || self.renewed.elapsed() >= RENEW_EVERY))
    }

    fn renew(&mut self) -> Result<(), StorageError> {
        // Otherwise idle nodes would keep renewing their stamps to record each other's renewals.
        if self.marks.0.is_written.swap(false, Relaxed) {
            self.stamp.history.advance(self.marks.0.directory, self.nonce);
        }
        let state = self.marks.state();
        (self.stamp.trust_state, self.stamp.peers) = (state.trust_state, state.peers.clone());
        drop(state);
        let written = self.record_segment().and_then(|()| self.stamp.write(&self.dir));
        (self.renewed, self.is_overdue) = (Instant::now(), written.is_err());
        // A failed write may or may not have replaced the file.
        self.stamp_file = written.is_ok().then_some(self.stamp.file);
        if written.is_ok() {
            self.marks.state().history.clone_from(&self.stamp.history);
        }
        unless_full(written)
    }

    /// The log may still be syncing the name of its newest segment. If a power failure kept the stamp and lost that
    /// name, the directory would seem to have gone back in time.
    fn record_segment(&mut self) -> Result<(), StorageError> {
        if self.stamp.is_synced && self.stamp.segment != self.segment {
            sync_dir(&self.dir.join("wal"))?;
        }
        self.stamp.segment.clone_from(&self.segment);
        Ok(())
    }
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::StaleNetworkFileHandle)
}
