//! Tells a data directory from its copies, so that a copied cluster never mixes with the original.
//!
//! A node that finds its files replaced (`stamp.rs`) moves to the next *generation*, which the `origin` file
//! records. Handshakes carry a cluster id derived from the generation, so copies connect only to each other.
//! Generation 0 keeps the plain id, and so works with nodes that predate this file.
//!
//! A directory from a release without stamps is judged by the fingerprint of its `identity` file in `origin`,
//! and by files that are older than their inodes, as after `cp -a`, `rsync -a` or `tar`.
//!
//! overlayfs gives a file a new fingerprint when it copies it up from a lower layer. That can happen only to
//! files that were last stamped on other layers. Such a directory keeps its generation.
//!
//! ```text
//! ordeal origin
//! generation 0                     `any` until a joining node meets its cluster
//! inode 1835012
//! created 1798222781123456789      0 if the file system does not record it
//! ```

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use ordeal_client::wire::ClusterId;
use tracing::warn;

use super::durable::write_durably;
use super::error::{io_error, unless_full};
use super::fingerprint::{Fingerprint, Segment, Similarity, overlay_layers, unstable_file_system};
use super::stamp::{Stamp, TrustState};
use super::{DirectoryMonitor, Storage, StorageError, identity};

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

/// What a directory's files say about it before its log is opened.
#[derive(Debug)]
pub(super) struct Evidence {
    stamp: Option<Stamp>,
    /// How the files compare with those that the node last used.
    similarity: Similarity,
}

impl Evidence {
    /// Examines a locked directory.
    pub(super) fn gather(dir: &Path) -> Result<Evidence, StorageError> {
        let stamp = Stamp::read(dir)?;
        let similarity = match (&stamp, read(dir)?) {
            (Some(stamp), _) => stamp.compare(dir)?,
            (None, Some(_)) if log_looks_copied(dir) => Similarity::Different,
            (None, Some((_, recorded))) => recorded.compare(Fingerprint::of(&dir.join(identity::FILE))?),
            (None, None) => Similarity::Same,
        };
        Ok(Evidence { stamp, similarity })
    }
}

impl Origin {
    /// Reads the generation of a directory, advances it if the directory is a copy, and stamps the directory for
    /// the start that `nonce` identifies.
    pub(crate) fn open(
        storage: &Storage,
        cluster: ClusterId,
        (placement, listen): (Placement, SocketAddr),
        nonce: u64,
    ) -> Result<(Origin, DirectoryMonitor), StorageError> {
        let (dir, Evidence { stamp, similarity }) = (&storage.dir, &storage.evidence);
        let (stored, layers) = (read(dir)?, overlay_layers(dir));
        if let Some(name) = unstable_file_system(dir).or_else(|| unstable_file_system(&dir.join("wal"))) {
            warn!(
                "the data is on a {name} file system, which may change inode numbers at each mount. The node then \
                 takes its files for a copy, and does not serve until `ordeal node adopt`; hint: use a file system \
                 such as ext4 or XFS"
            );
        }
        let is_in_place =
            stamp.as_ref().map_or(placement == Placement::Exclusive, |stamp| stamp.listen == Some(listen));
        let is_unrecorded_copy = stored.is_none()
            && stamp.is_none()
            && placement == Placement::Overlapping
            && identity_looks_copied(dir);
        let similarity = if is_unrecorded_copy { Similarity::Different } else { *similarity };
        let mut stamp = stamp.clone().unwrap_or_default();
        let may_be_copied_up = layers.is_some() && layers != stamp.layers;
        let mut generation = match (stamp.trust_state, stored) {
            // The stamp is written first, so it is the newer one.
            (TrustState::Quarantined { generation }, _) => Some(generation),
            (_, Some((generation, _))) => generation,
            (_, None) => (placement != Placement::Joining).then_some(0),
        };
        let step = match similarity {
            Similarity::Same => None,
            // A copy-up keeps the inode number where the kernel can. Elsewhere the peers have to decide.
            Similarity::Recreated if may_be_copied_up => None,
            Similarity::Different if may_be_copied_up && is_in_place => Some(0),
            Similarity::Recreated | Similarity::Different => Some(1),
        };
        if let Some((before, step)) = generation.zip(step) {
            let next = before.wrapping_add(step);
            warn!("this data directory is a copy of one in generation {before}, and is in generation {next}");
            (generation, stamp.trust_state) = (Some(next), TrustState::Quarantined { generation: next });
        }
        let stamp = Stamp { is_synced: storage.is_synced, layers, listen: Some(listen), ..stamp };
        let monitor = DirectoryMonitor::start(dir.clone(), storage.directory, stamp, nonce)?;
        let origin = Origin { dir: dir.clone(), cluster, generation };
        // Without space for the stamp, the next start comes to the same result.
        let is_stamped =
            monitor.marks().mark() != storage.evidence.stamp.as_ref().and_then(|it| it.history.last());
        if is_stamped && stored != Some((generation, Fingerprint::of(&dir.join(identity::FILE))?)) {
            unless_full(origin.write())?;
        }
        Ok((origin, monitor))
    }

    /// Declares a stopped node's directory to be an original of `generation`. Its history is kept, so peers that
    /// have seen a later state still refuse it.
    pub(crate) fn adopt(dir: &Path, generation: u8) -> Result<(), StorageError> {
        let cluster = identity::of(dir)?.cluster;
        let _lock = identity::lock(dir)?;
        let stamp = Stamp::read(dir)?.unwrap_or_default();
        stamp.check_trust_state(dir)?;
        Origin { dir: dir.to_owned(), cluster, generation: Some(generation) }.write()?;
        let (segment, layers) = (Segment::newest(dir)?, overlay_layers(dir));
        Stamp { segment, layers, trust_state: TrustState::Trusted, ..stamp }.write(dir)
    }

    /// The generation, or 0 if it has none yet.
    pub(crate) fn generation(&self) -> u8 {
        self.generation.unwrap_or(0)
    }

    /// The cluster id for handshakes.
    pub(crate) fn cluster(&self) -> ClusterId {
        self.id_of(self.generation())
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
        let Fingerprint { inode, created_ns } = Fingerprint::of(&self.dir.join(identity::FILE))?;
        let generation = self.generation.map_or_else(|| ANY.to_owned(), |number| number.to_string());
        let text = format!("{TITLE}\ngeneration {generation}\ninode {inode}\ncreated {created_ns}\n");
        write_durably(&self.dir, FILE, |to| to.write_all(text.as_bytes()))
    }
}

/// Whether the newest segment was last modified before it was created, and created after `origin` was written.
fn log_looks_copied(dir: &Path) -> bool {
    let Ok(Some(segment)) = Segment::newest(dir) else { return false };
    let created = dir.join("wal").join(&segment.name).metadata().and_then(|file| file.created());
    let predates = |path: PathBuf| {
        let modified = path.metadata().and_then(|file| file.modified());
        matches!((modified, &created), (Ok(modified), Ok(created)) if modified < *created)
    };
    predates(dir.join("wal").join(&segment.name)) && predates(dir.join(FILE))
}

/// Whether the identity, which is written only once, was last modified before it was created.
fn identity_looks_copied(dir: &Path) -> bool {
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
