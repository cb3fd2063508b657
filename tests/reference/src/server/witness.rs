//! Knows which defects and quirks are switched on, and writes the node's records to the truth file.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use reference::record::{self, Event, NodeId, Record, RequestId};
use reference::{Defect, Quirk};

use crate::config::Config;

pub struct Witness {
    pub node: NodeId,
    /// How often the node has started before.
    pub earlier_starts: usize,
    /// How many entries the previous process took for durable, if a defect kept it from syncing them.
    pub unsynced_entries: usize,
    defects: Vec<Defect>,
    quirks: Vec<Quirk>,
    path: PathBuf,
    started_ms: u64,
    requests: AtomicU64,
}

impl Witness {
    /// Reads what the node's earlier processes have recorded, and records the start of this one.
    pub fn start(config: &Config) -> io::Result<Witness> {
        let mut witness = Witness {
            node: config.id,
            earlier_starts: 0,
            unsynced_entries: 0,
            defects: config.defects.clone(),
            quirks: config.quirks.clone(),
            path: without_parent_steps(&config.truth_file),
            started_ms: now_ms(),
            requests: AtomicU64::new(0),
        };
        // Only defects depend on the past. A correct node must do with its disk.
        if witness.has_defects() {
            for record in record::read(&witness.path)?.iter().filter(|record| record.node == config.id) {
                match record.event {
                    Event::Started => {
                        witness.earlier_starts += 1;
                        witness.unsynced_entries = 0;
                    }
                    Event::Unsynced(entries) => witness.unsynced_entries = entries,
                    _ => {}
                }
            }
        }
        witness.record(Event::Started);
        Ok(witness)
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
        let record = Record { node: self.node, time_ms: now_ms(), event };
        if let Err(error) = record::append(&self.path, &record) {
            // A panic would end only this thread, and leave a node that runs without a witness.
            eprintln!("ERROR cannot write {}: {error}", self.path.display());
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

fn now_ms() -> u64 {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
}
