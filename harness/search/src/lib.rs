//! The search of a walk: which step comes next, and what is left to try.
//!
//! Most known bugs of distributed systems need one to four events in a certain order (Yuan et al., OSDI 2014). Drawing
//! from N sequences takes N ln N draws to reach them all, and far more with unequal weights. Going through them takes N.
//! So the search covers the short sequences of steps in turn, and draws only their timing.
//!
//! | Module | Job |
//! | --- | --- |
//! | `step` | The kinds of step, and their targets |
//! | `ledger`, `progress` | The sequences that have taken effect, and their share of all |
//! | `chooser`, `timing` | The next move of a walk |
//! | `lag` | The number of writes after which a node catches up in another way |
//! | `swarm` | The fault kinds of one run of a night |
//! | `file` | Stores a ledger. No other module has I/O or reads a clock |
//! | `model` | Tests the chooser on a model of a cluster |

#![expect(missing_docs, reason = "private to the workspace")]

mod chooser;
mod file;
mod lag;
mod ledger;
#[cfg(test)]
mod model;
mod progress;
mod step;
pub mod swarm;
mod timing;

pub use self::chooser::{Chooser, ClusterState, Move, Offer, Outcome, Portion};
pub use self::file::LedgerFile;
pub use self::lag::{Lag, LagSearch};
pub use self::ledger::Ledger;
pub use self::progress::{Progress, Share};
pub use self::step::{Degradation, Kind};
pub use self::timing::{FEW_WRITES, NOTICED_PERCENT, Timing};
