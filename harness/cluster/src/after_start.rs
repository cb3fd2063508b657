//! Runs the steps that a node needs after each start, such as unsealing it.
//!
//! A step may need the node's peers, which a fault can keep away. So the steps have a thread of their own, and only the
//! start of the whole cluster waits for them. The thread ends when the node exits or is started again.

use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use anyhow::bail;
use ordeal_base::node_id::NodeId;
use ordeal_base::text::printable;
use ordeal_base::threads::Lock;
use ordeal_system::System;

use super::Cluster;
use super::external::RETRY_PAUSE;
use super::lifecycle::lifecycle_of;
use super::process::Process;

/// How far the steps of one start have come.
#[derive(Default, PartialEq, Eq)]
pub(super) enum Progress {
    Running,
    /// The last attempt of a step has failed with this error.
    Retrying(String),
    #[default]
    Done,
}

struct Steps {
    node: NodeId,
    system: Arc<dyn System>,
    process: Arc<Process>,
    /// The next start drops it.
    progress: Weak<Mutex<Progress>>,
}

impl Cluster {
    /// Begins the steps of a node that has just been spawned, if it has any.
    pub(super) fn begin_after_start(&self, node: NodeId) -> anyhow::Result<()> {
        if !self.lifecycle().has_after_start(node) {
            return Ok(());
        }
        let slot = self.slot(node)?;
        let progress = Arc::new(Mutex::new(Progress::Running));
        let steps = Steps {
            node,
            system: Arc::clone(&self.system),
            process: Arc::clone(&slot.process),
            progress: Arc::downgrade(&progress),
        };
        *slot.after_start.locked() = progress;
        slot.process.thread("after start", move || steps.run())
    }

    /// Checks that every node that has not crashed has completed its steps.
    pub(super) fn check_after_start(&self) -> anyhow::Result<()> {
        for (&node, slot) in &self.slots {
            if self.has_crashed(node) {
                continue;
            }
            match &*slot.after_start.locked().locked() {
                Progress::Running => bail!("{node}: an [[after_start]] step is still running"),
                Progress::Retrying(error) => bail!("{node}: {error}"),
                Progress::Done => {}
            }
        }
        Ok(())
    }
}

impl Steps {
    fn run(&self) {
        let on_failure = |error| self.pause_after(&error);
        if lifecycle_of(&*self.system).run_after_start(self.node, &on_failure).is_continue() {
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
