//! Records operations: key-value calls in Ordeal's own format, and all others as Jepsen's JSON lines.

use std::fmt::Write;
use std::sync::{Arc, Mutex};

use ordeal_base::threads::Lock;
use ordeal_history::{ClientId, OpId, Outcome, Recorder};
use ordeal_output::secrets;
use ordeal_system::op::{Completion, Op};
use serde_json::json;

/// The history of one workload.
pub struct Journal {
    recorder: Arc<Recorder>,
    /// Held from reading the clock to writing a line, so that times ascend in the file.
    ordering_lock: Mutex<()>,
}

/// The sender of an operation.
#[derive(Clone, Copy)]
pub(super) struct Sender<'a> {
    pub(super) process: u64,
    pub(super) node: Option<&'a str>,
    pub(super) is_final: bool,
    /// Whether a fault explains an error, so that it does not count against the system.
    pub(super) is_error_expected: bool,
}

impl Journal {
    pub(super) fn new(recorder: Arc<Recorder>) -> Journal {
        Journal { recorder, ordering_lock: Mutex::new(()) }
    }

    /// Records an invocation. Returns the id of a key-value call.
    pub(super) fn invoke(&self, sender: Sender<'_>, op: &Op) -> anyhow::Result<Option<OpId>> {
        let Some(call) = op.call() else {
            return self.line(sender, op, "invoke", &op.value.to_string(), None).map(|()| None);
        };
        let client = ClientId(u32::try_from(sender.process)?);
        Ok(Some(self.recorder.invoke(client, op.key_str(), call.clone())?))
    }

    /// Records a completion. `raw` is the result as the system wrote it, in which large integers keep their digits.
    pub(super) fn complete(
        &self,
        id: Option<OpId>,
        sender: Sender<'_>,
        op: &Op,
        completion: &Completion,
        raw: Option<String>,
    ) -> anyhow::Result<()> {
        if let Some(id) = id {
            let mut outcome = completion.outcome();
            if let Outcome::Failed(error) | Outcome::Unknown(error) = &mut outcome {
                *error = secrets::mask(error).into_owned();
            }
            return Ok(self.recorder.returned(id, outcome, sender.node)?);
        }
        match completion {
            Completion::Ok(result) => {
                let result = op.result.store(raw.unwrap_or_else(|| result.to_string()), &op.value);
                self.line(sender, op, "ok", &result, None)
            }
            Completion::Failed(error) => self.line(sender, op, "fail", &op.value.to_string(), Some(error)),
            Completion::Unknown(error) => self.line(sender, op, "info", &op.value.to_string(), Some(error)),
            Completion::Answered(..) => anyhow::bail!("a client gave a key-value answer to `{}`", op.f),
        }
    }

    fn line(
        &self,
        sender: Sender<'_>,
        op: &Op,
        kind: &str,
        value: &str,
        error: Option<&str>,
    ) -> anyhow::Result<()> {
        let mut line = format!(r#"{{"process":{},"type":"{kind}","f":{},"#, sender.process, json!(op.f));
        if !op.key.is_null() {
            write!(line, r#""key":{},"#, op.key)?;
        }
        write!(line, r#""value":{value},"#)?;
        if let Some(error) = error {
            write!(line, r#""error":{},"#, json!(secrets::mask(error)))?;
            line += if sender.is_error_expected { r#""excused?":true,"# } else { "" };
        }
        line += if sender.is_final { r#""final?":true,"# } else { "" };
        if let Some(node) = sender.node {
            write!(line, r#""node":"{node}","#)?;
        }
        let _guard = self.ordering_lock.locked();
        write!(line, r#""time":{}}}"#, self.recorder.now_ns())?;
        Ok(self.recorder.append(line)?)
    }
}
