//! A node whose syncs take longer than an election timeout, and than a client's attempt.

use test_support::{Need, require};

use super::{client, fill};
use crate::access::Detached;
use crate::access::http::curl;
use crate::{json, wait_until};

#[test]
fn a_node_serves_on_a_slow_disk_and_names_it() {
    if !require(&[Need::SimulatedDisks, Need::Program("curl")]) {
        return;
    }
    let cluster = Detached::up(&["--nodes", "1", "--simulated-disk"]);
    let endpoint = cluster.variable("ORDEAL_ENDPOINTS");
    cluster.run(&["cluster", "fault", "slow-disks all 600ms"]).exits(0);
    std::thread::scope(|scope| {
        scope.spawn(|| fill(&endpoint, "pipelined", 3, 10));
        client(&endpoint).put(b"k", b"v").unwrap();
    });

    let status = json(&cluster.kv(&["status", "--json", "--timeout", "20s"]).exits(0).stdout);
    assert_eq!((&status["groups"][1]["term"], &status["groups"][1]["keys"]), (&1.into(), &4.into()));
    cluster.run(&["cluster", "heal"]).exits(0);
    cluster.run(&["cluster", "fault", "sync-stall n1"]).exits(0);
    let stuck = super::kv(&endpoint, &["put", "k", "w", "--timeout", "2s"]);
    stuck.exits(5).reports_error("n1 has a slow disk");
    assert!(cluster.kv(&["status", "--timeout", "20s"]).stdout.contains("WARNING: slow disk"));
    wait_until("it is logged", || cluster.run(&["cluster", "logs"]).stdout.contains("slow disk"));
    let url = format!("{}/metrics", cluster.variable("ORDEAL_HTTP"));
    let seconds = |name: &str| -> Option<f64> {
        let prefix = format!("ordeal_{name}_seconds{{node=\"n1\"}} ");
        curl(&url, &[]).1.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok())
    };
    wait_until("it is a metric", || seconds("disk_write") >= Some(0.6));
    wait_until("so is the longest turn", || seconds("longest_turn") > Some(0.0));
    cluster.run(&["cluster", "heal"]).exits(0);
}
