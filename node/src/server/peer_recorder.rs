//! Records the data directory of a new peer on a thread. That takes two syncs, for which only its handshake should wait.

use std::thread::JoinHandle;

use ordeal_client::wire::{DirectoryId, NodeId};

use crate::storage::{KnownPeers, StorageError};

/// The known peers, and at most one write of them. Dropping it waits for that write.
#[derive(Debug)]
pub(super) struct PeerRecorder {
    durable: KnownPeers,
    write: Option<JoinHandle<Result<KnownPeers, StorageError>>>,
    /// The error of the last write, until a handshake has reported it.
    failure: Option<StorageError>,
}

impl PeerRecorder {
    pub(super) fn new(durable: KnownPeers) -> PeerRecorder {
        PeerRecorder { durable, write: None, failure: None }
    }

    /// The highest id among the known peers.
    pub(super) fn newest(&self) -> Option<NodeId> {
        self.durable.newest()
    }

    /// Whether `node` still has the same directory, or `None` until a new node is durably recorded.
    pub(super) fn recognize(
        &mut self,
        node: NodeId,
        directory: DirectoryId,
    ) -> Result<Option<bool>, StorageError> {
        if let Some(recorded) = self.durable.directory_of(node) {
            return Ok(Some(recorded == directory));
        }
        if let Some(error) = self.failure.take() {
            return Err(error);
        }
        if self.write.is_none() {
            let mut peers = self.durable.clone();
            let write = move || peers.recognize(node, directory).map(|_| peers);
            match std::thread::Builder::new().name("peers".to_owned()).spawn(write) {
                Ok(thread) => self.write = Some(thread),
                // A stall is better than a peer that can never connect.
                Err(_) => return self.durable.recognize(node, directory).map(Some),
            }
        }
        Ok(None)
    }

    pub(super) fn is_writing(&self) -> bool {
        self.write.is_some()
    }

    /// Returns whether a write has just ended, so that the handshakes that wait should be tried again.
    pub(super) fn poll(&mut self) -> bool {
        let Some(thread) = self.write.take_if(|thread| thread.is_finished()) else { return false };
        match thread.join().expect("writing a file does not panic") {
            Ok(peers) => self.durable = peers,
            Err(error) => self.failure = Some(error),
        }
        true
    }
}

impl Drop for PeerRecorder {
    fn drop(&mut self) {
        // Before the directory's lock is released.
        let _unused = self.write.take().map(JoinHandle::join);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recognize_new(recorder: &mut PeerRecorder, node: u32) -> Result<Option<bool>, StorageError> {
        assert_eq!(recorder.recognize(NodeId(node), DirectoryId(7)).unwrap(), None);
        while !recorder.poll() {
            std::thread::yield_now();
        }
        recorder.recognize(NodeId(node), DirectoryId(7))
    }

    #[test]
    fn a_new_peer_is_recognized_only_once_it_is_durable() {
        let dir = tempfile::tempdir().unwrap();
        let mut recorder = PeerRecorder::new(KnownPeers::of(dir.path()).unwrap());
        assert_eq!(recognize_new(&mut recorder, 2).unwrap(), Some(true));
        assert_eq!(KnownPeers::of(dir.path()).unwrap().newest(), Some(NodeId(2)));
        assert_eq!(recorder.recognize(NodeId(2), DirectoryId(8)).unwrap(), Some(false));
        drop(dir);
        assert!(recognize_new(&mut recorder, 3).is_err());
    }
}
