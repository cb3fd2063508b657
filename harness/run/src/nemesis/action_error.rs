//! The errors of the nemesis. Each says whether the system under test has failed, or the harness.

use ordeal_cluster::{Action, FailedStart, NotVerified};
use ordeal_output::exit::Cause;
use ordeal_results::artifacts::StoreError;
use ordeal_results::artifacts::fault_log::FaultLog;

/// A schedule that could not be carried out.
#[derive(Debug, thiserror::Error)]
pub enum ScheduleError {
    /// A fault had no effect, or could not be undone.
    #[error("{name}: {reason}")]
    NotVerified {
        /// A description of the fault.
        name: String,
        /// The failure.
        reason: NotVerified,
    },
    /// A node did not start.
    #[error("{name}: {reason}")]
    NotStarted {
        /// The fault that needed the start.
        name: String,
        /// The failure.
        reason: NotVerified,
    },
    /// The event log could not be written.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl ScheduleError {
    /// Like [`ScheduleError::new`], for a step that is not an [`Action`].
    pub(crate) fn of(cause: Cause, name: String, reason: &str) -> Self {
        ScheduleError::new(cause, name, NotVerified::new("it failed", reason))
    }

    /// Like [`ScheduleError::of`], for the error of a step on the cluster.
    pub(crate) fn of_step(name: String, error: &anyhow::Error) -> Self {
        ScheduleError::of(cause_of(error), name, &format!("{error:#}"))
    }

    pub(crate) fn new(cause: Cause, name: String, reason: NotVerified) -> Self {
        match cause {
            Cause::Cluster => ScheduleError::NotStarted { name, reason },
            _ => ScheduleError::NotVerified { name, reason },
        }
    }
}

/// Logs a failed action, and returns the error that ends the schedule.
pub(crate) fn fail(
    log: FaultLog<'_>,
    fault: Option<usize>,
    name: String,
    error: ActionError,
) -> ScheduleError {
    match log.events.not_verified((log.now_ns)(), fault, &error.reason) {
        Ok(()) => ScheduleError::new(error.cause, name, error.reason),
        Err(error) => error.into(),
    }
}

/// An action that failed.
#[derive(Debug)]
pub struct ActionError {
    /// [`Cause::Cluster`] if a node did not start, and otherwise [`Cause::SetUp`].
    pub cause: Cause,
    /// The action and the error.
    pub reason: NotVerified,
}

impl ActionError {
    /// Like [`ActionError::new`], for a step that is not an [`Action`].
    pub(crate) fn of_step(step: impl std::fmt::Display, error: &anyhow::Error) -> ActionError {
        ActionError { cause: cause_of(error), reason: NotVerified::new(step, format!("{error:#}")) }
    }

    /// Returns a failure that the cluster is not to blame for.
    pub(crate) fn set_up(reason: NotVerified) -> ActionError {
        ActionError { cause: Cause::SetUp, reason }
    }

    pub(crate) fn new(action: &Action, error: &anyhow::Error) -> ActionError {
        ActionError { cause: cause_of(error), reason: NotVerified::from_error(action, error) }
    }
}

/// Classifies the error of a step on a cluster.
pub(crate) fn cause_of(error: &anyhow::Error) -> Cause {
    if error.is::<FailedStart>() { Cause::Cluster } else { Cause::SetUp }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[test]
    fn only_a_marked_error_is_a_failure_of_the_cluster() {
        let exited = FailedStart::mark(anyhow!("exit code 1").context("it exited")).context("start n1");
        assert_eq!(cause_of(&exited), Cause::Cluster);
        assert_eq!(format!("{exited:#}"), "start n1: it exited: exit code 1");
        assert_eq!(cause_of(&anyhow!("no space left").context("start n1")), Cause::SetUp);
    }
}
