//! Unprivileged namespaces: probing for them, entering them and starting processes in them.

pub mod bind;
pub mod command;
pub(crate) mod connect;
pub mod enter;
pub mod host;
pub(crate) mod ids;
pub mod offline;
pub(crate) mod pids;
pub mod probe;
pub(crate) mod signals;
pub mod step_kind;

pub use crate::exec;
