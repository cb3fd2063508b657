//! Works on the data directory of a node that is not running: reads its replicas for an offline backup, or
//! creates it from a backup.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use ordeal_client::wire::{GroupId, NodeId};
use ordeal_wal::SyncMode;
use ordeal_wal::media::Directory;

use super::durable::{create_dir_durably, sync_dir};
use super::error::io_error;
use super::journal::CONFIGURED;
use super::{
    Identity, InitialState, Options, SnapshotFiles, Snapshots, Storage, StorageError, entry, identity,
};
use crate::engine::{Batch, BatchTicket};
use crate::raft::{Entry, HardState, LogId, Persist, Snapshot, Ticket};

/// The subdirectory in which a restore is assembled.
const STAGING: &str = "restore.tmp";

/// The readable state of one group on one node.
#[derive(Debug)]
pub(crate) struct Replica {
    pub group: GroupId,
    pub snapshot: Option<Snapshot>,
    /// The entries after the snapshot, committed or not, up to the first damaged one.
    pub entries: Vec<Entry>,
    /// Whether damage may hide later entries.
    pub is_damaged: bool,
}

impl Replica {
    /// The id of its last readable entry.
    pub(crate) fn last(&self) -> LogId {
        let covered = self.snapshot.as_ref().map_or(LogId::ZERO, |snapshot| snapshot.last);
        self.entries.last().map_or(covered, |entry| entry.id)
    }
}

/// Visits each group of a directory without modifying it.
pub(crate) fn read_replicas(
    dir: &Path,
    mut visit: impl FnMut(Result<Replica, StorageError>),
) -> Result<(), StorageError> {
    let media = Directory::new(&dir.join("wal"), SyncMode::Never);
    let (log, snapshots) = (ordeal_wal::examine(&media)?, Snapshots::at(dir.join("snapshots")));
    for (&id, state) in log.recovered.groups.range(..CONFIGURED) {
        let group = GroupId(u32::try_from(id).expect("auxiliary groups start at 2^32"));
        let read = || {
            let last = state.snapshot.map_or(LogId::ZERO, |(index, term)| LogId::new(index, term));
            let snapshot = (last.index > 0).then(|| snapshots.read(group, last)).transpose()?;
            let (mut entries, mut next) = (Vec::new(), last.index + 1);
            log.read(&media, id, next, |index, term, content| {
                if index == next
                    && let Ok(entry) = entry::decode(LogId::new(index, term), content)
                {
                    entries.push(entry);
                    next += 1;
                }
                Ok::<(), StorageError>(())
            })?;
            Ok(Replica { group, snapshot, entries, is_damaged: next < state.next || state.amnesia.is_some() })
        };
        visit(read());
    }
    Ok(())
}

/// Creates a data directory whose groups start from `snapshots`. `dir` must be missing or empty.
///
/// The identity is moved into place last. A node refuses a directory that has other files but no identity, so
/// it never starts from an interrupted restore.
pub(crate) fn create_restored(
    dir: &Path,
    identity: &Identity,
    members: &BTreeMap<NodeId, String>,
    initial: InitialState,
    snapshots: impl Iterator<Item = (GroupId, Snapshot)>,
) -> Result<(), StorageError> {
    create_dir_durably(dir)?;
    let staging = dir.join(STAGING);
    let refuse_others = |own: &str| match names(dir)?
        .into_iter()
        .find(|name| name != own && !identity::is_part_of_empty_volume(&dir.join(name)))
    {
        Some(_) => Err(io_error("restore into", dir)(std::io::ErrorKind::DirectoryNotEmpty.into())),
        None => Ok(()),
    };
    refuse_others("")?;
    // Creating it excludes a second restore and a starting node.
    fs::create_dir(&staging).map_err(io_error("create", &staging))?;
    let filled = refuse_others(STAGING).and_then(|()| fill(&staging, identity, members, snapshots));
    if let Err(error) = filled.and_then(|()| initial.write(&staging, identity.node)) {
        let _left = fs::remove_dir_all(&staging);
        return Err(error);
    }
    identity::make_private(dir);
    let others = names(&staging)?.into_iter().filter(|name| name != identity::FILE);
    for name in others.chain([identity::FILE.into()]) {
        let (from, to) = (staging.join(&name), dir.join(&name));
        if to.is_dir() {
            move_to_volume(&from, &to)?;
        } else {
            fs::rename(&from, to).map_err(io_error("rename", &from))?;
        }
        sync_dir(dir)?;
    }
    fs::remove_dir(&staging).map_err(io_error("remove", &staging))
}

/// Moves the files of `from` into an existing directory, which may be on another file system.
fn move_to_volume(from: &Path, to: &Path) -> Result<(), StorageError> {
    for name in names(from)? {
        let copy = to.join(&name);
        let copied = fs::copy(from.join(&name), &copy).and_then(|_| fs::File::open(&copy)?.sync_all());
        copied.map_err(io_error("write", &copy))?;
    }
    sync_dir(to)?;
    fs::remove_dir_all(from).map_err(io_error("remove", from))
}

fn fill(
    dir: &Path,
    identity: &Identity,
    members: &BTreeMap<NodeId, String>,
    snapshots: impl Iterator<Item = (GroupId, Snapshot)>,
) -> Result<(), StorageError> {
    let (mut storage, _) = Storage::open(dir, identity, Options::default())?;
    storage.first_members(members)?;
    for (group, snapshot) in snapshots {
        let persist = Persist {
            ticket: Ticket::default(),
            hard_state: Some(HardState { term: snapshot.last.term, vote: None }),
            first: snapshot.last.index + 1,
            snapshot: Some(snapshot),
            truncate_from: None,
            entries: Vec::new(),
            repairs: Vec::new(),
        };
        storage.persist(&Batch { ticket: BatchTicket::default(), groups: vec![(group, persist)] })?;
    }
    storage.mark()
}

fn names(dir: &Path) -> Result<Vec<std::ffi::OsString>, StorageError> {
    let names = fs::read_dir(dir).and_then(|items| items.map(|item| Ok(item?.file_name())).collect());
    names.map_err(io_error("list", dir))
}
