//! Follows the files to which workers append the ids of their jobs, and copies each id to the run's `effects.jsonl`
//! with its node and its time.

use std::collections::HashSet;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::Instant;

use anyhow::Context;
use ordeal_base::units::nanos;
use ordeal_client::wire::NodeId;
use ordeal_results::artifacts::RunDir;
use ordeal_results::artifacts::jobs::JobEffect;
use ordeal_system::file::excerpt;
use ordeal_system::file::jobs::{EFFECTS_VARIABLE, effects_file};
use ordeal_system::sdk::tail::Tail;

/// The workers are untrusted, so what is kept is bounded.
const EFFECTS_MAX: usize = 2_000_000;
const LINE_BYTES_MAX: usize = 80;

pub(super) struct Effects {
    /// The jobs that have run.
    pub(super) finished: HashSet<u64>,
    /// When the last of them ran for the first time.
    pub(super) progress: Instant,
    /// Why some effects may be missing.
    pub(super) flaw: Option<String>,
    count: usize,
    sources: Vec<(NodeId, Tail)>,
    output: File,
    origin: Instant,
}

impl Effects {
    /// Follows the files of `nodes`, whose directory is `cluster`. The run's clock began at `origin`.
    pub(super) fn new(
        run: &RunDir,
        cluster: &Path,
        nodes: &[NodeId],
        origin: Instant,
    ) -> anyhow::Result<Effects> {
        let path = run.effects();
        let source = |&node: &NodeId| (node, Tail::new(effects_file(cluster, node), LINE_BYTES_MAX));
        Ok(Effects {
            finished: HashSet::new(),
            progress: origin,
            flaw: None,
            count: 0,
            sources: nodes.iter().map(source).collect(),
            output: File::create(&path).with_context(|| format!("create {}", path.display()))?,
            origin,
        })
    }

    /// Returns whether a job has run more than once.
    pub(super) fn has_repeats(&self) -> bool {
        self.count > self.finished.len()
    }

    /// Reads the new lines.
    pub(super) fn poll(&mut self) {
        self.read(false);
    }

    /// Reads the rest. Later effects, such as those of the final shutdown, are not part of the test.
    pub(super) fn close(&mut self) {
        self.read(true);
        self.sources.clear();
    }

    fn read(&mut self, is_last: bool) {
        let mut sources = std::mem::take(&mut self.sources);
        let mut lines = String::new();
        for (node, tail) in &mut sources {
            let mut add = |line: &[u8]| lines.extend(self.accept(*node, &String::from_utf8_lossy(line)));
            tail.read(false, &mut add);
            if is_last {
                // The ids of a worker that writes no newlines run together, and may look like the id of another job.
                tail.read(true, &mut |_| {
                    self.flaw.get_or_insert_with(|| format!("{node} wrote no newline after its last id"));
                });
            }
            if tail.was_rewritten() {
                self.flaw =
                    Some(format!("{node} overwrote its {EFFECTS_VARIABLE} file instead of appending to it"));
            }
        }
        self.sources = sources;
        if let Err(error) = self.output.write_all(lines.as_bytes()) {
            self.flaw = Some(format!("the effects could not be stored: {error}"));
            self.sources.clear();
        }
    }

    /// Notes a line of a node, and returns the line to store.
    fn accept(&mut self, node: NodeId, line: &str) -> Option<String> {
        let line = Some(line.trim()).filter(|line| !line.is_empty())?;
        let Ok(job) = line.parse() else {
            self.flaw.get_or_insert_with(|| {
                format!("{node} wrote {}, which is not the id of a job", excerpt(line))
            });
            return None;
        };
        if self.count == EFFECTS_MAX {
            self.flaw.get_or_insert_with(|| format!("the workers wrote over {EFFECTS_MAX} ids"));
            return None;
        }
        self.count += 1;
        if self.finished.insert(job) {
            self.progress = Instant::now();
        }
        let effect = JobEffect { job, node: node.to_string(), at_ns: nanos(self.origin.elapsed()) };
        Some(serde_json::to_string(&effect).expect("our types always have a JSON form") + "\n")
    }
}
