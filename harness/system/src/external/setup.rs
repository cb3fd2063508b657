//! The `[[setup]]` and `[[after_start]]` steps of a system file, and the values that set-up captures.
//!
//! The named groups of a set-up step's `expect`, such as a token, become template variables of all that is sent to the
//! cluster from then on. They belong to one cluster's data: a run keeps them in memory, and a local cluster in a file.

use std::collections::BTreeMap;
use std::fs;
use std::ops::ControlFlow;
use std::path::Path;

use anyhow::{Context, anyhow, ensure};
use ordeal_base::files;
use ordeal_base::node_id::NodeId;
use ordeal_base::threads::Lock;
use ordeal_lab::sandbox::command::Launch;
use ordeal_output::secrets::{self, Foreign};
use serde::{Deserialize, Serialize};

use super::ExternalSystem;
use super::admin::STEP_TIMEOUT;
use super::file::{Pattern, Program};
use super::probe_spec::Probe;
use super::template::Scope;
use crate::{Place, rotating_file};

/// The file of captured values in the directory of a local cluster, and in that of each of its nodes.
pub(super) const VALUES_FILE: &str = "captured.json";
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

impl ExternalSystem {
    /// Runs the `[[setup]]` steps of a new cluster, with the variables of the node at `place`. A step often
    /// waits silently for a node that knows the reason, so an error ends with the result of `node_logs`.
    pub fn set_up(
        &self,
        place: &Place,
        is_local: bool,
        node_logs: &dyn Fn() -> String,
    ) -> anyhow::Result<()> {
        for step in &self.file.setup {
            let argv = step.command.as_ref().context("`command` is missing")?;
            let scope = self.with_captured(self.node_scope(place)?).with("local", is_local);
            let command = scope.command(argv, &step.env)?;
            let program = command.get_program();
            let launch = Launch { non_root: self.file_of(place.node).non_root, ..Launch::default() };
            let output = self.run_step("setup", launch.wrap(&command), program, node_logs)?;
            let values =
                step.capture(&output).with_context(|| format!("[[setup]] step {}", program.display()))?;
            for (name, value) in values {
                self.mark_captured(&name, &value)?;
                self.captured.locked().insert(name, value);
            }
            // A server may reveal a key only once, so it is saved before the next step can fail.
            if is_local && !step.captured_names().is_empty() {
                self.save_captured()?;
            }
        }
        Ok(())
    }

    /// Runs the `[[after_start]]` steps of a node. A step that fails is repeated, unless `on_failure` breaks.
    pub fn run_after_start(
        &self,
        node: NodeId,
        on_failure: &dyn Fn(anyhow::Error) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let Ok(hosts) = self.hosts() else { return ControlFlow::Break(()) };
        let mut scope = self.scope_at(node, hosts);
        for (number, step) in (1..).zip(&self.file_of(node).after_start) {
            scope = loop {
                match self.try_step(step, node, self.with_captured(scope.clone())) {
                    Ok(extended) => break extended,
                    Err(error) => on_failure(error.context(format!("[[after_start]] step {number}")))?,
                }
            };
        }
        ControlFlow::Continue(())
    }

    /// Adds the values that have been captured so far. Without a cluster, it adds a sample of each.
    pub(super) fn with_captured<'a>(&self, mut scope: Scope<'a>) -> Scope<'a> {
        if self.hosts.get().is_none() {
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

    /// Renders each set-up step with the values of those before it, and returns the errors.
    pub(super) fn dry_run_setup(&self, mut scope: Scope<'_>) -> Vec<anyhow::Error> {
        let mut errors = Vec::new();
        for step in &self.file.setup {
            if let Some(argv) = &step.command {
                for is_local in [false, true] {
                    errors.extend(scope.clone().with("local", is_local).command(argv, &step.env).err());
                }
            }
            for name in step.captured_names() {
                if scope.has(name) || OCCASIONAL_VARIABLES.contains(&name) {
                    errors.push(anyhow!(
                        "`expect`: there is already a variable `{name}`\nhint: rename the group"
                    ));
                }
                scope = scope.with(name, SAMPLE_VALUE);
            }
        }
        errors
    }

    /// Keeps a captured value out of results. A port or a name that the file itself has is no secret.
    pub(super) fn mark_captured(&self, name: &str, value: &str) -> anyhow::Result<()> {
        if self.file.stored.contains(value) {
            return Ok(());
        }
        secrets::capture(name, value, &rotating_file::opened_logs())
            .context("remove a captured value from the logs")
    }

    /// Returns whether set-up has yet to capture a value, which a node may be printing meanwhile.
    pub fn awaits_captures(&self) -> bool {
        let captured = self.captured.locked();
        self.file.setup.iter().flat_map(Program::captured_names).any(|name| !captured.contains_key(name))
    }

    /// Returns the scope of the next step, if this one succeeds.
    fn try_step<'a>(&self, step: &Probe, node: NodeId, scope: Scope<'a>) -> anyhow::Result<Scope<'a>> {
        // Loading the file has found all other mistakes in its templates.
        ensure!(step.dry_run(&scope).is_ok(), "it needs a value that [[setup]] has not captured");
        let reply = self.run_probe(step, node, &scope, STEP_TIMEOUT)?;
        reply.check()?;
        Ok(reply.bind(scope))
    }

    fn save_captured(&self) -> anyhow::Result<()> {
        let dir = self.cluster_dir.get().context("the cluster has not started")?;
        let path = dir.join(VALUES_FILE);
        write_values(&path, self.captured.locked().clone())
            .with_context(|| format!("write {}", path.display()))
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

pub(super) fn read_values(path: &Path) -> anyhow::Result<BTreeMap<String, String>> {
    let StoredValues { version, values } = serde_json::from_slice(&fs::read(path)?)?;
    ensure!(version == VALUES_VERSION, "it has version {version}\nhint: use the release that wrote it");
    Ok(values)
}

/// Replaces the file atomically, with one that only its owner can read.
pub(super) fn write_values(path: &Path, values: BTreeMap<String, String>) -> anyhow::Result<()> {
    let text = serde_json::to_vec(&StoredValues { version: VALUES_VERSION, values })?;
    Ok(files::replace(path, &text, files::PRIVATE)?)
}
