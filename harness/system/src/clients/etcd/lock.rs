//! A fenced lock on etcd. The lock is a key that is attached to a lease, and its token is the revision that
//! created the key. A transaction that compares this revision guards each write and release.

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value as Json, json};

use super::super::{Op, integer, reject, unsupported};
use super::{Gateway, equals, put, range, read, revision};

pub(super) fn invoke(gateway: &mut Gateway, op: &Op) -> anyhow::Result<Json> {
    let (key, argument) = (op.key_str(), integer(&op.value)?);
    match op.f.as_str() {
        "acquire" => acquire(gateway, key, argument.unsigned_abs()),
        "write" => {
            let write = put(&format!("{key}/resource"), &argument.to_string());
            if_held(gateway, key, argument, &json!({"request_put": write})).map(Json::Bool)
        }
        "release" => {
            if_held(gateway, key, argument, &json!({"request_delete_range": range(key)})).map(|_| Json::Null)
        }
        _ => unsupported(),
    }
}

fn acquire(gateway: &mut Gateway, key: &str, lease_ms: u64) -> anyhow::Result<Json> {
    // Without this, every attempt on a held lock would leave a lease behind.
    if read(gateway, key, false)?.is_some() {
        return Ok(Json::Null);
    }
    // etcd counts leases in seconds, and raises one that is shorter than an election.
    let lease = gateway.post("lease/grant", &json!({"TTL": lease_ms.div_ceil(1000)}))?;
    let mut create = put(key, "held");
    create["lease"] = lease.get("ID").context("the reply lacks a lease")?.clone();
    let request = json!({"compare": [equals(key, None)], "success": [{"request_put": create}]});
    let reply = gateway.post("kv/txn", &request)?;
    if reply["succeeded"] == true {
        Ok(revision(&reply["header"]["revision"])?.into())
    } else {
        Ok(Json::Null)
    }
}

/// Performs `request` if `token` holds the lock, and returns whether it does.
fn if_held(gateway: &mut Gateway, key: &str, token: i64, request: &Json) -> anyhow::Result<bool> {
    if token <= 0 {
        // An absent key compares equal to revision 0.
        return reject("a token is a positive revision");
    }
    let key = STANDARD.encode(key);
    let holds = json!({"key": key, "result": "EQUAL", "target": "CREATE", "create_revision": token});
    Ok(gateway.post("kv/txn", &json!({"compare": [holds], "success": [request]}))?["succeeded"] == true)
}
