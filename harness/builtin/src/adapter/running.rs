//! The built-in store on nodes that were already running.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use ordeal_base::threads::concurrently;
use ordeal_client::wire::NodeId;
use ordeal_client::{Client, ListOptions};
use ordeal_system::running::{Attachable, Deployment};
use ordeal_system::{ClientSetup, System};

use super::{OrdealSystem, STATUS_TIMEOUT};

/// The store deletes one key at a time, and shares a sync among the deletes that are in flight.
const DELETERS: usize = 16;

impl Attachable for OrdealSystem {
    /// A fault that is aimed at one node must not hit the host of another.
    fn bind(&self, deployment: &Arc<dyn Deployment>, _key_prefix: &str, _dir: &Path) -> anyhow::Result<()> {
        let check = |(node, address): (&NodeId, &SocketAddr)| {
            let own = self.view(*address, STATUS_TIMEOUT).map_or(*node, |view| view.node);
            ensure!(
                own == *node,
                "the node at {address} is {own}, and not {node}\nhint: list the nodes in order, or give each its `id`"
            );
            Ok(())
        };
        concurrently(deployment.addresses(), check).map(drop)
    }

    fn answers(&self, _node: NodeId, address: SocketAddr, timeout: Duration) -> Option<bool> {
        Some(self.view(address, timeout).is_some())
    }

    fn remove_keys(&self, setup: ClientSetup, key_prefix: &str) -> anyhow::Result<bool> {
        let mut client = Client::new(self.config(&setup))?;
        let mut options = ListOptions::default();
        options.prefix = key_prefix.into();
        let mut keys = Vec::new();
        let mut cursor = None;
        loop {
            let page = client.list(&options, cursor.as_ref())?;
            keys.extend(page.entries.into_iter().map(|entry| entry.key));
            cursor = page.next;
            if cursor.is_none() {
                break;
            }
        }
        concurrently(keys.chunks(keys.len().div_ceil(DELETERS).max(1)), |keys| {
            let mut client = Client::new(self.config(&setup))?;
            for key in keys {
                client.delete(key)?;
            }
            anyhow::Ok(())
        })?;
        Ok(true)
    }
}
