//! Unprivileged namespaces: probing for them, entering them and starting processes in them.

pub(crate) mod command;
pub mod enter;
pub mod exec;
#[expect(missing_docs, reason = "exported only by `internal`")]
pub(crate) mod host;
pub(super) mod ids;
mod pids;
pub mod probe;
pub(crate) mod signals;
#[expect(missing_docs, reason = "exported only by `internal`")]
pub(crate) mod step_kind;
