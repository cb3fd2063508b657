//! The record of a fault that was given by hand, and the schedule that repeats such faults.

use ordeal_client::wire::NodeId;
use ordeal_plan::{Entry, Fault, FaultKind, Item, Victims};

/// In the schedule, the time before the first fault, and the longest time without a fault.
pub const CALM_MS: u64 = 3_000;

/// A fault that has begun.
#[derive(Clone)]
pub(super) struct Record {
    pub(super) label: String,
    /// Its lines in the schedule: at least one, and all of one kind. Only a network fault has several.
    pub(super) faults: Vec<Fault>,
    pub(super) at_ms: u64,
    /// When it has ended, or is to end.
    pub(super) until_ms: Option<u64>,
    pub(super) is_active: bool,
    /// Whether a run has asked for it.
    pub(super) is_of_run: bool,
}

impl Record {
    pub(super) fn kind(&self) -> FaultKind {
        self.faults[0].kind
    }

    pub(super) fn nodes(&self) -> &[NodeId] {
        self.faults[0].nodes()
    }

    /// Returns the record of the same fault on some of its nodes.
    pub(super) fn narrowed_to(&self, nodes: Vec<NodeId>) -> Record {
        let fault = self.faults[0].with_victims(Victims::Nodes(nodes));
        Record { label: fault.to_string(), faults: vec![fault], ..self.clone() }
    }

    /// Marks it as over. One that was due earlier keeps that time.
    pub(super) fn end(&mut self, now_ms: u64) {
        self.until_ms = Some(self.until_ms.unwrap_or(now_ms).min(now_ms));
        self.is_active = false;
    }
}

/// Returns the schedule of these faults. They keep their lengths and their overlaps, but a person's long pauses are
/// shortened to [`CALM_MS`]. A fault without an end lasts until now.
pub(super) fn schedule(mut records: Vec<&Record>, now_ms: u64) -> Vec<Entry> {
    records.sort_by_key(|record| record.at_ms);
    let mut entries = Vec::new();
    let Some(first) = records.first() else { return entries };
    // The real time that the schedule has left out so far, and the real end of all faults so far.
    let mut dropped_ms = first.at_ms;
    let mut busy_until_ms = first.at_ms;
    for record in records {
        dropped_ms += record.at_ms.saturating_sub(busy_until_ms + CALM_MS);
        let until_ms = record.until_ms.unwrap_or(now_ms);
        busy_until_ms = busy_until_ms.max(until_ms);
        for fault in &record.faults {
            entries.push(Entry {
                at_ms: CALM_MS + record.at_ms - dropped_ms,
                for_ms: until_ms - record.at_ms,
                trigger: None,
                item: Item::Fault(fault.clone()),
            });
        }
    }
    entries
}
