//! The `identity` file, which records a data directory's owner and layout once, and the lock that keeps out a
//! second process.
//!
//! ```text
//! ordeal data directory
//! format 10
//! cluster 00c0ffee00c0ffee
//! node n2
//! groups 1
//! replicas all
//! shards 64
//! kept-changes usual
//! directory 17a3f29c11d0b4e6
//! checksum 5d0f4c1a
//! ```

use std::fmt;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use ordeal_client::wire::{ClusterId, DirectoryId, Layout, NodeId};

use super::StorageError;
use super::durable::{create_dir_durably, private_file, write_durably};
use super::error::{io_error, unless_full};

/// Version of the layout of a data directory, and of the entries in its log.
pub const FORMAT: u32 = 10;

pub(super) const FILE: &str = "identity";
/// The root of every ext4 file system has this directory.
pub(super) const LOST_AND_FOUND: &str = "lost+found";
/// The stored value for "a replica on every node".
const ALL: &str = "all";
/// The stored value for the default change retention.
const DEFAULT_RETENTION: &str = "usual";
const LOCK: &str = "lock";
const TITLE: &str = "ordeal data directory";

/// The owner of a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node.
    pub node: NodeId,
    /// The cluster's layout, which determines where keys are stored.
    pub layout: Layout,
}

impl Identity {
    /// Names the log of this identity, so that segments copied from another directory are noticed.
    pub(super) fn store_id(&self) -> u64 {
        // The cluster's id is a random number; the odd factor spreads the few bits of the node's over all 64.
        self.cluster.0 ^ u64::from(self.node.0).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cluster {} node {}", self.cluster, self.node)
    }
}

/// Creates the directory if necessary and locks it until the process ends.
pub(super) fn lock(dir: &Path) -> Result<File, StorageError> {
    create_dir_durably(dir)?;
    refuse_unrelated_files(dir)?;
    let path = dir.join(LOCK);
    let mut file = private_file().open(&path).map_err(io_error("open", &path))?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let holder = fs::read_to_string(&path).unwrap_or_default();
            return Err(StorageError::Locked { dir: dir.to_owned(), holder: holder.trim().to_owned() });
        }
        Err(TryLockError::Error(source)) => return Err(io_error("lock", &path)(source)),
    }
    // The pid is only used in another process's error message, so a full disk is no obstacle.
    let written = file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id()));
    unless_full(written.map_err(io_error("write", &path)))?;
    Ok(file)
}

/// Verifies the directory's identity, or writes ours if it is new. Returns the directory's random id.
pub(super) fn claim(dir: &Path, ours: &Identity) -> Result<DirectoryId, StorageError> {
    let Some((found, directory)) = read(dir)? else {
        make_private(dir);
        let directory = DirectoryId::new();
        write_durably(dir, FILE, |to| to.write_all(render(ours, directory).as_bytes()))?;
        return Ok(directory);
    };
    if (found.cluster, found.node) != (ours.cluster, ours.node) {
        return Err(StorageError::Foreign { dir: dir.to_owned(), found, expected: *ours });
    }
    if found != *ours {
        return Err(StorageError::Layout { dir: dir.to_owned(), found, expected: *ours });
    }
    Ok(directory)
}

/// Restricts a new data directory to its owner. If that is another user, only the files are private.
pub(super) fn make_private(dir: &Path) {
    let _not_ours = fs::set_permissions(dir, fs::Permissions::from_mode(0o700));
}

/// Returns the identity of a directory that must have one.
pub(crate) fn of(dir: &Path) -> Result<Identity, StorageError> {
    let missing = || io_error("read", &dir.join(FILE))(io::ErrorKind::NotFound.into());
    read(dir)?.map(|(identity, _)| identity).ok_or_else(missing)
}

/// Whether an entry of a data directory exists only because an empty file system is mounted there, or on one of its
/// subdirectories.
pub(super) fn is_part_of_empty_volume(path: &Path) -> bool {
    let is_empty =
        |mut items: fs::ReadDir| items.all(|item| item.is_ok_and(|it| it.file_name() == LOST_AND_FOUND));
    let is_subdirectory = path.ends_with("wal") || path.ends_with("snapshots");
    path.ends_with(LOST_AND_FOUND) || (is_subdirectory && fs::read_dir(path).is_ok_and(is_empty))
}

fn read(dir: &Path) -> Result<Option<(Identity, DirectoryId)>, StorageError> {
    let path = dir.join(FILE);
    let parsed = match fs::read_to_string(&path) {
        Ok(text) => parse(&text),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(ParseError::Damaged),
        Err(error) => return Err(io_error("read", &path)(error)),
    };
    parsed.map(Some).map_err(|what| match what {
        ParseError::Format(found) => StorageError::Format { dir: dir.to_owned(), found, expected: FORMAT },
        ParseError::Damaged => StorageError::Damaged { path, what: "is not an identity file".to_owned() },
    })
}

/// Refuses a non-empty directory without an identity, so that a wrong path is never written to.
fn refuse_unrelated_files(dir: &Path) -> Result<(), StorageError> {
    if dir.join(FILE).exists() {
        return Ok(());
    }
    for item in fs::read_dir(dir).map_err(io_error("list", dir))? {
        let name = item.map_err(io_error("list", dir))?.file_name().to_string_lossy().into_owned();
        // Allow the leftovers of an interrupted first start.
        if ![LOCK, "identity.tmp"].contains(&name.as_str()) && !is_part_of_empty_volume(&dir.join(&name)) {
            return Err(StorageError::NotOurs { dir: dir.to_owned(), found: name });
        }
    }
    Ok(())
}

