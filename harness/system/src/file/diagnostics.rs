//! Runs the `[diagnostics]` table of a system file: requests whose answers show a node's state to a person.
//!
//! Each entry is a list of steps, like an action. It differs in two ways. A `command` runs inside the node, where an
//! operator would type it. And a failure is a result, which keeps whatever the step has printed.

use std::process::Command;

use ordeal_base::text::split_quote;
use ordeal_base::threads::concurrently;
use ordeal_lab::sandbox::command::Launch;
use ordeal_output::secrets::Foreign;

use super::admin::STEP_TIMEOUT;
use super::attachment::Attachment;
use super::launch::Programs;
use super::probe::{Prober, Reply};
use super::probe_spec::Steps;
use super::roles::Layout;
use super::variables::Variables;
use crate::{Diagnostic, NodeAccess};

/// The entries of one table. They all run at once, so that a node that hangs costs only one time limit.
pub(super) const ENTRIES_MAX: usize = 16;

/// Runs the diagnostics of the nodes.
#[derive(Clone, Copy)]
pub(super) struct Diagnostics<'a> {
    pub(super) layout: &'a Layout,
    pub(super) attachment: &'a Attachment,
    pub(super) variables: Variables<'a>,
    pub(super) programs: Programs<'a>,
    pub(super) prober: Prober<'a>,
}

impl Diagnostics<'_> {
    pub(super) fn run_diagnostics(&self, access: &NodeAccess) -> Vec<Diagnostic> {
        let run = |(name, steps): (&String, &Steps)| anyhow::Ok(self.run_diagnostic(name, steps, access));
        concurrently(&self.layout.file_of(access.node).diagnostics, run).unwrap_or_default()
    }

    fn run_diagnostic(&self, name: &str, steps: &Steps, access: &NodeAccess) -> Diagnostic {
        match self.last_reply(steps, access) {
            Ok(reply) => Diagnostic::new(access.node, name, &reply.text, reply.problem()),
            Err(error) => {
                // The error of a command that hangs quotes its last lines.
                let message = format!("{error:#}");
                let (reason, lines) = split_quote(&message);
                Diagnostic::new(access.node, name, &Foreign::new(lines.join("\n")), Some(&reason))
            }
        }
    }

    /// Returns the reply to the first step that fails, or else to the last.
    fn last_reply(&self, steps: &Steps, access: &NodeAccess) -> anyhow::Result<Reply> {
        let inside = |command| self.inside_node(command, access);
        let mut scope = self.variables.scope_at(access.node, self.attachment.hosts()?);
        let (last, earlier) = steps.0.split_last().expect("the file has no entry without steps");
        for step in earlier {
            let reply = self.prober.run_probe_through(&inside, step, access.node, &scope, STEP_TIMEOUT)?;
            if reply.problem().is_some() {
                return Ok(reply);
            }
            scope = reply.bind(scope);
        }
        self.prober.run_probe_through(&inside, last, access.node, &scope, STEP_TIMEOUT)
    }

    /// Moves a command of the host into a node. A container lacks the host's programs, so it only lends its network.
    fn inside_node(&self, command: Command, access: &NodeAccess) -> anyhow::Result<Command> {
        let namespace = access.namespace.as_deref();
        if self.layout.file_of(access.node).image.is_some() {
            return Ok(Launch { namespace, ..Launch::default() }.wrap(&command));
        }
        let process = self.programs.beside_main(&self.programs.place_of(access.node)?, command)?;
        Ok(Launch { namespace, ..process.launch() }.wrap(&process.command))
    }
}
