//! Sorts records by time, because Jepsen's checkers go by line order and our recorder writes slightly out of
//! order.
//!
//! Records with equal times are concurrent: calls precede returns, except within one client.

use std::collections::{BTreeMap, HashMap};

use crate::formats::order::{Moment, sort_tie};
use crate::formats::record::Record;
use crate::operation::{ClientId, Event, OpId};

/// The most records held back. A recorder's threads lag by microseconds, which is tens of records.
const HELD_MAX: usize = 1 << 14;

/// Sorts records within a window of [`HELD_MAX`].
#[derive(Debug, Default)]
pub(crate) struct InOrder {
    held: BTreeMap<u64, Vec<Record>>,
    count: usize,
    last_ns: u64,
    /// The client of each pending operation.
    open: HashMap<OpId, ClientId>,
}

impl InOrder {
    /// Adds a record, and returns those that are now known to come next.
    pub(crate) fn push(&mut self, record: Record) -> Result<Vec<Record>, String> {
        let time_ns = record.time_ns();
        if time_ns < self.last_ns {
            return Err(format!(
                "an event at {time_ns} ns comes more than {HELD_MAX} records after one at {} ns",
                self.last_ns
            ));
        }
        self.held.entry(time_ns).or_default().push(record);
        self.count += 1;
        if self.count <= HELD_MAX {
            return Ok(Vec::new());
        }
        Ok(self.first())
    }

    /// Returns all remaining records.
    pub(crate) fn rest(&mut self) -> Vec<Record> {
        let mut records = Vec::with_capacity(self.count);
        while self.count > 0 {
            records.extend(self.first());
        }
        records
    }

    /// Removes and returns the records with the earliest time.
    fn first(&mut self) -> Vec<Record> {
        let Some((time_ns, records)) = self.held.pop_first() else { return Vec::new() };
        // More records with this time may arrive. They are written later, which is still in order.
        self.last_ns = time_ns;
        self.count -= records.len();
        calls_first(records, &mut self.open)
    }
}

/// Orders records with one time by the same rule as the lines of a file. Faults come last.
fn calls_first(records: Vec<Record>, open: &mut HashMap<OpId, ClientId>) -> Vec<Record> {
    let mut moments = Vec::with_capacity(records.len());
    for (position, record) in records.iter().enumerate() {
        let (client, is_invocation) = match record {
            Record::Event(Event::Invoke { op, client, .. }) => {
                open.insert(*op, *client);
                (*client, true)
            }
            Record::Event(Event::Return { op, .. }) => (open.remove(op).unwrap_or(ClientId::INITIAL), false),
            Record::Fault(_) => continue,
        };
        moments.push(Moment { time_ns: record.time_ns(), position, process: client.0, is_invocation });
    }
    if records.len() == 1 {
        return records;
    }
    sort_tie(&mut moments);
    let mut records = Vec::from_iter(records.into_iter().map(Some));
    let mut sorted = Vec::from_iter(moments.iter().filter_map(|moment| records[moment.position].take()));
    sorted.extend(records.into_iter().flatten());
    sorted
}
