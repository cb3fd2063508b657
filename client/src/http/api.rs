//! Routes HTTP requests to client calls. JSON bodies are those of `ordeal kv --json`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::num::NonZeroU32;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use percent_encoding::percent_decode_str;

use super::metrics;
use super::protocol::{Request, Response};
use crate::cli::health::health;
use crate::cli::list::fields;
use crate::cli::outcome::{Printer, line_without_key};
use crate::cli::status::{ask_all, usage_of};
use crate::cli::{Exit, parse_timeout};
use crate::client::{Client, Got};
use crate::config::ClientConfig;
use crate::error::ClientError;
use crate::list::{ListCursor, ListOptions};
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
            ("GET", None, "/v1/kv" | "/v1/kv/") => {
                self.with_client(request, &["prefix", "limit", "values", "cursor"], |client| {
                    list(client, request)
                })
            }
            ("GET", None, "/health") => self.with_client(request, &[], |client| {
                let mut body = Vec::new();
                let exit = health(client, &mut Printer::new(true, &mut body, &mut io::sink()));
                Ok(Response::json(if exit == Exit::Done { 200 } else { 503 }, body))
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
        let timeout = parse(request, "timeout", parse_timeout)?;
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
        let nodes = ask_all(&self.config.endpoints, STATUS_TIMEOUT).into_iter().map(|asked| {
            let usage = usage_of(&asked, STATUS_TIMEOUT);
            metrics::Endpoint { address: asked.0, status: asked.1.ok(), usage }
        });
        let nodes: Vec<_> = nodes.collect();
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
    let value = &request.body;
    Ok(match (request.parameter("expect"), flag(request, "absent")?, flag(request, "append")?) {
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

fn list(client: &mut Client, request: &Request) -> Handled {
    let mut options = ListOptions { values: flag(request, "values")?, ..ListOptions::default() };
    options.prefix = request.parameter("prefix").unwrap_or_default().to_vec();
    options.limit = parse(request, "limit", str::parse::<NonZeroU32>)?.map_or(options.limit, NonZeroU32::get);
    let cursor = parse(request, "cursor", str::parse::<ListCursor>)?;
    Ok(report(client.list(&options, cursor.as_ref()), |printer, page| match page {
        Ok(page) => {
            let mut line = line_without_key("list", "done");
            let items = page.entries.iter().map(|entry| fields(entry, options.values));
            line.insert("items".into(), items.collect());
            line.insert("next".into(), page.next.map(|cursor| cursor.to_string()).into());
            printer.line(&line, Exit::Done)
        }
        Err(error) => printer.failed("list", &options.prefix, &error),
    }))
}

fn parse<T, E: Display>(
    request: &Request,
    name: &str,
    parse: fn(&str) -> Result<T, E>,
) -> Result<Option<T>, Response> {
    let parsed = request.parameter(name).map(|text| parse(&String::from_utf8_lossy(text)));
    parsed.transpose().map_err(|error| bad_request(&format!("{name}: {error}")))
}

/// A parameter without a value is true.
fn flag(request: &Request, name: &str) -> Result<bool, Response> {
    Ok(parse(request, name, |text| if text.is_empty() { Ok(true) } else { text.parse() })?.unwrap_or(false))
}

/// Formats an outcome as `ordeal kv --json` does. Only status 504 means that a write may have happened.
fn report<T>(
    outcome: Result<T, ClientError>,
    print: impl FnOnce(&mut Printer<'_>, Result<T, ClientError>) -> Exit,
) -> Response {
    let error_status = outcome.as_ref().err().map(|error| match error {
        _ if error.may_have_happened() => 504,
        _ if error.is_over_quota() => 507,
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
