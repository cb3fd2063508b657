//! The `stamp` file, which ties a data directory to the files and the time at which the node last used it.
//!
//! Every write creates a new file that records its own fingerprint. A stamp that was put back therefore does
//! not match the file that holds it, whether the copy replaced that file or overwrote it in place.
//!
//! The file has a title line, a line of JSON, and a checksum line. Releases without it ignore it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::{fs, io};

use ordeal_client::wire::NodeId;
use serde::{Deserialize, Serialize};

use super::StorageError;
use super::durable::{TEMP_SUFFIX, write_durably};
use super::error::{OperatorError, io_error};
use super::fingerprint::{Fingerprint, Segment, Similarity};
use super::history::{History, Mark};

pub(super) const FILE: &str = "stamp";
const TITLE: &str = "ordeal stamp 1";

/// The contents of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stamp {
    /// The file to which this was written.
    pub(super) file: Fingerprint,
    /// The newest segment of the log.
    pub(super) segment: Option<Segment>,
    /// Whether the log was written with syncs, so that a power failure cannot remove that segment.
    pub(super) is_synced: bool,
    /// The overlayfs layers that held the directory.
    pub(super) layers: Option<u32>,
    /// The `--listen` flag.
    pub(super) listen: Option<SocketAddr>,
    #[serde(rename = "standing")]
    pub(super) trust_state: TrustState,
    pub(super) history: History,
    /// The latest mark of each peer.
    pub(super) peers: BTreeMap<NodeId, Mark>,
}

/// Whether a directory may take part in its cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum TrustState {
    #[default]
    Trusted,
    /// It is a copy, and waits for all other voters to accept it in this generation.
    Quarantined { generation: u8 },
    /// This peer has proved that it went back in time.
    Outdated { by: NodeId },
}

impl Stamp {
    /// Reads the stamp, if there is one.
    pub(super) fn read(dir: &Path) -> Result<Option<Stamp>, StorageError> {
        let path = dir.join(FILE);
        match fs::read(&path) {
            Ok(bytes) => Stamp::parse(&String::from_utf8_lossy(&bytes)).map(Some).ok_or_else(|| {
                StorageError::Unreadable { path, what: "is not a valid stamp file".to_owned() }
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io_error("read", &path)(error)),
        }
    }

    /// Compares the directory with the stamp that was read from it. The log must not have been opened, since
    /// that adds and deletes segments.
    ///
    /// # Errors
    /// If the directory is known to have gone back in time.
    pub(super) fn compare(&self, dir: &Path) -> Result<Similarity, StorageError> {
        self.check_trust_state(dir)?;
        let similarity = self.file.compare(Fingerprint::of(&dir.join(FILE))?);
        let Some(segment) = &self.segment else { return Ok(similarity) };
        match Segment::newest(dir)?.filter(|newest| newest.name < segment.name) {
            Some(_) if self.is_synced && similarity == Similarity::Same => {
                Err(OperatorError::LogBehind { segment: segment.name.clone() }.at(dir))
            }
            // A power failure may remove unsynced segments, but does not recreate the others.
            Some(newest) if newest.file.created_ns > self.file.created_ns => Ok(Similarity::Different),
            Some(_) | None => Ok(similarity.max(segment.compare(dir))),
        }
    }

    /// Fails if a peer has proved the directory outdated.
    pub(super) fn check_trust_state(&self, dir: &Path) -> Result<(), StorageError> {
        match self.trust_state {
            TrustState::Outdated { by } => Err(OperatorError::Outdated { by }.at(dir)),
            TrustState::Trusted | TrustState::Quarantined { .. } => Ok(()),
        }
    }

    /// Durably replaces the file, and records the new one's fingerprint.
    pub(super) fn write(&mut self, dir: &Path) -> Result<(), StorageError> {
        let temp_path = dir.join(format!("{FILE}{TEMP_SUFFIX}"));
        // After a power failure during the rename, this may be a second name of the stamp itself.
        let _absent = fs::remove_file(&temp_path);
        write_durably(dir, FILE, |to| {
            self.file = Fingerprint::from(&temp_path.metadata()?);
            to.write_all(self.render().as_bytes())
        })
    }

    fn render(&self) -> String {
        let json = serde_json::to_string(self).expect("a stamp has only numbers and strings");
        format!("{TITLE}\n{json}\nchecksum {:08x}\n", crc32fast::hash(json.as_bytes()))
    }

    fn parse(text: &str) -> Option<Stamp> {
        let stamp: Stamp = serde_json::from_str(text.lines().nth(1)?).ok()?;
        (stamp.render() == text).then_some(stamp)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_is_read_and_any_changed_byte_is_refused() {
        let text = include_str!("../../../tests/releases/stamp-1/stamp");
        let stamp = Stamp::parse(text).unwrap();
        assert_eq!((stamp.trust_state, stamp.peers.len()), (TrustState::Trusted, 2));
        for at in 0..text.len() {
            let mut bytes = text.as_bytes().to_vec();
            bytes[at] ^= 1;
            assert!(String::from_utf8(bytes).is_ok_and(|text| Stamp::parse(&text).is_none()), "byte {at}");
        }
    }
}
