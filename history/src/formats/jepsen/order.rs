//! Sorts records by time, because Jepsen's checkers go by line order and our recorder writes slightly out of
//! order.
//!
//! Records with equal times are concurrent: calls precede returns, except within one client.

use std::collections::{BTreeMap, HashMap};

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

/// Puts calls before returns, except for a call whose client returned from another at the same time.
fn calls_first(records: Vec<Record>, open: &mut HashMap<OpId, ClientId>) -> Vec<Record> {
    let (mut calls, mut others) = (Vec::new(), Vec::new());
    let mut returned = Vec::new();
    for record in records {
        match &record {
            Record::Event(Event::Invoke { op, client, .. }) => {
                open.insert(*op, *client);
                if returned.contains(client) { others.push(record) } else { calls.push(record) }
            }
            Record::Event(Event::Return { op, .. }) => {
                returned.extend(open.remove(op));
                others.push(record);
            }
            Record::Fault(_) => others.push(record),
        }
    }
    calls.append(&mut others);
    calls
}
