//! Snapshot files, one per group. Each is written to a temporary file and renamed, so it is complete or
//! absent.
//!
//! ```text
//!  g1-42-5.snap:   group 1, up to entry 42@5
//!
//!  | "ORDSNAP3" | group u32 | index u64 | term u64 | members u32 | membership | state … | crc32 u32 |
//!  |<---------------------- 32 bytes ------------------------->|
//!                                  membership: `members` bytes in the encoding of the wire; the state fills the rest
//!                                  the checksum covers everything before it
//! ```

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crc32fast::Hasher;
use nix::errno::Errno;
use ordeal_client::wire::{GroupId, decode, encode};
use ordeal_wal::media::{unlink, unlink_at_once};
use ordeal_wal::mutant;

use super::durable::{create_dir_durably, sync_dir, write_throttled};
use super::error::io_error;
use super::{StorageError, check_space};
use crate::raft::{LogId, Snapshot};

const MAGIC: &[u8; 8] = b"ORDSNAP3";
const MEMBERS_AT: usize = 8 + 4 + 8 + 8;
const HEADER_BYTES: usize = MEMBERS_AT + 4;
const SUM_BYTES: usize = 4;
/// Suffix of a quarantined corrupt file.
const DAMAGED: &str = ".damaged";

/// A node's snapshot store. Clones share it.
pub trait SnapshotFiles: Clone {
    /// Makes a snapshot durable, unless it already is. The WAL may refer to it only afterwards. Until then
    /// the file has no effect, so another thread can write it early.
    ///
    /// # Errors
    /// Errors are fatal; see [`super::Journal::persist_all`].
    fn write(&self, group: GroupId, snapshot: &Snapshot) -> Result<(), StorageError>;

    /// Reads a snapshot that the WAL refers to.
    ///
    /// # Errors
    /// [`StorageError::Unreadable`] if it is missing or corrupt.
    fn read(&self, group: GroupId, last: LogId) -> Result<Snapshot, StorageError>;

    /// Removes all files except the `kept` snapshots. `damaged` ones are quarantined until a newer one
    /// exists, since they may be the only copy.
    ///
    /// # Errors
    /// I/O errors.
    fn keep_only(&self, kept: &[(GroupId, LogId)], damaged: &[(GroupId, LogId)]) -> Result<(), StorageError>;

    /// Removes a group's finished snapshots that are older than `last`.
    ///
    /// # Errors
    /// I/O errors.
    fn remove_before(&self, group: GroupId, last: LogId) -> Result<(), StorageError>;
}

/// The directory of all snapshots of a node.
#[derive(Debug, Clone)]
pub struct Snapshots {
    dir: PathBuf,
    /// Set at shutdown to abort writes in progress.
    stopping: Arc<AtomicBool>,
}

impl Snapshots {
    /// Creates the directory if necessary.
    pub(super) fn open(dir: PathBuf) -> Result<Self, StorageError> {
        create_dir_durably(&dir)?;
        Ok(Snapshots::at(dir))
    }

    /// Refers to an existing directory, for reading.
    pub(super) fn at(dir: PathBuf) -> Self {
        Snapshots { dir, stopping: Arc::default() }
    }

    /// Removes temporary files and frees their space at once.
    pub(super) fn remove_unfinished(&self) -> Result<(), StorageError> {
        for item in fs::read_dir(&self.dir).map_err(io_error("list", &self.dir))? {
            let path = item.map_err(io_error("list", &self.dir))?.path();
            if path.extension().is_some_and(|end| end == "tmp") {
                unlink_at_once(&path).map_err(io_error("remove", &path))?;
            }
        }
        Ok(())
    }

