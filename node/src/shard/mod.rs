//! The replicated state machine of a data group: its shards, changed only by commands from its log.
//!
//! Applying is deterministic and never blocks. Ownership is checked at apply time, because it may change
//! after a command is proposed.
//!
//! * [`command`]: log commands and their encoding.
//! * [`machine`]: the state machine; [`changes`]: reads for watches.
//! * `scan`: paged reads; `size`: accounting and history trims; `seed`: the state of a restored cluster.
//! * [`moving`]: the migration protocol, implemented in `steps`, `export` and `import`.
//! * [`snapshot`]: serialization; `records`: the format shared with migration chunks.

pub mod changes;
pub mod command;
mod export;
mod import;
pub mod machine;
pub mod moving;
mod records;
mod scan;
mod seed;
mod size;
pub mod snapshot;
mod steps;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_changes;
#[cfg(test)]
pub(crate) mod tests_clients;
#[cfg(test)]
mod tests_moves;
#[cfg(test)]
mod tests_moves_random;
#[cfg(test)]
mod tests_moves_writes;

pub use changes::ChangeBatch;
pub use command::{COMMAND_VERSION, Command, CommandError};
pub use machine::{Applied, EPOCH_FIRST, Leftover, Machine};
pub(crate) use scan::ShardView;
pub(crate) use size::{Footprint, KEY_OVERHEAD_BYTES};
pub use snapshot::{SNAPSHOT_VERSION, SnapshotError};
