//! Requests to etcd's JSON gateway, whose path depends on the release.
//!
//! Under a prefix that it does not know, etcd answers 404 in plain text and does nothing. Trying the next prefix
//! therefore repeats no write. A 404 in JSON is etcd's own answer, for example about a lease that has expired.
//!
//! etcd also does nothing for a request without a valid token. Tokens expire, and a node forgets them when it restarts. So a
//! client logs in whenever a request is refused for that reason, and then repeats it.

use std::fmt;
use std::time::Instant;

use anyhow::{Context, bail};
use serde_json::{Value as Json, json};

use super::super::{Connection, Socket, reject};
use crate::clients::http_request::HttpRequest;

/// The prefixes of etcd 3.4 and later, of 3.3, and of 3.2.
const PREFIXES: [&str; 3] = ["/v3/", "/v3beta/", "/v3alpha/"];

/// The ends of the errors with which etcd asks for a new token. Its own client also knows them only by their text.
const LOGIN_ERRORS: [&str; 4] = [
    "user name is empty",
    "invalid auth token",
    "revision of auth store is old",
    "revision in header is old",
];

/// The gateway of one node.
pub(super) struct Gateway {
    connection: Connection,
    session: Session,
    /// The deadline of the current operation.
    pub(super) deadline: Instant,
}

/// The path prefix and the token with which a client or the probes reach the gateway of one node.
#[derive(Clone, Default)]
pub(crate) struct Session {
    prefix: Prefix,
    login: Option<Login>,
    token: Option<String>,
}

#[derive(Clone)]
pub(crate) struct Login {
    pub(crate) user: String,
    pub(crate) password: String,
}

/// A request named a revision that the node has compacted, or has not reached.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct OutOfRange(String);

/// The index of the prefix that worked last. An upgrade of the node may change it.
#[derive(Clone, Default)]
struct Prefix(usize);

impl Gateway {
    pub(super) fn new(connection: Connection) -> Gateway {
        Gateway { connection, session: Session::default(), deadline: Instant::now() }
    }

    pub(super) fn set_login(&mut self, login: Option<Login>) {
        self.session = Session::new(login);
    }

    /// Calls a method, such as `kv/put`, and returns its reply.
    pub(super) fn post(&mut self, method: &str, request: &Json) -> anyhow::Result<Json> {
        let request = HttpRequest::new(String::new(), Some(request.to_string()));
        let exchange = |socket: &mut Socket| self.session.send(socket, method, &request);
        let (status, body) = self.connection.with(self.deadline, |_| Ok(()), exchange)?;
        let reply: Json = serde_json::from_slice(&body).with_context(|| format!("HTTP status {status}"))?;
        let message = message_of(&reply);
        match status {
            200 if reply["header"].is_object() => Ok(reply),
            // InvalidArgument. A write that was answered with Unavailable can still commit.
            400 if reply["code"] == 3 => reject(message),
            // PermissionDenied and Unauthenticated.
            401 | 403 => reject(message),
            400 if reply["code"] == 11 => Err(OutOfRange(message.to_owned()).into()),
            _ => bail!("HTTP status {status}: {message}"),
        }
    }

    /// Calls a method whose reply is a stream, on a connection of its own.
    pub(super) fn stream(&mut self, method: &str, requests: &str) -> anyhow::Result<Socket> {
        // A stream does not say in its status that its token is invalid. Any other request renews that.
        if self.session.login.is_some() {
            let _ = self.post("kv/range", &json!({"key": "AA==", "serializable": true}));
        }
        let request = self.session.authorized(&HttpRequest::new(String::new(), Some(requests.to_owned())))?;
        self.session.prefix.find(method, |path| {
            let mut socket = Socket::connect(self.connection.address, self.deadline).context("connect")?;
            socket.keep_alive()?;
            let is_found = socket.http_stream(&request.with_path(path))?;
            Ok(is_found.then_some(socket))
        })
    }
}

/// The password and the token stay out.
impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}

impl Session {
    pub(crate) fn new(login: Option<Login>) -> Session {
        Session { login, ..Session::default() }
    }

    /// Sends the HTTP request of a probe or an action, for which a path below `/v3/` stands for that of any release.
    pub(crate) fn probe(
        &mut self,
        socket: &mut Socket,
        request: &HttpRequest,
    ) -> anyhow::Result<(u16, Vec<u8>)> {
        match request.path().strip_prefix(PREFIXES[0]) {
            Some(method) => self.send(socket, method, request),
            None => socket.exchange(request),
        }
    }

    fn send(
        &mut self,
        socket: &mut Socket,
        method: &str,
        request: &HttpRequest,
    ) -> anyhow::Result<(u16, Vec<u8>)> {
        let (status, body) = self.prefix.send(socket, method, &self.authorized(request)?)?;
        let Some(login) = &self.login else { return Ok((status, body)) };
        if status == 200 || !asks_for_login(&body) {
            return Ok((status, body));
        }
        let credentials = json!({"name": login.user, "password": login.password}).to_string();
        let answer = self.prefix.send(
            socket,
            "auth/authenticate",
            &HttpRequest::new(String::new(), Some(credentials)),
        );
        // A rejection would keep the connection, on which the answer may still come.
        let reply: Json = serde_json::from_slice(&answer.context("log in")?.1).unwrap_or_default();
        let Some(token) = reply["token"].as_str() else {
            return reject(format!("cannot log in as {}: {}", login.user, message_of(&reply)));
        };
        self.token = Some(token.to_owned());
        self.prefix.send(socket, method, &self.authorized(request)?)
    }

    fn authorized(&self, request: &HttpRequest) -> anyhow::Result<HttpRequest> {
        let mut request = request.clone();
        if let Some(token) = &self.token {
            request.set_header("Authorization", token)?;
        }
        Ok(request)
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

fn asks_for_login(body: &[u8]) -> bool {
    let reply: Json = serde_json::from_slice(body).unwrap_or_default();
    LOGIN_ERRORS.iter().any(|error| message_of(&reply).ends_with(error))
}

/// Releases before 3.4 have only `error`.
fn message_of(reply: &Json) -> &str {
    reply["message"].as_str().or(reply["error"].as_str()).unwrap_or_default()
}
