//! `ordeal kv list` and `Client::list`.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use ordeal_client::wire::scan::PAGE_EXAMINED_MAX;
use ordeal_client::wire::shard_of;
use ordeal_client::{ClientError, ListOptions};

use super::shards::SixNodes;
use super::{client, fill, kv, listed, migrate, serve, single};
use crate::{execute, json, ordeal};

#[test]
fn a_key_appears_exactly_once_although_shards_move_and_other_keys_change() {
    let six = SixNodes::with_groups(2);
    let endpoints = &six.cluster.endpoints;
    let expected = fill(endpoints, "stays/", 600, 4);
    let mut to_delete = fill(endpoints, "goes/", 600, 4).into_keys();
    let (mut writer, mut page) = (client(endpoints), 0);
    let mut found = listed(&mut client(endpoints), "", 100, || {
        // There are about 150 keys per shard, so this is usually the shard of the cursor.
        migrate(&six.cluster, (page * 2 / 3).min(7));
        page += 1;
        for key in to_delete.by_ref().take(20) {
            writer.delete(&key).unwrap();
            writer.put(&[&key[..], b"+"].concat(), b"new").unwrap();
        }
    });
    assert!(page >= 8, "{page} pages");
    found.retain(|key, _| key.starts_with(b"stays/"));
    assert_eq!(found, expected);
    assert_eq!(listed(&mut writer, "stays/", 4_096, || {}), expected);
}

#[test]
fn a_rare_prefix_is_found_across_bounded_requests() {
    let dir = tempfile::tempdir().unwrap();
    let (_node, endpoint) = serve(single(dir.path(), "00c0ffee00c0ffee").args(["--shards", "2"]));
    let mut expected = fill(&endpoint, "{t}", 2 * PAGE_EXAMINED_MAX + 1, 1);
    assert_eq!(kv(&endpoint, &["list", "--timeout", "20s"]).exits(0).stdout.lines().count(), expected.len());
    expected.retain(|key, _| key.starts_with(b"{t}999"));
    assert_eq!(listed(&mut client(&endpoint), "{t}999", 1_000, || {}), expected);

    let mut options = ListOptions::default();
    options.prefix = b"{t}".to_vec();
    let other_shard = format!("s{}", 1 - shard_of(b"t", 2).0).parse().unwrap();
    assert!(matches!(client(&endpoint).list(&options, Some(&other_shard)), Err(ClientError::Config(_))));
}

#[test]
fn any_key_is_one_line_of_output() {
    let dir = tempfile::tempdir().unwrap();
    let (_node, endpoint) = serve(&mut single(dir.path(), "00c0ffee00c0ffee"));
    assert_eq!(kv(&endpoint, &["list", "--timeout", "20s"]).exits(0).stdout, "");
    client(&endpoint).put(b"\xffa\n\x1b\\", "é\t".as_bytes()).unwrap();
    client(&endpoint).put(b"", b"the empty key").unwrap();
    let list = |flag: &str| {
        let mut command = ordeal(["kv", "list", "--endpoints", &endpoint, flag, "--prefix"]);
        execute(command.arg(OsStr::from_bytes(b"\xff"))).exits(0).stdout
    };
    assert_eq!(list("--values"), "\\xffa\\n\\u{1b}\\\\\té\\t\n");
    let line = json(&list("--json"));
    assert_eq!((line["key_hex"].as_str(), line.get("value")), (Some("ff610a1b5c"), None));
    assert_eq!(listed(&mut client(&endpoint), "", 1, || {}).len(), 2);
}
