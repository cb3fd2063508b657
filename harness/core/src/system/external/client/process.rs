//! An external client: a process that reads one JSON request per line and prints one JSON reply per line.
//!
//! If the process exits or hangs, its operation is unknown and the next operation starts a new process. A
//! malformed reply is a bug in the client and ends the run, because its other replies cannot be trusted.

use std::fs::File;
use std::io::{self, BufReader, Write};
use std::process::{ChildStdin, ChildStdout, Command, Stdio};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use ordeal_history::models::{OpResult, TxnOp, TxnRet};
use ordeal_history::{Answer, Call, Value};
use serde_json::{Value as Json, json};

use super::{NodeClient, reject, unsupported};
use crate::system::external::child::{Group, read_end};
use crate::system::external::excerpt;
use crate::system::external::socket::{Timed, read_line};
use crate::system::quote_tail;

/// Added to the deadline of a process's first operation, for its runtime to start.
const START_GRACE: Duration = Duration::from_secs(10);
/// Added to every other deadline, so that a client can report its own timeout and avoid a restart.
const REPLY_GRACE: Duration = Duration::from_secs(1);

/// State that all client processes of a cluster share.
#[derive(Debug, Default)]
pub(in crate::system) struct Shared {
    /// Receives their stderr.
    pub(in crate::system) log: OnceLock<File>,
    /// The first protocol error.
    pub(in crate::system) error: OnceLock<String>,
}

pub(in crate::system) struct ProcessClient {
    command: Command,
    shared: Arc<Shared>,
    running: Option<Running>,
    last_id: u64,
}

struct Running {
    _group: Group,
    stdin: ChildStdin,
    stdout: BufReader<Timed<ChildStdout>>,
}

enum Reply {
    Ok(Answer),
    Fail(String),
    Unknown(String),
}

impl Shared {
    /// Returns the last lines of the clients' stderr, for an error message.
    pub(in crate::system) fn log_tail(&self) -> String {
        self.log.get().map(|log| quote_tail(&read_end(log))).unwrap_or_default()
    }
}

impl ProcessClient {
    pub(in crate::system) fn new(command: Command, shared: Arc<Shared>) -> ProcessClient {
        ProcessClient { command, shared, running: None, last_id: 0 }
    }

    fn start(&mut self) -> anyhow::Result<Running> {
        let log = self.shared.log.get().map(File::try_clone).transpose()?;
        let stderr = log.map_or_else(Stdio::inherit, Stdio::from);
        let mut group =
            Group::spawn(self.command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(stderr))?;
        let stdin = group.0.stdin.take().expect("piped above");
        let inner = group.0.stdout.take().expect("piped above");
        Ok(Running {
            _group: group,
            stdin,
            stdout: BufReader::new(Timed { inner, deadline: Instant::now() }),
        })
    }

    fn protocol_error(&self, request: &Json, what: &str) -> anyhow::Error {
        self.shared.error.get_or_init(|| {
            format!(
                "invalid reply from the client to {request}: {what}{}\n\
                 hint: print one line like {{\"id\": {}, \"type\": \"ok\"}} per request, and log to stderr",
                self.shared.log_tail(),
                self.last_id
            )
        });
        anyhow!("invalid reply from the client")
    }
}

impl NodeClient for ProcessClient {
    fn call(&mut self, key: &str, call: &Call, deadline: Instant) -> anyhow::Result<Answer> {
        self.last_id += 1;
        let request = encode(self.last_id, key, call)?;
        let (mut running, grace) = match self.running.take() {
            Some(running) => (running, REPLY_GRACE),
            None => (self.start().or_else(|error| reject(format!("{error:#}")))?, START_GRACE),
        };
        running.stdout.get_mut().deadline = deadline + grace;
        // If the process has exited, its remaining output says more than the broken pipe.
        let _ = running.stdin.write_all(format!("{request}\n").as_bytes());
        let line = read_line(&mut running.stdout).map_err(|error| match error.kind() {
            io::ErrorKind::TimedOut => anyhow!("the client process did not reply and was killed"),
            io::ErrorKind::InvalidData => self.protocol_error(&request, &error.to_string()),
            _ => anyhow!("the client process exited"),
        })?;
        let reply = decode(&line, &request, call)
            .map_err(|error| self.protocol_error(&request, &format!("{}: {error}", excerpt(&line))))?;
        self.running = Some(running);
        match reply {
            Reply::Ok(answer) => Ok(answer),
            Reply::Fail(reason) => reject(reason),
            Reply::Unknown(reason) => bail!(reason),
        }
    }
}

