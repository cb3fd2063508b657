//! A cluster gains room from new nodes, replaces one of them, and shrinks again.

use std::sync::atomic::{AtomicBool, Ordering};

use ordeal_client::wire::ReadLevel;

use super::members::{Cluster, ports, start};
use super::{Contents, SetOnDrop, client, listed};
use crate::wait_until;

/// Adds keys until the first one is refused.
pub(super) fn fill_to_quota(endpoints: &str, contents: &mut Contents) {
    let mut client = client(endpoints);
    loop {
        let key = format!("k{}", contents.len()).into_bytes();
        let value = format!("{:1000}", contents.len()).into_bytes();
        if let Err(error) = client.put(&key, &value) {
            assert!(error.is_over_quota(), "{error}");
            return;
        }
        contents.insert(key, value);
    }
}

/// Overwrites keys of many shards, and checks before each write that the last one is still there.
fn count_until(endpoints: &str, is_done: &AtomicBool) {
    let mut client = client(endpoints);
    for round in (0_u64..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
        for key in 0..8 {
            let found = client.get(&[key], ReadLevel::Linearizable).unwrap().value;
            assert_eq!(found.unwrap(), round.to_le_bytes());
            client.put(&[key], &(round + 1).to_le_bytes()).unwrap();
        }
    }
}

#[test]
fn six_nodes_hold_nearly_twice_as_much_as_three() {
    let dir = tempfile::tempdir().unwrap();
    let ports: [u16; 6] = ports();
    // n7 takes over the address of n4.
    let port = |id: usize| ports[if id == 7 { 3 } else { id - 1 }];
    let member = |id: usize| format!("n{id}=127.0.0.1:{}", port(id));
    let launch = |cluster: &mut Cluster, id: usize| {
        let members = match id {
            1..=3 => format!("--member {} --member {} --member {}", member(1), member(2), member(3)),
            _ => format!("--join --member {}", member(id)),
        };
        let flags = format!("--groups 1 --shards 8 --quota-bytes 200KB {members}");
        let flags = Vec::from_iter(flags.split(' ').map(str::to_owned));
        cluster.nodes.insert(id, start(cluster.dir.path(), id, port(id), &flags));
    };
    let kv = |cluster: &Cluster, line: &str| {
        cluster.kv(&Vec::from_iter(line.split(' ').chain(["--timeout", "60s"])))
    };
    let endpoints = [1, 2, 3].map(|id| format!("127.0.0.1:{}", port(id))).join(",");
    let mut cluster = Cluster { nodes: Default::default(), endpoints: endpoints.clone(), dir };
    for id in 1..=6 {
        launch(&mut cluster, id);
    }
    for key in 0..8 {
        client(&endpoints).put(&[key], &0_u64.to_le_bytes()).unwrap();
    }
    let mut contents = Contents::new();
    fill_to_quota(&endpoints, &mut contents);
    let keys_on_three = contents.len();

    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _done = SetOnDrop(&is_done);
        scope.spawn(|| count_until(&endpoints, &is_done));
        kv(&cluster, &format!("member add {} --group g9", member(4))).exits(5).reports_error("no group g9");
        for id in [4, 5] {
            kv(&cluster, &format!("member add {} --group g0", member(id))).exits(0);
        }
        kv(&cluster, "groups join g2=n4,n5").exits(0);
        let added = kv(&cluster, &format!("member add {} --group g2", member(6))).exits(0);
        assert_eq!(added.stdout, "g0: n6 is a learner\ng2: n6 is a voter\n");

        cluster.nodes.remove(&4);
        launch(&mut cluster, 7);
        kv(&cluster, &format!("member replace n7 {}", member(7))).exits(2).reports_error("itself");
        kv(&cluster, &format!("member replace n9 {}", member(7))).exits(5).reports_error("n9");
        for _repeated in 0..2 {
            kv(&cluster, &format!("member replace n4 {}", member(7))).exits(0);
        }
    });
    let voters = [r#"["n1","n2","n3","n5","n7"]"#, r#"["n1","n2","n3"]"#, r#"["n5","n6","n7"]"#];
    wait_until("n7 is only in the groups of n4", || cluster.listed("voters") == voters);
    fill_to_quota(&endpoints, &mut contents);
    assert!(10 * contents.len() >= 18 * keys_on_three, "{keys_on_three} keys, and then {}", contents.len());

    let mut client = client(&endpoints);
    while contents.len() > keys_on_three {
        client.delete(&contents.pop_last().unwrap().0).unwrap();
    }
    kv(&cluster, "groups leave g2").exits(0);
    for id in [5, 6, 7] {
        kv(&cluster, &format!("member remove n{id}")).exits(0);
        cluster.nodes.remove(&id);
    }
    assert!(listed(&mut client, "k", 1_000, || {}) == contents, "the keys differ");
}
