//! Shard commands when nodes fail after accepting the request.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Parser;
use ordeal_client::cli::{Exit, KvArgs, execute};
use ordeal_client::wire::{
    Cause, Configuration, GroupId, Move, MoveId, Owner, Reply, Request, RequestBody, ShardId,
};

use crate::fake::{Action, client, single_node};

#[derive(Parser)]
#[command(name = "ordeal")]
enum Ordeal {
    Kv(KvArgs),
}

/// Returns a configuration in which shard 7 is migrating to g2.
fn moving() -> Reply {
    moving_at(2)
}

fn moving_at(number: u64) -> Reply {
    let open = Move { id: MoveId(1), from: GroupId(1), to: GroupId(2), epoch: 1, unwanted: false };
    Reply::Configuration(Box::new(Configuration {
        number,
        cause: Cause::Created,
        groups: BTreeMap::new(),
        owners: vec![Owner { group: GroupId(1), epoch: 1 }; 8],
        moves: BTreeMap::from([(ShardId(7), open)]),
    }))
}

#[test]
fn a_committed_migration_is_never_reported_as_failed() {
    let is_first_query =
        |request: &Request| matches!(request.body, RequestBody::Configuration { number: Some(_) });
    let is_watch = |request: &Request| matches!(request.body, RequestBody::Watch { .. });
    for is_lost in [is_first_query, is_watch] {
        let node = single_node(move |request| match request.body {
            _ if is_lost(request) => Action::HangUp,
            RequestBody::Configuration { number: Some(_) } => Action::Reply(moving()),
            _ => Action::Normal,
        });
        let argv = ["ordeal", "kv", "shards", "move", "s7", "g2", "--json", "--timeout", "2s"];
        let argv = [&argv[..], &["--endpoints", node.address()]].concat();
        let Ordeal::Kv(args) = Ordeal::try_parse_from(argv).unwrap_or_else(|error| panic!("{error}"));
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let exit = execute(args, &mut std::io::empty(), &mut out, &mut err);
        let (out, err) = (String::from_utf8_lossy(&out), String::from_utf8_lossy(&err));
        assert_eq!(exit, Exit::Unknown, "{out}{err}");
        assert!(out.contains("\"outcome\":\"unknown\""), "{out}");
        assert!(
            err.contains("configuration 2 is committed")
                && err.contains("the migrations continue in the background"),
            "{err}"
        );
    }
}

/// A partitioned or removed node never sees a new configuration, so relying on it would wait until the
/// timeout.
#[test]
fn a_node_without_a_newer_configuration_is_not_trusted() {
    let node = single_node(|request| match request.body {
        RequestBody::Watch { .. } => Action::Reply(moving()),
        RequestBody::Configuration { number: None } => Action::Reply(moving_at(3)),
        _ => Action::Normal,
    });
    assert_eq!(client(&[node.address()], 400).watch(2).expect("the newest").number, 3);
}

/// A node holds a long poll for a second, however short the client's deadline is.
#[test]
fn a_configuration_watch_gets_one_extra_second() {
    let node = single_node(|_| Action::Slowly(moving(), Duration::from_millis(500)));
    let configuration = client(&[node.address()], 400).watch(1).expect("the reply is in time");
    assert_eq!(configuration.number, 2);
}
