//! etcd's v3 API through its JSON gateway, which omits false and empty fields.

pub(crate) mod gateway;
mod lock;
mod watch;

use std::time::Instant;

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ordeal_history::models::{Compare, OpResult, Test, TxnOp, TxnRet};
use ordeal_history::{Answer, Call, KeyTxn, Value};
use serde_json::{Value as Json, json};

use self::gateway::{Gateway, Login, OutOfRange};
use super::{Connection, Keys, NodeClient, Op, element, integer, mismatch, reject, text, unsupported};

pub(super) struct Etcd {
    gateway: Gateway,
    /// Whether reads are served from the node's local state.
    serializable: bool,
    watcher: watch::Watcher,
}

impl Etcd {
    pub(super) fn new(connection: Connection, serializable: bool) -> Etcd {
        Etcd { gateway: Gateway::new(connection), serializable, watcher: watch::Watcher::default() }
    }

    pub(super) fn with_login(mut self, login: Option<Login>) -> Etcd {
        self.gateway.set_login(login);
        self
    }

    /// Sets whether each new watch asks for a progress notice.
    pub(super) fn requesting_progress(mut self, is_requested: bool) -> Etcd {
        self.watcher.requests_progress = is_requested;
        self
    }
}

impl NodeClient for Etcd {
    fn call(&mut self, key: &str, call: &Call, deadline: Instant) -> anyhow::Result<Answer> {
        let gateway = &mut self.gateway;
        gateway.deadline = deadline;
        match call {
            Call::Read => read(gateway, key, self.serializable).map(Answer::Value),
            Call::Write(value) => gateway.post("kv/put", &put(key, value)).map(|_| Answer::Done),
            Call::Delete => gateway.post("kv/deleterange", &range(key)).map(|_| Answer::Done),
            Call::Cas { expected, new } => cas(gateway, key, expected.as_ref(), new),
            // etcd has no append. The read may be stale, because the compare validates it.
            Call::Append(suffix) => {
                let old = read(gateway, key, true)?;
                let new = format!("{}{suffix}", old.as_deref().unwrap_or_default());
                match cas(gateway, key, old.as_ref(), &new)? {
                    Answer::CasDone => Ok(Answer::Done),
                    _ => reject("conflict with another write"),
                }
            }
            Call::Txn(txn) => transact(gateway, key, txn),
        }
    }

    fn invoke(&mut self, op: &Op, deadline: Instant) -> anyhow::Result<Json> {
        let gateway = &mut self.gateway;
        gateway.deadline = deadline;
        match (op.workload(), op.f.as_str()) {
            ("watch", "watch") => self
                .watcher
                .next(gateway, op.key_str(), integer(&op.value)?)
                .or_else(|error| reject(format!("{error:#}"))),
            ("watch", _) => watch::change(gateway, op),
            ("lock", _) => lock::invoke(gateway, op),
            ("listing", _) => listing(gateway, op, self.serializable),
            _ => op.emulate(Keys(&mut |key, call| self.call(key, call, deadline))),
        }
    }

    fn remove_keys(&mut self, prefix: &str, deadline: Instant) -> anyhow::Result<bool> {
        self.gateway.deadline = deadline;
        let mut request = range(prefix);
        // No key of a workload has this byte, which UTF-8 never uses.
        request["range_end"] = STANDARD.encode([prefix.as_bytes(), &[0xff]].concat()).into();
        self.gateway.post("kv/deleterange", &request).map(|_| true)
    }
}

fn listing(gateway: &mut Gateway, op: &Op, serializable: bool) -> anyhow::Result<Json> {
    let (directory, argument) = (op.key_str(), integer(&op.value)?);
    let key = format!("{directory}/{argument}");
    match op.f.as_str() {
        "add" => gateway.post("kv/put", &put(&key, &argument.to_string())).map(|_| Json::Null),
        "remove" => gateway.post("kv/deleterange", &range(&key)).map(|_| Json::Null),
        // A compaction between two pages ends the listing, which then begins again until the deadline.
        "list" => loop {
            match list(gateway, directory, argument, serializable) {
                Err(error) if error.is::<OutOfRange>() && Instant::now() < gateway.deadline => {}
                result => return result,
            }
        },
        _ => unsupported(),
    }
}

