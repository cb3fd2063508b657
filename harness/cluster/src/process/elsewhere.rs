//! Records the starts and ends of a node whose processes are not the harness's own.

use ordeal_base::threads::Lock;

use super::Process;
use crate::NodeState;

impl Process {
    /// `pid` only tells this start from others.
    pub(crate) fn note_start(&self, pid: i32) {
        {
            let mut life = self.life.locked();
            life.begin(vec![pid], false);
            life.current.roots.clear();
        }
        self.hub.started(self.node);
    }

    pub(crate) fn note_kill(&self) {
        self.life.locked().state = NodeState::Down;
        self.hub.exited(self.node);
    }

    pub(crate) fn note_crash(&self, cause: &str) {
        let stderr_tail = self.last_lines();
        {
            let mut life = self.life.locked();
            life.crash(self.node, cause).last_lines.clone_from(&stderr_tail);
            life.state = NodeState::Crashed { how: cause.to_owned(), stderr_tail };
            let lasted = life.current.started.map(|at| at.elapsed()).unwrap_or_default();
            life.crashed_after.push(lasted);
        }
        self.hub.exited(self.node);
    }
}
