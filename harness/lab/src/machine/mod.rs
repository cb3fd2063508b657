//! Lets a process see its node as a machine of its own, with a host name, and with files at paths of its choice.
//!
//! A program of the host keeps the host's files, and gains only its data directory (`host`). A program of an image runs
//! in a `container`, on the node's [`Root`], as a `user` of that image. Both happen in `lab-exec`, with the help of
//! `mounts`. A `confinement` keeps all processes of a test from changing the host's files.
//!
//! A power loss has to unmount a disk everywhere, so no mount namespace may keep the disk of another node.

mod confinement;
pub(crate) mod container;
mod foreground;
pub(crate) mod host;
mod mounts;
mod root;
mod sdk;
mod stdin;
pub(crate) mod user;

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

pub use self::confinement::{Confinement, Outside, is_runtime_cache, unconfined};
pub use self::container::is_running;
pub use self::host::publish_names;
pub(crate) use self::mounts::protect_kernel_settings;
pub use self::mounts::resolve_within;
pub use self::root::Root;
pub(crate) use self::sdk::hide_host_library;
pub use self::sdk::{OUTPUT_DIR_VARIABLE, SDK_FILE_VARIABLE, SDK_LIBRARY};
pub use self::stdin::Stdin;

/// The surroundings of one process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    pub hostname: String,
    /// The node's data directory, as the harness sees it.
    pub disk: PathBuf,
    pub mounts: Vec<Mount>,
    pub container: Option<Container>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    /// A file or directory of the host, or `None` for an empty directory in memory.
    pub source: Option<PathBuf>,
    pub target: PathBuf,
    pub is_read_only: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Container {
    /// The directory of the node's [`Root`].
    pub dir: PathBuf,
    /// The lines of `/etc/hosts` that name the nodes.
    pub hosts: String,
    pub env: BTreeMap<String, String>,
    /// `USER` or `USER:GROUP`, as names or numbers. Empty means root.
    pub user: String,
    pub working_dir: PathBuf,
    /// The signal that the program gets in place of SIGTERM.
    pub stop_signal: i32,
    pub stdin: Stdin,
    pub sysctls: BTreeMap<String, String>,
    pub entry: Entry,
    /// Whether it stays, idle, once its program has reported the end of set-up and exited with 0.
    pub may_finish: bool,
}

/// How a process relates to the node's main container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Entry {
    /// It starts that container.
    Main,
    /// It starts another, on the same files.
    Beside,
    /// It enters that container, as `docker exec` does.
    Exec,
}
