//! The error of a command.

use crate::exit::Cause;

/// An error, with the cause that determines its exit code.
#[derive(Debug)]
pub struct Failure {
    pub cause: Cause,
    pub error: anyhow::Error,
}

impl Failure {
    /// Returns a function that wraps an error with this cause.
    pub fn of<E: Into<anyhow::Error>>(cause: Cause) -> impl Fn(E) -> Failure {
        move |error| Failure { cause, error: error.into() }
    }
}
