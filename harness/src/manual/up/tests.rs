//! Tests of a manual cluster's crash reports and active faults.

use super::*;

#[test]
fn every_crash_of_a_node_is_told_once() {
    let crash = |node: u32, how: &str| (NodeId(node), how.to_owned());
    let mut told = BTreeMap::new();
    let first = vec![crash(1, "exit code 101")];
    assert_eq!(unreported(first.clone(), &mut told), first);
    assert_eq!(unreported(first, &mut told), []);
    let all = vec![crash(1, "exit code 101"), crash(1, "exit code 101"), crash(2, "signal 6")];
    assert_eq!(unreported(all.clone(), &mut told), all[1..]);
    assert_eq!(unreported(all, &mut told), []);
}

/// A lab with places for two nodes, and a cluster that has started none.
fn empty(dir: &Path) -> (Arc<dyn Lab>, Cluster) {
    let lab = crate::lab::open(LabKind::Proxy, &[1, 2].map(NodeId)).expect("a lab");
    let manifest =
        ClusterManifest { cluster: ClusterId(7).to_string(), nodes: 2, groups: 1, replicas: None, shards: 1 };
    let system = OrdealSystem::new(options(None, Vec::new(), &manifest).expect("options"));
    let config = ClusterConfig {
        nodes: vec![],
        spares: vec![],
        dir: dir.to_owned(),
        ready_timeout: READY_TIMEOUT,
        disks: Disks::Plain,
        clocks: false,
    };
    let cluster = Cluster::start(config, Arc::clone(&lab), Arc::new(system), Arc::new(|| 0_u64));
    (lab, cluster.expect("nobody has to start"))
}

#[test]
fn what_is_refused_ends_nothing_that_is_in_force() {
    let dir = tempfile::tempdir().expect("a directory");
    let (lab, cluster) = empty(dir.path());
    let packets = "packets all: delay=20ms".to_owned();
    let mut in_force = ActiveFaults { packets: Some(packets.clone()), ..ActiveFaults::default() };
    let hold = Request::Packets("n1>n9".to_owned(), "hold".parse().expect("a treatment"));
    let (told, _) = answer(&cluster, lab.as_ref(), &mut in_force, hold);
    assert!(matches!(&told, Response::Refused(why) if why.contains("is not in")), "{told:?}");
    let (Response::Status(lines), _) = answer(&cluster, lab.as_ref(), &mut in_force, Request::Status) else {
        panic!("a status was asked for")
    };
    assert_eq!(lines.len(), 2);
    assert!(lines.iter().all(|line| line.in_force == [packets.clone()]), "{lines:?}");
}

/// What comes after it is told as if no packets were treated.
#[test]
fn a_treatment_that_the_lab_refuses_ends_the_one_before() {
    let dir = tempfile::tempdir().expect("a directory");
    let (lab, cluster) = empty(dir.path());
    let links = all_links(&[1, 2].map(NodeId));
    let treat = |words: &str| {
        let treatment = words.parse().expect("a treatment");
        cluster.act(&Action::Treat { links: links.clone(), treatment, seed: 1 })
    };
    treat("delay=20ms").expect("streams can be late");
    treat("loss=10%").expect_err("streams lose nothing");
    lab.prove_treated(&links, &Treatment::default()).expect("they are left alone");
}

#[test]
fn whoever_asks_is_told_no_numbers_of_the_lab() {
    let lab = crate::lab::open(LabKind::Proxy, &[NodeId(1)]).expect("a lab");
    let (node, address) = (NodeId(1), lab.members()[&NodeId(1)].clone());
    let check = |action: Action, proof: &str, expected: &str| {
        assert_eq!(outside(lab.as_ref(), &action, proof), expected);
    };
    let listens = format!("it listens on {address}");
    check(Action::Start { node }, "pid 103 listens on 10.77.0.1:7000", &listens);
    check(Action::Kill { node }, "pid 103 is gone (signal 9)", "it is gone (signal 9)");
    check(Action::Pause { node }, "pid 103: 9 of 9 threads are in state T", "9 of 9 threads are in state T");
    check(Action::Heal, "all 6 links answer", "all 6 links answer");
}

#[test]
fn who_may_not_write_there_is_told_how_to_name_another_directory() {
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
    let error = format!("{:#}", up(args).expect_err("no directory can be there"));
    assert!(error.contains("create /dev/null/cluster") && error.contains("--dir"), "{error}");
}
