//! Records each peer's data directory id at first contact.
//!
//! A node that restarts with an empty directory has forgotten its votes and acknowledged entries, and could
//! help elect a leader that lacks committed writes. It cannot detect this itself, but its peers see the new
//! directory id and reject it. It must rejoin under an unused node id.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ordeal_client::wire::{DirectoryId, NodeId};
use tracing::warn;

use super::StorageError;
use super::node_list::NodeList;

const PEERS: NodeList = NodeList { file: "peers", title: "ordeal data directories of peers" };

/// The directory ids of known peers.
#[derive(Debug, Clone)]
pub struct KnownPeers {
    dir: PathBuf,
    directories: BTreeMap<NodeId, DirectoryId>,
}

impl KnownPeers {
    /// Loads the list from a data directory. A corrupt list is replaced by an empty one.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn of(dir: &Path) -> Result<Self, StorageError> {
        let directories = match PEERS.read(dir) {
            Err(error @ StorageError::Damaged { .. }) => {
                warn!(%error, "discarding the corrupt list of peer directories");
                None
            }
            read => read?,
        };
        Ok(KnownPeers { dir: dir.to_owned(), directories: directories.unwrap_or_default() })
    }

    /// The highest id among them.
    #[must_use]
    pub fn newest(&self) -> Option<NodeId> {
        self.directories.keys().next_back().copied()
    }

    /// The directory with which `node` is recorded.
    pub(crate) fn directory_of(&self, node: NodeId) -> Option<DirectoryId> {
        self.directories.get(&node).copied()
    }

    /// Whether `node` still has the same directory. An unknown node is durably recorded first.
    ///
    /// # Errors
    /// If it cannot be recorded; the peer must then be rejected.
    pub fn recognize(&mut self, node: NodeId, directory: DirectoryId) -> Result<bool, StorageError> {
        if let Some(&recorded) = self.directories.get(&node) {
            return Ok(recorded == directory);
        }
        self.directories.insert(node, directory);
        let written = PEERS.write(&self.dir, &self.directories);
        if written.is_err() {
            self.directories.remove(&node);
        }
        written.map(|()| true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_pinned_to_its_first_directory() {
        let dir = tempfile::tempdir().unwrap();
        for _start in 0..2 {
            let mut all = KnownPeers::of(dir.path()).unwrap();
            for (node, directory, is_known) in [(2, 20, true), (3, 30, true), (2, 21, false), (2, 20, true)] {
                let recognized = all.recognize(NodeId(node), DirectoryId(directory)).unwrap();
                assert_eq!(recognized, is_known, "n{node} in {directory}");
            }
        }
    }

    #[test]
    fn a_corrupt_list_is_discarded() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(PEERS.file), "n2 who knows where\n").unwrap();
        let mut all = KnownPeers::of(dir.path()).unwrap();
        assert!(all.newest().is_none() && all.recognize(NodeId(2), DirectoryId(20)).unwrap());
        assert_eq!(KnownPeers::of(dir.path()).unwrap().newest(), Some(NodeId(2)));
    }

    #[test]
    fn a_peer_whose_identity_cannot_be_persisted_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let mut all = KnownPeers::of(&dir.path().join("gone")).unwrap();
        assert!(all.recognize(NodeId(2), DirectoryId(20)).is_err());
        assert!(all.recognize(NodeId(2), DirectoryId(20)).is_err(), "the next attempt is rejected too");
    }
}
