//! A node that runs out of memory or disk refuses growth, serves reads and deletes, restarts and recovers.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use ordeal_client::wire::txn::{Txn, TxnOp};
use ordeal_client::wire::{Interest, Mark, ReadLevel, RefusalReason};
use ordeal_client::{ClientError, Watch, WatchPosition};
use rustix::process::{Pid, Resource, Rlimit, Signal, WaitOptions, kill_process, prlimit, waitpid};
use serde_json::{Value, json as literal};
use test_support::{Need, require};

use super::members::ports;
use super::{SetOnDrop, TIMEOUT, client, config, kv, serve, single, spawn_until};
use crate::{ChildGuard, ORDEAL, json, ordeal, wait_until};

const CLUSTER: &str = "00c0ffee00c0ffee";
const VALUE_BYTES: usize = 1_000_000;

fn alarms(endpoint: &str) -> Value {
    json(&kv(endpoint, &["status", "--json", "--timeout", "20s"]).exits(0).stdout)["usage"]["alarms"].clone()
}

/// Writes large values until the node raises an alarm, and returns their keys.
fn fill_until_alarm(endpoint: &str) -> Vec<Vec<u8>> {
    let (mut client, mut keys) = (client(endpoint), Vec::new());
    client.put(b"small", b"value").unwrap();
    client.set_deadline(Duration::from_secs(2));
    loop {
        let key = format!("k{}", keys.len()).into_bytes();
        assert!(keys.len() < 400, "nothing is refused");
        match client.put(&key, &vec![7; VALUE_BYTES]) {
            Ok(_) => keys.push(key),
            Err(error) if error.may_have_happened() || alarms(endpoint) == literal!([]) => {}
            Err(_) => return keys,
        }
    }
}

/// Checks a node under an alarm, then deletes `keys` and checks that it takes large values again.
fn serves_and_recovers(endpoint: &str, alarm: &str, keys: &[Vec<u8>]) {
    let mut client = client(endpoint);
    assert_eq!(client.get(&keys[0], ReadLevel::Linearizable).unwrap().value.unwrap().len(), VALUE_BYTES);
    wait_until("the alarm is raised", || alarms(endpoint) == literal!([alarm]));
    assert!(kv(endpoint, &["status", "--timeout", "20s"]).stdout.contains("ALARM"));
    let health = json(&kv(endpoint, &["health", "--json", "--timeout", "20s"]).exits(1).stdout);
    assert_eq!((&health["unavailable"], &health["alarms"][0]["alarm"]), (&literal!([]), &literal!(alarm)));
    kv(endpoint, &["put", "new", "value", "--timeout", "1s"]).exits(5);
    let delete = Txn { then: vec![TxnOp::Delete { key: keys[0].clone() }], ..Txn::default() };
    client.txn(&delete).unwrap();
    for key in &keys[1..] {
        assert!(client.delete(key).unwrap().replaced.is_some());
    }
    wait_until("the alarm clears", || alarms(endpoint) == literal!([]));
    for key in &keys[..4] {
        client.put(key, &vec![8; VALUE_BYTES]).unwrap();
    }
    assert_eq!(client.get(b"small", ReadLevel::Linearizable).unwrap().value.unwrap(), b"value");
}

#[test]
fn the_default_quota_keeps_a_node_within_its_memory_limit() {
    let dir = tempfile::tempdir().unwrap();
    let node = single(dir.path(), CLUSTER);
    let mut limited = Command::new("prlimit");
    limited.arg("--data=300000000").arg(node.get_program()).args(node.get_args());
    let (node, endpoint) = serve(&mut limited);
    let mut keys = fill_until_alarm(&endpoint);
    // Without trims, the watch history would retain up to 128 MiB of deleted values.
    let mut writer = client(&endpoint);
    for round in 0..30 {
        writer.delete(&keys.remove(0)).unwrap();
        keys.push(format!("n{round}").into_bytes());
        writer.put(&keys[keys.len() - 1], &vec![7; VALUE_BYTES]).unwrap();
    }
    wait_until("the history is trimmed", || {
        let from = WatchPosition::Mark(Mark::BEGINNING);
        let mut watch = Watch::open(config(&endpoint), Interest::Key(b"k0".to_vec()), Some(&from)).unwrap();
        matches!(
            watch.next(TIMEOUT),
            Err(ClientError::Refused { reason: RefusalReason::Compacted { .. }, .. })
        )
    });
    drop(node);
    let (_node, endpoint) = serve(&mut limited);
    serves_and_recovers(&endpoint, "quota", &keys);
}

