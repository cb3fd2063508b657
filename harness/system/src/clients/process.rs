//! An external client: a process that reads one JSON request per line and prints one JSON reply per line.
//!
//! If the process exits or hangs, its operation is unknown and the next operation starts a new process. A
//! malformed reply is a bug in the client and ends the run, because its other replies cannot be trusted.

use std::collections::HashMap;
use std::io;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use ordeal_base::text::printable;
use ordeal_history::{Answer, Call};
use ordeal_lab::clocks::Speed;
use ordeal_output::secrets;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};

use super::{NodeClient, reject, unsupported};
use crate::file::child::LineProcess;
use crate::file::output::Output;
use crate::op::{Completion, Keys, Op, check_integers};

/// Added to the deadline of a process's first operation, for its runtime to start.
pub(crate) const START_GRACE: Duration = Duration::from_secs(10);
/// Added to every other deadline, so that a client can report its own timeout and avoid a restart.
const REPLY_GRACE: Duration = Duration::from_secs(1);
/// The same at a higher speed, since a restart of the client costs as much as ever.
const REPLY_GRACE_MIN: Duration = Duration::from_millis(300);

/// Carries requests and replies of this protocol.
pub(super) trait Transport: Send {
    /// The workloads that are emulated with key-value calls.
    fn emulated(&self) -> &[String];

    /// Returns the completion of an operation that succeeded.
    fn exchange(&mut self, op: &Op, deadline: Instant) -> anyhow::Result<Completion>;

    /// Stops or continues its process, if it has one.
    fn pause_process(&self, _is_paused: bool) {}
}

/// State that all client processes of a cluster share.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    /// Receives their stderr.
    pub(crate) log: OnceLock<Arc<Output>>,
    /// The speed of the nodes, which they share. By default it is real time.
    pub(crate) speed: OnceLock<Speed>,
    /// The first protocol error.
    pub(crate) error: OnceLock<String>,
    /// Whether any of them has exited, or could not be started.
    pub(crate) has_exited: AtomicBool,
    pub(crate) has_replied: AtomicBool,
    /// Set once the start of the client has been tried by itself.
    pub(crate) trial: OnceLock<()>,
}

pub(crate) struct ProcessClient {
    command: Command,
    shared: Arc<Shared>,
    emulated: Vec<String>,
    running: Option<LineProcess>,
    last_id: u64,
}

impl Shared {
    pub(crate) fn speed(&self) -> Speed {
        self.speed.get().copied().unwrap_or_default()
    }

    /// Returns the last lines of the clients' stderr, for an error message.
    pub(crate) fn log_tail(&self) -> String {
        self.log.get().map(|log| log.end().quoted_tail()).unwrap_or_default()
    }
}

impl ProcessClient {
    pub(crate) fn new(command: Command, shared: Arc<Shared>, emulated: Vec<String>) -> Self {
        ProcessClient { command, shared, emulated, running: None, last_id: 0 }
    }

    fn protocol_error(&self, request: &Json, description: &str) -> anyhow::Error {
        self.shared.error.get_or_init(|| {
            format!(
                "invalid reply from the client to {}: {description}{}\n\
                 hint: print one line like {{\"id\": {}, \"type\": \"ok\"}} per request, and log to stderr",
                printable(&secrets::mask(&request.to_string())),
                self.shared.log_tail(),
                self.last_id
            )
        });
        anyhow!("invalid reply from the client: {description}")
    }
}

impl Transport for ProcessClient {
    fn emulated(&self) -> &[String] {
        &self.emulated
    }

    fn pause_process(&self, is_paused: bool) {
        self.running.iter().for_each(|process| process.set_paused(is_paused));
    }

