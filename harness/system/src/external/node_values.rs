//! The values that `[[init]]` steps capture, such as a node's public key, and the `[files]` that use them.
//!
//! Each named group of a step's `expect` becomes a field of its node in every template, as in `{{ nodes.0.key }}`.
//! A step may need the very file that will name the keys. So each file is first written *early*, with these fields empty.
//! One whose text then changes is *late*, and is written again just before its node first starts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex};

use anyhow::{Context, ensure};
use ordeal_base::node_id::NodeId;
use ordeal_base::threads::Lock;
use ordeal_output::secrets::Foreign;

use super::ExternalSystem;
use super::dry_run::is_sample;
use super::file::{Nodes, Program, SystemFile, VARIABLES};
use super::setup::{OCCASIONAL_VARIABLES, SAMPLE_VALUE, VALUES_FILE, read_values, write_values};
use super::template::Hosts;
use crate::Place;

/// The variables and the fields of a node that a parameter may hide, but a captured value may not.
const OTHER_VARIABLES: [&str; 9] =
    ["hostname", "role", "index", "self", "node_count", "roles", "bootstrap", "joins", "loop"];

/// The values of each node, by their names. The two versions of an upgrade share them.
pub(super) type NodeValues = Arc<Mutex<BTreeMap<NodeId, BTreeMap<String, String>>>>;

impl ExternalSystem {
    /// Renders the late files of a node, whose steps have run.
    pub fn late_files(&self, place: &Place) -> anyhow::Result<Vec<(String, String)>> {
        let early = self.early_files(place)?;
        let scope = self.node_scope(place)?;
        let mut files = Vec::new();
        for (name, template) in &scope.file.files {
            let text = self.explain_missing_value(scope.render(template)).context("[files]")?;
            let file = (name.clone(), text);
            if !early.contains(&file) {
                files.push(file);
            }
        }
        Ok(files)
    }

    /// Keeps the values of a node of a local cluster for its later starts.
    pub fn save_node_values(&self, place: &Place) -> anyhow::Result<()> {
        let Some(values) = self.node_values.locked().get(&place.node).cloned() else { return Ok(()) };
        let path = place.dir.with_file_name(VALUES_FILE);
        write_values(&path, values).with_context(|| format!("write {}", path.display()))
    }

    /// Reads the values that an earlier start of the cluster in `dir` has saved.
    pub(super) fn load_node_values(&self, nodes: &[NodeId], dir: &Path) -> anyhow::Result<()> {
        for &node in nodes {
            let path = self.data_dir(node, dir).with_file_name(VALUES_FILE);
            if path.exists() {
                let values = read_values(&path).with_context(|| format!("read {}", path.display()))?;
                self.node_values.locked().insert(node, values);
            }
        }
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
        let names = self.init_steps(node, false).flat_map(Program::captured_names);
        names.map(|name| (name.to_owned(), SAMPLE_VALUE.to_owned())).collect()
    }

    /// Returns the init steps of a node. One that `joins` a running cluster is never the first.
    pub(super) fn init_steps(&self, node: NodeId, joins: bool) -> impl Iterator<Item = &Program> {
        let table = self.layout.table(node);
        let is_first = self.layout.members(&table.role).next() == Some(node) && !joins;
        let part = if is_first { Nodes::First } else { Nodes::Others };
        table.file.init.iter().filter(move |step| step.on.is_none_or(|nodes| nodes == part))
    }

    /// Returns the names of the values that any node captures.
    pub(super) fn node_value_names(&self) -> BTreeSet<&str> {
        let steps = self.layout.tables.iter().flat_map(|table| &table.file.init);
        steps.flat_map(Program::captured_names).collect()
    }

    /// Renders the `[files]` as they are before any init step.
    pub(super) fn early_files(&self, place: &Place) -> anyhow::Result<Vec<(String, String)>> {
        self.render_files_in(&self.node_scope(place)?.with_empty_node_fields(&self.node_value_names()))
    }

    /// Adds a hint to the error of a template that has rendered with sample values.
    pub(super) fn explain_missing_value<T>(&self, rendered: anyhow::Result<T>) -> anyhow::Result<T> {
        if self.node_value_names().is_empty() {
            return rendered;
        }
        rendered.context(
            "a value may not be captured yet\n\
             hint: nodes run their [[init]] steps in order, and with `start_in_order` or `after` only when it is their turn",
        )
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
