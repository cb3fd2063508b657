//! A history that can be cut at the moment of a crash. Operations that were in flight become indeterminate.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use ordeal_history::{Answer, Call, Header, OpId, Operation, Outcome, Recorder};
use ordeal_system::op::Op;
use ordeal_workload::masking;
use serde_json::Value;

pub(crate) const HISTORY: &str = "history.jsonl";
/// A sample has this many of the keys that were written last, and as many older ones.
const SAMPLE_KEYS: usize = 8;

/// A recorded history.
pub struct History {
    events: Events,
    /// The times at which writes were acknowledged, in order.
    acknowledged_ns: Vec<u64>,
    /// A client name that the history does not use, nor any higher one.
    pub free_process: u64,
}

enum Events {
    KeyValue(Vec<Operation>),
    /// Jepsen's JSON lines, as text and parsed.
    Lines(Vec<(String, Value)>),
    /// The stdout of a command, and the end of each line in it.
    Output(Vec<u8>, Vec<usize>),
}

impl History {
    pub fn read(path: &Path, is_key_value: bool) -> anyhow::Result<History> {
        let history = if is_key_value { History::of_calls(path) } else { History::of_lines(path) };
        let mut history = history.with_context(|| path.display().to_string())?;
        masking::note_recorded(&std::fs::read_to_string(path)?);
        history.acknowledged_ns.sort_unstable();
        Ok(history)
    }

    /// Reads another history of the same workload.
    pub(crate) fn read_like(&self, path: &Path) -> anyhow::Result<History> {
        match self.events {
            Events::Output(..) => History::read_output(path),
            _ => History::read(path, matches!(self.events, Events::KeyValue(_))),
        }
    }

    /// Takes each line that a command has printed, given by its time and its end, for an acknowledgement.
    pub(crate) fn of_output(bytes: Vec<u8>, lines: &[(u64, usize)]) -> History {
        let (acknowledged_ns, ends) = lines.iter().copied().unzip();
        History { events: Events::Output(bytes, ends), acknowledged_ns, free_process: 0 }
    }

    /// Reads lines that were all printed before the crash.
    pub(crate) fn read_output(path: &Path) -> anyhow::Result<History> {
        let bytes = std::fs::read(path).with_context(|| path.display().to_string())?;
        let ends = (1..).zip(&bytes).filter(|(end, byte)| **byte == b'\n' || *end == bytes.len());
        let lines = Vec::from_iter(ends.map(|(end, _)| (0, end)));
        Ok(History::of_output(bytes, &lines))
    }

    /// Returns the lines that a command has printed before `time_ns`.
    pub fn printed(&self, time_ns: u64) -> &[u8] {
        match (&self.events, self.acknowledged(time_ns).checked_sub(1)) {
            (Events::Output(bytes, ends), Some(last)) => &bytes[..ends[last]],
            _ => &[],
        }
    }

    /// Returns the history of a command that has printed only so many of these lines.
    pub(crate) fn first_lines(&self, count: usize) -> History {
        let Events::Output(bytes, ends) = &self.events else { unreachable!("only a command prints lines") };
        History::of_output(bytes.clone(), &Vec::from_iter(ends[..count].iter().map(|end| (0, *end))))
    }

    /// Creates an empty history file, replacing any older one.
    pub fn create(path: &Path, is_key_value: bool, origin: Instant) -> anyhow::Result<Recorder> {
        let _ = std::fs::remove_file(path);
        Ok(match is_key_value {
            true => Recorder::create_at(path, &Header::default(), origin)?,
            false => Recorder::create_empty(path, origin)?,
        })
    }

    /// Returns the number of writes that were acknowledged before `time_ns`.
    pub fn acknowledged(&self, time_ns: u64) -> usize {
        self.acknowledged_ns.partition_point(|at_ns| *at_ns < time_ns)
    }

    /// Chooses some of the keys that were written before `time_ns`, and `wanted`. Returns their history and their names,
    /// or `None` if no key can be read by itself.
    pub fn sample(&self, time_ns: u64, wanted: Option<&str>) -> Option<(History, Vec<Arc<str>>)> {
        let Events::KeyValue(operations) = &self.events else { return None };
        let before = &operations[..operations.partition_point(|it| it.invoked_ns < time_ns)];
        let mut seen = std::collections::HashSet::new();
        let writes = before.iter().rev().filter(|it| !matches!(it.call, Call::Read | Call::Txn(_)));
        let written = Vec::from_iter(writes.map(|it| &it.key).filter(|key| seen.insert(*key)));
        let step = written.len().div_ceil(SAMPLE_KEYS);
        let by_age = written.into_iter().enumerate();
        let chosen =
            by_age.filter(|(age, key)| *age < SAMPLE_KEYS || age % step == 0 || wanted == Some(&***key));
        let keys = Vec::from_iter(chosen.map(|(_, key)| Arc::clone(key)));
        let renumbered = (0..).zip(before.iter().filter(|it| keys.contains(&it.key)));
        let events =
            Events::KeyValue(renumbered.map(|(id, it)| Operation { id: OpId(id), ..it.clone() }).collect());
        let history = History { events, acknowledged_ns: Vec::new(), free_process: self.free_process };
        (!keys.is_empty()).then_some((history, keys))
    }

