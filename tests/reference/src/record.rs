//! The truth file, to which all nodes of a cluster append one JSON record per line.
//!
//! A node writes each record before the action that others could observe. The order of the records therefore agrees with
//! causality, and serves as the cluster's clock.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::Path;
use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};

use crate::{Defect, Fault};

/// The number of a node, from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeId(pub usize);

/// Identifies a request: the start time of the process that received it, its node, and a sequence number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RequestId(pub u64, pub NodeId, pub u64);

/// One line of the file.
#[derive(Debug, Serialize, Deserialize)]
pub struct Record {
    /// The node that wrote it.
    pub node: NodeId,
    /// The time since the Unix epoch.
    pub time_ms: u64,
    /// What happened.
    pub event: Event,
}

/// Something that a node did.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Event {
    /// Its process has started, with an empty state.
    Started,
    /// It has emptied its state, to apply its log again.
    Reset,
    /// It treats this many entries as durable, although a defect has kept them from the disk.
    Unsynced(usize),
    /// A request has arrived.
    Arrived {
        /// The new request.
        request: RequestId,
        /// The last one on the same connection. A client sends a request only once it has the previous reply.
        previous: Option<RequestId>,
        /// The data that the new request touches.
        access: Access,
    },
    /// These requests have changed its state, in this order.
    Applied(Vec<RequestId>),
    /// It is about to reply to a request.
    Answered(RequestId, Answer),
    /// A defect has made it behave differently from a correct node.
    TookEffect {
        /// The defect.
        defect: Defect,
        /// The fault that led to it.
        fault: Fault,
        /// The line of the node's output that tells of it.
        log_line: String,
    },
    /// It has stopped doing a part of its work, or has resumed it.
    Impaired(bool),
    /// It is about to exit, or to report a fatal error, because of a defect.
    Crashed,
    /// It has reported an assertion that does not hold.
    AssertionFailed,
}

/// The data that a request touches. Ordeal's probes are no part of a workload, so their keys are left out.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Access {
    /// The keys whose whole value the reply shows.
    pub reads: Vec<String>,
    /// The keys that it may change, and how.
    pub writes: Vec<(String, Write)>,
}

/// A kind of change to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Write {
    /// Replaces the value.
    Overwrite,
    /// Adds a unique element to a text, a set or a list.
    Insert,
    /// Adds this amount to a counter.
    Increment(i64),
    /// Moves money between accounts.
    Transfer,
    /// Adds this message to a queue.
    Enqueue(i64),
    /// Removes this message from a queue.
    Remove(i64),
}

/// What a reply says, and what it rests on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Answer {
    /// The request went through the log, and changed the state.
    Changed,
    /// The request went through the log, and changed nothing.
    Unchanged,
    /// The node read its own state without consulting the log.
    Local,
    /// The node knows that no sequence of the requests explains the reply.
    Impossible,
    /// The request has failed, and is said to have no effect.
    Refused,
    /// The reply leaves the outcome open.
    Unknown,
}

/// The truth file, open for appending. It stays open, because a fault may leave a node no further descriptor.
pub struct Writer(File);

impl Writer {
    /// Opens the file at `path`, or creates it.
    pub fn open(path: &Path) -> io::Result<Writer> {
        Ok(Writer(OpenOptions::new().create(true).append(true).open(path)?))
    }

    /// Returns the time since the Unix epoch. It is that of the file system, which no clock fault changes.
    pub fn now_ms(&self) -> io::Result<u64> {
        (&self.0).write_all(b"\n")?;
        let elapsed = self.0.metadata()?.modified()?.duration_since(UNIX_EPOCH).map_err(io::Error::other)?;
        u64::try_from(elapsed.as_millis()).map_err(io::Error::other)
    }

    /// Appends a record.
    pub fn append(&self, node: NodeId, event: Event) -> io::Result<()> {
        let record = Record { node, time_ms: self.now_ms()?, event };
        // A kill can cut a write short. With the newline first, that spoils no other record.
        let line = format!("\n{}", serde_json::to_string(&record)?);
        (&self.0).write_all(line.as_bytes())
    }
}

/// Returns the complete records of the file at `path`, or none if it does not exist.
pub fn read(path: &Path) -> io::Result<Vec<Record>> {
    let text = match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        text => text?,
    };
    let mut records = Vec::new();
    for line in text.lines() {
        match serde_json::from_str(line) {
            Ok(record) => records.push(record),
            Err(error) if error.is_data() => return Err(error.into()),
            Err(_torn) => {}
        }
    }
    Ok(records)
}
