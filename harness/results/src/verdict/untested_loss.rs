//! Says when a valid history does not show that acknowledged writes have survived the faults.

use ordeal_history::models::ModelKind;

use super::histories::RunHistory;

/// Returns a warning if the check of this history would pass a system that has lost writes.
pub(super) fn warning(history: &RunHistory) -> Option<String> {
    let levels = &history.recording.consistency_models;
    let reason = match history.model.as_ref()? {
        ModelKind::BankTotal { .. } => "a lost transfer keeps the total".to_owned(),
        // Without a level, transactions must be strictly serializable.
        ModelKind::ListAppend | ModelKind::RwRegister if !levels.is_empty() => {
            if levels.iter().any(|level| level.detects_lost_writes()) {
                return None;
            }
            let names = Vec::from_iter(levels.iter().map(ToString::to_string)).join(" and ");
            format!("it is allowed under {names}")
        }
        _ => return None,
    };
    Some(format!("loss was not tested: {reason}; try the workload `set`"))
}
