//! Watches on etcd. Each watch is a new stream on a connection of its own, so every one is a resumption.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value as Json, json};

use super::super::{Op, Socket, element, unsupported};
use super::{decode, post, put, range, revision};

/// How long a watch waits for events. etcd serves watchers that start in the past every 100 ms.
const WAIT: Duration = Duration::from_millis(150);

/// Performs a `put` or a `delete`, and returns its revision.
pub(super) fn change(socket: &mut Socket, op: &Op) -> anyhow::Result<Json> {
    let reply = match op.f.as_str() {
        "put" => post(socket, "kv/put", &put(op.key_str(), &op.value.to_string()))?,
        "delete" => match post(socket, "kv/deleterange", &range(op.key_str()))? {
            reply if reply["deleted"].is_null() => return Ok(Json::Null),
            reply => reply,
        },
        _ => return unsupported(),
    };
    revision(&reply["header"]["revision"])
}

/// Returns the first batch of changes to `key` after the revision `after`.
pub(super) fn events(address: SocketAddr, key: &str, after: i64, deadline: Instant) -> anyhow::Result<Json> {
    let mut socket = Socket::connect(address, deadline).context("connect")?;
    let request = json!({"create_request": {"key": STANDARD.encode(key), "start_revision": after + 1}});
    socket.http_stream("/v3/watch", &request.to_string())?;
    let is_timeout = |error: &anyhow::Error| {
        error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::TimedOut)
    };
    let (mut unparsed, mut is_created) = (Vec::new(), false);
    loop {
        let result = match next_result(&mut socket, &mut unparsed) {
            Err(error) if is_created && is_timeout(&error) => return Ok(json!([])),
            result => result?,
        };
        ensure!(result["compact_revision"].is_null(), "the revision has been compacted");
        ensure!(result["canceled"] != true, "the server canceled the watch");
        if let Some(events) = result["events"].as_array() {
            return events.iter().map(event).collect();
        }
        is_created = true;
        socket.set_deadline(socket.deadline().min(Instant::now() + WAIT));
    }
}

/// Reads the next line of the stream, which need not end where a chunk does.
fn next_result(socket: &mut Socket, unparsed: &mut Vec<u8>) -> anyhow::Result<Json> {
    loop {
        if let Some(end) = unparsed.iter().position(|&byte| byte == b'\n') {
            let mut message: Json = serde_json::from_slice(unparsed.drain(..=end).as_slice())?;
            ensure!(message["result"].is_object(), "the watch failed: {}", message["error"]["message"]);
            return Ok(message["result"].take());
        }
        ensure!(socket.chunk(unparsed)?, "the server ended the watch");
    }
}

fn event(event: &Json) -> anyhow::Result<Json> {
    let value = if event["type"] == "DELETE" { Json::Null } else { element(&decode(&event["kv"]["value"])?) };
    Ok(json!([revision(&event["kv"]["mod_revision"])?, value]))
}
