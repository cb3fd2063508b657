//! Runs the `[[init]]`, `[[setup]]` and `[[after_start]]` steps of a system file.

use std::ops::ControlFlow;

use anyhow::{Context, anyhow, ensure};
use ordeal_client::wire::NodeId;
use ordeal_lab::machine::Entry;
use ordeal_lab::sandbox::command::Launch;
use ordeal_output::secrets::Foreign;

use super::admin::STEP_TIMEOUT;
use super::attachment::Attachment;
use super::captures::{Captures, OCCASIONAL_VARIABLES, SAMPLE_VALUE};
use super::child;
use super::definition::Definition;
use super::launch::Programs;
use super::probe::Prober;
use super::probe_spec::Probe;
use super::roles::Layout;
use super::schema::SystemFile;
use super::template::Scope;
use super::variables::Variables;
use crate::Place;

/// Runs the steps before and after the start of a node.
#[derive(Clone, Copy)]
pub(super) struct Setup<'a> {
    pub(super) file: &'a SystemFile,
    pub(super) layout: &'a Layout,
    pub(super) attachment: &'a Attachment,
    pub(super) definition: Definition<'a>,
    pub(super) captures: Captures<'a>,
    pub(super) variables: Variables<'a>,
    pub(super) programs: Programs<'a>,
    pub(super) prober: Prober<'a>,
}

impl Setup<'_> {
    /// Runs a new node's `[[init]]` steps.
    pub(super) fn initialize(&self, place: &Place) -> anyhow::Result<()> {
        for step in self.layout.init_steps(place.node, place.joins) {
            let process =
                self.programs.process(place, &self.variables.node_scope(place)?, step, Entry::Beside);
            let process = self.captures.explain_missing_value(process)?;
            let program = process.command.get_program();
            let output = self.run_step("init", process.wrapped(), program, &String::new)?;
            self.captures
                .capture_node_values(place.node, step, &output)
                .with_context(|| format!("[[init]] step {}", program.display()))?;
        }
        Ok(())
    }

    /// Runs the `[[setup]]` steps of a new cluster, with the variables of the node at `place`. A step often
    /// waits silently for a node that knows the reason, so an error ends with the result of `node_logs`.
    pub(super) fn set_up(
        &self,
        place: &Place,
        is_local: bool,
        node_logs: &dyn Fn() -> String,
    ) -> anyhow::Result<()> {
        for step in &self.file.setup {
            let argv = step.command.as_ref().context("`command` is missing")?;
            let scope =
                self.captures.with_captured(self.variables.node_scope(place)?).with("local", is_local);
            let command = scope.command(argv, &step.env)?;
            let program = command.get_program();
            let launch = Launch { non_root: self.layout.file_of(place.node).non_root, ..Launch::default() };
            let output = self.run_step("setup", launch.wrap(&command), program, node_logs)?;
            let values =
                step.capture(&output).with_context(|| format!("[[setup]] step {}", program.display()))?;
            for (name, value) in values {
                self.captures.record_setup_value(name, value)?;
            }
            // A server may reveal a key only once, so it is saved before the next step can fail.
            if is_local && !step.captured_names().is_empty() {
                self.captures.save_captured()?;
            }
        }
        Ok(())
    }

    /// Runs the `[[after_start]]` steps of a node. A step that fails is repeated, unless `on_failure` breaks.
    pub(super) fn run_after_start(
        &self,
        node: NodeId,
        on_failure: &dyn Fn(anyhow::Error) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let Ok(hosts) = self.attachment.hosts() else { return ControlFlow::Break(()) };
        let mut scope = self.variables.scope_at(node, hosts);
        for (number, step) in (1..).zip(&self.layout.file_of(node).after_start) {
            scope = loop {
                match self.try_step(step, node, self.captures.with_captured(scope.clone())) {
                    Ok(extended) => break extended,
                    Err(error) => on_failure(error.context(format!("[[after_start]] step {number}")))?,
                }
            };
        }
        ControlFlow::Continue(())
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

    /// Runs a step that must succeed, and returns its output.
    fn run_step(
        &self,
        table: &str,
        command: std::process::Command,
        program: &std::ffi::OsStr,
        node_logs: &dyn Fn() -> String,
    ) -> anyhow::Result<Foreign> {
        let result = child::run(command, self.definition.start_timeout());
        result.map_err(|error| anyhow!("{error:#}{}", node_logs())).with_context(|| {
            let program = program.display();
            format!("[[{table}]] step {program}\nhint: each step must exit with 0 within `start_timeout`")
        })
    }

    /// Returns the scope of the next step, if this one succeeds.
    fn try_step<'s>(&self, step: &Probe, node: NodeId, scope: Scope<'s>) -> anyhow::Result<Scope<'s>> {
        // Loading the file has found all other mistakes in its templates.
        ensure!(step.dry_run(&scope).is_ok(), "it needs a value that [[setup]] has not captured");
        let reply = self.prober.run_probe(step, node, &scope, STEP_TIMEOUT)?;
        reply.check()?;
        Ok(reply.bind(scope))
    }
}
