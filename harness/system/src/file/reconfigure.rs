//! Starts an existing local cluster with other parameters, or with an edited system file.
//!
//! Processes are rendered at every start, but `[files]` are written once. Only those whose text differs between the two
//! versions change. One that is still as it was written is replaced: its name waits in the node's directory until the
//! sandbox renders it. One that an `[[init]]` step, the server or a person has edited gets only the lines that differ.
//! Steps that run once cannot be repeated on existing data.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use ordeal_client::wire::NodeId;
use ordeal_lab::machine::resolve_within;
use ordeal_lab::net::kernel::address_of;
use ordeal_output::secrets::mask;

use super::dry_run::sample_place;
use super::{ExternalSystem, write_all};
use crate::Place;

/// The names of the `[files]` that a node has yet to get, as JSON.
const OUTDATED: &str = "outdated-files";

struct Write {
    path: PathBuf,
    content: Vec<u8>,
}

/// Compares a system with the one that last ran in a directory.
#[derive(Clone, Copy)]
pub struct Reconfiguration<'a> {
    pub(super) system: &'a ExternalSystem,
}

impl Reconfiguration<'_> {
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
        let has_same_role =
            |&node: &NodeId| self.system.layout.table(node).role == stored.layout.table(node).role;
        ensure!(
            self.system.layout.size() == stored.layout.size() && nodes.iter().all(has_same_role),
            "the cluster in {} has other nodes or roles\nhint: undo that change of the system file, or name another --dir",
            dir.display()
        );
        // 1. A parameter that is not assigned returns to its default, which the user may not expect.
        let mut warnings = Vec::new();
        let mut changed = Vec::new();
        for (name, new) in &self.system.file.parameters {
            let Some(old) = stored.file.parameters.get(name).filter(|old| old.value != new.value) else {
                continue;
            };
            if set.contains(&format!("{name}={}", new.value)) {
                changed.push(name.as_str());
            } else {
                warnings.push(format!(
                    "{name} was {:?}, and returns to its default {:?}",
                    mask(&old.value),
                    mask(&new.value)
                ));
            }
        }
        // 2. An assignment must not be lost in a step that never runs again.
        if self.one_time_words(nodes)? != stored.reconfiguration().one_time_words(nodes)? {
            ensure!(
                changed.is_empty() || !is_set_up,
                "--set {}: this changes [[init]] steps, [[setup]] steps or jobs, which have already run\n\
                 hint: name another --dir for a new cluster",
                changed.join(", ")
            );
            warnings
                .push("steps or jobs have changed, but those that are complete do not run again".to_owned());
        }
        // 3. Nothing is written until all files are known to take their changes. Some use what init steps have captured.
        self.system.captures().load_node_values(nodes, dir)?;
        stored.captures().load_node_values(nodes, dir)?;
        let mut writes = Vec::new();
        for &node in nodes {
            writes.extend(self.plan_files(stored, &local_place(node, nodes, dir)?)?);
        }
        for Write { path, content } in writes {
            fs::write(&path, content).with_context(|| format!("write {}", path.display()))?;
        }
        Ok(warnings)
    }

    /// Writes the files that [`take_over`](Self::take_over) has found outdated. The disk must not be mounted.
    pub(super) fn renew_files(&self, place: &Place) -> anyhow::Result<()> {
        let path = place.dir.with_file_name(OUTDATED);
        let names = read_names(&path)?;
        if !names.is_empty() {
            let mut files = self.system.node_files().render_files(place)?;
            files.retain(|(name, _)| names.contains(name));
            write_all(&place.dir, &files)?;
            fs::remove_file(path)?;
        }
        Ok(())
    }

    /// Renders the arguments and variables of all that runs only in a new cluster. Programs are left out, so that a
    /// cluster can go on with another build.
    pub(super) fn one_time_words(&self, nodes: &[NodeId]) -> anyhow::Result<Vec<String>> {
        let mut words = Vec::new();
        for &node in nodes.iter().chain(&self.system.layout.jobs()) {
            let place = sample_place(node);
            let scope = self
                .system
                .captures()
                .with_captured(self.system.variables().node_scope(&place)?)
                .with("bootstrap", true)
                .with("local", true);
            let mut steps = Vec::from_iter(&self.system.layout.file_of(node).init);
            if node == NodeId(1) {
                steps.extend(&self.system.file.setup);
            }
            if self.system.layout.table(node).is_job {
                steps.extend(&self.system.layout.file_of(node).process);
                words
                    .extend(self.system.node_files().render_files(&place)?.into_iter().map(|(_, text)| text));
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

    /// Returns the edited files of a node with their changes, and the list of the others that are outdated.
    fn plan_files(&self, stored: &ExternalSystem, place: &Place) -> anyhow::Result<Vec<Write>> {
        // A node without a directory gets all files anyway.
        if !place.dir.exists() {
            return Ok(Vec::new());
        }
        // Templates can ask for the server's release. The old program may be gone.
        let _unknown = stored.check_installed();
        let list = place.dir.with_file_name(OUTDATED);
        // An earlier start may have failed before it wrote these.
        let mut outdated = read_names(&list)?;
        let old_files = BTreeMap::from_iter(stored.node_files().render_files(place).unwrap_or_default());
        let mut writes = Vec::new();
        for (name, new) in self.system.node_files().render_files(place)? {
            let old = old_files.get(&name);
            if old == Some(&new) || outdated.contains(&name) {
                continue;
            }
            let path = resolve_within(&place.dir, Path::new(&name))?;
            let found = match fs::read(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => None,
                found => Some(found.with_context(|| format!("read {}", path.display()))?),
            };
            let Some(edited) = found.filter(|found| old.is_none_or(|old| old.as_bytes() != found)) else {
                outdated.insert(name);
                continue;
            };
            let merged = str::from_utf8(&edited)
                .ok()
                .and_then(|edited| merge(old.map_or("", |old| old), &new, edited));
            let merged = merged.with_context(|| {
                format!(
                    "{} has been edited since it was written, and its new text would undo that\n\
                     hint: make the change in that file by hand, or delete the file to have it written again",
                    path.display()
                )
            })?;
            writes.push(Write { path, content: merged.into_bytes() });
        }
        if !outdated.is_empty() {
            writes.push(Write { path: list, content: serde_json::to_vec(&outdated)? });
        }
        Ok(writes)
    }
}

/// Returns the place that the sandbox will give a node of the cluster in `dir`.
fn local_place(node: NodeId, nodes: &[NodeId], dir: &Path) -> anyhow::Result<Place> {
    let address = |node: NodeId| anyhow::Ok(format!("{}:0", address_of(node).context("too many nodes")?));
    let mut members = BTreeMap::new();
    for &member in nodes {
        members.insert(member, address(member)?);
    }
    let dir = dir.join(node.to_string()).join("data");
    Ok(Place { dir, listen: address(node)?, members, ..sample_place(node) })
}

/// Makes the changes from `old` to `new` in an edited copy of `old`. Each line that changes must occur there once, or
/// have been changed already. If lines come or go, the copy must have that change already.
fn merge(old: &str, new: &str, edited: &str) -> Option<String> {
    let mut lines = Vec::from_iter(edited.split('\n'));
    let old_lines = Vec::from_iter(old.split('\n'));
    let new_lines = Vec::from_iter(new.split('\n'));
    if old_lines.len() != new_lines.len() {
        let has_added = new_lines.iter().all(|line| old_lines.contains(line) || lines.contains(line));
        let has_removed = old_lines.iter().all(|line| new_lines.contains(line) || !lines.contains(line));
        return (has_added && has_removed).then(|| edited.to_owned());
    }
    let original = lines.clone();
    for (from, to) in old_lines.into_iter().zip(new_lines) {
        let places = Vec::from_iter((0..original.len()).filter(|&at| original[at] == from));
        match places[..] {
            _ if from == to => {}
            [at] if !from.is_empty() => lines[at] = to,
            [] if to.is_empty() || original.contains(&to) => {}
            _ if from.is_empty() && original.contains(&to) => {}
            _ => return None,
        }
    }
    Some(lines.join("\n"))
}

fn read_names(path: &Path) -> anyhow::Result<BTreeSet<String>> {
    if !path.exists() {
        return Ok(BTreeSet::new());
    }
    serde_json::from_slice(&fs::read(path)?).with_context(|| format!("read {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::merge;

    #[test]
    fn a_change_keeps_the_edits_of_a_file_or_is_refused() {
        for (new, edited, expected) in [
            ("a=2\nkey=\n", "id=7\na=1\nkey=x\n", Some("id=7\na=2\nkey=x\n")),
            ("a=2\nkey=\n", "a=2\nkey=x\n", Some("a=2\nkey=x\n")),
            ("a=2\nkey=\n", "a=5\nkey=\n", None),
            ("a=2\nkey=\n", "a=1\nkey=\na=1\n", None),
            ("a=1\nb=1\nkey=\n", "a=1\nkey=x\n", None),
            ("a=1\nb=1\nkey=\n", "a=1\nkey=x\nb=1\n", Some("a=1\nkey=x\nb=1\n")),
        ] {
            assert_eq!(merge("a=1\nkey=\n", new, edited).as_deref(), expected, "{new:?} into {edited:?}");
        }
    }
}