fn address_space_bytes(node: &ChildGuard) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.0.id())).unwrap();
    let size = status.lines().find_map(|line| line.strip_prefix("VmSize:")).expect("the node runs");
    size.trim_end_matches("kB").trim().parse::<u64>().unwrap() << 10
}

fn set_limit(node: &ChildGuard, resource: Resource, bytes: Option<u64>) {
    prlimit(Some(Pid::from_child(&node.0)), resource, Rlimit { current: bytes, maximum: None }).unwrap();
}

/// Lets the address space of a node grow by only `slack_bytes`.
///
/// The node is stopped meanwhile. If it mapped a segment or a stack between the measurement and the new limit, it would
/// have no slack at all, and abort at the allocator's next mapping.
fn limit_address_space(node: &ChildGuard, slack_bytes: u64) {
    let pid = Pid::from_child(&node.0);
    kill_process(pid, Signal::STOP).unwrap();
    waitpid(Some(pid), WaitOptions::UNTRACED).unwrap();
    set_limit(node, Resource::As, Some(address_space_bytes(node) + slack_bytes));
    kill_process(pid, Signal::CONT).unwrap();
}

/// Waits until the node has the default quota for this much memory.
fn await_memory_limit(endpoint: &str, bytes: u64) {
    wait_until("the quota follows the limit", || {
        let status = json(&kv(endpoint, &["status", "--json", "--timeout", "20s"]).exits(0).stdout);
        status["usage"]["quota_bytes"] == (bytes - (192 << 20)) / 4
    });
}

#[test]
fn a_node_that_starts_under_a_low_limit_reserves_no_address_space() {
    let dir = tempfile::tempdir().unwrap();
    let mut limited = Command::new("prlimit");
    let (node, endpoint) =
        serve(limited.args(["--as=1900000000", ORDEAL]).args(single(dir.path(), CLUSTER).get_args()));
    client(&endpoint).put(b"key", b"value").unwrap();
    let bytes = address_space_bytes(&node);
    assert!(bytes < 150_000_000, "{bytes}");
}

/// Each reply takes a buffer and frees it. Reads leave nothing in the log, so whatever grows is the allocator's.
#[test]
fn allocations_under_a_low_limit_leak_no_address_space() {
    for at_start in ["--as=1900000000:unlimited", "--as=unlimited"] {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new("prlimit");
        // Without an arena, the allocator is as short of room as one whose arenas are full.
        command.env("MIMALLOC_ARENA_RESERVE", "0");
        let (node, endpoint) =
            serve(command.args([at_start, ORDEAL]).args(single(dir.path(), CLUSTER).get_args()));
        set_limit(&node, Resource::As, Some(1_900_000_000));
        await_memory_limit(&endpoint, 1_900_000_000);
        let mut client = client(&endpoint);
        client.put(b"key", &vec![7; VALUE_BYTES]).unwrap();
        let mut least_bytes_in = |reads: usize| {
            let sizes = (0..reads).map(|_| {
                client.get(b"key", ReadLevel::Linearizable).unwrap();
                address_space_bytes(&node)
            });
            sizes.min().unwrap()
        };
        let [_, before, _, after] = [100, 10, 1_000, 10].map(&mut least_bytes_in);
        assert!(after < before + (16 << 20), "{at_start}: from {before} to {after} bytes");
    }
}

