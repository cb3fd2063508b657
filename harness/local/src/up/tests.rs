//! Tests of a local cluster's crash reports, network and directory.

use ordeal_client::wire::ClusterId;
use ordeal_cluster::Action;
use ordeal_lab::{Impairment, all_links};

use super::*;

#[test]
fn every_crash_is_reported_once() {
    let crash = |node: u32, reason: &str| (NodeId(node), reason.to_owned());
    let mut reported = BTreeMap::new();
    let first = vec![crash(1, "exit code 101")];
    assert_eq!(unreported(first.clone(), &mut reported), first);
    assert_eq!(unreported(first, &mut reported), []);
    let all = vec![crash(1, "exit code 101"), crash(1, "exit code 101"), crash(2, "signal 6")];
    assert_eq!(unreported(all.clone(), &mut reported), all[1..]);
    assert_eq!(unreported(all, &mut reported), []);
}

/// Returns a network for two nodes, and a cluster that has started neither.
fn empty(dir: &Path) -> (Arc<dyn Lab>, Cluster) {
    let lab = ordeal_lab::open(LabKind::Proxy, &[1, 2].map(NodeId)).expect("a network");
    let manifest = ClusterManifest {
        cluster: ClusterId(7).to_string(),
        nodes: 2,
        added: Vec::new(),
        removed: Vec::new(),
        groups: 1,
        replicas: None,
        shards: 1,
        node_args: Vec::new(),
        simulated_disk: false,
        source: None,
    };
    let system = OrdealSystem::new(options(None, &manifest).expect("options"));
    let config = ClusterConfig {
        nodes: vec![],
        spares: vec![],
        dir: dir.to_owned(),
        ready_timeout: READY_TIMEOUT,
        disks: Disks::Plain,
        clocks: false,
    };
    let cluster = Cluster::start(config, Arc::clone(&lab), Arc::new(system), Arc::new(|| 0_u64));
    (lab, cluster.expect("no node has to start"))
}

/// Later status reports assume that no packets are impaired.
#[test]
fn a_refused_impairment_clears_the_previous_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let (lab, cluster) = empty(dir.path());
    let links = all_links(&[1, 2].map(NodeId));
    let impair = |text: &str| {
        let impairment = text.parse().expect("an impairment");
        cluster.act(&Action::Impair { links: links.clone(), impairment, seed: 1 })
    };
    impair("delay=20ms").expect("the proxy can delay streams");
    impair("loss=10%").expect_err("the proxy cannot lose packets");
    lab.prove_impairment(&links, &Impairment::default()).expect("the links are not impaired");
}

#[test]
fn an_unwritable_directory_gives_a_hint() {
    let args = UpArgs {
        nodes: None,
        groups: None,
        replicas: None,
        shards: None,
        dir: "/dev/null/cluster".into(),
        detach: false,
        tls: false,
        simulated_disk: false,
        http: HttpArgs::default(),
        share: false,
        net: NetChoice::Proxy,
        node_bin: None,
        node_arg: vec![],
        system: None,
        set: Vec::new(),
    };
    let error = format!("{:#}", up(args).expect_err("the directory cannot be created"));
    assert!(error.contains("create /dev/null/cluster") && error.contains("--dir"), "{error}");
}
