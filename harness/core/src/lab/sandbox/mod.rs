//! Unprivileged namespaces: probing for them, entering them and starting processes in them.

pub(crate) mod command;
pub mod enter;
pub mod exec;
#[doc(hidden)]
pub mod host;
pub mod probe;
mod signals;
