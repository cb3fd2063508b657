//! A cluster that is already running, and that may matter to its owner.
//!
//! A [`Deployment`] knows where its nodes are, and how to inject faults there. [`hosts`] does that with the user's commands.
//! A [`RunningSystem`] joins a deployment with the clients and probes of an ordinary system. It passes on only what is
//! safe: no node is created, no member is changed, and each key gets the run's `prefix`.

pub mod hosts;
mod prefix;
mod system;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ordeal_client::wire::NodeId;
use ordeal_lab::Link;
use ordeal_output::secrets::Foreign;

pub use self::system::{Permissions, RunningSystem, restrict_capabilities};
use crate::ClientSetup;
use crate::faults::{FaultKind, KindSet};

/// The address at which clients reach each node.
pub type Addresses = BTreeMap<NodeId, SocketAddr>;
/// Receives what is seen of a node, on any thread.
pub type Observer = Arc<dyn Fn(NodeId, Sighting<'_>) + Send + Sync>;
/// Asks one node whether it answers within a time. `None` means that the system has no such question.
pub type Ping<'a> = &'a dyn Fn(Duration) -> Option<bool>;

/// The place where a cluster runs. Each fault that it injects must end by itself if this process dies.
pub trait Deployment: Send + Sync {
    fn addresses(&self) -> &Addresses;

    /// Names the machines or the directory, for the user to see before anything happens there.
    fn describe(&self) -> String;

    /// Returns why it cannot inject a base kind into a node, if it cannot.
    fn obstacle(&self, _kind: FaultKind, _node: NodeId) -> Option<String> {
        None
    }

    /// Returns whether it reports every fault and every exit, whoever has caused them.
    fn sees_everything(&self) -> bool {
        false
    }

    /// Returns the directory with the values that the cluster's set-up has captured.
    fn captured_dir(&self) -> Option<&Path> {
        None
    }

    /// Moves this process to where it can reach the nodes. That may execute its command line again.
    fn enter(&self) -> anyhow::Result<()> {
        Ok(())
    }

    /// Begins to follow the nodes, and prepares for these kinds. Only one run at a time may have any.
    fn attach(self: Arc<Self>, kinds: KindSet, observer: Observer) -> anyhow::Result<()>;

    /// Acts on a node, and returns the evidence.
    fn act(&self, node: NodeId, action: NodeAction, ping: Ping<'_>) -> anyhow::Result<String>;

    /// Cuts exactly these links, and returns the evidence.
    fn cut(&self, links: &BTreeSet<Link>) -> anyhow::Result<String>;

    /// Runs a command on a node. Returns its exit code and its output.
    fn exec(&self, node: NodeId, words: &[String], timeout: Duration) -> anyhow::Result<(i32, Foreign)>;

    /// Returns the faults that others have injected since it was attached, or that were active then. The list only grows.
    fn foreign_faults(&self) -> Vec<ForeignFault> {
        Vec::new()
    }

    /// Ends those of them that were given by hand.
    fn end_foreign_faults(&self) -> anyhow::Result<()> {
        Ok(())
    }

    /// Returns why the run cannot go on, if it has lost its hold on the cluster.
    fn failure(&self) -> Option<String>;

    /// Ends its remaining faults, and leaves the nodes running. A second call does nothing.
    fn detach(&self) -> anyhow::Result<()>;
}

/// The part of a system that lets it be tested on nodes which Ordeal has not started.
pub trait Attachable: Sync {
    /// Points its clients and probes at those nodes. `dir` receives the log of client processes.
    fn bind(&self, deployment: &Arc<dyn Deployment>, key_prefix: &str, dir: &Path) -> anyhow::Result<()>;

    /// As [`Ping`]. Any answer counts, even that the node does not serve.
    fn answers(&self, node: NodeId, address: SocketAddr, timeout: Duration) -> Option<bool>;

    /// Removes all keys that begin with a prefix. Returns false if its client cannot.
    fn remove_keys(&self, setup: ClientSetup, key_prefix: &str) -> anyhow::Result<bool>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeAction {
    Kill,
    Start,
    Pause,
    Resume,
}

pub enum Sighting<'a> {
    /// A line of its log, with the line ending.
    Line(&'a [u8]),
    /// It has exited unexpectedly, for this reason.
    Crash(&'a str),
}

/// A fault that the run has not injected itself.
#[derive(Debug, Clone)]
pub struct ForeignFault {
    pub kind: FaultKind,
    pub name: String,
    /// The links that it cuts.
    pub links: BTreeSet<Link>,
    pub began: Instant,
    pub ended: Option<Instant>,
}

/// The reason why a fault has left the cluster as it was. It counts as skipped.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NoEffect(pub String);

/// Runs a command on this machine, as [`Deployment::exec`] does on a node.
pub fn exec_here(command: Command, timeout: Duration) -> anyhow::Result<(i32, Foreign)> {
    let (status, output) = crate::file::child::output(command, timeout)?;
    Ok((status.code().unwrap_or(-1), output))
}
