//! `cluster.json`, with the id, the layout and the nodes of a local cluster.

use std::path::Path;

use anyhow::{Context, bail, ensure};
use ordeal_base::files;
use ordeal_base::rng::fresh_cluster_id;
use ordeal_builtin::resize::Roster;
use ordeal_client::wire::{ClusterId, MEMBERS_MAX, NodeId};
use ordeal_output::progress::say;
use ordeal_plan::Options;
use serde::{Deserialize, Serialize};

use super::source::Source;
use super::{UpArgs, WRITABLE};

/// The nodes that a cluster can gain between two starts.
const RESERVED_MAX: usize = 6;
/// A node's id is the last byte of its address.
const ID_MAX: u32 = 253;

/// The settings that are stored in a cluster's directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ClusterManifest {
    pub(super) cluster: String,
    /// The number of nodes of its first start.
    pub(super) nodes: u32,
    /// The nodes that have joined since, and all that have left. Their ids are never used again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) added: Vec<NodeId>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) removed: Vec<NodeId>,
    pub(super) groups: u32,
    #[serde(default)]
    pub(super) replicas: Option<u32>,
    pub(super) shards: u32,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) node_args: Vec<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) simulated_disk: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) source: Option<Source>,
}

impl ClusterManifest {
    pub(super) const FILE: &str = "cluster.json";

    /// Reads or creates the manifest. Flags that contradict it are an error.
    pub(super) fn open(args: &UpArgs) -> anyhow::Result<ClusterManifest> {
        if let Some(manifest) = ClusterManifest::read(&args.dir)? {
            manifest.check_flags(args)?;
            return Ok(manifest);
        }
        let manifest = ClusterManifest {
            cluster: ClusterId(fresh_cluster_id()).to_string(),
            nodes: args.nodes.unwrap_or(3),
            added: Vec::new(),
            removed: Vec::new(),
            groups: args.groups.unwrap_or(1),
            replicas: args.replicas,
            shards: args.shards.unwrap_or(64),
            node_args: Vec::new(),
            simulated_disk: args.simulated_disk,
            source: None,
        };
        // Do not store settings with which no node can start.
        if let Some(replicas) = manifest.replicas.filter(|&replicas| replicas > manifest.nodes) {
            let nodes = manifest.nodes;
            bail!(
                "--replicas is {replicas}, but --nodes is {nodes}\nhint: leave it out, or start more --nodes"
            );
        }
        manifest.write(&args.dir)?;
        Ok(manifest)
    }

    /// Returns the manifest in `dir`, if there is one.
    pub(super) fn read(dir: &Path) -> anyhow::Result<Option<ClusterManifest>> {
        let path = dir.join(ClusterManifest::FILE);
        match std::fs::read_to_string(&path) {
            Ok(text) => serde_json::from_str(&text)
                .map(Some)
                .with_context(|| format!("{} is damaged", path.display())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("read {}", path.display())),
        }
    }

    /// Replaces the file atomically, because it alone holds the cluster's id.
    pub(super) fn write(&self, dir: &Path) -> anyhow::Result<()> {
        let path = dir.join(ClusterManifest::FILE);
        let text = serde_json::to_string_pretty(self)? + "\n";
        files::replace(&path, text.as_bytes(), files::ORDINARY)
            .and_then(|()| std::fs::File::open(dir)?.sync_all())
            .with_context(|| format!("write {}\n{WRITABLE}", path.display()))
    }

    /// Returns the manifest with the node arguments of this start: those that are given, or else the stored ones.
    pub(super) fn with_node_args(&self, given: &[String]) -> ClusterManifest {
        if given.is_empty() {
            return self.clone();
        }
        let node_args: Vec<String> = given.iter().filter(|arg| !arg.is_empty()).cloned().collect();
        if self.node_args.iter().any(|arg| !node_args.contains(arg)) {
            say(&format!(
                "warning: --node-arg replaces the remembered arguments: {}",
                self.node_args.join(" ")
            ));
        }
        ClusterManifest { node_args, ..self.clone() }
    }

    fn check_flags(&self, args: &UpArgs) -> anyhow::Result<()> {
        ensure!(
            self.simulated_disk || !args.simulated_disk,
            "the cluster in {} has real disks\nhint: leave --simulated-disk out, or name another --dir",
            args.dir.display()
        );
        // The command line of the first start stays valid.
        let size = u32::try_from(self.node_ids().len())?;
        let flags = [
            ("nodes", args.nodes.filter(|nodes| *nodes != self.nodes), size),
            ("groups", args.groups, self.groups),
            ("replicas", args.replicas, self.replicas.unwrap_or(self.nodes)),
            ("shards", args.shards, self.shards),
        ];
        for (name, requested, stored) in flags {
            if let Some(requested) = requested.filter(|&requested| requested != stored) {
                bail!(
                    "the cluster in {} has {stored} {name}, not {requested}\nhint: leave --{name} out, or name another --dir",
                    args.dir.display()
                );
            }
        }
        Ok(())
    }

    /// Returns the settings with which a run has such a cluster.
    pub(super) fn options(&self, node_bin: Option<&Path>, is_store: bool) -> Options {
        let of_store = |value: u32| if is_store { Some(value) } else { None };
        let nodes = self.node_ids().last().map_or(self.nodes, |node| node.0);
        Options {
            nodes: Some(nodes),
            groups: of_store(self.groups),
            replicas: self.replicas.map(|replicas| replicas.min(nodes)),
            shards: of_store(self.shards),
            node_bin: node_bin.and_then(|path| std::path::absolute(path).ok()),
            node_args: self.node_args.clone(),
            ..Options::default()
        }
    }

    pub(super) fn roster(&self) -> Roster {
        Roster {
            nodes: self.node_ids(),
            added: self.added.clone(),
            removed: self.removed.clone(),
            replicas: self.replicas,
        }
    }

    pub(super) fn node_ids(&self) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = (1..=self.nodes).map(NodeId).collect();
        nodes.extend(&self.added);
        nodes.retain(|node| !self.removed.contains(node));
        nodes.sort();
        nodes
    }

    /// Returns the ids that new nodes can take. The network is built once, so each start reserves addresses for these.
    pub(super) fn reserved_ids(&self) -> Vec<NodeId> {
        let unused = (self.nodes + 1..=ID_MAX).map(NodeId).filter(|node| !self.added.contains(node));
        let room = MEMBERS_MAX.saturating_sub(self.node_ids().len());
        unused.take(RESERVED_MAX.min(room)).collect()
    }
}
