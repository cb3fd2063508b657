//! The event log of a run: phases, faults, leaders and crashes, as JSON lines with one write(2) each.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;

use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_cluster::Evidence;
use ordeal_lab::Link;
use ordeal_plan::{Entry, FaultKind};
use serde::{Deserialize, Serialize};

use super::fault_log::VerifiedFault;
use super::{Stop, StoreError};

/// An event of a run. Times are nanoseconds of the run, as in its history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "event")]
pub enum Event {
    /// A phase began: `start`, `clients`, `heal`, `final reads`, `stop` or `check`.
    Phase {
        /// The time.
        at_ns: u64,
        /// The name of the phase.
        phase: String,
    },
    /// A group has a new leader.
    Leader {
        /// When the leader was observed.
        at_ns: u64,
        /// The group.
        group: u32,
        /// The leader's term.
        term: u64,
        /// The leader.
        node: NodeId,
    },
    /// A fault became active.
    FaultBegan {
        /// The fault's index in the plan.
        fault: usize,
        /// The kind.
        #[serde(flatten, with = "kind_fields")]
        kind: FaultKind,
        /// A description that names the nodes: `kill n3`, `isolate n2 (n2 | n1 n3 n4 n5)`.
        name: String,
        /// The links that the fault cuts, if any.
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        links: BTreeSet<Link>,
        /// The evidence for each action.
        evidence: Vec<Evidence>,
        /// The schedule entry that reproduces the fault. Scenarios have none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        done: Option<Box<Entry>>,
    },
    /// A fault ended.
    FaultUndone {
        /// The fault's index in the plan.
        fault: usize,
        /// The evidence for each action.
        evidence: Vec<Evidence>,
    },
    /// A fault was abandoned or never encountered: the cluster did not commit a change in time, or other
    /// faults prevented it.
    FaultMissed {
        /// When the fault was abandoned.
        at_ns: u64,
        /// The fault's index in the plan.
        fault: usize,
        /// The kind.
        #[serde(flatten, with = "kind_fields")]
        kind: FaultKind,
        /// A description.
        name: String,
        /// The reason.
        reason: String,
    },
    /// A fault had no effect, or could not be undone.
    NotVerified {
        /// The time.
        at_ns: u64,
        /// The fault's index in the plan, or `None` during the final healing.
        fault: Option<usize>,
        /// The requested action.
        action: String,
        /// The observation that contradicts it.
        reason: String,
    },
    /// A node exited unexpectedly.
    Crashed {
        /// When the exit was observed.
        at_ns: u64,
        /// The node.
        node: NodeId,
        /// A description of the exit.
        how: String,
        /// The last lines of its stderr.
        #[serde(rename = "last_words")]
        stderr_tail: Vec<String>,
    },
    /// A node or the whole cluster did not work again after the faults.
    NotRecovered {
        /// When that was established.
        at_ns: u64,
        /// When the wait for it began.
        since_ns: u64,
        /// The work that it fails to do.
        reason: String,
    },
    /// The cluster serves again.
    Recovered {
        /// The time.
        at_ns: u64,
        /// The time since all faults were healed.
        took_ms: u64,
    },
    /// A check of the history so far has found a violation.
    ViolationSeen {
        /// When it was found.
        at_ns: u64,
        /// The kind of the anomaly.
        kind: String,
    },
    /// The statistics of the online checker.
    JudgedMeanwhile {
        /// When online checking ended.
        at_ns: u64,
        /// The number of invocations and completions checked.
        events: u64,
        /// The longest delay from an event until it was checked.
        lag_ns_max: u64,
        /// The number of keys left to the final check.
        keys_left_out: usize,
        /// The reason why online checking ended early, if it did.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        lost: Option<String>,
    },
    /// All nodes were frozen after the first violation, and the run ended.
    Stopped {
        /// The violation and its timing.
        #[serde(flatten)]
        stop: Stop,
    },
    /// The user interrupted the run.
    Interrupted {
        /// The time.
        at_ns: u64,
    },
}

/// Appends events to a file. It holds the file's lock, which distinguishes a live run from a dead one.
#[derive(Debug)]
pub struct EventLog {
    path: PathBuf,
    file: Mutex<File>,
    /// The number of faults that have been given a number.
    pub(super) faults: AtomicUsize,
    /// The faults that have begun.
    pub verified: Mutex<Vec<VerifiedFault>>,
}

impl EventLog {
    /// Creates the file, which must not exist yet.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn create(path: &Path) -> Result<Self, StoreError> {
        EventLog::open(path, OpenOptions::new().append(true).create_new(true))
    }

    /// Continues a file, or creates it. The numbers of its faults begin again.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn append(path: &Path) -> Result<Self, StoreError> {
        EventLog::open(path, OpenOptions::new().append(true).create(true))
    }

    fn open(path: &Path, options: &OpenOptions) -> Result<Self, StoreError> {
        let file = options.open(path).map_err(|source| StoreError::io(path, source))?;
        file.lock().map_err(|source| StoreError::io(path, source))?;
        Ok(EventLog {
            path: path.to_owned(),
            file: Mutex::new(file),
            faults: AtomicUsize::new(0),
            verified: Mutex::default(),
        })
    }

    /// Adds an event.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write(&self, event: &Event) -> Result<(), StoreError> {
        let mut line = serde_json::to_vec(event).expect("our types always have a JSON form");
        line.push(b'\n');
        let mut file = self.file.locked();
        let written = file.metadata().and_then(|before| {
            // A partial line would corrupt the next one, which may succeed once space is freed.
            file.write_all(&line).inspect_err(|_| drop(file.set_len(before.len())))
        });
        written.map_err(|source| StoreError::io(&self.path, source))
    }
}

