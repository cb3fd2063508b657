//! The states of a node, and the facts about its starts from which the supervisor decides.
//!
//! ```text
//!   Stopped ─▶ Running ─▶ Stopped                 the harness ends it
//!                      ─▶ Faulted ─▶ Exited       it exits over a fault, which then ends
//!                      ─▶ Crashed, or CrashLoop   it exits without an excuse
//!                      ─▶ Hung                    it never becomes ready
//!   any state ─▶ Lost ─▶ Abandoned                the supervisor gives up on it
//! ```

use std::time::{Duration, Instant};

/// Whether a node runs and, if it does not, who starts it again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Liveness {
    /// It is up or paused.
    Running,
    /// It has never started, the harness has ended it, or it has refused to start on corrupted files.
    #[default]
    Stopped,
    /// It has exited over a fault that is still active. The end of that fault restarts it.
    Faulted,
    /// Its exit was no crash, and no active fault will restart it.
    Exited,
    Crashed,
    /// It was killed because it never became ready.
    Hung,
    /// Its latest restarts have all crashed early.
    CrashLoop,
    /// It has failed, and is never started again unless it is replaced.
    Lost,
    /// The same, because a step of the harness has failed and not the node.
    Abandoned,
}

/// What is known of a node's processes at one moment.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observation {
    /// The state of its latest start. Only the supervisor's policy concludes the last three states.
    pub(crate) liveness: Liveness,
    /// How long it has been running, if it is.
    pub(crate) uptime: Option<Duration>,
    /// How long the latest start lasted that has ended, if the node exited by itself and that was no crash.
    pub(crate) exited_after: Duration,
    /// How long each of the latest starts lasted, as far back as all of them ended in a crash.
    pub(crate) crashed_after: Vec<Duration>,
    pub(crate) last_crash: Option<Instant>,
    /// Whether it was removed from the cluster, or runs on outdated files.
    pub(crate) is_discarded: bool,
    pub(crate) is_corrupted: bool,
}

impl Liveness {
    /// Returns whether the node has exited by itself, and a fault or its system file allowed that.
    pub(crate) fn is_excused_exit(self) -> bool {
        matches!(self, Liveness::Faulted | Liveness::Exited)
    }
}