fn encode(id: u64, key: &str, call: &Call) -> anyhow::Result<Json> {
    let micro_op = |op: &TxnOp<Value, Value>| match op {
        TxnOp::Get(name) => Ok(json!(["r", format!("{key}{name}"), null])),
        TxnOp::Append(name, element) => {
            Ok(json!(["append", format!("{key}{name}"), element.trim().parse::<i64>()?]))
        }
        TxnOp::Put(..) | TxnOp::Delete(_) => unsupported(),
    };
    Ok(match call {
        Call::Read => json!({"id": id, "f": "read", "key": key}),
        Call::Write(value) => json!({"id": id, "f": "write", "key": key, "value": value}),
        Call::Append(value) => json!({"id": id, "f": "append", "key": key, "value": value}),
        Call::Cas { expected, new } => {
            json!({"id": id, "f": "cas", "key": key, "expected": expected, "value": new})
        }
        Call::Txn(txn) if txn.compares.is_empty() => {
            let ops: Json = txn.then.iter().map(micro_op).collect::<anyhow::Result<_>>()?;
            json!({"id": id, "f": "txn", "value": ops})
        }
        Call::Txn(_) | Call::Delete => return unsupported(),
    })
}

fn decode(line: &str, request: &Json, call: &Call) -> anyhow::Result<Reply> {
    let reply: Json = serde_json::from_str(line.trim_start_matches('\u{feff}')).context("it is not JSON")?;
    ensure!(reply["id"] == request["id"], "`id` must be {}", request["id"]);
    let reason = || match &reply["error"] {
        Json::Null => "no reason given".to_owned(),
        Json::String(text) => text.clone(),
        other => other.to_string(),
    };
    match reply["type"].as_str() {
        Some("ok") => {}
        Some("fail") => return Ok(Reply::Fail(reason())),
        Some("unknown" | "info") => return Ok(Reply::Unknown(reason())),
        _ => bail!("`type` must be \"ok\", \"fail\" or \"unknown\""),
    }
    Ok(Reply::Ok(match (call, reply.get("value")) {
        (Call::Write(_) | Call::Append(_) | Call::Delete, _) => Answer::Done,
        (Call::Read, Some(Json::Null)) => Answer::Value(None),
        (Call::Read, Some(Json::String(value))) => Answer::Value(Some(value.as_str().into())),
        (Call::Read, _) => bail!("`value` must be a string, or null if the key is absent"),
        (Call::Cas { .. }, Some(Json::Bool(true))) => Answer::CasDone,
        (Call::Cas { .. }, Some(Json::Bool(false))) => Answer::CasFailed(None),
        (Call::Cas { .. }, _) => bail!("`value` must be true if the key was set, and false if it differed"),
        (Call::Txn(txn), Some(Json::Array(ops))) if ops.len() == txn.then.len() => {
            let results = ops.iter().enumerate().map(|(at, op)| decode_micro_op(&request["value"][at], op));
            Answer::Txn(Box::new(TxnRet { succeeded: true, told: results.collect::<anyhow::Result<_>>()? }))
        }
        (Call::Txn(_), _) => bail!("`value` must repeat the request's operations, with the reads filled in"),
    }))
}

fn decode_micro_op(asked: &Json, op: &Json) -> anyhow::Result<OpResult<Value>> {
    ensure!(op[0] == asked[0] && op[1] == asked[1] && op.get(2).is_some(), "{op} does not answer {asked}");
    if op[0] != "r" {
        return Ok(OpResult::Made(None));
    }
    let list: Option<Vec<i64>> =
        serde_json::from_value(op[2].clone()).context("a read must give a list of integers, or null")?;
    let list: String = list.into_iter().flatten().map(|element| format!("{element} ")).collect();
    Ok(OpResult::Value((!list.is_empty()).then(|| (list.into(), None))))
}
