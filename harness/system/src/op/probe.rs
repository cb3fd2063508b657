//! The write that shows whether a system takes writes.

use ordeal_history::Call;

/// No workload uses this key, so the write need not be in the history.
pub const PROBE_KEY: &str = "probe-0";

/// Returns the write to send to [`PROBE_KEY`].
#[must_use]
pub fn probe_write() -> Call {
    Call::Write("probe".into())
}
