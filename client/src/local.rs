//! Finds a cluster that `ordeal cluster up` runs on this machine.
//!
//! The cluster describes itself in a file in its directory, and holds a lock on that file while it runs. A
//! file left by a killed cluster is therefore ignored; its ports may belong to something else by now.

use std::fs::{File, Permissions, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::tls::ClientTlsArgs;

const FILE: &str = "endpoints.json";

/// How to reach a local cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LocalCluster {
    /// The nodes' addresses.
    pub endpoints: Vec<String>,
    /// The URL of the HTTP API, if it is enabled.
    pub http: Option<String>,
    /// The name of the system that its nodes run, unless that is the built-in store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system: Option<String>,
    /// The client's certificate files, if the cluster requires TLS.
    #[serde(flatten)]
    pub tls: ClientTlsArgs,
}

impl LocalCluster {
    /// `$ORDEAL_CLUSTER`, or else `ordeal-cluster`.
    #[must_use]
    pub fn default_dir() -> PathBuf {
        std::env::var_os("ORDEAL_CLUSTER")
            .filter(|dir| !dir.is_empty())
            .unwrap_or("ordeal-cluster".into())
            .into()
    }

    /// Returns the cluster that runs in `dir`, if any.
    ///
    /// # Errors
    /// If its description cannot be read.
    pub fn find(dir: &Path) -> io::Result<Option<LocalCluster>> {
        let path = dir.join(FILE);
        loop {
            let file = match File::open(&path) {
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                    return Ok(None);
                }
                file => file?,
            };
            match file.try_lock_shared() {
                Ok(()) => {}
                Err(TryLockError::WouldBlock) => {
                    return Ok(Some(serde_json::from_reader(io::BufReader::new(file))?));
                }
                Err(TryLockError::Error(error)) => return Err(error),
            }
            // A running cluster unlocks a description too, once it has published the next one.
            let inode = file.metadata()?.ino();
            if path.metadata().is_ok_and(|current| current.ino() == inode) {
                return Ok(None);
            }
        }
    }

    /// Lets [`find`](Self::find) return this cluster until the returned file is closed.
    ///
    /// # Errors
    /// If the description cannot be written.
    pub fn publish(&self, dir: &Path) -> io::Result<File> {
        // The umask decides who may read it, as for any other file.
        let mut file =
            tempfile::Builder::new().permissions(Permissions::from_mode(0o666)).tempfile_in(dir)?;
        file.as_file().lock()?;
        file.write_all(&serde_json::to_vec(self)?)?;
        Ok(file.persist(dir.join(FILE))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_description_has_the_mode_of_an_ordinary_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let published = LocalCluster::default().publish(dir.path()).expect("a description");
        let ordinary = File::create(dir.path().join("ordinary")).expect("a file");
        let mode = |file: File| file.metadata().expect("an open file").mode();
        assert_eq!(mode(published), mode(ordinary));
    }

    #[test]
    fn a_cluster_is_found_while_it_publishes_again_and_not_after_its_end() {
        let dir = tempfile::tempdir().expect("a directory");
        let publish = || LocalCluster::default().publish(dir.path()).expect("a description");
        let is_found = || LocalCluster::find(dir.path()).expect("a readable description").is_some();
        let mut published = publish();
        std::thread::scope(|scope| {
            let publisher = scope.spawn(|| {
                for _ in 0..5_000 {
                    published = publish();
                }
            });
            while !publisher.is_finished() {
                assert!(is_found());
            }
        });
        drop(published);
        assert!(!is_found());
    }
}
