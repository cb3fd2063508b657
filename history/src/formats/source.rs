//! The interface that the readers of all formats share.

use super::error::{ParseError, Place};
use super::jsonl::Header;
use super::origins::EntryNumbers;
use super::record::{FaultNote, Record};
use crate::display::Notation;
use crate::history::{HistoryBuilder, HistoryError, Instants};

/// The reason why a file could not be loaded into a history.
pub(crate) enum Halt {
    /// The file is unreadable or malformed.
    Parse(ParseError),
    /// The last record is inconsistent with the earlier ones.
    Impossible(HistoryError),
}

/// A file that is read record by record.
pub(crate) trait Source {
    /// Returns the next record, or `None` at the end.
    fn next(&mut self) -> Result<Option<Record>, ParseError>;

    /// Adds all remaining events to a history, and the faults to a list.
    fn collect(&mut self, builder: &mut HistoryBuilder, faults: &mut Vec<FaultNote>) -> Result<(), Halt> {
        // As a trait method, this loop calls `next` without dynamic dispatch.
        while let Some(record) = self.next().map_err(Halt::Parse)? {
            record.add_to(builder, faults)?;
        }
        Ok(())
    }

    /// Takes the numbers of the entries, if [`Source::collect`] has noted them.
    fn take_entry_numbers(&mut self) -> EntryNumbers {
        EntryNumbers::default()
    }

    /// Returns the position of the last record.
    fn place(&self) -> Place;

    /// Returns the header of the file.
    fn header(&self) -> Header {
        Header::default()
    }

    /// Returns warnings about the file. Complete only at the end.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the differences between the records and the file. Complete only at the end.
    fn caveats(&self) -> Caveats {
        Caveats::of(&self.header())
    }
}

impl Record {
    #[inline]
    pub(super) fn add_to(
        self,
        builder: &mut HistoryBuilder,
        faults: &mut Vec<FaultNote>,
    ) -> Result<(), Halt> {
        match self {
            Record::Event(event) => builder.push(event).map_err(Halt::Impossible)?,
            Record::Fault(note) => faults.push(note),
        }
        Ok(())
    }
}

/// The ways in which a history in memory differs from its file.
#[derive(Debug, Clone, Default)]
pub struct Caveats {
    /// Parts of the file that were left out although they could change the verdict.
    pub(crate) omitted: Vec<String>,
    /// Whether the key of an operation was guessed. A copy would state that key as a fact.
    pub(crate) has_guessed_keys: bool,
    /// Pairs of an adjusted time and the time in the file, by ascending adjusted time.
    pub(crate) written_times: Vec<(u64, u64)>,
    /// Whether each key starts with a write of its initial value that is not in the file.
    pub(crate) has_initial_writes: bool,
    /// The invocation times of the operations that the file marks as final, in ascending order.
    pub(crate) final_times: Vec<u64>,
    /// Whether the ids give the order of a client's operations that have identical times.
    pub(crate) instants: Instants,
    /// Where the file has each operation, which the history does not say.
    pub(crate) entry_numbers: Box<EntryNumbers>,
    /// How the file writes its times and its clients.
    pub(crate) notation: Notation,
}

impl Caveats {
    /// Returns those that a header states.
    pub(super) fn of(header: &Header) -> Caveats {
        Caveats { final_times: super::final_reads::noted(header), ..Caveats::default() }
    }

    /// Returns the timestamp in the file for a time that may have been adjusted to follow the order of the
    /// lines.
    #[must_use]
    pub fn written_ns(&self, time_ns: u64) -> u64 {
        let found = self.written_times.binary_search_by_key(&time_ns, |times| times.0);
        found.map_or(time_ns, |at| self.written_times[at].1)
    }

    /// Returns the reason why the file cannot be called valid even if the history is.
    pub(crate) fn incompleteness(&self) -> Option<String> {
        (!self.omitted.is_empty()).then(|| format!("the check is incomplete: {}", self.omitted.join("; ")))
    }
}
