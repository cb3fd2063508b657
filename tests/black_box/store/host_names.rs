//! Peers whose host names come and go, as those of containers do.

use std::process::Command;

use test_support::{Need, require};

use crate::{ORDEAL, execute};

/// The scripts run in namespaces of their own, with a private `/etc/hosts` and only a loopback network.
const PRELUDE: &str = r#"
ip link set lo up
: >hosts
mount --bind hosts /etc/hosts
trap 'cat log? >&2' EXIT
net=1
members='--member n1=store-1:7101 --member n2=store-2:7101 --member n3=store-3:7101'
name() { echo "127.0.$net.$1 store-$1" >>hosts; }
await() { timeout 60 sh -c "until grep -qs '$2' log$1; do sleep 0.02; done"; }
start() {
    rm -f log$1
    "$0" node start --id n$1 --cluster 00c0ffee00c0ffee --dir d$1 --listen 127.0.$net.$1:7101 --sync never \
        $members $flags >log$1 2>&1 &
}
kv() { "$0" kv "$@" --endpoints 127.0.$net.${via:-1}:7101 --timeout 60s; }
"#;

/// Returns the script's output, unless the machine cannot run it.
fn run(script: &str) -> Option<String> {
    if !require(&[Need::KernelNetwork, Need::PidNamespace]) {
        return None;
    }
    test_support::cluster_slots(1);
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new("unshare");
    command.args([
        "-rmnpf",
        "--mount-proc",
        "--kill-child",
        "sh",
        "-ec",
        &[PRELUDE, script].concat(),
        ORDEAL,
    ]);
    command.env_clear().env("PATH", format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap()));
    command.env("BACKUP", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases/format-1.backup"));
    Some(execute(command.current_dir(&dir)).exits(0).stdout)
}

#[test]
fn a_node_starts_without_the_name_of_a_peer_and_finds_it_later() {
    let script = r#"
        name 1; name 2; name 3; start 1; one=$!; start 2
        kv put greeting hello
        kill -9 $one $!; wait

        # Both come back at new addresses, and neither finds a name but its own. That of n3 never returns.
        net=2
        : >hosts; name 1; start 1; await 1 ^ready
        : >hosts; name 2; start 2
        kv get greeting
    "#;
    let Some(output) = run(script) else { return };
    assert!(output.ends_with("\nhello\n"), "{output}");
}

#[test]
fn two_founders_serve_before_the_third_has_a_name_and_it_joins_later() {
    let script = r#"
        # n3 will be sent snapshots whose members lack its address.
        flags='--snapshot-entries 1 --trailing-entries 0'
        name 1; start 1; one=$!; await 1 ^ready
        name 2; start 2
        for word in one two three; do kv put $word $word >&2; done
        kill -9 $one; wait $one || true
        start 1; one=$!
        kv put greeting hello >&2

        start 3; await 3 'own host name'; name 3
        until via=3 kv transfer --to n3 >&2; do test $((tries += 1)) -lt 60; done
        kill -9 $one
        via=2 kv put farewell bye >&2
        via=3 kv get greeting
        via=2 kv member list
        via=3 kv member list
        via=3 kv status || true
    "#;
    let Some(output) = run(script) else { return };
    assert!(output.starts_with("hello\n"), "{output}");
    assert!(output.contains("127.0.1.3:7101") && !output.contains("0.0.0.0"), "{output}");
}

#[test]
fn founders_are_restored_before_they_have_names() {
    let script = r#"
        for n in 1 2; do
            "$0" node restore "$BACKUP" --id n$n --cluster 00c0ffee00c0ffee --dir d$n --shards 64 $members
            name $n; start $n
        done
        kv get k007
    "#;
    let Some(output) = run(script) else { return };
    assert!(output.ends_with("\nv007\n"), "{output}");
}
