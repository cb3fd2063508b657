//! A table with an entry for each node. Its rows change only when a local cluster is resized.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use anyhow::Context;
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;

/// Entries are handed out as shared pointers, so the table's lock is never held while another is taken.
pub(crate) struct PerNode<T>(Mutex<BTreeMap<NodeId, Arc<T>>>);

impl<T> PerNode<T> {
    pub(crate) fn new() -> PerNode<T> {
        PerNode(Mutex::default())
    }

    pub(crate) fn insert(&self, node: NodeId, entry: impl Into<Arc<T>>) {
        self.0.locked().insert(node, entry.into());
    }

    pub(crate) fn remove(&self, node: NodeId) -> Option<Arc<T>> {
        self.0.locked().remove(&node)
    }

    pub(crate) fn find(&self, node: NodeId) -> Option<Arc<T>> {
        self.0.locked().get(&node).cloned()
    }

    /// Returns the entry of a node that a user may have named.
    pub(crate) fn get(&self, node: NodeId) -> anyhow::Result<Arc<T>> {
        self.find(node).with_context(|| format!("{node} is not in this cluster"))
    }

    /// Returns the entry of a node that the caller has from this cluster.
    pub(crate) fn known(&self, node: NodeId) -> Arc<T> {
        self.find(node).expect("the node is in this cluster")
    }

    pub(crate) fn all(&self) -> BTreeMap<NodeId, Arc<T>> {
        self.0.locked().clone()
    }
}
