//! Marks the errors for which a node is responsible.
//!
//! Starting a node takes steps of both sides: the harness restores files, mounts and spawns, and the node must then
//! become ready. An error is the harness's own unless it is a [`FailedStart`].

/// The error of a node that was spawned, and then exited or did not become ready.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct FailedStart(anyhow::Error);

impl FailedStart {
    pub fn mark(error: anyhow::Error) -> anyhow::Error {
        FailedStart(error).into()
    }
}
