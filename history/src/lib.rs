//! Histories of client operations, and the checkers that decide whether a correct system could have
//! produced them.
//!
//! Data flows one way: [`formats`] parse a file into typed operations ([`operation`], [`history`]),
//! [`mod@check`] compares them with one of the [`models`] and extracts a counterexample, and [`display`] puts
//! it into words. [`linear`] is the linearizability search, generic over the model. [`recorder`] writes a
//! history during a run, and [`text`] decodes the files that users write.
//!
//! The crate knows nothing of Raft or of Ordeal's wire protocol.

pub mod check;
mod cold_sort;
pub mod display;
pub mod formats;
pub mod history;
pub mod linear;
pub mod models;
pub mod operation;
pub mod recorder;
pub mod text;

pub use check::explain::frontier::{Blocked, Frontier, frontier};
pub use check::guarantees::{
    Guarantee, GuaranteeReport, GuaranteeStatus, Guarantees, Staleness, Tally, check_guarantees,
};
pub use check::report::{Anomaly, AnomalyKind, Counts, KeyReport, Report, Verdict};
pub use check::witness::{Certificate, KeyEntry};
pub use check::{Budget, Progress, check, check_until, verdict};
pub use formats::jsonl::{Header, Loaded, ReadError, read_file};
pub use history::{History, HistoryError, Instants};
pub use operation::{
    Answer, Call, Claim, ClientId, Event, KeyTxn, KeyTxnRet, OpId, Operation, Outcome, Value, Version,
    Versions,
};
pub use recorder::tap::{Tap, TapOverflow};
pub use recorder::{RecordError, Recorder};
