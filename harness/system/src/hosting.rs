//! What a system declares about the processes of a node, beyond the command that starts them.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use nix::sys::signal::Signal;
use ordeal_client::wire::NodeId;
use ordeal_lab::image::Image;

use crate::Place;
use crate::file::NodeProcess;

/// The surroundings in which a node runs. During an upgrade, they are those of the version that it starts next.
pub trait Hosting: Sync {
    fn settings(&self, _node: NodeId) -> NodeSettings {
        NodeSettings::default()
    }

    /// Returns the image that is the root file system of a node or a job.
    fn image(&self, _node: NodeId) -> Option<&Image> {
        None
    }

    /// Returns the stop signal of each of a node's processes. The default is SIGTERM.
    fn stop_signals(&self, _place: &Place) -> anyhow::Result<Vec<Signal>> {
        Ok(Vec::new())
    }

    /// Returns the files, besides its standard output and error, to which a node logs. A name may contain `*`.
    fn log_paths(&self, _place: &Place) -> anyhow::Result<Vec<PathBuf>> {
        Ok(Vec::new())
    }

    /// Returns a process that runs a user's command in the surroundings of a node, if it has any of its own. `words` is
    /// not empty.
    fn process_beside(&self, _place: &Place, _words: &[String]) -> anyhow::Result<Option<NodeProcess>> {
        Ok(None)
    }
}

/// The declarations of one node or job.
#[derive(Debug, Clone, Default)]
pub struct NodeSettings {
    /// Its fixed ports.
    pub ports: BTreeSet<u16>,
    /// The port at which it gets requests, if its role has only inherited that, and so may never open it.
    pub inherited_client_port: Option<u16>,
    pub tolerated_exits: ToleratedExits,
    /// The files that a service manager removes from the data directory before it starts the server.
    pub lock_files: Vec<String>,
    /// The time that it gets to stop, if that is not the usual one.
    pub stop_grace_period: Option<Duration>,
}

/// When the exit of a node is no crash, because the system relies on a service manager to start it again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ToleratedExits {
    #[default]
    Never,
    /// Until its start has succeeded.
    AtStart,
    Always,
}
