//! Knows which defects and quirks are switched on, and writes the node's records to the truth file.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use reference::record::{self, Event, NodeId, RequestId, Writer};
use reference::{Defect, Quirk};

use crate::config::Config;

pub struct Witness {
    pub node: NodeId,
    /// How often the node has started before.
    pub earlier_starts: usize,
    /// How many entries the previous process took for durable, if a defect kept it from syncing them.
    pub unsynced_entries: usize,
    /// Whether every node had restarted when this process began.
    pub have_all_restarted: bool,
    /// The beginning of the node's paths outside the run's directory.
    pub outside: PathBuf,
    defects: Vec<Defect>,
    quirks: Vec<Quirk>,
    truth: Writer,
    started_ms: u64,
    requests: AtomicU64,
}

impl Witness {
    /// Reads what the node's earlier processes have recorded, and records the start of this one.
    pub fn start(config: &Config) -> io::Result<Witness> {
        let path = without_parent_steps(&config.truth_file);
        let truth = Writer::open(&path)?;
        let mut witness = Witness {
            node: config.id,
            earlier_starts: 0,
            unsynced_entries: 0,
            have_all_restarted: false,
            outside: outside_path(&path, config.id)?,
            defects: config.defects.clone(),
            quirks: config.quirks.clone(),
            started_ms: truth.now_ms()?,
            truth,
            requests: AtomicU64::new(0),
        };
        witness.record(Event::Started);
        // Only defects and delays depend on the past. Otherwise a correct node must do with its disk.
        if witness.has_defects()
            || witness.has_quirk(Quirk::SlowWarmUp)
            || witness.has_quirk(Quirk::SlowCatchUp)
        {
            witness.recall(&path, config.addresses.len())?;
        }
        Ok(witness)
    }

    fn recall(&mut self, path: &Path, nodes: usize) -> io::Result<()> {
        let mut started = BTreeSet::new();
        let mut restarted = BTreeSet::new();
        let mut own_starts = 0;
        let mut unsynced_entries = 0;
        for record in record::read(path)? {
            match record.event {
                Event::Started => {
                    if !started.insert(record.node) {
                        restarted.insert(record.node);
                    }
                    if record.node == self.node {
                        own_starts += 1;
                        self.unsynced_entries = std::mem::take(&mut unsynced_entries);
                    }
                }
                Event::Unsynced(entries) if record.node == self.node => unsynced_entries = entries,
                _ => {}
            }
        }
        self.earlier_starts = own_starts - 1;
        self.have_all_restarted = restarted.len() == nodes;
        Ok(())
    }

    pub fn is_restart(&self) -> bool {
        self.earlier_starts > 0
    }

    pub fn has_defects(&self) -> bool {
        !self.defects.is_empty()
    }

    pub fn has(&self, defect: Defect) -> bool {
        self.defects.contains(&defect)
    }

    pub fn has_quirk(&self, quirk: Quirk) -> bool {
        self.quirks.contains(&quirk)
    }

    /// Returns whether the defect is switched on. If so, it takes effect now.
    pub fn strikes(&self, defect: Defect) -> bool {
        if self.has(defect) {
            self.took_effect(defect);
        }
        self.has(defect)
    }

    pub fn took_effect(&self, defect: Defect) {
        let log_line = defect.log_line();
        eprintln!("{log_line}");
        self.record(Event::TookEffect { defect, fault: defect.fault(), log_line: log_line.to_owned() });
    }

    pub fn record(&self, event: Event) {
        if let Err(error) = self.truth.append(self.node, event) {
            eprintln!("ERROR cannot write the truth file: {error}");
            std::process::abort();
        }
    }

    pub fn new_request_id(&self) -> RequestId {
        RequestId(self.started_ms, self.node, self.requests.fetch_add(1, Ordering::Relaxed))
    }

    pub fn crash(&self) -> ! {
        self.record(Event::Crashed);
        std::process::exit(1)
    }

    pub fn hang(&self) -> ! {
        self.record(Event::Impaired(true));
        loop {
            thread::park();
        }
    }
}

/// Makes the calling thread slow on purpose.
pub fn delay(duration: Duration) {
    let start = Instant::now();
    while let Some(rest) = duration.checked_sub(start.elapsed()) {
        thread::park_timeout(rest);
    }
}

/// Resolves `..` without the file system, so that the path does not lead through the simulated disk.
fn without_parent_steps(path: &Path) -> PathBuf {
    let mut resolved = PathBuf::new();
    for step in path {
        if step == ".." {
            resolved.pop();
        } else {
            resolved.push(step);
        }
    }
    resolved
}

/// Returns a path beside the program that no other node, and no other cluster, has.
fn outside_path(truth_file: &Path, node: NodeId) -> io::Result<PathBuf> {
    let program = std::env::args_os().next().ok_or_else(|| io::Error::other("the program has no name"))?;
    let mut hasher = DefaultHasher::new();
    truth_file.hash(&mut hasher);
    Ok(Path::new(&program).with_file_name(format!("outside-{:x}-n{}", hasher.finish(), node.0)))
}
