//! Adds and removes the processes of a running cluster, and keeps its manifest and its endpoints up to date.

use std::fs::File;
use std::path::Path;
use std::sync::{PoisonError, RwLock, RwLockReadGuard};

use anyhow::Context;
use ordeal_builtin::adapter::certificates::Certificates;
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Action, Cluster, NodeState};
use ordeal_output::progress::explain;
use ordeal_plan::Victims;

use super::control::{NodeChange, Response};
use super::manifest::ClusterManifest;
use super::{TLS, access};

/// A cluster that several threads use, and whose nodes only [`Membership`] changes.
pub(super) struct SharedCluster(RwLock<Cluster>);

pub(super) struct Membership<'a> {
    dir: &'a Path,
    manifest: ClusterManifest,
    /// The unused ids that have an address.
    reserved: Vec<NodeId>,
    /// The endpoints count as those of a running cluster while this is open.
    published: Option<File>,
}

impl SharedCluster {
    pub(super) fn new(cluster: Cluster) -> SharedCluster {
        SharedCluster(RwLock::new(cluster))
    }

    pub(super) fn read(&self) -> RwLockReadGuard<'_, Cluster> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<'a> Membership<'a> {
    pub(super) fn new(dir: &'a Path, manifest: ClusterManifest, reserved: Vec<NodeId>) -> Self {
        Membership { dir, manifest, reserved, published: None }
    }

    pub(super) fn apply(&mut self, change: &NodeChange, cluster: &SharedCluster) -> Response {
        let mut cluster = cluster.0.write().unwrap_or_else(PoisonError::into_inner);
        let changed = match change {
            NodeChange::Add(nodes) => {
                if let Some(reason) = nodes.iter().find_map(|&node| self.refusal(node)) {
                    return Response::Invalid(reason);
                }
                self.add(nodes, &mut cluster)
            }
            NodeChange::Remove(node) => self.remove(*node, &mut cluster),
        };
        // A change that has failed may still be partly done.
        let published = self.publish(&cluster);
        match published.and(changed) {
            Ok(evidence) => Response::Changed { evidence, started: Vec::new() },
            Err(error) => Response::Refused(explain(&error)),
        }
    }

    /// Returns why a node cannot be started.
    fn refusal(&self, node: NodeId) -> Option<String> {
        if self.reserved.contains(&node) || self.manifest.node_ids().contains(&node) {
            return None;
        }
        let hint = if !self.reserved.is_empty() {
            format!("new nodes can be {}", Victims::Nodes(self.reserved.clone()))
        } else if self.manifest.reserved_ids().is_empty() {
            "the cluster cannot grow further".to_owned()
        } else {
            "`down` and `up` reserve addresses for more nodes".to_owned()
        };
        Some(format!("{node} has no address in the cluster's network\nhint: {hint}"))
    }

    fn add(&mut self, nodes: &[NodeId], cluster: &mut Cluster) -> anyhow::Result<Vec<String>> {
        let mut evidence = Vec::new();
        for &node in nodes {
            if self.reserved.contains(&node) {
                let tls = self.dir.join(TLS);
                if tls.exists() {
                    Certificates::add_node(&tls, node)?;
                }
                // The manifest comes first, so that the next `up` starts every node that may have become a member.
                let mut manifest = self.manifest.clone();
                manifest.added.push(node);
                self.store(manifest)?;
                self.reserved.retain(|other| *other != node);
                cluster.add_node(node)?;
            }
            if !matches!(cluster.processes().state(node), NodeState::Up { .. }) {
                cluster.act(&Action::Start { node })?;
                evidence.push(format!("{node} has started"));
            }
        }
        Ok(evidence)
    }

    fn remove(&mut self, node: NodeId, cluster: &mut Cluster) -> anyhow::Result<Vec<String>> {
        let mut manifest = self.manifest.clone();
        manifest.removed.push(node);
        self.store(manifest)?;
        cluster.remove_node(node)?;
        // Until the other simulated disks are saved, a kill brings the node back.
        let when = if self.manifest.simulated_disk { " after `cluster down`" } else { "" };
        let dir = self.dir.join(node.to_string());
        Ok(vec![format!("{node} has stopped; you can delete {}{when}", dir.display())])
    }

    fn store(&mut self, manifest: ClusterManifest) -> anyhow::Result<()> {
        manifest.write(self.dir)?;
        self.manifest = manifest;
        Ok(())
    }

    fn publish(&mut self, cluster: &Cluster) -> anyhow::Result<()> {
        let mut local = access::find(self.dir)?;
        local.endpoints = cluster.network().addresses().into_values().collect();
        self.published = Some(local.publish(self.dir).context("write the endpoints")?);
        Ok(())
    }
}
