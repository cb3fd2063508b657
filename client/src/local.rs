//! Finds a cluster that `ordeal cluster up` runs on this machine.
//!
//! The cluster describes itself in a file in its directory, and holds a lock on that file while it runs. A
//! file left by a killed cluster is therefore ignored; its ports may belong to something else by now.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Write};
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
        let file = match File::open(dir.join(FILE)) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Ok(None);
            }
            file => file?,
        };
        match file.try_lock_shared() {
            Ok(()) => Ok(None),
            Err(TryLockError::WouldBlock) => Ok(Some(serde_json::from_reader(io::BufReader::new(file))?)),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    /// Lets [`find`](Self::find) return this cluster until the returned file is closed.
    ///
    /// # Errors
    /// If the description cannot be written.
    pub fn publish(&self, dir: &Path) -> io::Result<File> {
        let temporary = dir.join(FILE).with_extension("new");
        let mut file = File::create(&temporary)?;
        file.lock()?;
        file.write_all(&serde_json::to_vec(self)?)?;
        fs::rename(temporary, dir.join(FILE))?;
        Ok(file)
    }
}