    /// Returns the origin of a clock that continues from `time_ns`.
    pub fn origin(time_ns: u64) -> anyhow::Result<Instant> {
        Instant::now()
            .checked_sub(Duration::from_nanos(time_ns))
            .context("the time of the crash is out of range")
    }

    /// Writes the events before `time_ns` to a file, and returns a recorder for later ones.
    pub fn cut(&self, time_ns: u64, path: &Path, origin: Instant) -> anyhow::Result<Recorder> {
        let recorder = History::create(path, matches!(self.events, Events::KeyValue(_)), origin)?;
        match &self.events {
            Events::KeyValue(operations) => cut_calls(operations, time_ns, &recorder)?,
            Events::Lines(lines) => cut_lines(lines, time_ns, &recorder)?,
            Events::Output(..) => {}
        }
        Ok(recorder)
    }

    fn of_calls(path: &Path) -> anyhow::Result<History> {
        let operations = ordeal_history::read_file(path)?.history.operations;
        let has_written = |operation: &&Operation| {
            !matches!(operation.answer(), Some(Answer::CasFailed(_) | Answer::CasFailedAbsent))
                && !Op::of_call(&operation.key, operation.call.clone()).is_read()
        };
        Ok(History {
            acknowledged_ns: operations
                .iter()
                .filter(has_written)
                .filter_map(Operation::answered_ns)
                .collect(),
            free_process: operations.iter().map(|it| u64::from(it.client.0) + 1).max().unwrap_or(0),
            events: Events::KeyValue(operations),
        })
    }

    fn of_lines(path: &Path) -> anyhow::Result<History> {
        let (mut lines, mut acknowledged_ns, mut free_process) = (Vec::new(), Vec::new(), 0);
        for text in std::fs::read_to_string(path)?.lines() {
            let line: Value = serde_json::from_str(text)?;
            let fields = line["process"].as_u64().zip(line["time"].as_u64()).zip(line["f"].as_str());
            let ((process, time_ns), f) = fields.context("a line is not an operation")?;
            if line["type"] == "ok" && !Op::new(f, line["value"].clone()).is_read() {
                acknowledged_ns.push(time_ns);
            }
            free_process = process.saturating_add(1).max(free_process);
            // Only the reads after the last crash are final.
            lines.push((text.replace(r#""final?":true,"#, ""), line));
        }
        Ok(History { events: Events::Lines(lines), acknowledged_ns, free_process })
    }
}

fn cut_calls(operations: &[Operation], time_ns: u64, recorder: &Recorder) -> anyhow::Result<()> {
    let in_flight = Outcome::Unknown("in flight at the crash".to_owned());
    let mut events = Vec::new();
    for (at, operation) in operations.iter().enumerate().take_while(|(_, it)| it.invoked_ns < time_ns) {
        let returned = operation.returned.as_ref().filter(|(at_ns, _)| *at_ns < time_ns);
        let (returned_ns, outcome) = returned.map_or((time_ns, &in_flight), |(at_ns, it)| (*at_ns, it));
        events.extend([(operation.invoked_ns, at, None), (returned_ns, at, Some(outcome))]);
    }
    events.sort_by_key(|(at_ns, at, outcome)| (*at_ns, *at, outcome.is_some()));
    for (at_ns, at, outcome) in events {
        let Operation { id, client, key, call, node, .. } = &operations[at];
        match outcome {
            None => _ = recorder.invoke_at(*client, key, call.clone(), at_ns)?,
            Some(outcome) => recorder.returned_at(*id, outcome.clone(), node.as_deref(), at_ns)?,
        }
    }
    Ok(())
}

fn cut_lines(lines: &[(String, Value)], time_ns: u64, recorder: &Recorder) -> anyhow::Result<()> {
    let mut open = BTreeMap::new();
    for (text, line) in lines.iter().take_while(|(_, line)| line["time"].as_u64() < Some(time_ns)) {
        match line["type"] == "invoke" {
            true => open.insert(line["process"].as_u64(), line),
            false => open.remove(&line["process"].as_u64()),
        };
        recorder.append(text.clone())?;
    }
    for mut line in open.into_values().cloned() {
        line.as_object_mut().and_then(|fields| fields.remove("final?"));
        (line["type"], line["time"]) = ("info".into(), time_ns.into());
        line["error"] = "in flight at the crash".into();
        recorder.append(line.to_string())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ordeal_history::{Claim, ClientId};

    use super::*;

    #[test]
    fn a_cut_keeps_earlier_outcomes_and_leaves_open_operations_unknown() {
        let dir = tempfile::tempdir().unwrap();
        let [whole, cut] = ["whole", "cut"].map(|name| dir.path().join(name));
        let recorder = History::create(&whole, true, Instant::now()).unwrap();
        for start_ns in [10, 30, 50] {
            let id = recorder.invoke_at(ClientId(0), "k", Call::Write("v".into()), start_ns).unwrap();
            recorder
                .returned_at(id, Outcome::Ok(Answer::Done, Claim::default()), None, start_ns + 10)
                .unwrap();
        }
        let history = History::read(&whole, true).unwrap();
        history.cut(40, &cut, Instant::now()).unwrap();
        let operations = ordeal_history::read_file(&cut).unwrap().history.operations;
        assert_eq!(Vec::from_iter(operations.iter().map(Operation::answered_ns)), [Some(20), None]);
        assert_eq!([40, 41].map(|time_ns| history.acknowledged(time_ns)), [1, 2]);
    }
}
