//! Lets a process see its node as a machine of its own, with a host name, and with files at paths of its choice.
//!
//! A program of the host keeps the host's files, and gains only its data directory (`host`). A program of an image runs
//! in a `container`, on the node's [`Root`], as a `user` of that image. Both happen in `lab-exec`, with the help of
//! `mounts`.
//!
//! A power loss has to unmount a disk everywhere, so no mount namespace may keep the disk of another node.

pub(super) mod container;
pub(super) mod host;
mod mounts;
mod root;
mod sdk;
mod stdin;
pub(super) mod user;

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

pub(crate) use container::is_running;
pub(crate) use host::{create_top_dir, publish_names};
pub(crate) use mounts::resolve_within;
pub(crate) use root::Root;
pub(crate) use sdk::{OUTPUT_DIR_VARIABLE, SDK_FILE_VARIABLE};
pub(crate) use stdin::Stdin;

/// The surroundings of one process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Machine {
    pub(crate) hostname: String,
    /// The node's data directory, as the harness sees it.
    pub(crate) disk: PathBuf,
    pub(crate) mounts: Vec<Mount>,
    pub(crate) container: Option<Container>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mount {
    /// A file or directory of the host, or `None` for an empty directory in memory.
    pub(crate) source: Option<PathBuf>,
    pub(crate) target: PathBuf,
    pub(crate) is_read_only: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Container {
    /// The directory of the node's [`Root`].
    pub(crate) dir: PathBuf,
    /// The lines of `/etc/hosts` that name the nodes.
    pub(crate) hosts: String,
    pub(crate) env: BTreeMap<String, String>,
    /// `USER` or `USER:GROUP`, as names or numbers. Empty means root.
    pub(crate) user: String,
    pub(crate) working_dir: PathBuf,
    /// The signal that the program gets in place of SIGTERM.
    pub(crate) stop_signal: i32,
    pub(crate) stdin: Stdin,
    pub(crate) sysctls: BTreeMap<String, String>,
    pub(crate) entry: Entry,
    /// Whether it stays, idle, once its program has reported the end of set-up and exited with 0.
    pub(crate) may_finish: bool,
}

/// How a process relates to the node's main container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Entry {
    /// It starts that container.
    Main,
    /// It starts another, on the same files.
    Beside,
    /// It enters that container, as `docker exec` does.
    Exec,
}
