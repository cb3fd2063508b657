//! `warnings.json`: what was plainly wrong in a run without deciding its verdict, each with its evidence.
//!
//! The `warnings` of a summary start with the sentences of these.

use ordeal_client::wire::NodeId;
use serde::{Deserialize, Serialize};

use super::rundir::{read_json, write_json};
use super::{RunDir, StoreError};

const FILE: &str = "warnings.json";
const VERSION: u32 = 1;

/// An entry of the field `warning_details` of a run's JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Warning {
    pub kind: WarningKind,
    pub nodes: Vec<NodeId>,
    /// When it began, in nanoseconds of the run.
    pub at_ns: u64,
    /// Ordeal's own words.
    pub message: String,
    /// The error of a program that completes the message, in one line.
    pub error: Option<String>,
    /// The lines of a node's log that show it.
    pub log: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WarningKind {
    DeadThread,
    ExtraLeaders,
    NoWrites,
    /// The run had found a violation, and did not wait for the cluster to recover.
    RecoveryCutShort,
    /// The programs of a crash test tried to change paths outside it.
    OutsideWrites,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    warnings: Vec<Warning>,
}

impl Warning {
    pub fn new(kind: WarningKind, nodes: Vec<NodeId>, at_ns: u64, message: String) -> Warning {
        Warning { kind, nodes, at_ns, message, error: None, log: Vec::new() }
    }

    pub fn sentence(&self) -> String {
        match &self.error {
            Some(error) => format!("{}: {error}", self.message),
            None => self.message.clone(),
        }
    }

    /// Lists nodes for a message, as in `n1, n2 and n3`.
    pub fn list(nodes: &[NodeId]) -> String {
        let names = Vec::from_iter(nodes.iter().map(ToString::to_string));
        match names.split_last() {
            Some((last, others)) if !others.is_empty() => format!("{} and {last}", others.join(", ")),
            _ => names.concat(),
        }
    }
}

impl RunDir {
    /// Reads the warnings. A run without any has no such file.
    pub(crate) fn read_warnings(&self) -> Vec<Warning> {
        match read_json(&self.path().join(FILE)) {
            Ok(Stored { version: VERSION, warnings }) => warnings,
            _ => Vec::new(),
        }
    }

    /// Adds to the stored warnings one that is new. They are kept in the order of their kinds.
    pub fn add_warning(&self, warning: Warning) -> Result<(), StoreError> {
        let mut warnings = self.read_warnings();
        if warnings.contains(&warning) {
            return Ok(());
        }
        warnings.push(warning);
        warnings.sort_by_key(|warning| warning.kind);
        write_json(&self.path().join(FILE), &Stored { version: VERSION, warnings })
    }
}
