//! Restarts servers on the disks that a crash has left, for crash tests and for the audit of a run.

pub(crate) mod history;
pub(crate) mod oracle;
pub(crate) mod problem;
pub(crate) mod site;
pub(crate) mod survivors;

use std::time::Duration;

use crate::op::Completion;

/// A request is repeated after a tenth of the time that it has waited, within these limits.
pub(crate) const RETRY_PAUSE_MIN: Duration = Duration::from_millis(2);
pub(crate) const RETRY_PAUSE_MAX: Duration = Duration::from_millis(200);

pub(crate) fn reason(completion: Completion) -> Result<(), String> {
    match completion {
        Completion::Failed(reason) | Completion::Unknown(reason) => Err(reason),
        Completion::Ok(_) | Completion::Answered(..) => Ok(()),
    }
}
