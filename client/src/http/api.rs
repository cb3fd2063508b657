//! Routes HTTP requests to client calls. JSON bodies are those of `ordeal kv --json`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::num::NonZeroU32;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use percent_encoding::percent_decode_str;

use super::conditions::Conditions;
use super::metrics;
use super::protocol::{Request, Response};
use crate::cli::health::{Scope, health};
use crate::cli::list::fields;
use crate::cli::outcome::{Printer, line_without_key};
use crate::cli::status::{Resources, query_statuses, resources_of};
use crate::cli::{Exit, parse_timeout};
use crate::client::{CasAnswer, Client, Got, TxnAnswer, Written, check_length, welcome};
use crate::config::ClientConfig;
use crate::error::{ClientError, LinkError};
use crate::list::{ListCursor, ListOptions};
use crate::wire::txn::{Compare, Operand, Relation, Txn, TxnOp, TxnResult};
use crate::wire::{KEY_BYTES_MAX, NodeId, ReadLevel, RefusalReason};

/// Idle clients that keep their connections and sessions.
const IDLE_CLIENTS_MAX: usize = 32;
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Api {
    config: ClientConfig,
    /// The node in whose process the gateway runs.
    node: Option<NodeId>,
    idle: Mutex<Vec<Client>>,
    responses: Mutex<BTreeMap<u16, u64>>,
}

/// Both sides are responses, so that `?` can reject a request.
type Handled = Result<Response, Response>;

impl Api {
    pub(super) fn new(config: ClientConfig, node: Option<NodeId>) -> Api {
        Api { config, node, idle: Mutex::default(), responses: Mutex::default() }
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
        let conditions = || Conditions::of(request);
        let untagged = |response| Ok(conditions()?.select(request, response, None));
        match (method, key, request.path.as_str()) {
            ("GET", Some(key), _) => self
                .with_client(request, &["read-level"], |client| get(client, &key, request, &conditions()?)),
            ("PUT", Some(key), _) => self.with_client(request, &["expect", "absent", "append"], |client| {
                put(client, &key, request, &conditions()?)
            }),
            ("DELETE", Some(key), _) => {
                self.with_client(request, &[], |client| Ok(delete(client, &key, &conditions()?)))
            }
            ("GET", None, "/v1/kv" | "/v1/kv/") => {
                self.with_client(request, &["prefix", "limit", "values", "cursor"], |client| {
                    untagged(list(client, request)?)
                })
            }
            ("GET", None, "/health") => {
                self.with_client(request, &[], |client| untagged(self.health(client)))
            }
            ("GET", None, "/livez") => {
                self.with_client(request, &[], |client| untagged(self.liveness(client.deadline)))
            }
            ("GET", None, "/metrics") => untagged(self.metrics()),
            (_, Some(_), _) => Err(method_not_allowed("GET, HEAD, PUT, DELETE")),
            (_, None, "/v1/kv" | "/v1/kv/" | "/health" | "/livez" | "/metrics") => {
                Err(method_not_allowed("GET, HEAD"))
            }
            _ => {
                Err(Response::rejected(404, "the paths are /v1/kv/KEY, /v1/kv, /health, /livez and /metrics"))
            }
        }
    }

