//! Selects the operations whose outcomes show whether the system was available.

use std::borrow::Cow;
use std::collections::BTreeSet;

use ordeal_history::{Budget, History};
use ordeal_system::file::commands::{Kind, WORKLOAD};

use super::histories;
use crate::artifacts::RunDir;

/// Returns the requests among the operations of a run. An `anytime_` command beside drivers is none: it may well pass
/// while the system is down.
pub fn requests<'a>(dir: &RunDir, history: &'a History) -> anyhow::Result<Cow<'a, History>> {
    let recorded = histories::of_run(dir, &Budget::default())?.swap_remove(0);
    if recorded.record.workload != WORKLOAD || history.operations.is_empty() {
        return Ok(Cow::Borrowed(history));
    }
    let commands = recorded.recording.operations()?;
    let drivers = commands.iter().filter(|command| Kind::of(&command.op.f).is_some_and(Kind::is_driver));
    let ids = BTreeSet::from_iter(drivers.map(|driver| driver.id));
    let operations = history.operations.iter().filter(|it| ids.is_empty() || ids.contains(&it.id.0));
    Ok(Cow::Owned(History::new(operations.cloned().collect())))
}
