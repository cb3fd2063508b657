//! The network of a local cluster on the kernel backend.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use ordeal_client::wire::NodeId;
use ordeal_lab::{Impairment, Impairments, Keep, Lab, LabKind, Link};
use ordeal_system::{ExternalSystem, System};

use super::{forward, ports};

/// Loopback addresses of the forwarded ports by node: the outer process writes them, the inner reads them.
pub(super) const FORWARDED: &str = "forwarded.json";

/// The kernel backend with port forwarding: nodes advertise the loopback ports and dial each other directly.
pub(super) struct Forwarded {
    inner: Arc<dyn Lab>,
    members: BTreeMap<NodeId, String>,
}

impl Forwarded {
    pub(super) fn new(
        inner: Arc<dyn Lab>,
        dir: &Path,
        external: Option<&ExternalSystem>,
    ) -> anyhow::Result<Forwarded> {
        let path = dir.join(FORWARDED);
        let list = std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
        let members =
            serde_json::from_str(&list).with_context(|| format!("{} is damaged", path.display()))?;
        let mut targets = inner.members();
        if let Some(system) = external {
            for target in targets.values_mut() {
                *target = system.client_address(target.parse()?).to_string();
            }
        }
        forward::accept(dir, targets)?;
        forward::accept(dir, ports::targets(dir, &inner.members()))?;
        Ok(Forwarded { inner, members })
    }
}

impl Lab for Forwarded {
    fn kind(&self) -> LabKind {
        self.inner.kind()
    }

    fn listen(&self, node: NodeId) -> String {
        self.inner.listen(node)
    }

    fn members(&self) -> BTreeMap<NodeId, String> {
        self.members.clone()
    }

    fn reached(&self) -> BTreeMap<NodeId, String> {
        self.inner.members()
    }

    fn dial(&self, node: NodeId) -> BTreeMap<NodeId, String> {
        self.inner.members().into_iter().filter(|(other, _)| *other != node).collect()
    }

    fn namespace(&self, node: NodeId) -> Option<PathBuf> {
        self.inner.namespace(node)
    }

    fn listening(&self, node: NodeId, address: SocketAddr) {
        self.inner.listening(node, address);
    }

    fn cut(&self, links: &BTreeSet<Link>) -> anyhow::Result<()> {
        self.inner.cut(links)
    }

    fn probe(&self, link: Link, timeout: Duration) -> anyhow::Result<bool> {
        self.inner.probe(link, timeout)
    }

    fn survey(&self, silent: &BTreeSet<Link>, timeout: Duration) -> anyhow::Result<BTreeSet<Link>> {
        self.inner.survey(silent, timeout)
    }

    fn impair_alike(&self, links: &BTreeSet<Link>, impairment: &Impairment, seed: u64) -> anyhow::Result<()> {
        self.inner.impair_alike(links, impairment, seed)
    }

    fn prove_impairment(&self, links: &BTreeSet<Link>, impairment: &Impairment) -> anyhow::Result<String> {
        self.inner.prove_impairment(links, impairment)
    }

    fn impair(&self, links: &Impairments) -> anyhow::Result<()> {
        self.inner.impair(links)
    }

    fn prove_hold(&self, links: &BTreeSet<Link>, held: bool) -> anyhow::Result<String> {
        self.inner.prove_hold(links, held)
    }

    fn reset(&self, links: &BTreeSet<Link>) -> anyhow::Result<usize> {
        self.inner.reset(links)
    }

    fn cut_clients(&self, nodes: &BTreeSet<NodeId>, keeps_requests: bool) -> anyhow::Result<()> {
        self.inner.cut_clients(nodes, keeps_requests)
    }

    fn keep(&self, keep: &Keep) -> anyhow::Result<()> {
        self.inner.keep(keep)
    }

    fn ended(&self, node: NodeId) {
        self.inner.ended(node);
    }
}
