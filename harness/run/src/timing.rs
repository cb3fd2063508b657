//! The times by which a run paces itself.

use std::time::Duration;

use crate::spec::TestSpec;

/// With `--time auto` or goals, episodes wait as in a run of this length: up to a minute for the first failover.
const AUTO_TIME_SCALE: Duration = Duration::from_secs(180);
/// A run of the default length may take this many times as long.
const EXTENSION_FACTOR: u32 = 3;

pub(crate) struct Timing {
    /// The length of the workload. With `--time auto` or goals, it is only an upper limit.
    pub time: Duration,
    /// The time to which the run may be extended.
    pub limit: Duration,
    /// The time of which episodes take their shares.
    pub scale: Duration,
}

impl Timing {
    pub fn of(spec: &TestSpec) -> Timing {
        let time = Duration::from_millis(spec.settings.time_ms);
        let scale = if spec.options.auto_time {
            AUTO_TIME_SCALE
        } else if spec.options.until.is_empty() {
            time
        } else {
            time.min(AUTO_TIME_SCALE)
        };
        Timing { time, limit: if spec.may_extend { time * EXTENSION_FACTOR } else { time }, scale }
    }
}