    /// Aborts writes in progress. The next start removes their files.
    pub(crate) fn end(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    /// Whether the node is shutting down.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    /// Durably stores the state that `write` streams, and returns its length. Throttled in favour of the WAL
    /// unless `is_waiting`.
    ///
    /// # Errors
    /// I/O errors.
    pub(crate) fn write_state(
        &self,
        group: GroupId,
        head: &Snapshot,
        is_waiting: &dyn Fn() -> bool,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<u64, StorageError> {
        let membership = encode(&head.membership);
        write_throttled(&self.dir, &name(group, head.last), is_waiting, |to| {
            let mut writer = ChecksumWriter { to, sum: Hasher::new(), bytes: 0, files: self };
            writer.write_all(&header(group, head.last, &membership))?;
            writer.write_all(&membership)?;
            let before = writer.bytes;
            write(&mut writer)?;
            let state = writer.bytes - before;
            let sum = writer.sum.finalize();
            writer.to.write_all(&sum.to_le_bytes()).map(|()| state)
        })
    }
}

/// A writer that counts and checksums its bytes.
struct ChecksumWriter<'a> {
    to: &'a mut dyn Write,
    sum: Hasher,
    bytes: u64,
    files: &'a Snapshots,
}

impl Write for ChecksumWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.files.is_stopping() {
            return Err(io::Error::other("the node is shutting down"));
        }
        let taken = self.to.write(bytes)?;
        self.sum.update(&bytes[..taken]);
        self.bytes += taken as u64;
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

impl SnapshotFiles for Snapshots {
    fn write(&self, group: GroupId, snapshot: &Snapshot) -> Result<(), StorageError> {
        // An existing file is complete, and the last entry determines the state.
        let path = self.dir.join(name(group, snapshot.last));
        if path.exists() {
            return Ok(());
        }
        let Some(data) = &snapshot.data else {
            return Err(StorageError::Damaged {
                path,
                what: "disappeared before the log referred to it".to_owned(),
            });
        };
        // Check first, because repeatedly filling the disk would affect all groups.
        if check_space(&self.dir, data.len() as u64).is_err() {
            return Err(io_error("write", &path)(io::Error::from_raw_os_error(Errno::ENOSPC as i32)));
        }
        self.write_state(group, snapshot, &|| true, |to| to.write_all(data)).map(drop)
    }

    fn read(&self, group: GroupId, last: LogId) -> Result<Snapshot, StorageError> {
        let path = self.dir.join(name(group, last));
        let damaged = |what: &str| StorageError::Unreadable { path: path.clone(), what: what.to_owned() };
        let mut file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(damaged("is missing, but the log refers to it"));
            }
            Err(error) => return Err(io_error("open", &path)(error)),
        };
        let length = file.metadata().map_err(io_error("stat", &path))?.len();
        let mut read = |bytes: &mut [u8]| match file.read_exact(bytes) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(damaged("is truncated")),
            Err(error) if error.raw_os_error() == Some(Errno::EIO as i32) => {
                Err(damaged("has unreadable sectors"))
            }
            read => read.map_err(io_error("read", &path)),
        };
        let mut head = [0; HEADER_BYTES];
        read(&mut head)?;
        let (magic, format) = head.split_at(MAGIC.len() - 1);
        if MAGIC.starts_with(magic) && format[0].is_ascii_digit() && !head.starts_with(MAGIC) {
            return Err(StorageError::Damaged { path, what: "has an unsupported format version".to_owned() });
        }
        let members = u32::from_le_bytes([0, 1, 2, 3].map(|at| head[MEMBERS_AT + at])) as usize;
        let state = usize::try_from(length)
            .ok()
            .and_then(|length| length.checked_sub(HEADER_BYTES + SUM_BYTES)?.checked_sub(members));
        let Some(state) = state else {
            return Err(damaged("is truncated"));
        };
        let (mut membership, mut data, mut sum) = (vec![0; members], vec![0; state], [0; SUM_BYTES]);
        read(&mut membership)?;
        read(&mut data)?;
        read(&mut sum)?;
        let mut hasher = Hasher::new();
        [&head[..], &membership, &data].into_iter().for_each(|piece| hasher.update(piece));
        let is_intact = hasher.finalize().to_le_bytes() == sum || mutant("snapshot-checksum-ignored");
        if header(group, last, &membership) != head || !is_intact {
            return Err(damaged("does not match its header and checksum"));
        }
        let Ok(membership) = decode(&membership) else {
            return Err(damaged("has an invalid membership"));
        };
        Ok(Snapshot { last, membership: Arc::new(membership), data: Some(data.into()) })
    }

    fn keep_only(&self, kept: &[(GroupId, LogId)], damaged: &[(GroupId, LogId)]) -> Result<(), StorageError> {
        let name_of = |&(group, last): &(GroupId, LogId)| name(group, last);
        let mut kept: Vec<String> = kept.iter().map(name_of).collect();
        let mut removed = false;
        for name in damaged.iter().map(name_of) {
            let (path, aside) = (self.dir.join(&name), format!("{name}{DAMAGED}"));
            if path.exists() {
                fs::rename(&path, self.dir.join(&aside)).map_err(io_error("rename", &path))?;
                removed = true;
            }
            kept.push(aside);
        }
        for item in fs::read_dir(&self.dir).map_err(io_error("list", &self.dir))? {
            let item = item.map_err(io_error("list", &self.dir))?;
            let name = item.file_name().to_string_lossy().into_owned();
            if !kept.contains(&name) && name != super::identity::LOST_AND_FOUND {
                remove(&item.path())?;
                removed = true;
            }
        }
        if removed { sync_dir(&self.dir) } else { Ok(()) }
    }

    fn remove_before(&self, group: GroupId, last: LogId) -> Result<(), StorageError> {
        for item in fs::read_dir(&self.dir).map_err(io_error("list", &self.dir))? {
            let path = item.map_err(io_error("list", &self.dir))?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let whole = name.strip_suffix(DAMAGED);
            // The replacement may have the same index as the corrupt snapshot.
            let upto = last.index + u64::from(whole.is_some());
            if index_of(group, whole.unwrap_or(&name)).is_some_and(|index| index < upto) {
                remove(&path)?;
            }
        }
        Ok(())
    }
}