enum ParseError {
    Format(u32),
    Damaged,
}

fn render(identity: &Identity, directory: DirectoryId) -> String {
    let Identity { cluster, node, layout: Layout { groups, replicas, shards, kept_changes } } = identity;
    let replicas = replicas.map_or_else(|| ALL.to_owned(), |replicas| replicas.to_string());
    let kept = kept_changes.map_or_else(|| DEFAULT_RETENTION.to_owned(), |changes| changes.to_string());
    let body = format!(
        "{TITLE}\nformat {FORMAT}\ncluster {cluster}\nnode {node}\ngroups {groups}\nreplicas {replicas}\nshards {shards}\nkept-changes {kept}\ndirectory {directory}\n"
    );
    let checksum = crc32fast::hash(body.as_bytes());
    format!("{body}checksum {checksum:08x}\n")
}

fn parse(text: &str) -> Result<(Identity, DirectoryId), ParseError> {
    let fields = text
        .strip_prefix(TITLE)
        .and_then(|rest| rest.strip_prefix("\nformat "))
        .ok_or(ParseError::Damaged)?;
    let mut lines = fields.lines();
    let format = lines.next().and_then(|word| word.parse().ok()).ok_or(ParseError::Damaged)?;
    if format != FORMAT {
        return Err(ParseError::Format(format));
    }
    let mut field =
        |name: &str| lines.next().and_then(|line| line.strip_prefix(name)).ok_or(ParseError::Damaged);
    let cluster = field("cluster ")?.parse().map_err(|_| ParseError::Damaged)?;
    let node = field("node ")?.parse().map_err(|_| ParseError::Damaged)?;
    let groups = field("groups ")?.parse().map_err(|_| ParseError::Damaged)?;
    let replicas = match field("replicas ")? {
        ALL => None,
        number => Some(number.parse().map_err(|_| ParseError::Damaged)?),
    };
    let shards = field("shards ")?.parse().map_err(|_| ParseError::Damaged)?;
    let kept_changes = match field("kept-changes ")? {
        DEFAULT_RETENTION => None,
        number => Some(number.parse().map_err(|_| ParseError::Damaged)?),
    };
    let directory = field("directory ")?.parse().map_err(|_| ParseError::Damaged)?;
    let identity = Identity { cluster, node, layout: Layout { groups, replicas, shards, kept_changes } };
    if render(&identity, directory) == text { Ok((identity, directory)) } else { Err(ParseError::Damaged) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAYOUT: Layout = Layout { groups: 1, replicas: None, shards: 64, kept_changes: None };
    const OURS: Identity = Identity { cluster: ClusterId(0xc0ffee), node: NodeId(2), layout: LAYOUT };

    #[test]
    fn an_identity_is_written_once_and_recognised() {
        let dir = tempfile::tempdir().unwrap();
        let directory = claim(dir.path(), &OURS).unwrap();
        assert_eq!(claim(dir.path(), &OURS).unwrap(), directory);
        let elsewhere = tempfile::tempdir().unwrap();
        assert_ne!(claim(elsewhere.path(), &OURS).unwrap(), directory, "a recreated directory has a new id");
        let other = Identity { node: NodeId(3), ..OURS };
        let error = claim(dir.path(), &other).unwrap_err();
        assert!(error.to_string().contains("belongs to cluster 0000000000c0ffee node n2, not to"), "{error}");
    }

    #[test]
    fn a_changed_layout_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        claim(dir.path(), &OURS).unwrap();
        let others = [
            Layout { groups: 2, ..LAYOUT },
            Layout { shards: 128, ..LAYOUT },
            Layout { replicas: Some(3), ..LAYOUT },
            Layout { kept_changes: Some(9), ..LAYOUT },
        ];
        for layout in others {
            let error = claim(dir.path(), &Identity { layout, ..OURS }).unwrap_err();
            let text = format!("was created with --groups 1 --shards 64, not with {layout}");
            assert!(error.to_string().ends_with(&text), "{error}");
            assert!(error.hint().contains("--groups 1 --shards 64"), "{}", error.hint());
        }
        claim(dir.path(), &OURS).unwrap();
    }

    #[test]
    fn an_identity_file_with_any_changed_byte_is_refused() {
        let text = render(&OURS, DirectoryId(0xd1));
        for at in 0..text.len() {
            let mut bytes = text.clone().into_bytes();
            bytes[at] ^= 1;
            assert!(String::from_utf8(bytes).is_ok_and(|text| parse(&text).is_err()), "byte {at}");
            assert!(parse(&text[..at]).is_err(), "cut at {at}");
        }
    }

    #[test]
    fn a_newer_format_is_distinguished_from_corruption() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(FILE), render(&OURS, DirectoryId(0xd1)).replace("format 10", "format 11"))
            .unwrap();
        assert!(matches!(claim(dir.path(), &OURS), Err(StorageError::Format { found: 11, .. })));
    }

    #[test]
    fn a_directory_with_unrelated_files_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("thesis.tex"), "all of it").unwrap();
        assert!(matches!(lock(dir.path()), Err(StorageError::NotOurs { .. })));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_locked_directory_reports_the_holder() {
        let dir = tempfile::tempdir().unwrap();
        let _held = lock(&dir.path().join("a/b")).unwrap();
        let error = lock(&dir.path().join("a/b")).unwrap_err();
        assert!(error.to_string().ends_with(&format!("process {}", std::process::id())), "{error}");
    }
}