/// The newest values lie at the end of the heap, so it cannot shrink.
#[test]
#[ignore = "long"]
fn deleting_small_values_makes_room_under_a_low_limit() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new("prlimit");
    command.args(["--as=300000000", ORDEAL]).args(single(dir.path(), CLUSTER).get_args());
    let (node, endpoint) = serve(command.args(["--quota-bytes", "1000000000"]));
    let mut client = client(&endpoint);
    let value = vec![7; 50_000];
    let mut keys = Vec::new();
    // The node holds writes back once a sixth of its memory is left.
    client.set_deadline(Duration::from_secs(1));
    loop {
        let key = format!("k{}", keys.len()).into_bytes();
        match client.put(&key, &value) {
            Ok(_) => keys.push(key),
            Err(_) if address_space_bytes(&node) > 245_000_000 => break,
            // The machine is busy.
            Err(_) => {}
        }
    }
    client.set_deadline(TIMEOUT);
    let (old, _newest) = keys.split_at(keys.len() * 9 / 10);
    for key in old {
        client.delete(key).unwrap();
    }
    for key in &old[..old.len() / 4] {
        client.put(key, &value).unwrap();
    }
}

#[test]
#[ignore = "long"]
fn a_node_follows_an_rlimit_that_changes_while_it_runs() {
    for (at_start, resource) in [
        ("--as=1900000000:unlimited", Resource::As),
        ("--as=unlimited", Resource::As),
        ("--data=unlimited", Resource::Data),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new("prlimit");
        let (node, endpoint) =
            serve(command.args([at_start, ORDEAL]).args(single(dir.path(), CLUSTER).get_args()));
        client(&endpoint).put(b"first", b"value").unwrap();
        set_limit(&node, resource, Some(300_000_000));
        await_memory_limit(&endpoint, 300_000_000);
        let keys = fill_until_alarm(&endpoint);
        serves_and_recovers(&endpoint, "quota", &keys);
        set_limit(&node, resource, Some(400_000_000));
        await_memory_limit(&endpoint, 400_000_000);
    }
}

#[test]
fn a_node_follows_the_limit_of_its_control_group() {
    if !require(&[Need::Command("unshare -rm mount --bind /tmp /sys/fs/cgroup")]) {
        return;
    }
    // Plain files stand in for the root group, in both versions of the hierarchy.
    let (dir, groups) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    std::fs::create_dir(groups.path().join("memory")).unwrap();
    let mut command = Command::new("unshare");
    command.args(["-rm", "sh", "-c", r#"mount --bind "$0" /sys/fs/cgroup && exec "$@""#]).arg(groups.path());
    let (_node, endpoint) = serve(command.arg(ORDEAL).args(single(dir.path(), CLUSTER).get_args()));
    for bytes in [400_000_000, 300_000_000, 500_000_000] {
        for file in ["memory.max", "memory/memory.limit_in_bytes"] {
            std::fs::write(groups.path().join(file), format!("{bytes}\n")).unwrap();
        }
        await_memory_limit(&endpoint, bytes);
    }
}

#[test]
fn a_log_that_cannot_be_mapped_is_no_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = ordeal(["node", "start", "--id=n1", "--cluster", CLUSTER, "--listen=127.0.0.1:0"]);
    // With this, the allocator has room when the address space has none.
    command.env("MIMALLOC_ARENA_RESERVE", "1GiB");
    let (node, endpoint) = serve(command.args(["--member=n1=127.0.0.1:0", "--dir"]).arg(dir.path()));
    let mut writer = client(&endpoint);
    writer.put(b"first", b"value").unwrap();
    // The slack is for the allocator's bookkeeping, and too small for a segment.
    limit_address_space(&node, 512 << 10);
    for round in 0..24 {
        writer.put(b"large", &vec![round; VALUE_BYTES]).unwrap();
        writer.append(b"small", b"x").unwrap();
    }
    assert_eq!(alarms(&endpoint), literal!([]));
    drop(node);
    let (_node, endpoint) = serve(&mut command);
    assert_eq!(client(&endpoint).get(b"small", ReadLevel::Linearizable).unwrap().value.unwrap().len(), 24);
}

#[test]
fn at_the_quota_only_growth_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (_node, endpoint) = serve(single(dir.path(), CLUSTER).args(["--quota-bytes", "1000"]));
    let mut client = client(&endpoint);
    client.put(b"{t}big", &[1; 2_000]).unwrap();
    let put = |key: &str, bytes| TxnOp::Put { key: key.into(), value: vec![2; bytes] };
    let txn = |then| Txn { then, ..Txn::default() };
    let refusals: [Result<(), ClientError>; 5] = [
        client.put(b"new", b"").map(drop),
        client.put(b"{t}big", &[1; 2_001]).map(drop),
        client.append(b"{t}big", b"x").map(drop),
        client.cas(b"new", None, b"x").map(drop),
        client.txn(&txn(vec![put("{t}new", 1)])).map(drop),
    ];
    for refusal in refusals {
        assert!(refusal.as_ref().is_err_and(ClientError::is_over_quota), "{refusal:?}");
    }
    kv(&endpoint, &["put", "new", "x"]).exits(5).reports_error("quota exceeded");
    client.put(b"{t}big", &[3; 2_000]).unwrap();
    client.txn(&txn(vec![TxnOp::Delete { key: b"{t}big".into() }, put("{t}new", 10)])).unwrap();
    client.put(b"new", b"x").unwrap();
}