/// Reads the events, ignoring a torn last line.
///
/// # Errors
/// If the file is missing, or damaged before its last line.
pub fn read_events(path: &Path) -> Result<Vec<Event>, StoreError> {
    let bytes = fs::read(path).map_err(|source| StoreError::io(path, source))?;
    let whole = bytes.iter().rposition(|&byte| byte == b'\n').map_or(0, |end| end + 1);
    let lines = bytes[..whole].split(|&byte| byte == b'\n').enumerate();
    let read = lines.filter(|(_, line)| !line.is_empty()).map(|(number, line)| {
        serde_json::from_slice(line).map_err(|error| StoreError::Damaged {
            path: path.to_owned(),
            reason: format!("line {}: {error}", number + 1),
        })
    });
    read.collect()
}

/// An injected fault, from its start to its end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FaultSpan {
    /// The fault's index in the plan.
    pub fault: usize,
    /// The kind.
    pub kind: FaultKind,
    /// A description that names the nodes.
    pub name: String,
    /// The links that the fault cuts, if any.
    pub links: BTreeSet<Link>,
    /// The evidence that the fault took effect.
    pub began: Vec<Evidence>,
    /// The evidence that the fault was undone. Empty if it never was.
    pub undone: Vec<Evidence>,
}

/// Returns the faults of a run, in the order in which they began.
#[must_use]
pub fn spans(events: &[Event]) -> Vec<FaultSpan> {
    let mut spans: Vec<FaultSpan> = Vec::new();
    for event in events {
        match event {
            Event::FaultBegan { fault, kind, name, links, evidence, .. } => spans.push(FaultSpan {
                fault: *fault,
                kind: *kind,
                name: name.clone(),
                links: links.clone(),
                began: evidence.clone(),
                undone: Vec::new(),
            }),
            Event::FaultUndone { fault, evidence } => {
                if let Some(span) = spans.iter_mut().rfind(|span| span.fault == *fault) {
                    span.undone.clone_from(evidence);
                }
            }
            Event::Phase { .. }
            | Event::Leader { .. }
            | Event::FaultMissed { .. }
            | Event::NotVerified { .. }
            | Event::Crashed { .. }
            | Event::NotRecovered { .. }
            | Event::Recovered { .. }
            | Event::ViolationSeen { .. }
            | Event::JudgedMeanwhile { .. }
            | Event::Stopped { .. }
            | Event::Interrupted { .. } => {}
        }
    }
    spans
}

impl FaultSpan {
    /// Returns the time at which the first action was requested.
    #[must_use]
    pub fn asked_ns(&self) -> u64 {
        self.began.iter().map(|evidence| evidence.asked_ns).min().unwrap_or(0)
    }

    /// Returns the time at which the first action was applied.
    #[must_use]
    pub fn applied_ns(&self) -> u64 {
        self.began.iter().map(|evidence| evidence.applied_ns).min().unwrap_or(0)
    }

    /// Returns the time at which the last action was verified.
    #[must_use]
    pub fn verified_ns(&self) -> u64 {
        self.began.iter().map(|evidence| evidence.verified_ns).max().unwrap_or(0)
    }

    /// Returns the time at which the last action was undone, or `None` if the fault never ended.
    #[must_use]
    pub fn undone_ns(&self) -> Option<u64> {
        self.undone.iter().map(|evidence| evidence.applied_ns).max()
    }

    /// Whether the fault was active at any time in the interval.
    #[must_use]
    pub fn in_force(&self, from_ns: u64, until_ns: u64) -> bool {
        self.applied_ns() <= until_ns && self.undone_ns().is_none_or(|undone_ns| undone_ns >= from_ns)
    }

    /// Whether the fault prevents `node` from receiving from a majority of the affected nodes.
    #[must_use]
    pub(crate) fn cuts_off(&self, node: NodeId) -> bool {
        let nodes: BTreeSet<NodeId> = self.links.iter().flat_map(|link| [link.from, link.to]).collect();
        let silent = self.links.iter().filter(|link| link.to == node).count();
        silent > 0 && nodes.len() - silent < nodes.len() / 2 + 1
    }

    /// Whether the fault hits `node` or its links. The log has a fault's nodes only in its name, and one that names none
    /// may hit any.
    pub(crate) fn hits(&self, node: NodeId) -> bool {
        let words = self.name.split(|letter: char| !letter.is_ascii_alphanumeric());
        let named = Vec::from_iter(words.filter_map(|word| word.strip_prefix('n')?.parse().ok().map(NodeId)));
        named.is_empty()
            || named.contains(&node)
            || self.links.iter().any(|link| link.from == node || link.to == node)
    }

    /// Whether the fault ends the processes of its nodes.
    pub fn stops_nodes(&self) -> bool {
        matches!(self.kind.category(), FaultKind::Kill | FaultKind::Power | FaultKind::Damage)
    }

    /// Describes the evidence.
    #[must_use]
    pub fn proof(&self) -> String {
        self.began.iter().map(|evidence| evidence.proof.as_str()).collect::<Vec<_>>().join("; ")
    }
}

/// Stores a fault's kind as the fields `kind`, which has its category, and `true_kind`. Some logs lack the second.
mod kind_fields {
    use ordeal_plan::FaultKind;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    struct Fields {
        kind: FaultKind,
        #[serde(default)]
        true_kind: String,
    }

    pub(super) fn serialize<S: Serializer>(kind: &FaultKind, serializer: S) -> Result<S::Ok, S::Error> {
        Fields { kind: kind.category(), true_kind: kind.name().to_owned() }.serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<FaultKind, D::Error> {
        let fields = Fields::deserialize(deserializer)?;
        Ok(FaultKind::find(&fields.true_kind).unwrap_or(fields.kind))
    }
}
