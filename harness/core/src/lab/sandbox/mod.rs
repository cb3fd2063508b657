//! Unprivileged namespaces: probing for them, entering them and starting processes in them.

pub mod enter;
pub mod exec;
pub mod probe;
