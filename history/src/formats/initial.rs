//! Gives keys an initial value, by writing it before the first operation on each of them.
//!
//! Checkers, counterexamples and converted files then need no notion of an initial value.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::error::{ParseError, Place};
use super::jsonl::Header;
use super::record::Record;
use super::source::{Caveats, Source};
use crate::operation::{Answer, Call, Claim, ClientId, Event, OpId, Outcome, Value};

pub(super) struct WithInitial {
    inner: Box<dyn Source>,
    value: Value,
    /// Whether times increase from record to record. If not, only time 0 is sure to precede all operations.
    is_sorted: bool,
    keys: HashSet<Arc<str>>,
    /// The new ids of pending operations.
    ids: FxHashMap<OpId, OpId>,
    ready: VecDeque<Event>,
}

impl WithInitial {
    pub(super) fn new(inner: Box<dyn Source>, value: Value, is_sorted: bool) -> Self {
        WithInitial {
            inner,
            value,
            is_sorted,
            keys: HashSet::new(),
            ids: FxHashMap::default(),
            ready: VecDeque::new(),
        }
    }

    fn push(&mut self, mut event: Event) -> Result<(), ParseError> {
        let time_ns = match &mut event {
            Event::Invoke { call: Call::Txn(_), .. } => {
                return Err(ParseError::at(
                    self.place(),
                    "--initial does not apply to transactions in this model",
                    "add --model txn",
                ));
            }
            Event::Invoke { op, key, time_ns, .. } => {
                let shifted = |keys: &HashSet<_>| OpId(op.0.saturating_add(keys.len() as u64));
                if !self.keys.contains(key) {
                    let (op, time_ns) = (shifted(&self.keys), if self.is_sorted { *time_ns } else { 0 });
                    let (call, outcome) =
                        (Call::Write(self.value.clone()), Outcome::Ok(Answer::Done, Claim::default()));
                    self.ready.push_back(Event::Invoke {
                        op,
                        client: ClientId::INITIAL,
                        key: Arc::clone(key),
                        call,
                        time_ns,
                    });
                    self.ready.push_back(Event::Return { op, time_ns, outcome, node: None });
                    self.keys.insert(Arc::clone(key));
                }
                let id = shifted(&self.keys);
                self.ids.insert(std::mem::replace(op, id), id);
                time_ns
            }
            Event::Return { op, time_ns, .. } => {
                let id = self.ids.remove(op);
                *op = id.ok_or_else(|| {
                    ParseError::invalid(self.place(), format!("{op} returns, but is not pending"))
                })?;
                time_ns
            }
        };
        // Equal times are concurrent, so all events move by a nanosecond to come after the initial writes.
        *time_ns = time_ns.saturating_add(1);
        self.ready.push_back(event);
        Ok(())
    }
}

impl Source for WithInitial {
    fn next(&mut self) -> Result<Option<Record>, ParseError> {
        if self.ready.is_empty() {
            match self.inner.next()? {
                Some(Record::Event(event)) => self.push(event)?,
                other => return Ok(other),
            }
        }
        Ok(self.ready.pop_front().map(Record::Event))
    }

    fn place(&self) -> Place {
        self.inner.place()
    }

    fn header(&self) -> Header {
        self.inner.header()
    }

    fn warnings(&self) -> Vec<String> {
        self.inner.warnings()
    }

    fn caveats(&self) -> Caveats {
        let mut caveats = Caveats { has_initial_writes: true, ..self.inner.caveats() };
        caveats.written_times.iter_mut().for_each(|(time_ns, _)| *time_ns = time_ns.saturating_add(1));
        caveats.final_times.iter_mut().for_each(|time_ns| *time_ns = time_ns.saturating_add(1));
        caveats.notation.shift(1);
        caveats
    }
}
