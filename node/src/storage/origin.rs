//! Tells a data directory from its copies, so that a copied cluster never mixes with the original.
//!
//! The `origin` file records the inode and creation time of the `identity` file, which no file copy preserves.
//! A node that finds different ones moves to the next *generation*. Handshakes carry a cluster id derived from
//! the generation, so copies connect only to each other. Generation 0 keeps the plain id, and so works with
//! nodes that predate this file.
//!
//! A directory from such a node has no record. It counts as a copy if its `identity` is older than its inode,
//! as after `cp -a`, `rsync -a` or `tar`, and its flags could lead it to the original.
//!
//! ```text
//! ordeal origin
//! generation 0                     `any` until a joining node meets its cluster
//! inode 1835012
//! created 1798222781123456789      0 if the file system does not record it
//! ```

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use std::{fs, io};

use ordeal_client::wire::ClusterId;
use tracing::warn;

use super::durable::write_durably;
use super::error::{io_error, shell_quoted, unless_full};
use super::{StorageError, identity};

const FILE: &str = "origin";
const TITLE: &str = "ordeal origin";
const ANY: &str = "any";
/// The coarsest resolution of file times.
const TIME_RESOLUTION: Duration = Duration::from_secs(2);

/// The generation of a data directory.
#[derive(Debug)]
pub(crate) struct Origin {
    dir: PathBuf,
    cluster: ClusterId,
    generation: Option<u8>,
}

/// How a node is being started, which decides the generation of a directory that has none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Placement {
    /// It is empty and waits to join a cluster, whose generation it takes.
    Joining,
    /// It listens at its logged address, or every member has a new one. It cannot meet its original.
    Exclusive,
    /// It listens elsewhere, but would dial addresses in its log.
    Overlapping,
}

/// Identifies one file, as opposed to its contents.
#[derive(Debug, Clone, Copy)]
struct Fingerprint {
    inode: u64,
    created_ns: u128,
}

impl Origin {
    /// Reads the generation of a locked directory, and advances it if the directory is a copy.
    pub(crate) fn open(dir: &Path, cluster: ClusterId, placement: Placement) -> Result<Origin, StorageError> {
        let (stored, found) = (read(dir)?, Fingerprint::of(dir)?);
        let origin = |generation| Origin { dir: dir.to_owned(), cluster, generation };
        let (before, is_copy) = match stored {
            Some((generation, recorded)) if recorded.matches(found) => return Ok(origin(generation)),
            Some((generation, _)) => (generation, true),
            None if placement == Placement::Joining => (None, false),
            None => (Some(0), placement == Placement::Overlapping && looks_copied(dir)),
        };
        let origin = match before {
            Some(before) if is_copy => {
                warn!(
                    "this data directory is a copy, and connects only to peers that were copied too; hint: if \
                     it replaces the original of one node: ordeal node adopt {} --generation {before}",
                    shell_quoted(dir)
                );
                origin(Some(before.wrapping_add(1)))
            }
            Some(_) | None => origin(before),
        };
        // Without space, the next start comes to the same result.
        unless_full(origin.write())?;
        Ok(origin)
    }

    /// Declares a stopped node's directory to be an original of `generation`.
    pub(crate) fn adopt(dir: &Path, generation: u8) -> Result<(), StorageError> {
        let cluster = identity::of(dir)?.cluster;
        let _lock = identity::lock(dir)?;
        Origin { dir: dir.to_owned(), cluster, generation: Some(generation) }.write()
    }

    /// The cluster id for handshakes.
    pub(crate) fn cluster(&self) -> ClusterId {
        self.id_of(self.generation.unwrap_or(0))
    }

    /// The generation that a handshake's id stands for; `None` if it is of an unrelated cluster.
    pub(crate) fn generation_of(&self, id: ClusterId) -> Option<u8> {
        (0..=u8::MAX).find(|&generation| self.id_of(generation) == id)
    }

    /// Whether a handshake's id is of this generation, or may become so.
    pub(crate) fn accepts(&self, id: ClusterId) -> bool {
        self.generation_of(id).is_some_and(|theirs| self.generation.is_none_or(|ours| ours == theirs))
    }

    /// Takes the generation of an accepted peer, if this directory has none yet.
    pub(crate) fn join(&mut self, id: ClusterId) -> Result<(), StorageError> {
        if self.generation.is_some() {
            return Ok(());
        }
        self.generation = self.generation_of(id);
        self.write().inspect_err(|_| self.generation = None)
    }

    fn id_of(&self, generation: u8) -> ClusterId {
        ClusterId(self.cluster.0 ^ u64::from(generation).wrapping_mul(0xd6e8_feb8_6659_fd93))
    }

    fn write(&self) -> Result<(), StorageError> {
        let Fingerprint { inode, created_ns } = Fingerprint::of(&self.dir)?;
        let generation = self.generation.map_or_else(|| ANY.to_owned(), |number| number.to_string());
        let text = format!("{TITLE}\ngeneration {generation}\ninode {inode}\ncreated {created_ns}\n");
        write_durably(&self.dir, FILE, |to| to.write_all(text.as_bytes()))
    }
}

impl Fingerprint {
    fn of(dir: &Path) -> Result<Fingerprint, StorageError> {
        let path = dir.join(identity::FILE);
        let file = path.metadata().map_err(io_error("stat", &path))?;
        let created = file.created().ok().and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
        Ok(Fingerprint { inode: file.ino(), created_ns: created.unwrap_or_default().as_nanos() })
    }

    /// Creation times count only if both are known, since a kernel or sandbox may hide them.
    fn matches(self, other: Fingerprint) -> bool {
        let is_timed = self.created_ns > 0 && other.created_ns > 0;
        self.inode == other.inode && (!is_timed || self.created_ns == other.created_ns)
    }
}

/// Whether the identity, which is written only once, was last modified before it was created.
fn looks_copied(dir: &Path) -> bool {
    let times = dir.join(identity::FILE).metadata().and_then(|file| Ok((file.created()?, file.modified()?)));
    times.is_ok_and(|(created, modified)| {
        created.duration_since(modified).is_ok_and(|gap| gap > TIME_RESOLUTION)
    })
}

fn read(dir: &Path) -> Result<Option<(Option<u8>, Fingerprint)>, StorageError> {
    let path = dir.join(FILE);
    match fs::read(&path) {
        Ok(bytes) => parse(&String::from_utf8_lossy(&bytes)).map(Some).ok_or_else(|| StorageError::Damaged {
            path,
            what: "is not an origin file; `ordeal node adopt` rewrites it".to_owned(),
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error("read", &path)(error)),
    }
}

fn parse(text: &str) -> Option<(Option<u8>, Fingerprint)> {
    let words: Vec<&str> = text.strip_prefix(TITLE)?.split_whitespace().collect();
    let ["generation", generation, "inode", inode, "created", created] = words[..] else { return None };
    let generation = if generation == ANY { None } else { Some(generation.parse().ok()?) };
    Some((generation, Fingerprint { inode: inode.parse().ok()?, created_ns: created.parse().ok()? }))
}
