//! The records that a key-value history of any format is read as.

use crate::operation::Event;

/// One record of a history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    /// A call or a return.
    Event(Event),
    /// A nemesis entry.
    Fault(FaultNote),
}

/// A nemesis entry. Its fields are EDN texts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FaultNote {
    /// The time in nanoseconds since the start of the recording.
    pub time_ns: u64,
    /// The process, usually `:nemesis`.
    pub process: String,
    /// The function, such as `:start-partition`.
    pub what: String,
    /// The target or the effect, or `nil`.
    pub value: String,
}

impl Record {
    /// Returns the time in nanoseconds since the start of the recording.
    #[must_use]
    pub fn time_ns(&self) -> u64 {
        match self {
            Record::Event(Event::Invoke { time_ns, .. } | Event::Return { time_ns, .. }) => *time_ns,
            Record::Fault(note) => note.time_ns,
        }
    }
}
