//! The client side of an Ordeal cluster: the protocol ([`wire`]), a blocking [`Client`], a [`Pipeline`] for
//! concurrent operations, and the `ordeal kv` commands ([`cli`]).
//!
//! Add it from a checkout with `cargo add --path path/to/ordeal/client`. `Client`, `Pipeline` and `Watch`
//! each have an example. For TLS, call `tls::ClientTls::install` first.
//!
//! The node uses only [`wire`], [`tls`], [`audience`], [`duration`] and [`size`], and can host the [`http`] gateway. The
//! harness uses this crate's public API, so it sees no more of a node than any other client.
//!
//! ```text
//! client    get, put, ...: sessions and sequence numbers
//! shards    the shard map          admin     membership and leadership
//! caller    blocking retry loop    link      one blocking connection
//! pipe      pipelined client       watch     change streams, over a pipeline
//! router    picks a node           retry     deadlines and backoff
//! classify  interprets replies     health    probes every shard
//! list      pages of keys          backup    online backups
//! survey    finds the members      topology  plans changes of members
//! ```

mod admin;
mod affinity;
pub mod audience;
mod backup;
mod caller;
mod classify;
pub mod cli;
mod client;
mod config;
pub mod duration;
mod error;
mod health;
pub mod http;
mod link;
mod list;
pub mod local;
mod mutant;
mod pipe;
mod retry;
mod router;
mod shards;
pub mod size;
pub mod survey;
pub mod table;
pub mod tls;
pub mod topology;
mod watch;
pub mod wire;

pub use backup::{BackupError, BackupSummary};
pub use client::{CasAnswer, Client, Got, TxnAnswer, Written, status, welcome};
pub use config::{ATTEMPT_TIMEOUT_DEFAULT, ClientConfig, DEADLINE_DEFAULT, Prefer};
pub use error::{ClientError, LinkError, Tries};
pub use health::Health;
pub use list::{InvalidCursor, ListCursor, ListOptions, ListPage};
pub use pipe::{Done, OPERATIONS_MAX, Operation, Pipeline};
pub use shards::{CONTROLLER, creation, members_of};
pub use watch::{Watch, WatchEvent, WatchPosition};