fn remove(path: &Path) -> Result<(), StorageError> {
    match unlink(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io_error("remove", path)(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// The last index of a finished snapshot of this group, by the name of its file.
fn index_of(group: GroupId, name: &str) -> Option<u64> {
    let (index, term) = name.strip_circumfix(&format!("{group}-"), ".snap")?.split_once('-')?;
    term.parse::<u64>().ok()?;
    index.parse().ok()
}

fn name(group: GroupId, last: LogId) -> String {
    format!("{group}-{}-{}.snap", last.index, last.term)
}

fn header(group: GroupId, last: LogId, membership: &[u8]) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..8].copy_from_slice(MAGIC);
    header[8..12].copy_from_slice(&group.0.to_le_bytes());
    header[12..20].copy_from_slice(&last.index.to_le_bytes());
    header[20..28].copy_from_slice(&last.term.to_le_bytes());
    let members = u32::try_from(membership.len()).expect("an encoded membership is small");
    header[MEMBERS_AT..].copy_from_slice(&members.to_le_bytes());
    header
}

#[cfg(test)]
mod tests {
    use ordeal_client::wire::NodeId;

    use super::super::durable::CHUNK_BYTES;
    use super::*;

    fn example() -> Snapshot {
        let membership = Arc::new([1, 2].map(NodeId).into_iter().collect());
        Snapshot { last: LogId::new(42, 5), membership, data: Some(b"x=1 y=2".to_vec().into()) }
    }

    #[test]
    fn a_snapshot_round_trips_and_any_corruption_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = Snapshots::open(dir.path().join("snapshots")).unwrap();
        snapshots.write(GroupId(1), &example()).unwrap();
        assert_eq!(snapshots.read(GroupId(1), example().last).unwrap(), example());

        let path = dir.path().join("snapshots/g1-42-5.snap");
        let healthy = fs::read(&path).unwrap();
        for at in 0..healthy.len() {
            let mut bytes = healthy.clone();
            bytes[at] ^= 0x10;
            fs::write(&path, bytes).unwrap();
            assert!(snapshots.read(GroupId(1), example().last).is_err(), "byte {at}");
            fs::write(&path, &healthy[..at]).unwrap();
            assert!(snapshots.read(GroupId(1), example().last).is_err(), "cut at {at}");
        }
        fs::remove_file(&path).unwrap();
        let error = snapshots.read(GroupId(1), example().last).unwrap_err();
        assert!(error.to_string().ends_with("g1-42-5.snap: is missing, but the log refers to it"), "{error}");
    }

    #[test]
    fn large_snapshots_of_any_length_round_trip() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = Snapshots::open(dir.path().to_owned()).unwrap();
        for (index, bytes) in (1..).zip([CHUNK_BYTES - 40, CHUNK_BYTES, CHUNK_BYTES + 1, 3 * CHUNK_BYTES + 7])
        {
            for more in 0..2 {
                let state: Vec<u8> = (0..=250).cycle().take(bytes + more * 37).collect();
                let last = LogId::new(index, 1 + more as u64);
                let snapshot = Snapshot { last, data: Some(state.into()), ..example() };
                snapshots.write(GroupId(1), &snapshot).unwrap();
                assert!(snapshots.read(GroupId(1), last).unwrap() == snapshot, "{snapshot:?}");
            }
        }
    }

    /// Regression test: a stopping node kept writing its snapshot for seconds after another process had
    /// started in its directory.
    #[test]
    fn shutdown_abandons_a_partial_snapshot() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = Snapshots::open(dir.path().to_owned()).unwrap();
        let ours = snapshots.clone();
        let stopped = snapshots.write_state(GroupId(1), &example(), &|| false, |to| {
            to.write_all(&[1; CHUNK_BYTES])?;
            ours.end();
            to.write_all(&[2; CHUNK_BYTES])
        });
        assert!(stopped.unwrap_err().to_string().contains("the node is shutting down"));
        assert!(!dir.path().join("g1-42-5.snap").exists());
    }

    #[test]
    fn a_snapshot_that_cannot_be_synced_is_not_renamed() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = Snapshots::open(dir.path().to_owned()).unwrap();
        // A FIFO accepts a small write, and fails every sync.
        nix::unistd::mkfifo(&dir.path().join("g1-42-5.snap.tmp"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        snapshots.write(GroupId(1), &example()).unwrap_err();
        assert!(!dir.path().join("g1-42-5.snap").exists());
    }

    #[test]
    fn snapshots_that_are_not_kept_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = Snapshots::open(dir.path().to_owned()).unwrap();
        snapshots.write(GroupId(1), &example()).unwrap();
        snapshots.write(GroupId(2), &example()).unwrap();
        fs::write(dir.path().join("g1-43-5.snap.tmp"), b"half").unwrap();
        snapshots.keep_only(&[(GroupId(2), example().last)], &[]).unwrap();
        let left: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|item| item.unwrap().file_name()).collect();
        assert_eq!(left, ["g2-42-5.snap"]);
    }

    #[test]
    fn a_damaged_snapshot_is_set_aside_until_it_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = Snapshots::open(dir.path().to_owned()).unwrap();
        let (group, last) = (GroupId(1), example().last);
        snapshots.write(group, &example()).unwrap();
        for _start in 0..2 {
            snapshots.keep_only(&[], &[(group, last)]).unwrap();
            assert!(dir.path().join("g1-42-5.snap.damaged").exists());
        }
        // Write a snapshot of the same entry. The file under the regular name is intact again.
        snapshots.write(group, &example()).unwrap();
        snapshots.remove_before(group, last).unwrap();
        let left: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|item| item.unwrap().file_name()).collect();
        assert_eq!(left, ["g1-42-5.snap"]);
    }

    #[test]
    fn only_older_snapshots_of_the_same_group_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = Snapshots::open(dir.path().to_owned()).unwrap();
        for name in ["g1-9-5.snap", "g1-41-5.snap", "g11-41-5.snap", "g1-41-5.snap.tmp", "g1-43-5.snap"] {
            fs::write(dir.path().join(name), b"").unwrap();
        }
        snapshots.write(GroupId(1), &example()).unwrap();
        snapshots.remove_before(GroupId(1), example().last).unwrap();
        let left = fs::read_dir(dir.path()).unwrap();
        let mut left: Vec<_> = left.map(|item| item.unwrap().file_name().into_string().unwrap()).collect();
        left.sort();
        assert_eq!(left, ["g1-41-5.snap.tmp", "g1-42-5.snap", "g1-43-5.snap", "g11-41-5.snap"]);
    }
}