/// Mounts a 96 MiB tmpfs in a new namespace, and returns its holder and a path to it.
fn small_disk(at: &Path) -> Option<(ChildGuard, PathBuf)> {
    let script = r#"mount -t tmpfs -o size=96m ordeal "$0" && echo mounted && exec cat"#;
    let mut command = Command::new("unshare");
    command.args(["-Urm", "sh", "-c", script]).arg(at).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut holder = ChildGuard(command.spawn().ok()?);
    BufReader::new(holder.0.stdout.take()?).lines().next()?.ok()?;
    let path = PathBuf::from(format!("/proc/{}/root{}", holder.0.id(), at.display()));
    path.is_dir().then_some((holder, path))
}

#[test]
fn deleting_keys_frees_a_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    let Some((_holder, disk)) = small_disk(dir.path()) else {
        return test_support::skip("mounting a small file system needs user namespaces");
    };
    let mut command = single(&disk.join("data"), CLUSTER);
    let (node, endpoint) = serve(&mut command);
    let keys = fill_until_alarm(&endpoint);
    assert!(keys.len() >= 20, "only {} MB fit", keys.len());
    drop(node);
    take_free_space(&disk);
    let (_node, endpoint) = serve(&mut command);
    serves_and_recovers(&endpoint, "disk_full", &keys);
}

/// Plays another program, which takes every byte that is free.
fn take_free_space(disk: &Path) {
    let mut filler = std::fs::File::options().create(true).append(true).open(disk.join("filler")).unwrap();
    while filler.write_all(&[1; 4096]).is_ok() {}
}

fn reserve_bytes(disk: &Path) -> u64 {
    disk.join("data/reserve").metadata().map_or(0, |file| file.len())
}

/// Starts a node on a small disk, and returns it with the keys of six large values.
fn serve_large_values(disk: &Path) -> (ChildGuard, String, Vec<Vec<u8>>) {
    let (node, endpoint) = serve(&mut single(&disk.join("data"), CLUSTER));
    let mut client = client(&endpoint);
    let keys: Vec<_> = (0..6).map(|number| format!("k{number}").into_bytes()).collect();
    for key in &keys {
        client.put(key, &vec![7; VALUE_BYTES]).unwrap();
    }
    client.put(b"small", b"value").unwrap();
    (node, endpoint, keys)
}

#[test]
fn restarts_on_a_full_disk_leave_space_for_deletes() {
    let dir = tempfile::tempdir().unwrap();
    let Some((_holder, disk)) = small_disk(dir.path()) else {
        return test_support::skip("mounting a small file system needs user namespaces");
    };
    let (mut node, mut endpoint, keys) = serve_large_values(&disk);
    for restart in 0..12 {
        drop(node);
        take_free_space(&disk);
        (node, endpoint) = serve(&mut single(&disk.join("data"), CLUSTER));
        // The other runs are killed before or during their elections.
        if restart % 3 == 2 {
            assert!(client(&endpoint).get(b"small", ReadLevel::Linearizable).unwrap().value.is_some());
        }
    }
    let mut client = client(&endpoint);
    for key in &keys {
        assert!(client.delete(key).unwrap().replaced.is_some());
    }
}

