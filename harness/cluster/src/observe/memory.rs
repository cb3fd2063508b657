//! What runs have seen and struck. A run starts from the memory of earlier ones, if it has a `--memory` file, and
//! adds its own.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, ensure};
use ordeal_base::files;
use serde::{Deserialize, Serialize};

const VERSION: u32 = 1;
const FILE_BYTES_MAX: u64 = 32 << 20;
/// The limits for each system. Log templates and turns count apart, so that a noisy log or many ports cannot displace the
/// calls.
const CLASSES_MAX: usize = 512;
const FAILOVERS_MAX: usize = 1_024;

/// The memory of one system.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    /// The classes of events other than log lines.
    pub events: BTreeMap<String, Class>,
    pub templates: BTreeMap<String, Class>,
    /// The latest failover time under each hash of the settings.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub failovers_ms: BTreeMap<String, u64>,
}

/// The counts of one class of events.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Class {
    /// Its events by phase, which is mostly the name of an episode.
    pub seen: BTreeMap<String, u64>,
    /// The faults that it triggered, by moment and kind: `before power`.
    pub struck: BTreeMap<String, u64>,
    /// The episodes that waited for it in vain.
    pub missed: u64,
}

/// A memory file.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Memories {
    version: u32,
    pub systems: BTreeMap<String, Memory>,
}

impl Class {
    pub fn times_seen(&self) -> u64 {
        self.seen.values().fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// Counts the strikes whose label starts with `prefix`.
    pub fn times_struck(&self, prefix: &str) -> u64 {
        let counts = self.struck.iter().filter(|(label, _)| label.starts_with(prefix));
        counts.fold(0, |sum, (_, count)| sum.saturating_add(*count))
    }
}

impl Memory {
    pub fn class(&self, name: &str) -> Option<&Class> {
        if is_template(name) { &self.templates } else { &self.events }.get(name)
    }

    /// Returns a class, and adds it if there is room.
    pub fn class_mut(&mut self, name: &str) -> Option<&mut Class> {
        let classes = if is_template(name) { &mut self.templates } else { &mut self.events };
        if !classes.contains_key(name) {
            let alike = classes.keys().filter(|other| is_turn(other) == is_turn(name));
            if alike.count() >= CLASSES_MAX {
                return None;
            }
            classes.insert(name.to_owned(), Class::default());
        }
        classes.get_mut(name)
    }

    /// Adds the counts of other runs.
    pub fn add(&mut self, other: &Memory) {
        self.combine(other, u64::saturating_add);
    }

    fn combine(&mut self, other: &Memory, join: fn(u64, u64) -> u64) {
        let join_all = |own: &mut BTreeMap<String, u64>, other: &BTreeMap<String, u64>| {
            for (name, &count) in other {
                let own = own.entry(name.clone()).or_default();
                *own = join(*own, count);
            }
        };
        for (name, class) in other.events.iter().chain(&other.templates) {
            let Some(own) = self.class_mut(name) else { continue };
            join_all(&mut own.seen, &class.seen);
            join_all(&mut own.struck, &class.struck);
            own.missed = join(own.missed, class.missed);
        }
        self.failovers_ms.extend(other.failovers_ms.clone());
        while self.failovers_ms.len() > FAILOVERS_MAX {
            self.failovers_ms.pop_first();
        }
    }
}

impl Memories {
    /// Reads a memory file. One that does not exist is empty.
    pub fn read(path: &Path) -> anyhow::Result<Memories> {
        let read = || {
            let metadata = match fs::metadata(path) {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    return Ok(Memories { version: VERSION, systems: BTreeMap::new() });
                }
                metadata => metadata?,
            };
            ensure!(metadata.is_file(), "not a regular file");
            ensure!(metadata.len() <= FILE_BYTES_MAX, "larger than {} MiB", FILE_BYTES_MAX >> 20);
            let value: serde_json::Value = serde_json::from_slice(&fs::read(path)?)?;
            ensure!(
                value["version"] == VERSION,
                "its format version is {}, expected {VERSION}",
                value["version"]
            );
            Ok(serde_json::from_value(value)?)
        };
        read().map_err(|error: anyhow::Error| {
            anyhow::anyhow!("memory {}: {error}\nhint: move the file away to start afresh", path.display())
        })
    }

    /// Changes a memory file atomically. Runs that share the file take turns.
    pub fn update(path: &Path, change: impl FnOnce(&mut Memories)) -> anyhow::Result<()> {
        let failed = || {
            format!(
                "write the memory {}\nhint: name a file in a directory that you can write to",
                path.display()
            )
        };
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let lock = File::open(dir).with_context(failed)?;
        // Some network file systems cannot lock a directory. At worst, the counts of one run are then lost.
        let _ = lock.lock();
        let mut memories = Memories::read(path)?;
        change(&mut memories);
        let text = serde_json::to_vec(&memories)?;
        files::replace(path, &text, files::PRIVATE).with_context(failed)
    }

    /// Merges the memory of another shard. Shards may share their past, so each count becomes the larger of the
    /// two, and merging again changes nothing.
    pub fn merge(&mut self, other: &Memories) {
        for (system, memory) in &other.systems {
            self.systems.entry(system.clone()).or_default().combine(memory, u64::max);
        }
    }
}

fn is_turn(class: &str) -> bool {
    class.starts_with("send ") || class.starts_with("receive ")
}

fn is_template(class: &str) -> bool {
    class.starts_with("log ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_1: &str = include_str!("../../../../tests/releases/memory-1.json");

    #[test]
    fn runs_add_up_and_shards_merge_once() {
        let dir = tempfile::tempdir().unwrap();
        let (path, shard) = (dir.path().join("memory.json"), dir.path().join("shard.json"));
        fs::write(&shard, VERSION_1).unwrap();
        let shard = Memories::read(&shard).unwrap();
        std::thread::scope(|scope| {
            for _ in 0..4 {
                let add = |all: &mut Memories| {
                    all.systems.entry("etcd".into()).or_default().add(&shard.systems["etcd"]);
                };
                let path = &path;
                scope.spawn(move || Memories::update(path, add).unwrap());
            }
        });
        let mut sum = Memories::read(&path).unwrap();
        let class = sum.systems["etcd"].class("rename snap/#.snap").unwrap();
        assert_eq!((class.times_seen(), class.times_struck("after"), class.missed), (12, 4, 8));
        sum.merge(&shard);
        assert_eq!(sum, Memories::read(&path).unwrap());
        let mut empty = Memories::read(&dir.path().join("absent")).unwrap();
        empty.merge(&shard);
        assert_eq!(empty, shard);
    }

    #[test]
    fn a_file_that_is_no_memory_is_refused_and_kept() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for text in ["", "[]", "{\"version\":2}", "{\"version\":1,\"systems\":7}"] {
            fs::write(file.path(), text).unwrap();
            assert!(
                Memories::update(file.path(), |_| {}).unwrap_err().to_string().contains("hint:"),
                "{text}"
            );
            assert_eq!(fs::read_to_string(file.path()).unwrap(), text);
        }
    }

    #[test]
    fn a_noisy_log_or_network_leaves_room_for_calls() {
        let mut memory = Memory::default();
        (0..2 * CLASSES_MAX).for_each(|at| _ = memory.class_mut(&format!("log {at}")));
        assert_eq!(memory.templates.len(), CLASSES_MAX);
        (0..2 * CLASSES_MAX).for_each(|port| _ = memory.class_mut(&format!("send {port}/1 end")));
        assert_eq!(memory.events.len(), CLASSES_MAX);
        assert!(memory.class_mut("sync wal/").is_some());
    }
}
