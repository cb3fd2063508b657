//! What tests need of the reference server: its [defects](Defect) and [quirks](Quirk), its [system file](install),
//! and the [truth](Truth) about a run.
//!
//! The server is a small Raft cluster that is correct unless a defect is switched on. It shares no code with Ordeal, and
//! records what it does in a *truth file*. A test can therefore compare Ordeal's verdict with what really happened.

mod defects;
mod install;
mod quirks;
pub mod record;
mod truth;

pub use defects::{Defect, Fault, Promise, WORKLOADS};
pub use install::install;
pub use quirks::Quirk;
pub use truth::{Effect, Exposure, Harm, Truth};
