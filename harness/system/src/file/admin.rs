//! Runs the `[admin]` and `[actions]` tables of a system file: membership changes, leadership transfers and
//! named actions.
//!
//! Each is a list of steps in the form of a probe. The named groups of a step's `expect` become variables of the
//! steps after it. A change is retried until a probe shows it, because a request that timed out may have worked.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use ordeal_client::wire::NodeId;
use ordeal_output::secrets::Foreign;

use super::ExternalSystem;
use super::attachment::Attachment;
use super::probe::Prober;
use super::probe_spec::{AdminSpec, Probe, Steps};
use super::roles::Layout;
use super::schema::SystemFile;
use super::status::Status;
use super::template::Scope;
use super::variables::Variables;
use crate::{ClusterAdmin, Contact};

/// The default time limit of a step.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// The default time limit of the probes that show its effect.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the effect of a request may take to show before the request is repeated.
const EFFECT_TIME_MAX: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl AdminSpec {
    /// Renders the templates without contacting a node.
    pub(super) fn dry_run(&self, scope: &Scope<'_>) -> anyhow::Result<()> {
        let with_member = dry_run(self.member.as_slice(), scope.clone())?;
        self.changes()
            .try_for_each(|(name, steps)| steps.dry_run(if name == "add" { scope } else { &with_member }))
    }
}

impl Steps {
    pub(super) fn dry_run(&self, scope: &Scope<'_>) -> anyhow::Result<()> {
        dry_run(&self.0, scope.clone()).map(drop)
    }
}

/// Runs the requests that change a cluster.
#[derive(Clone, Copy)]
pub(super) struct Admin<'a> {
    pub(super) file: &'a SystemFile,
    pub(super) layout: &'a Layout,
    pub(super) attachment: &'a Attachment,
    pub(super) variables: Variables<'a>,
    pub(super) prober: Prober<'a>,
    pub(super) status: Status<'a>,
}

