//! Carries the final reads of a key-value history through a conversion.
//!
//! Records have no mark, so a note in the header lists the invocation times of the final reads. The writers of
//! Jepsen's formats turn it back into marks.

use std::collections::HashMap;

use super::jsonl::{Header, LINE_BYTES_MAX};
use super::{FormatError, Input, Reader, Record};
use crate::operation::{Event, Outcome};

/// The warning for a conversion that cannot keep them.
pub(super) const DROPPED: &str =
    "the new file does not mark the final reads, so a check of durability may give another verdict";

const NOTE: &str = "final-reads";

/// Returns the invocation times of the final reads: those that the file marks, or, if `from_ns` is given, the last
/// from each node since then.
pub(super) fn find(input: &Input, from_ns: Option<u64>) -> Result<Vec<u64>, FormatError> {
    let (mut reader, mut pending, mut last) = (Reader::of(input)?, HashMap::new(), HashMap::new());
    while (from_ns.is_some() || reader.format().is_jepsen())
        && let Some(record) = reader.next_record()?
    {
        match record {
            Record::Event(Event::Invoke { op, key, call, time_ns, .. })
                if from_ns.is_some_and(|it| it <= time_ns) =>
            {
                pending.insert(op, (key, call, time_ns));
            }
            Record::Event(Event::Return { op, outcome: Outcome::Ok(..), node, .. }) => {
                last.extend(pending.remove(&op).map(|(key, call, time_ns)| ((key, call, node), time_ns)));
            }
            _ => {}
        }
    }
    let mut times =
        if from_ns.is_some() { last.into_values().collect() } else { reader.caveats().final_times };
    times.sort_unstable();
    Ok(times)
}

/// Lists the times in a header. Returns `false` if the header `is_stored` and they do not fit its line.
pub(super) fn note(header: &mut Header, times: &[u64], is_stored: bool) -> bool {
    let note = Vec::from_iter(times.iter().map(u64::to_string)).join(" ");
    let fits = !is_stored || note.len() < LINE_BYTES_MAX / 2;
    header.notes.remove(NOTE);
    header.notes.extend((fits && !note.is_empty()).then(|| (NOTE.to_owned(), note)));
    fits
}

/// Returns the times that a header lists, in ascending order.
pub(super) fn noted(header: &Header) -> Vec<u64> {
    let words = header.notes.get(NOTE).into_iter().flat_map(|note| note.split(' '));
    let mut times = Vec::from_iter(words.filter_map(|word| word.parse::<u64>().ok()));
    times.sort_unstable();
    times
}
