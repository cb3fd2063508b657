//! Routes HTTP requests to client calls. JSON bodies are those of `ordeal kv --json`.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, thread};

use percent_encoding::percent_decode_str;

use super::metrics;
use super::protocol::{Request, Response};
use crate::cli::outcome::Printer;
use crate::cli::{Exit, parse_timeout};
use crate::client::{Client, Got, status};
use crate::config::ClientConfig;
use crate::error::ClientError;
use crate::wire::{ReadLevel, RefusalReason};

/// Idle clients that keep their connections and sessions.
const IDLE_CLIENTS_MAX: usize = 32;
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Api {
    config: ClientConfig,
    idle: Mutex<Vec<Client>>,
    responses: Mutex<BTreeMap<u16, u64>>,
}

/// Both sides are responses, so that `?` can reject a request.
type Handled = Result<Response, Response>;

impl Api {
    pub(super) fn new(config: ClientConfig) -> Api {
        Api { config, idle: Mutex::default(), responses: Mutex::default() }
    }

    pub(super) fn respond(&self, request: &Request) -> Response {
        self.route(request).unwrap_or_else(|rejection| rejection)
    }

    /// Counts a response for `/metrics`.
    pub(super) fn count(&self, status: u16) {
        *lock(&self.responses).entry(status).or_default() += 1;
    }

    fn route(&self, request: &Request) -> Handled {
        let key = request.path.strip_prefix("/v1/kv/").filter(|key| !key.is_empty());
        let key: Option<Vec<u8>> = key.map(|key| percent_decode_str(key).collect());
        let method = if request.method == "HEAD" { "GET" } else { &request.method };
        match (method, key, request.path.as_str()) {
            ("GET", Some(key), _) => {
                self.with_client(request, &["read-level"], |client| get(client, &key, request))
            }
            ("PUT", Some(key), _) => self
                .with_client(request, &["expect", "absent", "append"], |client| put(client, &key, request)),
            ("DELETE", Some(key), _) => self.with_client(request, &[], |client| {
                Ok(report(client.delete(&key), |printer, outcome| printer.written("delete", &key, outcome)))
            }),
            ("GET", None, "/metrics") => Ok(self.metrics()),
            (_, Some(_), _) => Err(method_not_allowed("GET, HEAD, PUT, DELETE")),
            (_, None, "/v1/kv" | "/v1/kv/" | "/health" | "/metrics") => Err(method_not_allowed("GET, HEAD")),
            _ => Err(Response::rejected(404, "the paths are /v1/kv/KEY, /v1/kv, /health and /metrics")),
        }
    }

    fn with_client(
        &self,
        request: &Request,
        known: &[&str],
        call: impl FnOnce(&mut Client) -> Handled,
    ) -> Handled {
        // Ignoring a misspelt `expect` would turn a compare-and-set into a plain write.
        for (at, (name, _)) in request.query.iter().enumerate() {
            let is_known = name == "timeout" || known.contains(&name.as_str());
            if !is_known || request.query[..at].iter().any(|(earlier, _)| earlier == name) {
                let known = [known, &["timeout"]].concat().join(", ");
                return Err(bad_request(&format!(
                    "unknown or repeated parameter {name:?}; expected {known}"
                )));
            }
        }
        let timeout = request.parameter("timeout").map(|text| parse_timeout(&String::from_utf8_lossy(text)));
        let timeout = timeout.transpose().map_err(|error| bad_request(&format!("timeout: {error}")))?;
        let idle = lock(&self.idle).pop();
        let client = idle.map_or_else(|| Client::new(self.config.clone()), Ok);
        let mut client = client.map_err(|error| Response::rejected(503, &error.to_string()))?;
        client.set_deadline(timeout.unwrap_or(self.config.deadline));
        let response = call(&mut client);
        let mut idle = lock(&self.idle);
        if idle.len() < IDLE_CLIENTS_MAX {
            idle.push(client);
        }
        response
    }

