//! The values that steps capture with the named groups of their `expect`.
//!
//! A value of an `[[init]]` step, such as a node's public key, becomes a field of its node in every template, as in
//! `{{ nodes.0.key }}`. One of a `[[setup]]` step, such as a token, becomes a variable of all that is sent to the cluster
//! from then on. They belong to one cluster's data: a run keeps them in memory, and a local cluster in files.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex};

use anyhow::{Context, ensure};
use ordeal_base::files;
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_output::secrets;
use ordeal_output::secrets::Foreign;
use serde::{Deserialize, Serialize};

use super::attachment::Attachment;
use super::dry_run::is_sample;
use super::roles::Layout;
use super::schema::{Pattern, Program, SystemFile, VARIABLES};
use super::template::{Hosts, Scope};
use crate::{Place, rotating_file};

/// The variables and the fields of a node that a parameter may hide, but a captured value may not.
const OTHER_VARIABLES: [&str; 9] =
    ["hostname", "role", "index", "self", "node_count", "roles", "bootstrap", "joins", "loop"];

/// The values of each node, by their names. The two versions of an upgrade share them.
pub(super) type NodeValues = Arc<Mutex<BTreeMap<NodeId, BTreeMap<String, String>>>>;

/// The file of captured values in the directory of a local cluster, and in that of each of its nodes.
const VALUES_FILE: &str = "captured.json";
const VALUES_VERSION: u32 = 1;
/// Stands for a captured value while templates are checked. It suits the filters for integers too.
pub(super) const SAMPLE_VALUE: &str = "1";
/// The variables that only some of the templates with captured values have.
pub(super) const OCCASIONAL_VARIABLES: [&str; 4] = ["local", "node", "target", "timeout_ms"];

#[derive(Serialize, Deserialize)]
struct StoredValues {
    version: u32,
    values: BTreeMap<String, String>,
}

/// Records the captured values, and hands them to templates.
#[derive(Clone, Copy)]
pub(super) struct Captures<'a> {
    pub(super) file: &'a SystemFile,
    pub(super) layout: &'a Layout,
    pub(super) attachment: &'a Attachment,
    pub(super) captured: &'a Mutex<BTreeMap<String, String>>,
    pub(super) node_values: &'a NodeValues,
}

