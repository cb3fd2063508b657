//! Watches on etcd. A stream has a connection of its own, and stays open for as long as each `watch` continues where
//! the last one ended. Its events are passed on as they come, so that the checker sees any that repeat.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value as Json, json};

use super::super::{Op, Socket, element, unsupported};
use super::{Gateway, decode, put, range, read, revision};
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
pub(super) fn change(gateway: &mut Gateway, op: &Op) -> anyhow::Result<Json> {
    let key = op.key_str();
    let reply = match op.f.as_str() {
        // Half of the puts share their revision with a change that the watchers must not get.
        "put" if op.value.as_u64().is_some_and(|value| value.is_multiple_of(2)) => {
            let puts = [put(&format!("{key}/other"), "other"), put(key, &op.value.to_string())];
            gateway.post("kv/txn", &json!({"success": puts.map(|put| json!({"request_put": put}))}))?
        }
        "put" => gateway.post("kv/put", &put(key, &op.value.to_string()))?,
        "delete" => match gateway.post("kv/deleterange", &range(key))? {
            reply if reply["deleted"].is_null() => return Ok(Json::Null),
            reply => reply,
        },
        _ => return unsupported(),
    };
    Ok(revision(&reply["header"]["revision"])?.into())
}

impl Watcher {
    /// Returns the next changes to `key` after the revision `after`.
    pub(super) fn next(&mut self, gateway: &mut Gateway, key: &str, after: i64) -> anyhow::Result<Json> {
        // The old stream stays if the node does not answer, since a later watch may continue it.
        let stream = match &mut self.stream {
            Some(stream) if stream.key == key && stream.position == after => stream,
            old => old.insert(Stream::open(gateway, key, after, self.requests_progress)?),
        };
        let mut events = Vec::new();
        let end = stream.receive(&mut events, gateway.deadline);
        let has_ended = matches!(end, Ok(End::Compacted(_)) | Err(_));
        let result = match end {
            Ok(End::Progress(revision)) => Ok(json!({"events": events, "progress": revision})),
            Ok(End::Compacted(oldest)) => {
                Ok(json!({"events": events, "compacted": oldest.saturating_sub(1)}))
            }
            _ if !events.is_empty() => Ok(events.into()),
            // A paused node is silent too, and must not pass for one that serves.
            Ok(End::Idle) => read(gateway, key, true).map(|_| json!([])),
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
    fn open(gateway: &mut Gateway, key: &str, after: i64, requests_progress: bool) -> anyhow::Result<Stream> {
        let start = after.saturating_add(1);
        let create = json!({"key": STANDARD.encode(key), "start_revision": start, "progress_notify": true});
        // The gateway reads no more requests once it has answered.
        let mut requests = json!({"create_request": create}).to_string();
        if requests_progress {
            requests += &json!({"progress_request": {}}).to_string();
        }
        let socket = gateway.stream("watch", &requests)?;
        let mut stream = Stream { socket, unparsed: Vec::new(), key: key.to_owned(), position: after };
        let wait = gateway.deadline.saturating_duration_since(Instant::now());
        let reply =
            stream.message(wait, gateway.deadline)?.context("the server did not confirm the watch")?;
        ensure!(reply["created"] == true && reply["canceled"] != true, "the server refused the watch");
        Ok(stream)
    }

    /// Waits briefly for events, and adds all that have arrived to `events`.
    fn receive(&mut self, events: &mut Vec<Json>, deadline: Instant) -> anyhow::Result<End> {
        // Half of the time is left for finding out why the stream is silent.
        let mut wait = WAIT.min(deadline.saturating_duration_since(Instant::now()) / 2);
        while events.len() < EVENTS_MAX
            && let Some(message) = self.message(wait, deadline)?
        {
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

    /// Reads the next message, unless the stream is silent for `wait`. An error may leave the socket in the middle of a
    /// chunk.
    fn message(&mut self, wait: Duration, deadline: Instant) -> anyhow::Result<Option<Json>> {
        loop {
            // Releases before 3.4 put nothing between two messages.
            let mut messages = serde_json::Deserializer::from_slice(&self.unparsed).into_iter::<Json>();
            match messages.next() {
                Some(Ok(mut message)) => {
                    let length = messages.byte_offset();
                    self.unparsed.drain(..length);
                    ensure!(
                        message["result"].is_object(),
                        "the watch failed: {}",
                        message["error"]["message"]
                    );
                    return Ok(Some(message["result"].take()));
                }
                Some(Err(error)) if !error.is_eof() => return Err(error).context("invalid watch message"),
                _ => {}
            }
            if self.socket.stays_idle(wait) {
                return Ok(None);
            }
            self.socket.set_deadline(deadline);
            ensure!(self.socket.chunk(&mut self.unparsed)?, "the server ended the watch");
        }
    }
}

fn event(event: &Json) -> anyhow::Result<Json> {
    let value = if event["type"] == "DELETE" { Json::Null } else { element(&decode(&event["kv"]["value"])?) };
    Ok(json!([revision(&event["kv"]["mod_revision"])?, value]))
}
