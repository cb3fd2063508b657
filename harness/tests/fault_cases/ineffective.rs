//! Backends that accept a fault but do not apply it. Verification must detect this.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ordeal_client::wire::NodeId;
use ordeal_cluster::Action;
use ordeal_lab as lab;
use ordeal_lab::net::impairment::Impairment;
use ordeal_lab::{Lab, LabKind, Link, all_links};

use super::{cluster_in, link, nodes, set};

/// Wraps a real backend, but alters its cuts and ignores impairments.
struct FaultyBackend {
    real: Arc<dyn Lab>,
    cut: fn(&BTreeSet<Link>) -> BTreeSet<Link>,
    /// The last requested impairment.
    impairment: Mutex<Impairment>,
}

impl Lab for FaultyBackend {
    fn kind(&self) -> LabKind {
        self.real.kind()
    }
    fn listen(&self, node: NodeId) -> String {
        self.real.listen(node)
    }
    fn members(&self) -> BTreeMap<NodeId, String> {
        self.real.members()
    }
    fn dial(&self, node: NodeId) -> BTreeMap<NodeId, String> {
        self.real.dial(node)
    }
    fn namespace(&self, node: NodeId) -> Option<PathBuf> {
        self.real.namespace(node)
    }
    fn listening(&self, node: NodeId, address: SocketAddr) {
        self.real.listening(node, address);
    }
    fn cut(&self, links: &BTreeSet<Link>) -> anyhow::Result<()> {
        self.real.cut(&(self.cut)(links))
    }
    fn probe(&self, link: Link, timeout: Duration) -> anyhow::Result<bool> {
        self.real.probe(link, timeout)
    }
    fn prove_impairment(&self, links: &BTreeSet<Link>, impairment: &Impairment) -> anyhow::Result<String> {
        self.real.prove_impairment(links, impairment)
    }
    fn impair_alike(
        &self,
        _links: &BTreeSet<Link>,
        impairment: &Impairment,
        _seed: u64,
    ) -> anyhow::Result<()> {
        *self.impairment.lock().unwrap() = *impairment;
        Ok(())
    }
    fn survey(&self, silent: &BTreeSet<Link>, timeout: Duration) -> anyhow::Result<BTreeSet<Link>> {
        self.real.survey(silent, timeout)
    }
}

fn check(kind: LabKind, cut: fn(&BTreeSet<Link>) -> BTreeSet<Link>, reason: &str) {
    let dir = tempfile::tempdir().unwrap();
    let real = lab::open(kind, &nodes(3)).unwrap();
    let backend = FaultyBackend { real, cut, impairment: Mutex::default() };
    let cluster = cluster_in(Arc::new(backend), nodes(3), dir.path()).unwrap();
    let links = set(&[link(1, 2), link(2, 1)]);
    let error = cluster.act(&Action::Cut { links }).expect_err("a fault without effect is an error");
    assert_eq!(error.action, "cut n1→n2 n2→n1");
    assert_eq!(error.reason, reason);
}

/// The backend cuts no link.
pub fn cuts_nothing(kind: LabKind) {
    check(kind, |_| BTreeSet::new(), "cut, but probes still arrive: n1→n2 n2→n1");
}

/// The backend cuts every link.
pub fn cuts_all(kind: LabKind) {
    check(kind, |_| all_links(&nodes(3)), "not cut, but no probe arrives: n1→n3 n2→n3 n3→n1 n3→n2");
}

/// The backend ignores impairments. One that fails verification is also undone.
pub fn impairs_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let real = lab::open(LabKind::Kernel, &nodes(2)).unwrap();
    let backend = Arc::new(FaultyBackend { real, cut: Clone::clone, impairment: Mutex::default() });
    let cluster = cluster_in(Arc::clone(&backend) as Arc<dyn Lab>, nodes(2), dir.path()).unwrap();
    for text in ["delay=10ms", "loss=10%", "duplicate=10%", "reorder=10%", "corrupt=5%", "rate=1mbit", "hold"]
    {
        let links = set(&[link(1, 2)]);
        let action = Action::Impair { links, impairment: text.parse().unwrap(), seed: 7 };
        let error = cluster.act(&action).expect_err("a fault without effect is an error");
        assert!(error.reason.starts_with("n1→n2: "), "{text}: {error}");
        assert!(backend.impairment.lock().unwrap().is_none(), "{text} is undone");
    }
}
