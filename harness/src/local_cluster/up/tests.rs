//! Tests of a local cluster's crash reports and active faults.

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
    let lab = crate::lab::open(LabKind::Proxy, &[1, 2].map(NodeId)).expect("a network");
    let manifest = ClusterManifest {
        cluster: ClusterId(7).to_string(),
        nodes: 2,
        groups: 1,
        replicas: None,
        shards: 1,
        node_args: Vec::new(),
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

#[test]
fn a_refused_request_keeps_the_active_faults() {
    let dir = tempfile::tempdir().expect("a directory");
    let (lab, cluster) = empty(dir.path());
    let packets = "packets all: delay=20ms".to_owned();
    let mut active_faults = ActiveFaults { packets: Some(packets.clone()), ..ActiveFaults::default() };
    let hold = Request::Packets("n1>n9".to_owned(), "hold".parse().expect("an impairment"));
    let reported = handle_request(&cluster, lab.as_ref(), &mut active_faults, hold);
    assert!(matches!(&reported, Response::Refused(reason) if reason.contains("is not in")), "{reported:?}");
    let Response::Status(lines) = handle_request(&cluster, lab.as_ref(), &mut active_faults, Request::Status)
    else {
        panic!("expected a status")
    };
    assert_eq!(lines.len(), 2);
    assert!(lines.iter().all(|line| line.in_force == [packets.clone()]), "{lines:?}");
}

/// Later status reports assume that no packets are impaired.
#[test]
fn a_refused_impairment_clears_the_previous_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let (lab, cluster) = empty(dir.path());
    let links = all_links(&[1, 2].map(NodeId));
    let impair = |text: &str| {
        let impairment = text.parse().expect("an impairment");
        cluster.act(&Action::impair(links.clone(), impairment, 1))
    };
    impair("delay=20ms").expect("the proxy can delay streams");
    impair("loss=10%").expect_err("the proxy cannot lose packets");
    lab.prove_treated(&links, &Impairment::default()).expect("the links are not impaired");
}

#[test]
fn responses_omit_the_pids_and_addresses_of_the_sandbox() {
    let lab = crate::lab::open(LabKind::Proxy, &[NodeId(1)]).expect("a network");
    let (node, address) = (NodeId(1), lab.members()[&NodeId(1)].clone());
    let check = |action: Action, proof: &str, expected: &str| {
        assert_eq!(rewrite_evidence(lab.as_ref(), &action, proof), expected);
    };
    let listens = format!("it listens on {address}");
    check(Action::Start { node }, "pid 103 listens on 10.77.0.1:7000", &listens);
    check(Action::Kill { node }, "pid 103 is gone (signal 9)", "it is gone (signal 9)");
    check(Action::Pause { node }, "pid 103: 9 of 9 threads are in state T", "9 of 9 threads are in state T");
    check(Action::Heal, "all 6 links answer", "all 6 links answer");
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
        http: HttpArgs::default(),
        net: NetChoice::Proxy,
        node_bin: None,
        node_arg: vec![],
        system: None,
        set: Vec::new(),
    };
    let error = format!("{:#}", up(args).expect_err("the directory cannot be created"));
    assert!(error.contains("create /dev/null/cluster") && error.contains("--dir"), "{error}");
}
