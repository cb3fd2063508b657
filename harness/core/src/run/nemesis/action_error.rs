//! Decides whether a step that failed is a failure of the system under test, or of the harness.

use crate::cluster::{Action, FailedStart, NotVerified};
use crate::exit::Cause;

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
    pub(super) fn of_step(step: impl std::fmt::Display, error: &anyhow::Error) -> ActionError {
        ActionError { cause: cause_of(error), reason: NotVerified::new(step, format!("{error:#}")) }
    }

    /// Returns a failure that the cluster is not to blame for.
    pub(super) fn set_up(reason: NotVerified) -> ActionError {
        ActionError { cause: Cause::SetUp, reason }
    }

    pub(super) fn new(action: &Action, error: &anyhow::Error) -> ActionError {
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