#[test]
fn a_node_starts_on_a_full_disk_without_its_reserve_and_renews_it() {
    let dir = tempfile::tempdir().unwrap();
    let Some((_holder, disk)) = small_disk(dir.path()) else {
        return test_support::skip("mounting a small file system needs user namespaces");
    };
    let (mut node, mut endpoint, keys) = serve_large_values(&disk);
    let whole_reserve_bytes = reserve_bytes(&disk);
    for _ in 0..3 {
        drop(node);
        // The node would delete its temporary files, and so gain space.
        for file in
            ["data", "data/wal", "data/snapshots"].iter().flat_map(|dir| disk.join(dir).read_dir().unwrap())
        {
            let path = file.unwrap().path();
            if path.ends_with("reserve") || path.extension().is_some_and(|extension| extension == "tmp") {
                std::fs::remove_file(path).unwrap();
            }
        }
        take_free_space(&disk);
        (node, endpoint) = serve(&mut single(&disk.join("data"), CLUSTER));
        let read = client(&endpoint).get(&keys[5], ReadLevel::Linearizable).unwrap();
        assert_eq!(read.value.unwrap().len(), VALUE_BYTES);
    }
    // Enough for the reserve and the log, but too little to end the alarm.
    let filler = std::fs::File::options().write(true).open(disk.join("filler")).unwrap();
    wait_until("the alarm is raised", || alarms(&endpoint) == literal!(["disk_full"]));
    filler.set_len(filler.metadata().unwrap().len() - whole_reserve_bytes - (4 << 20)).unwrap();
    wait_until("the reserve is renewed", || reserve_bytes(&disk) == whole_reserve_bytes);
    assert!(client(&endpoint).delete(&keys[0]).unwrap().replaced.is_some());
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_rebalance_under_load_stays_within_a_limited_address_space() {
        let (dir, ports) = (tempfile::tempdir().unwrap(), ports::<3>());
        let endpoints = ports.map(|port| format!("127.0.0.1:{port}"));
        let mut nodes = [1, 2, 3].map(|id| {
            let mut node = Command::new("prlimit");
            node.args([
                "--as=300000000",
                ORDEAL,
                "node",
                "start",
                "--cluster",
                CLUSTER,
                "--groups=2",
                "--shards=16",
            ]);
            node.args((1..=3).map(|member| format!("--member=n{member}={}", endpoints[member - 1])));
            node.args([&format!("--id=n{id}"), "--listen", &endpoints[id - 1], "--dir"]);
            spawn_until(node.arg(dir.path().join(id.to_string())), "ready ").0
        });
        let idle_bytes = nodes.each_ref().map(address_space_bytes);
        assert!(idle_bytes.iter().all(|&bytes| bytes < 150_000_000), "the allocators reserve {idle_bytes:?}");
        let (endpoints, stop, writes) = (endpoints.join(","), AtomicBool::new(false), AtomicUsize::new(0));
        std::thread::scope(|scope| {
            let _stop = SetOnDrop(&stop);
            for _ in 0..4 {
                scope.spawn(|| {
                    let mut client = client(&endpoints);
                    while !stop.load(Ordering::Relaxed) && writes.load(Ordering::Relaxed) < 150 {
                        let key = format!("k{}", writes.fetch_add(1, Ordering::Relaxed) % 20);
                        // A write may be refused.
                        drop(client.put(key.as_bytes(), &vec![7; VALUE_BYTES]));
                    }
                });
            }
            wait_until("the histories have grown", || writes.load(Ordering::Relaxed) > 60);
            kv(&endpoints, &["groups", "leave", "g1", "--timeout=2m"]).exits(0);
        });
        assert!(nodes.iter_mut().all(|node| node.0.try_wait().unwrap().is_none()), "a node has aborted");
    }
}