    fn exchange(&mut self, op: &Op, deadline: Instant) -> anyhow::Result<Completion> {
        self.last_id += 1;
        let request = encode(self.last_id, op)?;
        let speed = self.shared.speed();
        let (mut running, grace) = match self.running.take() {
            Some(running) => (running, speed.shorten(REPLY_GRACE, REPLY_GRACE_MIN)),
            None => {
                let started =
                    LineProcess::start(speed, &mut self.command, self.shared.log.get().map(|log| &**log));
                if started.is_err() {
                    self.shared.has_exited.store(true, Ordering::Relaxed);
                }
                (started.or_else(|error| reject(format!("{error:#}")))?, START_GRACE)
            }
        };
        let line = running.request_reply(&request, deadline + grace).map_err(|error| match error.kind() {
            io::ErrorKind::TimedOut => anyhow!("the client process did not reply and was killed"),
            io::ErrorKind::InvalidData => self.protocol_error(&request, &error.to_string()),
            _ => {
                self.shared.has_exited.store(true, Ordering::Relaxed);
                anyhow!("the client process exited")
            }
        })?;
        self.shared.has_replied.store(true, Ordering::Relaxed);
        let completion = decode(line.unmasked(), self.last_id, op)
            .map_err(secrets::mask_error)
            .map_err(|error| self.protocol_error(&request, &format!("{}: {error}", line.excerpt())))?;
        self.running = Some(running);
        match completion {
            Completion::Failed(reason) => reject(reason),
            Completion::Unknown(reason) => bail!(reason),
            completion => Ok(completion),
        }
    }
}

impl<T: Transport> NodeClient for T {
    fn set_paused(&mut self, is_paused: bool) {
        self.pause_process(is_paused);
    }

    fn call(&mut self, key: &str, call: &Call, deadline: Instant) -> anyhow::Result<Answer> {
        match self.exchange(&Op::of_call(key, call.clone()), deadline)? {
            Completion::Answered(answer, _) => Ok(answer),
            _ => unreachable!("the result of a call is an answer"),
        }
    }

    fn invoke(&mut self, op: &Op, deadline: Instant) -> anyhow::Result<Json> {
        if self.emulated().iter().any(|name| name == op.workload()) {
            return op.emulate(Keys(&mut |key, call| self.call(key, call, deadline)));
        }
        match self.exchange(op, deadline)? {
            Completion::Ok(result) => Ok(result),
            _ => unreachable!("only a call has an answer"),
        }
    }
}

/// Key-value calls have no `workload`, and only the fields that they need.
pub fn encode(id: u64, op: &Op) -> anyhow::Result<Json> {
    let Op { f, key, value, .. } = op;
    Ok(match op.call() {
        None => json!({"id": id, "workload": op.workload(), "f": f, "key": key, "value": value}),
        Some(Call::Read | Call::Delete) => json!({"id": id, "f": f, "key": key}),
        Some(Call::Cas { expected, new }) => {
            json!({"id": id, "f": f, "key": key, "expected": expected, "value": new})
        }
        Some(Call::Txn(_)) if value.is_null() => return unsupported(),
        Some(Call::Txn(_)) => json!({"id": id, "f": f, "value": value}),
        Some(Call::Write(_) | Call::Append(_)) => json!({"id": id, "f": f, "key": key, "value": value}),
    })
}

pub(super) fn decode(line: &str, id: u64, op: &Op) -> anyhow::Result<Completion> {
    let mut reply: Json = serde_json::from_str(line).context("it is not JSON")?;
    ensure!(reply["id"] == id, "`id` must be {id}");
    let result = reply.get_mut("value").map(Json::take);
    let reason = || match &reply["error"] {
        Json::Null => "no reason given".to_owned(),
        Json::String(text) => text.clone(),
        other => other.to_string(),
    };
    match reply["type"].as_str() {
        Some("ok") => {
            let completion = op.accept(result).map_err(anyhow::Error::msg)?;
            if matches!(&completion, Completion::Ok(result) if !result.is_null()) {
                let fields: HashMap<String, &RawValue> = serde_json::from_str(line)?;
                if let Some(value) = fields.get("value") {
                    check_integers(value.get()).map_err(anyhow::Error::msg)?;
                }
            }
            Ok(completion)
        }
        Some("fail") => Ok(Completion::Failed(reason())),
        Some("unknown" | "info") => Ok(Completion::Unknown(reason())),
        _ => bail!("`type` must be \"ok\", \"fail\" or \"unknown\""),
    }
}
