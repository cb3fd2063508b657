//! Warns of fault kinds that a run planned and did not test.

use crate::artifacts::FaultCount;
use crate::artifacts::fault_log::LoggedKinds;

/// Returns a warning if faults of this kind were planned and none took effect.
pub(super) fn no_effect_warning(count: &FaultCount, kinds: &LoggedKinds) -> Option<String> {
    if count.planned == 0 || count.verified > 0 {
        return None;
    }
    let kinds = kinds.counted_as(count.kind);
    Some(format!(
        "{kinds}: none of {} planned faults took effect, so this kind was not tested",
        count.planned
    ))
}

#[cfg(test)]
mod tests {
    use ordeal_plan::FaultKind;

    use super::*;

    #[test]
    fn a_fault_kind_without_effect_gives_a_warning() {
        let count = FaultCount { kind: FaultKind::Kill, planned: 3, verified: 0, undone: 0, missed: 3 };
        let expected = "kill: none of 3 planned faults took effect, so this kind was not tested";
        assert_eq!(no_effect_warning(&count, &LoggedKinds::default()).as_deref(), Some(expected));
        assert_eq!(no_effect_warning(&FaultCount { verified: 1, ..count }, &LoggedKinds::default()), None);
    }
}