/// Lists the keys below `directory`. Every page is read at the revision of the first.
fn list(gateway: &mut Gateway, directory: &str, page_size: i64, serializable: bool) -> anyhow::Result<Json> {
    let prefix = format!("{directory}/");
    let mut request = range(&prefix);
    // `0` is the character after `/`.
    request["range_end"] = STANDARD.encode(format!("{directory}0")).into();
    request["limit"] = page_size.into();
    request["serializable"] = serializable.into();
    let mut elements = Vec::new();
    loop {
        let page = gateway.post("kv/range", &request)?;
        for entry in page["kvs"].as_array().into_iter().flatten() {
            let key = decode(&entry["key"])?;
            elements.push(element(key.strip_prefix(prefix.as_bytes()).unwrap_or(&key)));
            request["key"] = STANDARD.encode([&key[..], &[0]].concat()).into();
        }
        if page["more"] != true {
            return Ok(elements.into());
        }
        if request["revision"].is_null() {
            request["revision"] = revision(&page["header"]["revision"])?.into();
        }
    }
}

fn read(gateway: &mut Gateway, key: &str, serializable: bool) -> anyhow::Result<Option<Value>> {
    value_of(&gateway.post("kv/range", &json!({"key": STANDARD.encode(key), "serializable": serializable}))?)
}

fn cas(gateway: &mut Gateway, key: &str, expected: Option<&Value>, new: &str) -> anyhow::Result<Answer> {
    let request = json!({
        "compare": [equals(key, expected)],
        "success": [{"request_put": put(key, new)}],
        "failure": [{"request_range": range(key)}],
    });
    let reply = gateway.post("kv/txn", &request)?;
    if reply["succeeded"] == true {
        return Ok(Answer::CasDone);
    }
    value_of(&reply["responses"][0]["response_range"]).map(mismatch)
}

fn transact(gateway: &mut Gateway, tag: &str, txn: &KeyTxn) -> anyhow::Result<Answer> {
    let compare = |compare: &Compare<Value, Value>| match &compare.test {
        Test::Is(value) => Ok(equals(&format!("{tag}{}", compare.key), value.as_ref())),
        Test::IsNot(_) | Test::HasVersion(_) => unsupported(),
    };
    let request = |op: &TxnOp<Value, Value>| match op {
        TxnOp::Get(key) => Ok(json!({"request_range": range(&format!("{tag}{key}"))})),
        TxnOp::Put(key, value) => Ok(json!({"request_put": put(&format!("{tag}{key}"), value)})),
        TxnOp::Append(..) | TxnOp::Delete(_) => unsupported(),
    };
    let compare: Json = txn.compares.iter().map(compare).collect::<anyhow::Result<_>>()?;
    let success: Json = txn.then.iter().map(request).collect::<anyhow::Result<_>>()?;
    let failure: Json = txn.or_else.iter().map(request).collect::<anyhow::Result<_>>()?;
    let reply =
        gateway.post("kv/txn", &json!({"compare": compare, "success": success, "failure": failure}))?;
    let succeeded = reply["succeeded"] == true;
    let results = txn.branch(succeeded).iter().enumerate().map(|(index, op)| match op {
        TxnOp::Get(_) => {
            let value = value_of(&reply["responses"][index]["response_range"])?;
            Ok(OpResult::Value(value.map(|value| (value, None))))
        }
        _ => Ok(OpResult::Created(None)),
    });
    Ok(Answer::Txn(Box::new(TxnRet { succeeded, results: results.collect::<anyhow::Result<_>>()? })))
}

fn range(key: &str) -> Json {
    json!({"key": STANDARD.encode(key)})
}

fn put(key: &str, value: &str) -> Json {
    json!({"key": STANDARD.encode(key), "value": STANDARD.encode(value)})
}

fn equals(key: &str, value: Option<&Value>) -> Json {
    let key = STANDARD.encode(key);
    match value.map(|value| STANDARD.encode(value.as_str())) {
        Some(value) => json!({"key": key, "result": "EQUAL", "target": "VALUE", "value": value}),
        None => json!({"key": key, "result": "EQUAL", "target": "CREATE", "create_revision": "0"}),
    }
}

fn value_of(range: &Json) -> anyhow::Result<Option<Value>> {
    anyhow::ensure!(range.is_object(), "the reply lacks a range response");
    let Some(entry) = range["kvs"].get(0) else { return Ok(None) };
    Ok(Some(text(&decode(&entry["value"])?)))
}

fn decode(bytes: &Json) -> anyhow::Result<Vec<u8>> {
    Ok(STANDARD.decode(bytes.as_str().unwrap_or_default())?)
}

/// The gateway writes 64-bit integers as strings.
fn revision(field: &Json) -> anyhow::Result<i64> {
    Ok(field.as_str().context("the reply lacks a revision")?.parse()?)
}
