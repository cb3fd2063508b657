//! Runs the `[diagnostics]` table of a system file: requests whose answers show a node's state to a person.
//!
//! Each entry is a list of steps, like an action. It differs in two ways. A `command` runs inside the node, as `exec`
//! does. And a failure is a result, which keeps whatever the step has printed.

use ordeal_base::text::split_quote;
use ordeal_base::threads::concurrently;
use ordeal_client::wire::NodeId;
use ordeal_output::secrets::Foreign;

use super::admin::STEP_TIMEOUT;
use super::attachment::Attachment;
use super::probe::{Prober, Reply};
use super::probe_spec::Steps;
use super::roles::Layout;
use super::variables::Variables;
use crate::Diagnostic;

/// The entries of one table. They all run at once, so that a node that hangs costs only one time limit.
pub(super) const ENTRIES_MAX: usize = 16;

/// Runs the diagnostics of the nodes.
#[derive(Clone, Copy)]
pub(super) struct Diagnostics<'a> {
    pub(super) layout: &'a Layout,
    pub(super) attachment: &'a Attachment,
    pub(super) variables: Variables<'a>,
    pub(super) prober: Prober<'a>,
}

impl Diagnostics<'_> {
    pub(super) fn run_diagnostics(&self, node: NodeId) -> Vec<Diagnostic> {
        let run = |(name, steps): (&String, &Steps)| anyhow::Ok(self.run_diagnostic(name, steps, node));
        concurrently(&self.layout.file_of(node).diagnostics, run).unwrap_or_default()
    }

    fn run_diagnostic(&self, name: &str, steps: &Steps, node: NodeId) -> Diagnostic {
        match self.last_reply(steps, node) {
            Ok(reply) => Diagnostic::new(node, name, &reply.text, reply.problem()),
            Err(error) => {
                // The error of a command that hangs quotes its last lines.
                let message = format!("{error:#}");
                let (reason, lines) = split_quote(&message);
                Diagnostic::new(node, name, &Foreign::new(lines.join("\n")), Some(&reason))
            }
        }
    }

    /// Returns the reply to the first step that fails, or else to the last.
    fn last_reply(&self, steps: &Steps, node: NodeId) -> anyhow::Result<Reply> {
        let mut scope = self.variables.scope_at(node, self.attachment.hosts()?);
        let (last, earlier) = steps.0.split_last().expect("the file has no entry without steps");
        for step in earlier {
            let reply = self.prober.run_probe(step, node, &scope, STEP_TIMEOUT)?;
            if reply.problem().is_some() {
                return Ok(reply);
            }
            scope = reply.bind(scope);
        }
        self.prober.run_probe(last, node, &scope, STEP_TIMEOUT)
    }
}
