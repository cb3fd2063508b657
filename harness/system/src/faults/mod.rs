//! The kinds of fault, and the lists of them with which a run or a system file says what may happen.
//!
//! How a fault is written, drawn and injected is up to the plan, which has one file for each kind.

pub mod allowed;
mod kind;
mod selection;
mod set;

pub use self::kind::{Driver, Effect, FaultKind, Needs, Overlap, VOTERS_MIN};
pub use self::selection::{FaultSelection, Start};
pub use self::set::KindSet;
