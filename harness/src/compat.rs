//! The names of earlier releases. Each is re-exported, hidden, at its old path, and nothing else uses it.

use std::path::PathBuf;

use crate::artifacts::Summary;
use crate::plan::Script;
use crate::run::replay::Replay;
pub use crate::run::replay::{self as again, Replay as Again};
// Today's trait of that name is `crate::Workload`.
pub use crate::workload::KeyWorkload as Workload;

pub mod root {
    pub use crate::{artifacts as store, local_cluster as byhand, local_cluster as manual, rng as chance};
}

pub mod shrink {
    pub use crate::shrink::{Shrunk as Short, Trial as Seen};
}

impl Replay {
    #[doc(hidden)]
    pub fn play(&self, script: &Script, store: PathBuf) -> anyhow::Result<Summary> {
        self.run(script, store)
    }

    #[doc(hidden)]
    pub fn says_nothing(&self, summary: &Summary) -> bool {
        self.is_inconclusive(summary)
    }
}
