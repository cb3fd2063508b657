//! Logs each reason for rejecting a connection once, because rejected peers reconnect many times per second.

use std::collections::BTreeSet;

use super::limits::REFUSALS_LOGGED_MAX;

/// The reasons already logged.
#[derive(Debug, Default)]
pub(super) struct LogOnce(BTreeSet<String>);

impl LogOnce {
    /// Records `reason` and returns whether to log it. Always false once the set is full.
    pub(super) fn is_new(&mut self, reason: String) -> bool {
        self.0.len() < REFUSALS_LOGGED_MAX && self.0.insert(reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_is_logged_once_and_the_set_is_bounded() {
        let mut logged = LogOnce::default();
        let tries = (0..2 * REFUSALS_LOGGED_MAX).flat_map(|number| [number.to_string(), number.to_string()]);
        assert_eq!(tries.filter(|reason| logged.is_new(reason.clone())).count(), REFUSALS_LOGGED_MAX);
    }
}
