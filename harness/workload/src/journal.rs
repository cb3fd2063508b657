//! Records operations: key-value calls in Ordeal's own format, and all others as Jepsen's JSON lines.
//!
//! A reply may be longer than a line of the history. It is then recorded in part, and never dropped. No workload writes
//! a value as long as that part, so the checker still finds that nobody wrote it.

use std::fmt::Write;
use std::sync::{Arc, Mutex};

use ordeal_base::threads::Lock;
use ordeal_history::models::OpResult;
use ordeal_history::{Answer, ClientId, OpId, Outcome, Recorder};
use ordeal_system::op::{Completion, Op};
use serde_json::{Value, json};

use super::masking::{self, Source};

/// The text that is recorded of one error, or of the values of one key-value answer. JSON may take six times as much.
const TEXT_BYTES_MAX: usize = 1 << 20;
/// The longest result of any other operation whose strings are recorded whole: half of a line.
const RESULT_BYTES_MAX: usize = 32 << 20;
/// What is kept of each string of a longer result.
const STRING_BYTES_MAX: usize = 1 << 10;

/// The history of one workload.
pub struct Journal {
    recorder: Arc<Recorder>,
    /// Held from reading the clock to writing a line, so that times ascend in the file.
    ordering_lock: Mutex<()>,
    /// The author of the requests.
    source: Source,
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
    pub(super) fn new(recorder: Arc<Recorder>, source: Source) -> Journal {
        Journal { recorder, ordering_lock: Mutex::new(()), source }
    }

    /// Records an invocation. Returns the id of a key-value call.
    pub(super) fn invoke(&self, sender: Sender<'_>, op: &Op) -> anyhow::Result<Option<OpId>> {
        let Some(call) = op.call() else {
            return self.line(sender, op, "invoke", &op.value.to_string(), None).map(|()| None);
        };
        let client = ClientId(u32::try_from(sender.process)?);
        let key = masking::text(op.key_str(), self.source);
        Ok(Some(self.recorder.invoke(client, &key, masking::call(call, self.source))?))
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
            match &mut outcome {
                Outcome::Ok(answer, _) => {
                    masking::answer(answer);
                    shorten_answer(answer);
                }
                Outcome::Failed(error) | Outcome::Unknown(error) => *error = recorded_error(error),
            }
            return Ok(self.recorder.returned(id, outcome, sender.node)?);
        }
        match completion {
            Completion::Ok(result) => {
                let text = raw.unwrap_or_else(|| result.to_string());
                let mut text = masking::json(&text, Source::Foreign).into_owned();
                if text.len() > RESULT_BYTES_MAX {
                    text = with_short_strings(&serde_json::from_str(&text)?).to_string();
                }
                self.line(sender, op, "ok", &op.result.store(text, &op.value), None)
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
            write!(line, r#""key":{},"#, masking::json(&op.key.to_string(), self.source))?;
        }
        write!(line, r#""value":{},"#, masking::json(value, self.source))?;
        if let Some(error) = error {
            write!(line, r#""error":{},"#, json!(recorded_error(error)))?;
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

fn recorded_error(error: &str) -> String {
    abbreviation(error, TEXT_BYTES_MAX).unwrap_or_else(|| error.to_owned())
}

fn shorten_answer(answer: &mut Answer) {
    match answer {
        Answer::Value(Some(value)) | Answer::CasFailed(Some(value)) => {
            if let Some(short) = abbreviation(value, TEXT_BYTES_MAX) {
                *value = short.into();
            }
        }
        Answer::Txn(txn) => {
            let bytes_max = TEXT_BYTES_MAX / txn.results.len().max(1);
            for result in &mut txn.results {
                if let OpResult::Value(Some((value, _))) = result
                    && value.len() > bytes_max
                {
                    // A list must stay a list, and has a space after each element.
                    let start = &value[..value.floor_char_boundary(bytes_max)];
                    *value = start.rfind(' ').map_or(start, |end| &start[..=end]).into();
                }
            }
        }
        _ => {}
    }
}

fn with_short_strings(value: &Value) -> Value {
    match value {
        Value::String(text) => abbreviation(text, STRING_BYTES_MAX).unwrap_or_else(|| text.clone()).into(),
        Value::Array(values) => values.iter().map(with_short_strings).collect(),
        Value::Object(fields) => {
            fields.iter().map(|(name, value)| (name.clone(), with_short_strings(value))).collect()
        }
        _ => value.clone(),
    }
}

/// Returns the beginning and the length of a text, if it has more than `bytes_max`.
fn abbreviation(text: &str, bytes_max: usize) -> Option<String> {
    if text.len() <= bytes_max {
        return None;
    }
    Some(format!("{}… ({} bytes)", &text[..text.floor_char_boundary(bytes_max)], text.len()))
}
