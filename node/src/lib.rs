//! The server: one process that hosts many Raft groups on one event loop, one connection per peer and one
//! WAL.
//!
//! ```text
//!   cli, config ─▶ server ─────────▶ storage ─────▶ wal
//!                     │                 │
//!                     ▼                 ▼
//!                   engine ──────────▶ raft
//!                     │   ─▶ controller, mover
//!                     └────▶ shard ──▶ kv
//! ```
//!
//! `raft`, `kv`, `shard`, `controller`, `mover` and `engine` are sans-I/O and deterministic: they use no
//! clock, file, socket or thread, and only seeded randomness. `storage`, `server` and `inspect` perform the
//! I/O. The workspace's `tests/tidy.rs` enforces these dependencies.

pub mod cli;
pub mod config;
pub mod controller;
pub mod engine;
mod inspect;
pub mod kv;
pub mod mover;
pub mod raft;
#[expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "uses the network and the clock; the bans are for the sans-I/O modules"
)]
pub mod server;
pub mod shard;
mod stderr;
#[expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "uses the disk; the bans are for the sans-I/O modules"
)]
pub mod storage;
