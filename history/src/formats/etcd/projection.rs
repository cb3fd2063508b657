//! Projects an etcd report onto reads, writes and deletes of single keys, for tools that know only registers.
//!
//! The projection drops revisions, guards, atomicity and ranges. If it is not linearizable, neither is the
//! report, but the converse does not hold: its verdict is never `valid`.

use std::collections::BTreeMap;

use super::Entry;
use crate::display::{counted, is_or_are};
use crate::formats::error::{ParseError, Place};
use crate::formats::record::Record;
use crate::formats::source::{Caveats, Source};
use crate::models::etcd::{Action, RangeResult, Request};
use crate::operation::{Answer, Call, Claim, ClientId, Event, OpId, Outcome, Value};

pub(crate) struct Projection {
    events: std::vec::IntoIter<Event>,
    /// The number of requests left out, by reason.
    skipped: BTreeMap<&'static str, usize>,
}

impl Projection {
    pub(crate) fn of(entries: &[Entry]) -> Result<Self, ParseError> {
        let (mut events, mut skipped, mut processes) =
            (Vec::new(), BTreeMap::new(), super::Processes::default());
        for entry in entries {
            let calls = project(entry, &mut |reason| *skipped.entry(reason).or_default() += 1);
            let hint = "convert to jepsen or elle without --model, which keeps the whole report";
            for (key, call, answer) in calls.map_err(|detail| ParseError::at(entry.place, detail, hint))? {
                let (op, client) = (OpId(events.len() as u64 / 2), ClientId(processes.assign(entry)));
                let outcome = entry.error().map_or(Outcome::Ok(answer, Claim::default()), |error| {
                    Outcome::Unknown(error.to_owned())
                });
                events.push(Event::Invoke { op, client, key: key.0, call, time_ns: entry.call_ns });
                events.push(Event::Return { op, time_ns: entry.return_ns, outcome, node: None });
            }
        }
        events.sort_by_key(|event| match event {
            Event::Invoke { time_ns, .. } => (*time_ns, 0),
            Event::Return { time_ns, .. } => (*time_ns, 1),
        });
        Ok(Projection { events: events.into_iter(), skipped })
    }
}

impl Source for Projection {
    fn next(&mut self) -> Result<Option<Record>, ParseError> {
        Ok(self.events.next().map(Record::Event))
    }

    fn place(&self) -> Place {
        Place::START
    }

    fn warnings(&self) -> Vec<String> {
        self.skipped
            .iter()
            .map(|(reason, count)| {
                format!("{} {} left out: {reason}", counted(*count, "operation"), is_or_are(*count))
            })
            .collect()
    }

    fn caveats(&self) -> Caveats {
        let omitted = "the revisions, guards, ranges, watches and atomicity of an etcd report are left out";
        Caveats { omitted: vec![omitted.to_owned()], ..Caveats::default() }
    }
}

fn project(
    entry: &Entry,
    count_skipped: &mut impl FnMut(&'static str),
) -> Result<Vec<(Value, Call, Answer)>, String> {
    let request = super::request(&entry.input)?;
    let response = super::response(&request, &entry.output)?;
    let is_known = entry.error().is_none() && !response.is_partial;
    let mut skip = |reason| {
        count_skipped(reason);
        Ok(Vec::new())
    };
    let read = |key: &Value, result: &RangeResult| {
        (key.clone(), Call::Read, Answer::Value(result.kvs.first().map(|kv| kv.value.clone())))
    };
    let actions = match &request {
        _ if response.refusal.is_some() => return skip("the server refused them"),
        Request::Range(range, _) if !range.end.is_empty() || range.keys_only => {
            return skip("they read a range of keys");
        }
        Request::Range(_, 1..) => return skip("they read the past"),
        Request::Range(..) if !is_known => return skip("they are reads that failed"),
        Request::Range(range, _) => return Ok(vec![read(&range.start, &response.results[0])]),
        Request::Revoke(_) => {
            return Err("a lease is revoked, which deletes keys that it does not name".to_owned());
        }
        Request::Grant(_) | Request::Compact(_) | Request::Defragment => return skip("they change no value"),
        Request::Txn { guards, .. } if response.is_partial && !guards.is_empty() => {
            return Err("the branch of a guarded transaction is unknown".to_owned());
        }
        Request::Txn { failure, .. } if !is_known && failure.iter().any(Action::is_write) => {
            return Err("a transaction with an unknown outcome writes in both branches".to_owned());
        }
        Request::Txn { .. } => request.branch(response.failed),
    };
    let mut calls: Vec<(Value, Call, Answer)> = Vec::new();
    for (at, action) in actions.iter().enumerate() {
        let call = match action {
            Action::Get(range) if is_known && range.end.is_empty() && !range.keys_only => {
                read(&range.start, &response.results[at])
            }
            Action::Get(_) => continue,
            Action::Put { key, value, .. } => (key.clone(), Call::Write(value.clone()), Answer::Done),
            Action::Delete(key) => (key.clone(), Call::Delete, Answer::Done),
        };
        match calls.iter_mut().find(|other| other.0 == call.0) {
            None => calls.push(call),
            Some(_) if call.1 == Call::Read => {}
            Some(other) if other.1 == Call::Read => *other = call,
            Some(_) => return Err(format!("a transaction with two writes of {}", call.0)),
        }
    }
    if calls.is_empty() { skip("they are transactions without effect") } else { Ok(calls) }
}
