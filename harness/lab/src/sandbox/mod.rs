//! Unprivileged namespaces: probing for them, entering them and starting processes in them.

#[doc(hidden)]
pub mod command;
pub mod enter;
#[doc(hidden)]
pub mod host;
pub(crate) mod ids;
pub(crate) mod pids;
pub mod probe;
pub(crate) mod signals;
#[doc(hidden)]
pub mod step_kind;

pub use crate::exec;
