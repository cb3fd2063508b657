//! Peers whose host names come and go, as those of containers do.

use std::process::Command;

use test_support::{Need, require};

use crate::{ORDEAL, execute};

/// It runs in namespaces of its own, with a private `/etc/hosts` and only a loopback network.
const SCRIPT: &str = r#"
ip link set lo up
: >hosts
mount --bind hosts /etc/hosts
trap 'cat log? >&2' EXIT
name() { echo "127.0.$net.$1 store-$1" >>hosts; }
await() { timeout 60 sh -c "until grep -qs '$2' log$1; do sleep 0.02; done"; }
start() {
    rm -f log$1
    "$0" node start --id n$1 --cluster 00c0ffee00c0ffee --dir d$1 --listen 127.0.$net.$1:7101 --sync never \
        --member n1=store-1:7101 --member n2=store-2:7101 --member n3=store-3:7101 >log$1 2>&1 &
}
kv() { "$0" kv "$@" --endpoints 127.0.$net.1:7101 --timeout 60s; }

# A founding member waits for the names of the others.
net=1
name 1; start 1; one=$!
await 1 'waiting for its host name'
name 2; name 3; start 2
kv put greeting hello
kill -9 $one $!; wait

# Both come back at new addresses, and neither finds a name but its own. That of n3 never returns.
net=2
: >hosts; name 1; start 1; await 1 ^ready
: >hosts; name 2; start 2
kv get greeting
"#;

#[test]
fn a_node_starts_without_the_name_of_a_peer_and_finds_it_later() {
    if !require(&[Need::KernelNetwork, Need::PidNamespace]) {
        return;
    }
    test_support::cluster_slots(1);
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new("unshare");
    command.args(["-rmnpf", "--mount-proc", "--kill-child", "sh", "-ec", SCRIPT, ORDEAL]).current_dir(&dir);
    command.env_clear().env("PATH", format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap()));
    assert!(execute(&mut command).exits(0).stdout.ends_with("\nhello\n"));
}