impl Admin<'_> {
    /// Runs a named action on `node`, and returns the start of the last reply.
    pub(super) fn run_action(&self, name: &str, node: NodeId) -> anyhow::Result<String> {
        let steps = self.file.actions.get(name).context("the system file has no such action")?;
        self.run_requests(steps, node, self.variables.scope_at(node, self.attachment.hosts()?), STEP_TIMEOUT)
    }

    /// Sends the requests of a change until `is_done`. Without that evidence, their success counts.
    pub(super) fn change(
        &self,
        steps: Option<&Steps>,
        target: NodeId,
        limit: Duration,
        is_done: Option<&dyn Fn() -> bool>,
    ) -> anyhow::Result<()> {
        let (steps, hosts) =
            (steps.context("the system file lacks this command in [admin]")?, self.attachment.hosts()?);
        let peers = self.layout.peers(NodeId(1), hosts);
        ensure!(peers.contains_key(&target), "{target} is not in this cluster");
        let (deadline, mut last) = (Instant::now() + limit, anyhow!("no time was left"));
        let is_visible = || is_done.is_some_and(|is_done| is_done());
        for (attempt, other) in peers.keys().copied().filter(|&node| node != target).cycle().enumerate() {
            if is_visible() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                break;
            }
            let leader = peers.keys().copied().find(|&node| self.leads(node));
            // A leader may refuse a change that concerns itself, which another node then accepts.
            let node = match leader {
                Some(leader) if leader != target || attempt.is_multiple_of(2) => leader,
                _ => other,
            };
            let mut scope = self.variables.scope_about(target, hosts, node);
            if let Some(Ok(reply)) = self
                .file
                .admin
                .member
                .as_ref()
                .map(|it| self.prober.run_probe(it, node, &scope, PROBE_TIMEOUT))
            {
                scope = reply.bind(scope);
            }
            let timeout =
                deadline.saturating_duration_since(Instant::now()).clamp(PROBE_TIMEOUT, STEP_TIMEOUT);
            let wait = match self.run_requests(steps, node, scope, timeout) {
                Ok(_) if is_done.is_none() => return Ok(()),
                Ok(reply) => {
                    last = anyhow!("{node} answered {reply}, but the change did not show");
                    EFFECT_TIME_MAX
                }
                Err(error) => {
                    last = error;
                    5 * POLL_INTERVAL
                }
            };
            let until = deadline.min(Instant::now() + wait);
            while Instant::now() < until && !is_visible() {
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        bail!(last)
    }

    pub(super) fn change_members(
        &self,
        target: NodeId,
        belongs: bool,
        limit: Duration,
    ) -> Result<(), String> {
        let admin = &self.file.admin;
        let is_done = || self.is_member(target) == Some(belongs);
        let steps = if belongs { &admin.add } else { &admin.remove };
        self.change(steps.as_ref(), target, limit, admin.member.as_ref().map(|_| &is_done as _))
            .map_err(|error| format!("{error:#}"))
    }

    pub(super) fn disputed_member(&self, nodes: &[NodeId]) -> Option<NodeId> {
        let peers = self.layout.peers(NodeId(1), self.attachment.hosts.get()?);
        let nodes = Vec::from_iter(nodes.iter().copied().filter(|node| peers.contains_key(node)));
        nodes.iter().copied().find(|&target| self.opinions(target, &nodes).len() > 1)
    }

    pub(super) fn leads(&self, node: NodeId) -> bool {
        self.status.role(node, PROBE_TIMEOUT).is_some_and(|view| view.groups[0].leads)
    }

    fn run_requests(
        &self,
        steps: &Steps,
        node: NodeId,
        mut scope: Scope<'_>,
        timeout: Duration,
    ) -> anyhow::Result<String> {
        let mut last = Foreign::default();
        for (number, step) in (1..).zip(&steps.0) {
            let reply =
                self.prober.run_probe(step, node, &scope, timeout).and_then(|it| it.check().map(|()| it));
            let reply = reply.with_context(|| format!("step {number} on {node}"))?;
            (scope, last) = (reply.bind(scope), reply.text);
        }
        Ok(last.excerpt())
    }

    /// Returns whether `target` is a member, if all other nodes that answer agree.
    fn is_member(&self, target: NodeId) -> Option<bool> {
        let peers = Vec::from_iter(self.layout.peers(target, self.attachment.hosts.get()?).into_keys());
        let opinions = self.opinions(target, &peers);
        if opinions.len() == 1 { opinions.first().copied() } else { None }
    }

    /// Returns the distinct answers of the other `nodes` to the question whether `target` is a member.
    fn opinions(&self, target: NodeId, nodes: &[NodeId]) -> BTreeSet<bool> {
        let mut opinions = BTreeSet::new();
        let (Some(probe), Some(hosts)) = (&self.file.admin.member, self.attachment.hosts.get()) else {
            return opinions;
        };
        for &node in nodes.iter().filter(|&&node| node != target) {
            let scope = self.variables.scope_about(target, hosts, node);
            if let Ok(reply) = self.prober.run_probe(probe, node, &scope, PROBE_TIMEOUT)
                && reply.check_answered().is_ok()
            {
                opinions.insert(reply.check().is_ok());
            }
        }
        opinions
    }
}

impl ClusterAdmin for ExternalSystem {
    fn changes_members(&self) -> bool {
        self.file.admin.remove.is_some()
    }

    fn add(&self, contact: &Contact, _group: u32, node: NodeId, _address: &str) -> Result<(), String> {
        // Without such a request, the node asks by itself once it has started.
        if self.file.admin.add.is_none() {
            return Ok(());
        }
        self.administration().change_members(node, true, contact.deadline)
    }

    fn await_member(&self, contact: &Contact, node: NodeId) -> Result<(), String> {
        let deadline = Instant::now() + contact.deadline;
        while self.file.admin.add.is_none() && self.administration().is_member(node) != Some(true) {
            if Instant::now() >= deadline {
                return Err("it has started, but the others do not count it as a member".to_owned());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    fn remove(&self, contact: &Contact, _group: u32, node: NodeId) -> Result<(), String> {
        self.administration().change_members(node, false, contact.deadline)
    }

    fn transfer(&self, contact: &Contact, _group: u32, to: NodeId) -> Result<(), String> {
        self.administration()
            .change(
                self.file.admin.transfer.as_ref(),
                to,
                contact.deadline,
                Some(&|| self.administration().leads(to)),
            )
            .map_err(|error| format!("{error:#}"))
    }
}

/// Renders steps in order, and returns the scope with a sample of every variable that they capture.
pub(super) fn dry_run<'a>(steps: &[Probe], mut scope: Scope<'a>) -> anyhow::Result<Scope<'a>> {
    for step in steps {
        scope = step.dry_run(&scope)?.iter().fold(scope, |scope, name| scope.with(name, "1"));
    }
    Ok(scope)
}
