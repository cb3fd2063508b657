//! Unprivileged namespaces: probing for them, entering them and starting processes in them.

pub mod enter;
pub mod exec;
#[doc(hidden)]
pub mod host;
pub mod probe;
