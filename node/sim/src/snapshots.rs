//! Snapshot files on the simulated disk. A rename or deletion is durable only after a directory sync.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ordeal_client::wire::GroupId;
use ordeal_node::raft::{LogId, Snapshot};
use ordeal_node::storage::{SnapshotFiles, StorageError};

/// Snapshots by file name.
type Names = BTreeMap<(GroupId, LogId), Snapshot>;

/// The snapshot directory of a node. Clones share their contents.
#[derive(Debug, Clone, Default)]
pub struct SnapshotStore(Arc<Mutex<Content>>);

#[derive(Debug, Default)]
struct Content {
    seen: Names,
    durable: Names,
    /// The corrupt snapshots.
    corrupt: BTreeSet<(GroupId, LogId)>,
    /// The number of operations that still succeed. All later ones fail.
    left: Option<u64>,
}

impl SnapshotStore {
    /// Lets only this many more operations succeed, or all if `None`.
    pub fn stop_after(&self, operations: Option<u64>) {
        self.content().left = operations;
    }

    /// Silently corrupts the snapshot that `choose` picks, given their count. Returns false if there is none.
    pub fn rot(&self, choose: impl FnOnce(usize) -> usize) -> bool {
        let mut content = self.content();
        let names: Vec<_> = content.seen.keys().copied().collect();
        !names.is_empty() && content.corrupt.insert(names[choose(names.len())])
    }

    /// Simulates a power failure. `keep` decides which unsynced directory changes survive.
    pub fn lose_power(&self, mut keep: impl FnMut() -> bool) {
        let mut content = self.content();
        let Content { seen, durable, .. } = &mut *content;
        let names: Vec<_> = seen.keys().chain(durable.keys()).copied().collect();
        for name in names {
            if seen.contains_key(&name) != durable.contains_key(&name) && keep() {
                match seen.get(&name) {
                    Some(snapshot) => durable.insert(name, snapshot.clone()),
                    None => durable.remove(&name),
                };
            }
        }
        *seen = durable.clone();
    }

    fn content(&self) -> MutexGuard<'_, Content> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Content {
    fn operate(&mut self, what: &'static str) -> Result<(), StorageError> {
        match &mut self.left {
            Some(0) => {
                let source = io::Error::other("the process is dead");
                Err(StorageError::Io { what, path: PathBuf::from("memory"), source })
            }
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    fn sync_names(&mut self) -> Result<(), StorageError> {
        self.operate("sync")?;
        self.durable.clone_from(&self.seen);
        Ok(())
    }
}

impl SnapshotFiles for SnapshotStore {
    fn write(&self, group: GroupId, snapshot: &Snapshot) -> Result<(), StorageError> {
        let mut content = self.content();
        if content.seen.contains_key(&(group, snapshot.last)) {
            return Ok(());
        }
        assert!(snapshot.data.is_some(), "{group}: {snapshot:?} disappeared before the log referred to it");
        content.operate("write")?;
        content.operate("rename")?;
        content.seen.insert((group, snapshot.last), snapshot.clone());
        content.corrupt.remove(&(group, snapshot.last));
        content.sync_names()
    }

    fn read(&self, group: GroupId, last: LogId) -> Result<Snapshot, StorageError> {
        let gone = || StorageError::Damaged {
            path: PathBuf::from(format!("memory/{group}-{last}")),
            what: "is missing, but the log refers to it".to_owned(),
        };
        let content = self.content();
        if content.corrupt.contains(&(group, last)) {
            let (path, what) = (PathBuf::from(format!("memory/{group}-{last}")), "is corrupt".to_owned());
            return Err(StorageError::Unreadable { path, what });
        }
        content.seen.get(&(group, last)).cloned().ok_or_else(gone)
    }

    fn keep_only(
        &self,
        kept: &[(GroupId, LogId)],
        _damaged: &[(GroupId, LogId)],
    ) -> Result<(), StorageError> {
        let mut content = self.content();
        content.operate("remove")?;
        let before = content.seen.len();
        content.seen.retain(|name, _| kept.contains(name));
        if content.seen.len() < before { content.sync_names() } else { Ok(()) }
    }

    fn remove_before(&self, group: GroupId, last: LogId) -> Result<(), StorageError> {
        let mut content = self.content();
        content.operate("remove")?;
        content.seen.retain(|(of, id), _| *of != group || id.index >= last.index);
        Ok(())
    }
}
