//! The shard controller: group 0's state machine, which maps shards to groups in numbered configurations.
//!
//! ```text
//!   join, leave, move ──▶ targets: the owner that each shard is to have
//!                              │  a target that is not the owner opens a move at once
//!                              ▼
//!                         open moves ──▶ the two groups move the shard ──▶ MoveEnd: owner and epoch
//! ```
//!
//! Every change creates a configuration, and all of them stay queryable. The controller is deterministic: it
//! never waits, contacts a group or uses time. An invalid command is rejected without effect.
//!
//! * [`command`]: log commands and their encoding.
//! * `config`: one configuration and the step to the next.
//! * `balance`: rebalancing.
//! * `decide`: validation of commands.
//! * `history`: past configurations.
//! * [`machine`]: the state machine.
//! * [`snapshot`]: saving and restoring the state.

mod balance;
pub mod command;
mod config;
mod decide;
mod history;
pub mod machine;
pub mod snapshot;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_balance;
#[cfg(test)]
mod tests_random;
#[cfg(test)]
mod tests_refused;
#[cfg(test)]
mod tests_snapshot;

pub use command::{COMMAND_BYTES_MAX, COMMAND_VERSION, Command, CommandError};
pub use history::HISTORY_BYTES_MAX;
pub use machine::{Created, Machine};
pub use snapshot::{SNAPSHOT_VERSION, SnapshotError};
