//! The part of a run after its cluster: judging what was recorded, and writing down what came of it.

use ordeal_history::{Budget, Recorder};

use super::Run;
use super::progress::{Screen, explain};
use crate::artifacts::{RunDir, Summary};
use crate::exit::Cause;
use crate::report;
use crate::verdict::{Course, Known, conclude};

impl Run<'_> {
    /// Judges and writes the verdict and the report.
    pub(super) fn conclude(&self, course: Course) -> anyhow::Result<Summary> {
        let mut causes = self.causes();
        let broke_off = broke_off(&self.recorder, &mut causes);
        let known = Known {
            causes,
            system: self.system.name(),
            lab: Some(self.choice.kind),
            lab_reason: self.choice.why.clone(),
            broke_off,
            require_ops: self.order.require_ops,
            course,
            measures: Vec::new(),
            wire: None,
        };
        settle(&self.dir, known, &self.order.budget, &self.screen)
    }
}

/// Brings the history to the disk; whether it broke off before its end. That is a cause, and what there is is judged all the same: a
/// violation in it is one.
pub(crate) fn broke_off(recorder: &Recorder, causes: &mut Vec<(Cause, String)>) -> bool {
    let Err(error) = recorder.sync() else { return false };
    let what = explain(&error.into());
    // A client may have met it before.
    if !causes.iter().any(|(_, known)| known.contains(&what)) {
        causes.push((Cause::SetUp, what));
    }
    true
}

/// Judges what a run recorded, and writes the report and the summary. The data directories of a good run are dropped.
pub(crate) fn settle(
    dir: &RunDir,
    known: Known,
    budget: &Budget,
    screen: &Screen,
) -> anyhow::Result<Summary> {
    let concluded = conclude(dir, known, budget, &|progress| {
        screen.progress(|| format!("judging: {} of {} keys", progress.keys_done, progress.keys));
    })?;
    let is_good = concluded.summary.exit == 0;
    let reported = dir.write_report(&report::html(&concluded));
    // Also where the report finds no room: without a summary the run counts as interrupted.
    match dir.write_summary(&concluded.summary).and(reported) {
        Ok(()) if is_good => dir.drop_data(),
        Ok(()) => {}
        Err(error) if is_good => return Err(error.into()),
        // What was found is told also where it cannot be kept.
        Err(error) => screen.say(&error.to_string()),
    }
    Ok(concluded.summary)
}
