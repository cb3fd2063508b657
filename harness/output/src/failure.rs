//! The errors of a command.

use crate::exit::{Cause, explain};
use crate::secrets;

/// An error, with the cause that determines its exit code.
#[derive(Debug)]
pub struct Failure {
    pub cause: Cause,
    pub error: anyhow::Error,
}

impl Failure {
    /// Returns its message and its hints. An error in the user's flags or files may quote any of them, and is masked.
    pub fn explained(&self) -> String {
        let quotes_input = matches!(self.cause, Cause::Usage | Cause::BadInput);
        secrets::mask_if(&explain(&self.error), |_| quotes_input).into_owned()
    }

    /// Returns a function that wraps an error with this cause.
    pub fn of<E: Into<anyhow::Error>>(cause: Cause) -> impl Fn(E) -> Failure {
        move |error| Failure { cause, error: error.into() }
    }
}

/// An invalid setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}\nhint: {hint}")]
pub struct SettingsError {
    message: String,
    hint: String,
}

/// Refuses a setting.
pub fn invalid<T>(message: impl Into<String>, hint: impl Into<String>) -> Result<T, SettingsError> {
    Err(SettingsError { message: message.into(), hint: hint.into() })
}