    fn with_client(
        &self,
        request: &Request,
        parameters: &[&str],
        call: impl FnOnce(&mut Client) -> Handled,
    ) -> Handled {
        // Ignoring a misspelt `expect` would turn a compare-and-set into a plain write.
        for (at, (name, _)) in request.query.iter().enumerate() {
            let is_known = name == "timeout" || parameters.contains(&name.as_str());
            if !is_known || request.query[..at].iter().any(|(earlier, _)| earlier == name) {
                let parameters = [parameters, &["timeout"]].concat().join(", ");
                return Err(bad_request(&format!(
                    "unknown or repeated parameter {name:?}; expected {parameters}"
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

    fn health(&self, client: &mut Client) -> Response {
        let mut body = Vec::new();
        if health(client, Scope::Leaders, &mut Printer::new(true, &mut body, &mut io::sink())) != Exit::Done {
            return Response::json(503, body);
        }
        // A load balancer must stop using a removed node, although its gateway still reaches the others.
        let Some(node) = self.node.filter(|&node| client.is_member(node) == Some(false)) else {
            return Response::json(200, body);
        };
        let mut line = line_without_key("health", "not_done");
        line.insert("healthy".into(), false.into());
        line.insert("error".into(), format!("{node} is not a member of the cluster").into());
        Response::json(503, format!("{}\n", serde_json::Value::Object(line)).into_bytes())
    }

    /// Succeeds if a node's event loop answers a handshake, even with a refusal. A restart cures neither an alarm, nor a
    /// quarantine, nor the lack of a majority.
    fn liveness(&self, timeout: Duration) -> Response {
        let endpoints = &self.config.endpoints;
        let timeout = timeout / u32::try_from(endpoints.len()).unwrap_or(u32::MAX);
        let is_alive = endpoints.iter().any(|endpoint| match welcome(endpoint, timeout) {
            Ok(_) | Err(ClientError::Node { reason: LinkError::Refused(_), .. }) => true,
            Err(error) => error.is_quarantined(),
        });
        if !is_alive {
            return Response::rejected(503, "no node answers");
        }
        let line = serde_json::Value::Object(line_without_key("livez", "done"));
        Response::json(200, format!("{line}\n").into_bytes())
    }

    fn metrics(&self) -> Response {
        let nodes = query_statuses(&self.config.endpoints, STATUS_TIMEOUT).into_iter().map(|result| {
            let Resources { usage, vitals } = resources_of(&result, STATUS_TIMEOUT);
            metrics::Endpoint { address: result.0, status: result.1.ok(), usage, vitals }
        });
        let nodes: Vec<_> = nodes.collect();
        let text = metrics::render(&nodes, &lock(&self.responses));
        Response::new(200, "text/plain; version=0.0.4; charset=utf-8", text.into_bytes())
    }
}

/// Whether the answer to a request needs no majority.
pub(super) fn is_probe(request: &Request) -> bool {
    matches!(request.path.as_str(), "/livez" | "/metrics")
}

fn get(client: &mut Client, key: &[u8], request: &Request, conditions: &Conditions) -> Handled {
    let level = match request.parameter("read-level") {
        None | Some(b"linearizable") => ReadLevel::Linearizable,
        Some(b"follower") => ReadLevel::Follower,
        Some(b"stale") => ReadLevel::Stale,
        Some(_) => return Err(bad_request("read-level must be linearizable, follower or stale")),
    };
    Ok(match client.get(key, level) {
        Ok(Got { value: Some(value), version, .. }) => {
            conditions.select(request, Response::new(200, "application/octet-stream", value), version)
        }
        Ok(absent) => {
            Response { status: 404, ..report(Ok(absent), |printer, got| printer.got(key, got, false)) }
        }
        error => report(error, |printer, error| printer.got(key, error, false)),
    })
}

fn put(client: &mut Client, key: &[u8], request: &Request, conditions: &Conditions) -> Handled {
    // A later read would return the encoded bytes as if they were the value.
    if request.list("content-encoding").any(|coding| coding != "identity") {
        let refusal = Response::rejected(415, "Content-Encoding is not supported");
        return Err(refusal.with("Accept-Encoding", "identity"));
    }
    let (command, expected) =
        match (request.parameter("expect"), flag(request, "absent")?, flag(request, "append")?) {
            (None, false, false) => ("put", None),
            (None, false, true) => ("append", None),
            (expected @ Some(_), false, false) | (expected @ None, true, false) => ("cas", Some(expected)),
            _ => return Err(bad_request("give at most one of expect, absent and append")),
        };
    let (value, appends) = (&request.body, command == "append");
    let outcome = match expected {
        _ if !conditions.are_empty() => {
            let (key, value) = (key.to_vec(), value.clone());
            let op = if appends { TxnOp::Append { key, tail: value } } else { TxnOp::Put { key, value } };
            write_if(client, op, conditions, expected)
        }
        Some(expected) => client.cas(key, expected, value),
        None if appends => client.append(key, value).map(CasAnswer::Done),
        None => client.put(key, value).map(CasAnswer::Done),
    };
    // The tag of a response to PUT claims that the body is the whole value (RFC 9110 §9.3.4).
    let created = match &outcome {
        Ok(CasAnswer::Done(written)) if !appends => Some(written.created),
        Ok(_) | Err(_) => None,
    };
    Ok(report_write(command, key, outcome).tagged(created))
}

fn delete(client: &mut Client, key: &[u8], conditions: &Conditions) -> Response {
    let outcome = if conditions.are_empty() {
        client.delete(key).map(CasAnswer::Done)
    } else {
        write_if(client, TxnOp::Delete { key: key.to_vec() }, conditions, None)
    };
    report_write("delete", key, outcome)
}

/// Executes a write if the conditions hold and the key has the `expected` value, where one is given.
fn write_if(
    client: &mut Client,
    op: TxnOp,
    conditions: &Conditions,
    expected: Option<Option<&[u8]>>,
) -> Result<CasAnswer, ClientError> {
    let key = op.key().to_vec();
    check_length("key", &key, KEY_BYTES_MAX)?;
    let versions =
        conditions.comparisons(|| client.get(&key, ReadLevel::Linearizable).map(|got| got.version))?;
    let versions = versions.into_iter().map(|(relation, version)| (relation, Operand::Version(version)));
    let value = expected.map(|value| (Relation::Equal, Operand::Value(value.map(<[u8]>::to_vec))));
    let compares = versions.chain(value).map(|(relation, with)| Compare { key: key.clone(), relation, with });
    let txn = Txn { compares: compares.collect(), then: vec![op], otherwise: vec![TxnOp::Get { key }] };
    let TxnAnswer { created, mut results, node, .. } = client.txn(&txn)?;
    match results.pop() {
        Some(TxnResult::Written { replaced }) => Ok(CasAnswer::Done(Written { created, replaced, node })),
        Some(TxnResult::Value(found)) => Ok(CasAnswer::Failed { found, node }),
        None => unreachable!("each branch has one operation"),
    }
}

fn report_write(command: &str, key: &[u8], outcome: Result<CasAnswer, ClientError>) -> Response {
    report(outcome, |printer, outcome| printer.compared(command, key, outcome))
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
        ClientError::Config(_)
        | ClientError::Txn(_)
        | ClientError::Refused { reason: RefusalReason::Unfit(_), .. } => 400,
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
    Response::rejected(405, &format!("the methods for this path are {allowed}")).with("Allow", allowed)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
