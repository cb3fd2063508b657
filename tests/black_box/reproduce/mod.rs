//! After a failure: its diagnosis, its stored results, replays, shrinking and exports.

pub(crate) mod causes;
pub(crate) mod diagnostics;
mod exports;
mod log_lines;
mod regressions;
mod released_data;
mod schedules;
pub(crate) mod stored_results;
