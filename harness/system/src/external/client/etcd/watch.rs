//! Watches on etcd. A stream has a connection of its own, and stays open for as long as each `watch` continues where
//! the last one ended. Its events are passed on as they come, so that the checker sees any that repeat.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value as Json, json};

use super::super::{Connection, Op, Socket, element, unsupported};
use super::{decode, post, put, range, read, revision};
use crate::op::watch::next_position;

/// How long a watch waits for events. etcd serves watchers that start in the past every 100 ms.
const WAIT: Duration = Duration::from_millis(150);
/// A watch returns once it has this many events.
const EVENTS_MAX: usize = 1_000;

/// The watch of one client at one node.
#[derive(Default)]
pub(super) struct Watcher {
    /// Whether each new stream asks for a progress notice, besides those that etcd sends periodically.
    pub(super) requests_progress: bool,
    stream: Option<Stream>,
}

struct Stream {
    socket: Socket,
    /// The start of the next message, which need not end where a chunk does.
    unparsed: Vec<u8>,
    key: String,
    /// The revision after which it continues.
    position: i64,
}

/// The reason why one `watch` returns no further events.
enum End {
    /// Nothing more has arrived yet.
    Idle,
    /// All events up to this revision have been sent.
    Progress(i64),
    /// The stream has ended, and this is the oldest revision that can be watched.
    Compacted(i64),
}

/// Performs a `put` or a `delete`, and returns its revision.
pub(super) fn change(socket: &mut Socket, op: &Op) -> anyhow::Result<Json> {
    let key = op.key_str();
    let reply = match op.f.as_str() {
        // Half of the puts share their revision with a change that the watchers must not get.
        "put" if op.value.as_u64().is_some_and(|value| value.is_multiple_of(2)) => {
            let puts = [put(&format!("{key}/other"), "other"), put(key, &op.value.to_string())];
            post(socket, "kv/txn", &json!({"success": puts.map(|put| json!({"request_put": put}))}))?
        }
        "put" => post(socket, "kv/put", &put(key, &op.value.to_string()))?,
        "delete" => match post(socket, "kv/deleterange", &range(key))? {
            reply if reply["deleted"].is_null() => return Ok(Json::Null),
            reply => reply,
        },
        _ => return unsupported(),
    };
    Ok(revision(&reply["header"]["revision"])?.into())
}

impl Watcher {
    /// Returns the next changes to `key` after the revision `after`.
    pub(super) fn next(
        &mut self,
        connection: &mut Connection,
        key: &str,
        after: i64,
        deadline: Instant,
    ) -> anyhow::Result<Json> {
        // The old stream stays if the node does not answer, since a later watch may continue it.
        let stream = match &mut self.stream {
            Some(stream) if stream.key == key && stream.position == after => stream,
            old => {
                old.insert(Stream::open(connection.address, key, after, self.requests_progress, deadline)?)
            }
        };
        let mut events = Vec::new();
        let end = stream.receive(&mut events, deadline);
        let has_ended = matches!(end, Ok(End::Compacted(_)) | Err(_));
        let result = match end {
            Ok(End::Progress(revision)) => Ok(json!({"events": events, "progress": revision})),
            Ok(End::Compacted(oldest)) => {
                Ok(json!({"events": events, "compacted": oldest.saturating_sub(1)}))
            }
            _ if !events.is_empty() => Ok(events.into()),
            // A paused node is silent too, and must not pass for one that serves.
            Ok(End::Idle) => {
                connection.with(deadline, |_| Ok(()), |socket| read(socket, key, true)).map(|_| json!([]))
            }
            Err(error) => Err(error),
        };
        if has_ended {
            self.stream = None;
        } else if let Ok(result) = &result {
            stream.position = next_position(after, result);
        }
        result
    }
}

impl Stream {
    fn open(
        address: SocketAddr,
        key: &str,
        after: i64,
        requests_progress: bool,
        deadline: Instant,
    ) -> anyhow::Result<Stream> {
        let mut socket = Socket::connect(address, deadline).context("connect")?;
        socket.keep_alive()?;
        let start = after.saturating_add(1);
        let create = json!({"key": STANDARD.encode(key), "start_revision": start, "progress_notify": true});
        // The gateway reads no more requests once it has answered.
        let mut requests = json!({"create_request": create}).to_string();
        if requests_progress {
            requests += &json!({"progress_request": {}}).to_string();
        }
        socket.http_stream("/v3/watch", &requests)?;
        let mut stream = Stream { socket, unparsed: Vec::new(), key: key.to_owned(), position: after };
        let reply = stream.message(deadline)?;
        ensure!(reply["created"] == true && reply["canceled"] != true, "the server refused the watch");
        Ok(stream)
    }

    /// Waits briefly for events, and adds all that have arrived to `events`.
    fn receive(&mut self, events: &mut Vec<Json>, deadline: Instant) -> anyhow::Result<End> {
        // Half of the time is left for finding out why the stream is silent.
        let mut wait = WAIT.min(deadline.saturating_duration_since(Instant::now()) / 2);
        while events.len() < EVENTS_MAX && (!self.unparsed.is_empty() || !self.socket.stays_idle(wait)) {
            let message = self.message(deadline)?;
            if !message["compact_revision"].is_null() {
                return Ok(End::Compacted(revision(&message["compact_revision"])?));
            }
            ensure!(message["canceled"] != true, "the server canceled the watch");
            let Some(batch) = message["events"].as_array() else {
                return Ok(End::Progress(revision(&message["header"]["revision"])?));
            };
            for change in batch {
                events.push(event(change)?);
            }
            wait = Duration::ZERO;
        }
        Ok(End::Idle)
    }

    /// Reads the next message. An error may leave the socket in the middle of a chunk.
    fn message(&mut self, deadline: Instant) -> anyhow::Result<Json> {
        self.socket.set_deadline(deadline);
        loop {
            if let Some(end) = self.unparsed.iter().position(|&byte| byte == b'\n') {
                let mut message: Json = serde_json::from_slice(self.unparsed.drain(..=end).as_slice())?;
                ensure!(message["result"].is_object(), "the watch failed: {}", message["error"]["message"]);
                return Ok(message["result"].take());
            }
            ensure!(self.socket.chunk(&mut self.unparsed)?, "the server ended the watch");
        }
    }
}

fn event(event: &Json) -> anyhow::Result<Json> {
    let value = if event["type"] == "DELETE" { Json::Null } else { element(&decode(&event["kv"]["value"])?) };
    Ok(json!([revision(&event["kv"]["mod_revision"])?, value]))
}
