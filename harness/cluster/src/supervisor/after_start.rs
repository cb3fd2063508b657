//! Runs the steps that a node needs after each start, such as unsealing it.
//!
//! A step may need the node's peers, which a fault can keep away. So the steps have a thread of their own, and only the
//! start of the whole cluster waits for them. The thread ends when the node exits or is started again.

use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use anyhow::bail;
use ordeal_base::text::printable;
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_system::System;

use super::RETRY_PAUSE;
use crate::process::Process;

/// The steps after the latest start of a node.
#[derive(Default)]
pub(super) struct AfterStart(Mutex<Arc<Mutex<Progress>>>);

/// How far the steps of one start have come.
#[derive(Default, PartialEq, Eq)]
enum Progress {
    Running,
    /// The last attempt of a step has failed with this error.
    Retrying(String),
    #[default]
    Done,
}

struct Steps {
    system: Arc<dyn System>,
    process: Arc<Process>,
    /// The next start drops it.
    progress: Weak<Mutex<Progress>>,
}

impl AfterStart {
    /// Begins the steps of a node that has just been spawned, if it has any.
    pub(super) fn begin(&self, system: &Arc<dyn System>, process: &Arc<Process>) -> anyhow::Result<()> {
        if !system.bootstrap().has_after_start(process.node()) {
            return Ok(());
        }
        let progress = Arc::new(Mutex::new(Progress::Running));
        let steps = Steps {
            system: Arc::clone(system),
            process: Arc::clone(process),
            progress: Arc::downgrade(&progress),
        };
        *self.0.locked() = progress;
        process.thread("after start", move || steps.run())
    }

    /// Checks that the node has completed its steps.
    pub(super) fn check(&self, node: NodeId) -> anyhow::Result<()> {
        match &*self.0.locked().locked() {
            Progress::Running => bail!("{node}: an [[after_start]] step is still running"),
            Progress::Retrying(error) => bail!("{node}: {error}"),
            Progress::Done => Ok(()),
        }
    }
}

impl Steps {
    fn run(&self) {
        let on_failure = |error| self.pause_after(&error);
        if self.system.bootstrap().run_after_start(self.process.node(), &on_failure).is_continue() {
            self.report(Progress::Done, "has completed its [[after_start]] steps");
        }
    }

    /// Reports a failed attempt, and waits for the next one. Breaks if this start is over.
    fn pause_after(&self, error: &anyhow::Error) -> ControlFlow<()> {
        let error = printable(&format!("{error:#}"));
        let event = format!("repeats {error}");
        self.report(Progress::Retrying(error), &event);
        if self.process.wait_for_end(RETRY_PAUSE).is_some() || self.progress.strong_count() == 0 {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    /// Records the progress. A change also appears in the node's log, while the node runs.
    fn report(&self, new: Progress, event: &str) {
        let Some(progress) = self.progress.upgrade() else { return };
        let has_changed = *progress.locked() != new;
        if has_changed && self.process.wait_for_end(Duration::ZERO).is_none() {
            self.process.note(event);
        }
        *progress.locked() = new;
    }
}