impl Captures<'_> {
    /// Keeps the values of a node of a local cluster for its later starts.
    pub(super) fn save_node_values(&self, place: &Place) -> anyhow::Result<()> {
        let Some(values) = self.node_values.locked().get(&place.node).cloned() else { return Ok(()) };
        let path = place.dir.with_file_name(VALUES_FILE);
        write_values(&path, values).with_context(|| format!("write {}", path.display()))
    }

    /// Reads the values that an earlier start of the cluster in `dir` has saved.
    pub(super) fn load_node_values(&self, nodes: &[NodeId], dir: &Path) -> anyhow::Result<()> {
        for &node in nodes {
            let path = self.layout.data_dir(node, dir).with_file_name(VALUES_FILE);
            if path.exists() {
                let values = read_values(&path).with_context(|| format!("read {}", path.display()))?;
                self.node_values.locked().insert(node, values);
            }
        }
        Ok(())
    }

    /// Records a value that a set-up step has captured.
    pub(super) fn record_setup_value(&self, name: String, value: String) -> anyhow::Result<()> {
        self.mark_captured(&name, &value)?;
        self.captured.locked().insert(name, value);
        Ok(())
    }

    /// Records what an init step of `node` has printed.
    pub(super) fn capture_node_values(
        &self,
        node: NodeId,
        step: &Program,
        output: &Foreign,
    ) -> anyhow::Result<()> {
        for (name, value) in step.capture(output)? {
            self.mark_captured(&format!("{name}_{node}"), &value)?;
            self.node_values.locked().entry(node).or_default().insert(name, value);
        }
        Ok(())
    }

    /// Returns what a node has captured so far. In the imaginary cluster, that is a sample of all that it would.
    pub(super) fn values_of(&self, node: NodeId, hosts: &Hosts) -> BTreeMap<String, String> {
        if !is_sample(hosts) {
            return self.node_values.locked().get(&node).cloned().unwrap_or_default();
        }
        let names = self.layout.init_steps(node, false).flat_map(Program::captured_names);
        names.map(|name| (name.to_owned(), SAMPLE_VALUE.to_owned())).collect()
    }

    /// Adds a hint to the error of a template that has rendered with sample values.
    pub(super) fn explain_missing_value<T>(&self, rendered: anyhow::Result<T>) -> anyhow::Result<T> {
        if self.layout.node_value_names().is_empty() {
            return rendered;
        }
        rendered.context(
            "a value may not be captured yet\n\
             hint: nodes run their [[init]] steps in order, and with `start_in_order` or `after` only when it is their turn",
        )
    }

    /// Adds the values that have been captured so far. Without a cluster, it adds a sample of each.
    pub(super) fn with_captured<'s>(&self, mut scope: Scope<'s>) -> Scope<'s> {
        if self.attachment.hosts.get().is_none() {
            for name in self.file.setup.iter().flat_map(Program::captured_names) {
                scope = scope.with(name, SAMPLE_VALUE);
            }
        }
        for (name, value) in self.captured.locked().iter() {
            scope = scope.with(name, value.as_str());
        }
        scope
    }

    /// Reads the values that an earlier start of the cluster in `dir` has captured.
    pub(super) fn load_captured(&self, dir: &Path) -> anyhow::Result<()> {
        let path = dir.join(VALUES_FILE);
        if path.exists() {
            *self.captured.locked() =
                read_values(&path).with_context(|| format!("read {}", path.display()))?;
        }
        Ok(())
    }

    /// Returns whether set-up has yet to capture a value, which a node may be printing meanwhile.
    pub(super) fn awaits_captures(&self) -> bool {
        let captured = self.captured.locked();
        self.file.setup.iter().flat_map(Program::captured_names).any(|name| !captured.contains_key(name))
    }

    pub(super) fn save_captured(&self) -> anyhow::Result<()> {
        let dir = self.attachment.cluster_dir.get().context("the cluster has not started")?;
        let path = dir.join(VALUES_FILE);
        write_values(&path, self.captured.locked().clone())
            .with_context(|| format!("write {}", path.display()))
    }

    /// Keeps a captured value out of results. A port or a name that the file itself has is no secret.
    fn mark_captured(&self, name: &str, value: &str) -> anyhow::Result<()> {
        if self.file.stored.contains(value) {
            return Ok(());
        }
        secrets::capture(name, value, &rotating_file::opened_logs())
            .context("remove a captured value from the logs")
    }
}

impl SystemFile {
    /// Checks that no value of an init step hides another variable.
    pub(super) fn validate_node_values(&self) -> anyhow::Result<()> {
        for name in self.init.iter().flat_map(Program::captured_names) {
            let mut taken = VARIABLES.iter().chain(&OTHER_VARIABLES).chain(&OCCASIONAL_VARIABLES);
            ensure!(
                !taken.any(|other| *other == name) && !self.parameters.contains_key(name),
                "`expect`: there is already a variable `{name}`\nhint: rename the group"
            );
        }
        Ok(())
    }
}

impl Program {
    /// Returns the names of the groups of `expect`.
    pub(super) fn captured_names(&self) -> Vec<&str> {
        match &self.expect {
            Some(Pattern(expect)) => expect.capture_names().flatten().collect(),
            None => Vec::new(),
        }
    }

    /// Returns what each group of `expect` captures from the step's output, which must match.
    pub(super) fn capture(&self, output: &Foreign) -> anyhow::Result<BTreeMap<String, String>> {
        let mut values = BTreeMap::new();
        let Some(Pattern(expect)) = &self.expect else { return Ok(values) };
        let found = expect.captures(output.unmasked()).with_context(|| {
            format!(
                "its output {} does not match {:?}\nhint: check `expect`",
                output.excerpt(),
                expect.as_str()
            )
        })?;
        for name in self.captured_names() {
            values.insert(name.to_owned(), found.name(name).map_or("", |group| group.as_str()).to_owned());
        }
        Ok(values)
    }
}

fn read_values(path: &Path) -> anyhow::Result<BTreeMap<String, String>> {
    let StoredValues { version, values } = serde_json::from_slice(&fs::read(path)?)?;
    ensure!(version == VALUES_VERSION, "it has version {version}\nhint: use the release that wrote it");
    Ok(values)
}

/// Replaces the file atomically, with one that only its owner can read.
fn write_values(path: &Path, values: BTreeMap<String, String>) -> anyhow::Result<()> {
    let text = serde_json::to_vec(&StoredValues { version: VALUES_VERSION, values })?;
    Ok(files::replace(path, &text, files::PRIVATE)?)
}
