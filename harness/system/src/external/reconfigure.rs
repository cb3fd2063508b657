//! Starts an existing local cluster with other parameters, or with an edited system file.
//!
//! Processes are rendered at every start, but `[files]` are written once, and a server may have changed them since. So
//! only those whose text differs between the two versions are written again. Their names wait in the node's directory
//! until the sandbox knows the addresses that they need. Steps that run once cannot be repeated on existing data.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context, ensure};
use ordeal_base::node_id::NodeId;

use super::dry_run::sample_place;
use super::{ExternalSystem, write_all};
use crate::Place;

/// The names of the `[files]` that a node has yet to get, as JSON.
const OUTDATED: &str = "outdated-files";

impl ExternalSystem {
    /// Takes over the stopped cluster in `dir`, which last started as `stored`, and returns warnings. `set` are the user's
    /// assignments. Unless the cluster `is_set_up`, its first start has failed, and they may be the cure.
    pub fn take_over(
        &self,
        stored: &ExternalSystem,
        set: &[String],
        dir: &Path,
        nodes: &[NodeId],
        is_set_up: bool,
    ) -> anyhow::Result<Vec<String>> {
        let has_same_role = |&node: &NodeId| self.layout.table(node).role == stored.layout.table(node).role;
        ensure!(
            self.layout.size() == stored.layout.size() && nodes.iter().all(has_same_role),
            "the cluster in {} has other nodes or roles\nhint: leave out --system, or name another --dir",
            dir.display()
        );
        // 1. A parameter that is not assigned returns to its default, which the user may not expect.
        let mut warnings = Vec::new();
        let mut changed = Vec::new();
        for (name, new) in &self.file.parameters {
            let Some(old) = stored.file.parameters.get(name).filter(|old| old.value != new.value) else {
                continue;
            };
            if set.contains(&format!("{name}={}", new.value)) {
                changed.push(name.as_str());
            } else {
                warnings
                    .push(format!("{name} was {:?}, and returns to its default {:?}", old.value, new.value));
            }
        }
        // 2. An assignment must not be lost in a step that never runs again.
        if self.one_time_words(nodes)? != stored.one_time_words(nodes)? {
            ensure!(
                changed.is_empty() || !is_set_up,
                "--set {}: this changes [[init]] steps, [[setup]] steps or jobs, which have already run\n\
                 hint: name another --dir for a new cluster",
                changed.join(", ")
            );
            warnings
                .push("steps or jobs have changed, but those that are complete do not run again".to_owned());
        }
        // 3. Add the files that differ to those that an earlier, failed start has left.
        for &node in nodes {
            let path = dir.join(node.to_string()).join(OUTDATED);
            let mut names = read_names(&path)?;
            let old = stored.render_files(&sample_place(node))?;
            let new = self.render_files(&sample_place(node))?;
            names.extend(new.into_iter().filter(|file| !old.contains(file)).map(|(name, _)| name));
            // A node without a directory gets all files anyway.
            if !names.is_empty() && path.with_file_name("data").exists() {
                fs::write(&path, serde_json::to_vec(&names)?)
                    .with_context(|| format!("write {}", path.display()))?;
            }
        }
        Ok(warnings)
    }

    /// Writes the files that [`take_over`](Self::take_over) has found outdated. The disk must not be mounted.
    pub fn renew_files(&self, place: &Place) -> anyhow::Result<()> {
        let path = place.dir.with_file_name(OUTDATED);
        let names = read_names(&path)?;
        if !names.is_empty() {
            let mut files = self.render_files(place)?;
            files.retain(|(name, _)| names.contains(name));
            write_all(&place.dir, &files)?;
            fs::remove_file(path)?;
        }
        Ok(())
    }

    /// Renders the arguments and variables of all that runs only in a new cluster. Programs are left out, so that a
    /// cluster can go on with another build.
    fn one_time_words(&self, nodes: &[NodeId]) -> anyhow::Result<Vec<String>> {
        let mut words = Vec::new();
        for &node in nodes.iter().chain(&self.jobs()) {
            let place = sample_place(node);
            let scope =
                self.with_captured(self.node_scope(&place)?).with("bootstrap", true).with("local", true);
            let mut steps = Vec::from_iter(&self.file_of(node).init);
            if node == NodeId(1) {
                steps.extend(&self.file.setup);
            }
            if self.layout.table(node).is_job {
                steps.extend(&self.file_of(node).process);
                words.extend(self.render_files(&place)?.into_iter().map(|(_, text)| text));
            }
            for step in steps {
                for argv in step.entrypoint.iter().chain(&step.command) {
                    words.extend(scope.words(argv)?.into_iter().skip(1));
                }
                for value in step.env.values() {
                    words.push(scope.render(&value.0)?);
                }
            }
        }
        Ok(words)
    }
}

fn read_names(path: &Path) -> anyhow::Result<BTreeSet<String>> {
    if !path.exists() {
        return Ok(BTreeSet::new());
    }
    serde_json::from_slice(&fs::read(path)?).with_context(|| format!("read {}", path.display()))
}
