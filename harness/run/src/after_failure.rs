//! How much a run still checks once it has failed.
//!
//! A person who waits for one run wants its first failure soon. A night wants all of them, because it may accept the
//! first. It tells its runs so through a variable, which unlike a flag is harmless to a test executable.

/// The variable with which a night asks for [`AfterFailure::Finish`] or [`AfterFailure::Stop`].
pub const VARIABLE: &str = "ORDEAL_AFTER_FAILURE";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AfterFailure {
    /// The faults go on, but the run waits only briefly for a recovery.
    Hurry,
    /// Every other check is made in full, even after an interrupt.
    Finish,
    /// The first violation ends the faults, and no wait for a recovery is long.
    Stop,
}

impl AfterFailure {
    /// Returns the value of [`VARIABLE`] that asks for it.
    pub fn name(self) -> &'static str {
        match self {
            AfterFailure::Hurry => "hurry",
            AfterFailure::Finish => "finish",
            AfterFailure::Stop => "stop",
        }
    }

    pub(crate) fn from_environment() -> AfterFailure {
        let name = std::env::var(VARIABLE).unwrap_or_default();
        let choices = [AfterFailure::Finish, AfterFailure::Stop];
        choices.into_iter().find(|choice| choice.name() == name).unwrap_or(AfterFailure::Hurry)
    }
}
