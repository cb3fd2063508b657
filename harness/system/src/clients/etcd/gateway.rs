//! Requests to etcd's JSON gateway, whose path depends on the release.
//!
//! Under a prefix that it does not know, etcd answers 404 in plain text and does nothing. Trying the next prefix
//! therefore repeats no write. A 404 in JSON is etcd's own answer, for example about a lease that has expired.

use std::time::Instant;

use anyhow::{Context, bail};
use serde_json::Value as Json;

use super::super::{Connection, Socket, reject};
use crate::clients::http_request::HttpRequest;

/// The prefixes of etcd 3.4 and later, of 3.3, and of 3.2.
const PREFIXES: [&str; 3] = ["/v3/", "/v3beta/", "/v3alpha/"];

/// The gateway of one node.
pub(super) struct Gateway {
    connection: Connection,
    prefix: Prefix,
    /// The deadline of the current operation.
    pub(super) deadline: Instant,
}

/// A request named a revision that the node has compacted, or has not reached.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct OutOfRange(String);

/// The index of the prefix that worked last. An upgrade of the node may change it.
#[derive(Default)]
struct Prefix(usize);

/// Sends the HTTP request of a probe or an action, for which a path below `/v3/` stands for that of any release.
pub(crate) fn probe(socket: &mut Socket, request: &HttpRequest) -> anyhow::Result<(u16, Vec<u8>)> {
    match request.path().strip_prefix(PREFIXES[0]) {
        Some(method) => Prefix::default().send(socket, method, request),
        None => socket.exchange(request),
    }
}

impl Gateway {
    pub(super) fn new(connection: Connection) -> Gateway {
        Gateway { connection, prefix: Prefix::default(), deadline: Instant::now() }
    }

    /// Calls a method, such as `kv/put`, and returns its reply.
    pub(super) fn post(&mut self, method: &str, request: &Json) -> anyhow::Result<Json> {
        let request = HttpRequest::new(String::new(), Some(request.to_string()));
        let exchange = |socket: &mut Socket| self.prefix.send(socket, method, &request);
        let (status, body) = self.connection.with(self.deadline, |_| Ok(()), exchange)?;
        let reply: Json = serde_json::from_slice(&body).with_context(|| format!("HTTP status {status}"))?;
        // Releases before 3.4 have only `error`.
        let message = reply["message"].as_str().or(reply["error"].as_str()).unwrap_or_default();
        match status {
            200 if reply["header"].is_object() => Ok(reply),
            // InvalidArgument. A write that was answered with Unavailable can still commit.
            400 if reply["code"] == 3 => reject(message),
            400 if reply["code"] == 11 => Err(OutOfRange(message.to_owned()).into()),
            _ => bail!("HTTP status {status}: {message}"),
        }
    }

    /// Calls a method whose reply is a stream, on a connection of its own.
    pub(super) fn stream(&mut self, method: &str, requests: &str) -> anyhow::Result<Socket> {
        self.prefix.find(method, |path| {
            let mut socket = Socket::connect(self.connection.address, self.deadline).context("connect")?;
            socket.keep_alive()?;
            let is_found = socket.http_stream(path, requests)?;
            Ok(is_found.then_some(socket))
        })
    }
}

impl Prefix {
    fn send(
        &mut self,
        socket: &mut Socket,
        method: &str,
        request: &HttpRequest,
    ) -> anyhow::Result<(u16, Vec<u8>)> {
        self.find(method, |path| {
            let (status, reply) = socket.exchange(&request.with_path(path))?;
            let is_found = status != 404 || reply.starts_with(b"{");
            Ok(is_found.then_some((status, reply)))
        })
    }

    /// Tries the paths of `method` until `request` finds one.
    fn find<T>(
        &mut self,
        method: &str,
        mut request: impl FnMut(&str) -> anyhow::Result<Option<T>>,
    ) -> anyhow::Result<T> {
        for _ in PREFIXES {
            if let Some(reply) = request(&format!("{}{method}", PREFIXES[self.0]))? {
                return Ok(reply);
            }
            self.0 = (self.0 + 1) % PREFIXES.len();
        }
        reject(format!(
            "HTTP status 404 for {method} below each of {}: Ordeal needs etcd 3.2 or later with its JSON gateway \
             enabled, and 3.3 or later to transfer leadership",
            PREFIXES.join(", ")
        ))
    }
}
