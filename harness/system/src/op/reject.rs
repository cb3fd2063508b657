//! The errors of operations that had no effect.

use super::Rejected;

/// Returns the error of an operation that definitely had no effect.
pub fn reject<T>(reason: impl Into<String>) -> anyhow::Result<T> {
    Err(Rejected(reason.into()).into())
}

/// Rejects an operation that a client does not have.
pub fn unsupported<T>() -> anyhow::Result<T> {
    reject("the client does not support this operation")
}