    fn metrics(&self) -> Response {
        // In parallel, so that paused nodes cost one timeout in all.
        let nodes: Vec<_> = thread::scope(|scope| {
            let ask = |address| {
                let asking =
                    thread::Builder::new().spawn_scoped(scope, move || status(address, STATUS_TIMEOUT));
                asking.ok()
            };
            let asked: Vec<_> = self.config.endpoints.iter().map(|address| ask(address.as_str())).collect();
            self.config
                .endpoints
                .iter()
                .zip(asked.into_iter().map(|asking| asking?.join().ok()?.ok()))
                .collect()
        });
        let text = metrics::render(&nodes, &lock(&self.responses));
        Response::new(200, "text/plain; version=0.0.4; charset=utf-8", text.into_bytes())
    }
}

fn get(client: &mut Client, key: &[u8], request: &Request) -> Handled {
    let level = match request.parameter("read-level") {
        None | Some(b"linearizable") => ReadLevel::Linearizable,
        Some(b"follower") => ReadLevel::Follower,
        Some(b"stale") => ReadLevel::Stale,
        Some(_) => return Err(bad_request("read-level must be linearizable, follower or stale")),
    };
    Ok(match client.get(key, level) {
        Ok(Got { value: Some(value), version, .. }) => {
            let mut response = Response::new(200, "application/octet-stream", value);
            response.headers.extend(version.map(|version| ("Ordeal-Version", version.to_string())));
            response
        }
        Ok(absent) => {
            Response { status: 404, ..report(Ok(absent), |printer, got| printer.got(key, got, false)) }
        }
        error => report(error, |printer, error| printer.got(key, error, false)),
    })
}

fn put(client: &mut Client, key: &[u8], request: &Request) -> Handled {
    if ["if-match", "if-none-match"].iter().any(|name| request.header(name).is_some()) {
        return Err(bad_request("conditional headers are not supported; use ?expect=VALUE or ?absent"));
    }
    let flag = |name: &str| match request.parameter(name) {
        None | Some(b"false") => Ok(false),
        Some(b"" | b"true") => Ok(true),
        Some(_) => Err(bad_request(&format!("{name} must be true or false"))),
    };
    let value = &request.body;
    Ok(match (request.parameter("expect"), flag("absent")?, flag("append")?) {
        (None, false, false) => report(client.put(key, value), |printer, it| printer.written("put", key, it)),
        (None, false, true) => {
            report(client.append(key, value), |printer, it| printer.written("append", key, it))
        }
        (expected @ Some(_), false, false) | (expected @ None, true, false) => {
            report(client.cas(key, expected, value), |printer, it| printer.cas(key, it))
        }
        _ => return Err(bad_request("give at most one of expect, absent and append")),
    })
}

/// Formats an outcome as `ordeal kv --json` does. Only status 504 means that a write may have happened.
fn report<T>(
    outcome: Result<T, ClientError>,
    print: impl FnOnce(&mut Printer<'_>, Result<T, ClientError>) -> Exit,
) -> Response {
    let error_status = outcome.as_ref().err().map(|error| match error {
        _ if error.may_have_happened() => 504,
        ClientError::TooLong { .. } => 413,
        ClientError::Refused { reason: RefusalReason::DiskFull, .. } => 507,
        ClientError::Config(_) | ClientError::Refused { reason: RefusalReason::Unfit(_), .. } => 400,
        _ => 503,
    });
    let mut body = Vec::new();
    let exit = print(&mut Printer::new(true, &mut body, &mut io::sink()), outcome);
    Response::json(error_status.unwrap_or(if exit == Exit::Done { 200 } else { 412 }), body)
}

fn bad_request(error: &str) -> Response {
    Response::rejected(400, error)
}

fn method_not_allowed(allowed: &str) -> Response {
    let mut response = Response::rejected(405, &format!("the methods for this path are {allowed}"));
    response.headers.push(("Allow", allowed.to_owned()));
    response
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
