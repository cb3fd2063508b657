//! One shard's data and client sessions. They migrate together, or a retried write could be applied twice.
//!
//! All state is a deterministic function of the applied commands.
//!
//! * [`store`]: writes; `txn`: transactions.
//! * [`item`], [`parts`]: the copy-on-write map of items.
//! * [`history`]: recent changes, for watches.
//! * [`session`]: deduplication of retries (thesis §6.3).
//! * [`digest`]: incremental state digests.

pub mod digest;
pub mod history;
pub mod item;
mod part;
pub mod parts;
pub mod session;
pub mod store;
mod txn;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_history;
#[cfg(test)]
mod tests_session;
#[cfg(test)]
mod tests_txn;

pub use history::{Event, History, Kept};
pub use item::{Item, RUN_BYTES};
pub use session::{Claim, REMEMBERED_BYTES_MAX, REPLY_BYTES, SESSIONS_MAX, Session};
pub use store::{Kv, Op};
