//! Raft's persistent state, in a file that is only appended to, and the defects that lose it.
//!
//! Each line is one change. A power loss can leave a torn or zeroed end, which is not valid JSON and is cut off at the next
//! start. Nothing in that end had been synced, so nothing in it was acknowledged.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use reference::record::{Event, NodeId};
use reference::{Defect, Quirk};
use serde::{Deserialize, Serialize};

use crate::operation::Command;
use crate::witness::Witness;

const LAZY_INTERVAL: Duration = Duration::from_secs(1);
const DROPPED_ENTRIES: usize = 30;
/// The defects with which a node acknowledges entries that are not on its disk.
const LAZY_DEFECTS: [Defect; 4] =
    [Defect::NeverSyncs, Defect::SyncsLate, Defect::FollowersNeverSync, Defect::BuffersWrites];

#[derive(Clone, Serialize, Deserialize)]
pub struct Entry {
    pub term: u64,
    /// A new leader begins with an entry that has no command.
    pub command: Option<Command>,
}

pub struct Storage {
    witness: Arc<Witness>,
    file: File,
    term: u64,
    vote: Option<NodeId>,
    entries: Vec<Entry>,
    /// How many of the entries an earlier process stored.
    recovered: usize,
    unwritten: Vec<u8>,
    has_changed: bool,
    last_sync: Instant,
}

#[derive(Serialize, Deserialize)]
enum Change {
    Vote(u64, Option<NodeId>),
    Append(Entry),
    Truncate(usize),
}

impl Storage {
    pub fn open(data_dir: &Path, witness: Arc<Witness>) -> io::Result<Storage> {
        let mut dir = data_dir.to_owned();
        if witness.has_quirk(Quirk::DataAtFixedPath) {
            dir.set_file_name("fixed");
            fs::create_dir_all(&dir)?;
        }
        let is_outside = witness.has(Defect::UnsyncedLogOutside);
        let path = if is_outside { witness.outside.with_extension("log") } else { dir.join("log") };
        let file = OpenOptions::new().read(true).append(true).create(true).open(path)?;
        let mut storage = Storage {
            witness,
            file,
            term: 0,
            vote: None,
            entries: Vec::new(),
            recovered: 0,
            unwritten: Vec::new(),
            has_changed: false,
            last_sync: Instant::now(),
        };
        storage.load()?;
        // A killed process may have left changes that can be read, but are not durable yet.
        if is_outside {
            // It keeps only an id on its disk.
            let mut id = File::create(dir.join("id"))?;
            id.write_all(storage.witness.node.0.to_string().as_bytes())?;
            id.sync_all()?;
            storage.file = id;
        } else if !storage.witness.has(Defect::NeverSyncs) {
            storage.file.sync_all()?;
            File::open(dir)?.sync_all()?;
        }
        storage.spoil_recovery();
        storage.recovered = storage.entries.len();
        eprintln!("INFO recovered {} entries in term {}", storage.recovered, storage.term);
        Ok(storage)
    }

    pub fn term(&self) -> u64 {
        self.term
    }

    pub fn vote(&self) -> Option<NodeId> {
        self.vote
    }

    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub fn recovered(&self) -> usize {
        self.recovered
    }

    pub fn set_vote(&mut self, term: u64, vote: Option<NodeId>) {
        self.change(Change::Vote(term, vote));
    }

    pub fn append(&mut self, entry: Entry) {
        self.change(Change::Append(entry));
    }

    pub fn truncate(&mut self, length: usize) {
        self.change(Change::Truncate(length));
    }

    /// Makes all changes durable.
    pub fn save(&mut self, is_leader: bool) -> io::Result<()> {
        if !std::mem::take(&mut self.has_changed) {
            return Ok(());
        }
        match self.write_and_sync(is_leader) {
            Err(_) if self.witness.strikes(Defect::IgnoresDiskErrors) => Ok(()),
            Err(_) if self.witness.strikes(Defect::HangsAfterDiskError) => self.witness.hang(),
            result => result,
        }
    }

    fn write_and_sync(&mut self, is_leader: bool) -> io::Result<()> {
        let witness = &self.witness;
        if LAZY_DEFECTS.iter().any(|defect| witness.has(*defect)) {
            witness.record(Event::Unsynced(self.entries.len()));
        }
        if witness.has(Defect::UnsyncedLogOutside) {
            let mut log = OpenOptions::new().append(true).open(witness.outside.with_extension("log"))?;
            return log.write_all(&std::mem::take(&mut self.unwritten));
        }
        let is_early = self.last_sync.elapsed() < LAZY_INTERVAL;
        if is_early && witness.has(Defect::BuffersWrites) {
            return Ok(());
        }
        self.file.write_all(&std::mem::take(&mut self.unwritten))?;
        if witness.has(Defect::NeverSyncs)
            || (is_early && witness.has(Defect::SyncsLate))
            || (!is_leader && witness.has(Defect::FollowersNeverSync))
        {
            return Ok(());
        }
        self.last_sync = Instant::now();
        self.file.sync_data()
    }

    fn load(&mut self) -> io::Result<()> {
        let mut bytes = Vec::new();
        self.file.read_to_end(&mut bytes)?;
        let mut valid_bytes = 0;
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            let Some(change) = self.decode(line) else { break };
            self.apply(change);
            valid_bytes += line.len();
        }
        if valid_bytes < bytes.len() {
            eprintln!("INFO removing {} bytes of an incomplete write", bytes.len() - valid_bytes);
            self.file.set_len(valid_bytes as u64)?;
        }
        Ok(())
    }

    fn spoil_recovery(&mut self) {
        let length = self.entries.len();
        if length < self.witness.unsynced_entries {
            for defect in LAZY_DEFECTS {
                self.witness.strikes(defect);
            }
        }
        if length > 0 {
            self.witness.strikes(Defect::UnsyncedLogOutside);
        }
        if length > 0 && self.witness.strikes(Defect::DropsLogTail) {
            self.truncate(length.saturating_sub(DROPPED_ENTRIES));
        }
        if length > 0 && self.witness.strikes(Defect::WipesLog) {
            self.truncate(0);
        }
        if self.vote.is_some() && self.witness.strikes(Defect::ForgetsVote) {
            self.set_vote(self.term, None);
        }
    }

    fn change(&mut self, change: Change) {
        let mut line = serde_json::to_string(&change).expect("a change is valid JSON");
        if self.witness.has_quirk(Quirk::EncodedData) {
            line = line.bytes().map(|byte| format!("{byte:02x}")).collect();
        }
        self.unwritten.extend_from_slice(line.as_bytes());
        self.unwritten.push(b'\n');
        self.has_changed = true;
        self.apply(change);
    }

    fn decode(&self, line: &[u8]) -> Option<Change> {
        let line = line.strip_suffix(b"\n")?;
        if !self.witness.has_quirk(Quirk::EncodedData) {
            return serde_json::from_slice(line).ok();
        }
        let mut bytes = Vec::new();
        for digits in line.chunks(2) {
            bytes.push(u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?);
        }
        serde_json::from_slice(&bytes).ok()
    }

    fn apply(&mut self, change: Change) {
        match change {
            Change::Vote(term, vote) => {
                self.term = term;
                self.vote = vote;
            }
            Change::Append(entry) => self.entries.push(entry),
            Change::Truncate(length) => {
                self.entries.truncate(length);
                self.recovered = self.recovered.min(length);
            }
        }
    }
}
