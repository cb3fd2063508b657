//! Finds the data that a node keeps beyond the reach of a power loss.
//!
//! A *stray* is a file outside the simulated disk that a node has changed while it served. It holds data if the next
//! start reads it before writing it. A log is only written, and a pid file or a generated configuration changes only
//! during a start, so none of those counts.
//!
//! Strays are looked for in the node's own directory, in the root of its image, and among files that it was seen to hold open.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use ordeal_client::wire::NodeId;
use ordeal_lab::machine::{Root, is_runtime_cache};
use ordeal_system::System;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, Reader, WatchFlags};
use wildmatch::WildMatch;

/// The harness's own entries in the directory of a node, with or without an extension.
const OWN_NAMES: [&str; 5] = ["data", "log", "output", "captured", ROOT];
const ROOT: &str = "machine";
/// The user's watches are limited, and a few strays prove as much as many.
const WATCHES_MAX: usize = 256;

/// The strays of a cluster.
#[derive(Debug, Default)]
pub struct Strays {
    held_open: BTreeMap<NodeId, BTreeSet<PathBuf>>,
    /// Created for the first stray.
    events: Option<OwnedFd>,
    /// By their watch.
    watched: BTreeMap<i32, Stray>,
    read: Vec<Stray>,
}

#[derive(Debug)]
struct Stray {
    /// The path at which the harness reaches it.
    path: PathBuf,
    /// The path at which the node does.
    name: PathBuf,
    modified: SystemTime,
}

impl Strays {
    /// Adds a file that may become a stray, wherever it lies.
    pub fn note_open(&mut self, node: NodeId, path: PathBuf) {
        self.held_open.entry(node).or_default().insert(path);
    }

    /// Watches the strays of a node that is down. `dir` holds the directory of each node.
    pub fn watch(&mut self, system: &dyn System, dir: &Path, node: NodeId, serving_since: SystemTime) {
        self.poll();
        let logs = log_patterns(system, node);
        for (path, name) in self.candidates(&dir.join(node.to_string()), node) {
            let Ok(modified) = path.metadata().and_then(|file| file.modified()) else { continue };
            let is_log = logs.iter().any(|pattern| pattern.matches(&path.to_string_lossy()));
            if modified > serving_since
                && !is_log
                && !is_runtime_cache(&name)
                && self.watched.len() < WATCHES_MAX
            {
                self.add(Stray { path, name, modified });
            }
        }
    }

    pub fn is_watching(&self) -> bool {
        !self.watched.is_empty()
    }

    /// Returns a stray that was changed after `since`, and that a later start has read.
    pub fn data_file(&mut self, since: SystemTime) -> Option<PathBuf> {
        self.poll();
        self.read.iter().find(|stray| stray.modified > since).map(|stray| stray.name.clone())
    }

    /// Returns the path and the name of each file that could be a stray.
    fn candidates(&self, node_dir: &Path, node: NodeId) -> Vec<(PathBuf, PathBuf)> {
        let mut files = Vec::from_iter(self.held_open.get(&node).into_iter().flatten().cloned());
        // The harness must not touch the mount of the disk, not even to ask for its type.
        for entry in fs::read_dir(node_dir).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if !OWN_NAMES.contains(&name.split('.').next().unwrap_or_default()) {
                list_files(&std::path::absolute(entry.path()).unwrap_or_default(), &mut files);
            }
        }
        let mut candidates = Vec::from_iter(files.into_iter().map(|path| (path.clone(), path)));
        let (changed_dir, seen_dir) = Root::changed_and_seen(&node_dir.join(ROOT));
        let mut changed = Vec::new();
        list_files(&changed_dir, &mut changed);
        for within in changed.iter().filter_map(|path| path.strip_prefix(&changed_dir).ok()) {
            candidates.push((seen_dir.join(within), Path::new("/").join(within)));
        }
        candidates
    }

    /// Waits for the first use of a file. That fails only at the user's limits on inotify.
    fn add(&mut self, stray: Stray) {
        if self.events.is_none() {
            self.events = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok();
        }
        let flags = WatchFlags::ACCESS | WatchFlags::MODIFY | WatchFlags::ONESHOT;
        if let Some(events) = &self.events
            && let Ok(watch) = inotify::add_watch(events, &stray.path, flags)
        {
            self.watched.insert(watch, stray);
        }
    }

    fn poll(&mut self) {
        let Some(events) = &self.events else { return };
        let mut buffer = [MaybeUninit::uninit(); 4_096];
        let mut reader = Reader::new(events, &mut buffer);
        while let Ok(event) = reader.next() {
            if let Some(stray) = self.watched.remove(&event.wd())
                && event.events().contains(ReadFlags::ACCESS)
            {
                self.read.push(stray);
            }
        }
    }
}

/// Returns the patterns of the logs that the harness itself reads, also after their rotation.
fn log_patterns(system: &dyn System, node: NodeId) -> Vec<WildMatch> {
    let Some(provisioning) = system.provisioning() else { return Vec::new() };
    let paths = provisioning.place_of(node).and_then(|place| system.hosting().log_paths(&place));
    let pattern = |path| WildMatch::new(&format!("{}*", path_clean::clean(path).display()));
    paths.unwrap_or_default().into_iter().map(pattern).collect()
}

/// Adds the regular files at or below a path, without following links.
fn list_files(path: &Path, files: &mut Vec<PathBuf>) {
    let Ok(metadata) = path.symlink_metadata() else { return };
    if metadata.is_file() {
        files.push(path.to_owned());
    } else if metadata.is_dir() {
        for entry in fs::read_dir(path).into_iter().flatten().flatten() {
            list_files(&entry.path(), files);
        }
    }
}
