//! The record of a run on a cluster that was already running: where that was, and what the run could not see there.

use ordeal_base::text::printable;
use ordeal_output::checks::Check;
use serde::{Deserialize, Serialize};

/// The field `running` of the coverage.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunningCluster {
    /// The addresses of the nodes, or the directory of a local cluster.
    pub hosts: String,
    /// The start of each key in the cluster. The history has the keys without it.
    pub key_prefix: String,
    pub has_removed_keys: bool,
    /// Whether the run was not to inject any fault.
    pub only_watched: bool,
    /// The checks that need nodes of the run's own.
    pub not_due: Vec<Check>,
}

impl RunningCluster {
    /// The end of the verdict of a run that has only watched.
    pub(crate) const WATCHED: &str = "Ordeal only watched, and injected no fault";

    pub fn rows(&self) -> Vec<(&'static str, String)> {
        let checks = Vec::from_iter(self.not_due.iter().map(ToString::to_string)).join(", ");
        let mut rows = vec![("not due", format!("{checks}; the nodes were already running"))];
        if !self.has_removed_keys {
            rows.push((
                "keys",
                printable(&format!("any that begin with {} stay in the cluster", self.key_prefix)),
            ));
        }
        rows
    }
}
