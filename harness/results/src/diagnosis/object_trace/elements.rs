//! What the reads of a set or of a log show about one element.

use std::collections::{HashMap, HashSet};

use ordeal_system::op::Completion;
use ordeal_workload::Operation;
use serde_json::Value;

use super::{Evidence, Look, Missed, acknowledged_ns, look, result};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// A read returns all elements.
    Set,
    /// A read returns pairs of an offset and an element, from the offset in its argument on.
    Log,
}

#[derive(Clone, Copy)]
struct Element<'a> {
    value: &'a Value,
    /// Its place in a log, if that is known.
    offset: Option<i64>,
    /// Whether it was the element's removal that went missing.
    is_removed: bool,
}

/// Finds the element that one of the `cited` operations shows and another misses, and follows it through the
/// `related` operations of its object.
pub(super) fn follow<'a>(
    layout: Layout,
    cited: &[&'a Operation],
    related: &[&'a Operation],
) -> Option<Evidence<'a>> {
    // A checker cites the miss first, or else after the write and its proof.
    let culprit = if is_read(cited.first()?) { *cited.first()? } else { *cited.last()? };
    // A cited write names the element that the sentence is about. Otherwise any that a cited read had will do.
    let (reads, writes): (Vec<&Operation>, Vec<&Operation>) =
        cited.iter().copied().partition(|it| is_read(it));
    let read = || reads.iter().copied().filter(|it| it.id != culprit.id).flat_map(|it| elements(layout, it));
    let written = writes.iter().copied().map(|write| {
        let value = &write.op.value;
        let acknowledged = result(write).and_then(|result| result["offset"].as_i64());
        let offset = acknowledged.or_else(|| read().find(|element| element.value == value)?.offset);
        Element { value, offset, is_removed: write.op.f == "remove" }
    });
    let element = written.chain(read()).find(|element| shows(layout, culprit, *element) == Some(false))?;

    let write = related.iter().copied().find(|it| {
        let is_failed = matches!(it.completion, Completion::Failed(_));
        !is_read(it)
            && !is_failed
            && it.op.value == *element.value
            && (it.op.f == "remove") == element.is_removed
    });
    let mut looks = Vec::new();
    for read in related.iter().copied().filter(|it| is_read(it)) {
        if let Some(has_value) = shows(layout, read, element) {
            looks.push(look(read, has_value));
        }
    }
    // A read says nothing before the write has begun, and misses it only once it is known to have taken effect.
    looks.retain(|look| write.is_none_or(|write| look.ended_ns >= write.invoked_ns));
    let sightings = looks.iter().filter(|look| look.has_value).map(|look| look.ended_ns);
    let known_ns = sightings.chain(write.and_then(acknowledged_ns)).min()?;
    looks.retain(|look| look.has_value || look.invoked_ns > known_ns);
    Some(Evidence { value: Some(element.value), write, looks, culprit })
}

/// Returns the last add of a set that was missed along with the add `write`, or the same for a removal.
pub(super) fn last_missed<'a>(
    write: &Operation,
    first_miss: Look<'a>,
    final_read: &Operation,
    related: &[&'a Operation],
) -> Option<Look<'a>> {
    let is_removal = write.op.f == "remove";
    let mut update_counts = HashMap::<&Value, usize>::new();
    for update in related.iter().filter(|operation| !is_read(operation)) {
        *update_counts.entry(&update.op.value).or_default() += 1;
    }
    // A read tells nothing about an update that another one may have reversed. A removal follows one add.
    let own_count = if is_removal { 2 } else { 1 };
    let mut later = Vec::new();
    for update in related.iter().copied().filter(|it| it.op.f == write.op.f && it.id > write.id) {
        if acknowledged_ns(update).is_some() && update_counts[&update.op.value] == own_count {
            later.push(look(update, true));
        }
    }
    let in_first_miss: HashSet<&Value> = elements(Layout::Set, first_miss.item).map(|it| it.value).collect();
    let in_final_read: HashSet<&Value> = elements(Layout::Set, final_read).map(|it| it.value).collect();
    Missed::last_of(
        &later,
        first_miss,
        |update| in_first_miss.contains(&update.op.value) != is_removal,
        |update| in_final_read.contains(&update.op.value) != is_removal,
    )
}

fn is_read(operation: &Operation) -> bool {
    ["read", "list"].contains(&operation.op.f.as_str())
}

fn elements(layout: Layout, read: &Operation) -> impl Iterator<Item = Element<'_>> {
    let items = result(read).and_then(Value::as_array).into_iter().flatten();
    items.map(move |item| match layout {
        Layout::Set => Element { value: item, offset: None, is_removed: false },
        Layout::Log => Element { value: &item[1], offset: item[0].as_i64(), is_removed: false },
    })
}

/// Returns whether a read reflects the write of an element, or `None` if it could not have.
fn shows(layout: Layout, read: &Operation, element: Element<'_>) -> Option<bool> {
    result(read)?;
    let is_present = elements(layout, read).any(|other| other.value == element.value);
    if layout == Layout::Log && !is_present && read.op.value.as_i64() > Some(element.offset?) {
        return None;
    }
    Some(is_present != element.is_removed)
}
