//! A pipelined client: many concurrent operations over a few connections, on one thread.
//!
//! Retries and outcomes work as in [`Client`](crate::Client). Writes to a shard share one session, with up to
//! [`SESSION_WINDOW_MAX`](crate::wire::SESSION_WINDOW_MAX) in flight; further ones wait.
//!
//! ```text
//! Pipeline       sockets and the clock (mio)
//! └ Core         all logic, sans-I/O
//!   ├ Ops        pending operations
//!   ├ Links      connections and their output buffers
//!   ├ Session    one shard's sequence numbers
//!   └ Router     the routing table
//! ```
//!
//! Operations are sent in submission order, but a retry does not hold back later ones. To order two
//! operations, wait for the first one's reply.

mod core;
mod driver;
mod links;
mod ops;
mod replies;
mod session;
#[cfg(test)]
mod tests;

pub use driver::Pipeline;
pub use ops::{Done, OPERATIONS_MAX, Operation};
