//! A whole node, sans-I/O: its groups, request routing and pending clients. Time and completed disk writes
//! are inputs.
//!
//! A *turn* is any number of calls to [`Engine::handle`], followed by [`Engine::poll`] until it returns
//! `None`. If [`Engine::has_more`], the next turn should start at once. The engine never blocks.
//!
//! * [`io`], [`config`]: inputs, outputs and settings.
//! * [`node`]: dispatch and the order of outputs; `turn`: work limits per turn.
//! * `group`, `groups`, `state`, `tracked`: replicas and their state machines; `created`: new groups.
//! * `requests`, `waiters`, `events`: a client request from arrival to reply; `changes`: key watches.
//! * `members`: membership changes and leadership transfer.
//! * `moves`, `frozen`: shard routing and migration.
//! * `snapshot`, `writes`, `space`, `backoff`: snapshot policy, write ordering and full disks.
//! * `capacity`: the quota and the disk alarm; `scans`: listing and backups; `seed`: restores.

mod backoff;
mod capacity;
mod changes;
pub mod config;
mod created;
mod events;
mod frozen;
mod garbage;
mod group;
mod groups;
mod intake;
pub mod io;
mod members;
mod moves;
pub mod node;
mod requests;
mod scans;
mod seed;
mod snapshot;
mod space;
mod state;
mod tracked;
mod turn;
mod waiters;
mod writes;

#[cfg(test)]
mod tests;

pub(crate) use capacity::Budget;
pub use changes::WATCHES_MAX;
pub use config::{CONTROLLER, EngineConfig, EngineError};
pub use io::{
    Batch, BatchTicket, ClientKey, Input, Output, RestoreJob, Restored, SnapshotJob, StoreJob,
    StoredSnapshot, TakenSnapshot,
};
pub use node::Engine;
pub(crate) use seed::{INDEX_GAP, Seed};
pub use state::{State, StateError};
pub use waiters::{CLIENT_WAITING_MAX, WAITING_MAX};
