//! Creates the clients of a system file, and reports a client process that cannot start.
//!
//! An exit of a client is no error in itself: its operation is unknown, and it is started again. Only if none has ever
//! replied does an exit lead to the [trial](ordeal_lab::sandbox::offline), which needs no cluster. It finds, for example,
//! a client that imports a library which is not installed.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_history::{Call, Outcome};
use ordeal_lab::sandbox::command::Launch;
use ordeal_lab::sandbox::offline::CANNOT_START;
use serde_json::Value as Json;

use super::attachment::Attachment;
use super::definition::Definition;
use super::dry_run::sample_place;
use super::roles::Layout;
use super::schema::SystemFile;
use super::template::{Hosts, Scope};
use super::variables::Variables;
use super::{PROBE_TIMEOUT, child, commands, hosts_of, parse_hosts};
use crate::clients::process::{ProcessClient, START_GRACE, Shared};
use crate::clients::{Adapter, Calls, NodeClient, SharedSession};
use crate::op::probe::{PROBE_KEY, probe_write};
use crate::op::{Client, Op};
use crate::{ClientSetup, RoundRobin, Routing, SystemClient};

/// A client of one of these workloads has a `write` of a key.
const KEY_VALUE_WORKLOADS: [&str; 5] = ["mixed", "register", "cas", "append", "list-append"];

type ProbeKey = (Option<PathBuf>, NodeId, String);
type SharedClient = Arc<Mutex<Box<dyn NodeClient>>>;

/// The client processes that answer probes, by network namespace, node and name of the request. They are started on
/// first use and then kept, so that a slow runtime starts only once.
#[derive(Default)]
pub(super) struct ProbeClients(Mutex<BTreeMap<ProbeKey, SharedClient>>);

/// Creates the clients of the nodes, whether built in or processes.
#[derive(Clone, Copy)]
pub struct Clients<'a> {
    pub(super) file: &'a SystemFile,
    pub(super) layout: &'a Layout,
    pub(super) attachment: &'a Attachment,
    pub(super) shared: &'a Arc<Shared>,
    pub(super) probe_clients: &'a ProbeClients,
    pub(super) runs_commands: bool,
    pub(super) definition: Definition<'a>,
    pub(super) variables: Variables<'a>,
}

impl<'a> Clients<'a> {
    /// Checks that the client process, if there is one, gets as far as its first request or its first connection.
    pub fn try_client(&self) -> anyhow::Result<()> {
        let sample = hosts_of(&sample_place(NodeId(1)))?;
        let hosts = self.attachment.hosts.get().unwrap_or(&sample);
        // The nodes that serve clients come first.
        let Some(command) = self.client_command(NodeId(1), hosts, PROBE_TIMEOUT)? else { return Ok(()) };
        let trial = Launch { is_offline_trial: true, ..Launch::default() }.wrap(&command);
        // A trial that hangs or cannot be made proves nothing about the client.
        if let Ok((status, output)) = child::output(trial, START_GRACE)
            && status.code() == Some(CANNOT_START.into())
        {
            bail!(
                "the client exits before it reads a request{}\n\
                 hint: correct the `command` of [client], or install what it lacks",
                output.quoted_tail()
            );
        }
        Ok(())
    }

    /// Returns whether the client may need something that only a started cluster has: a file or a host name.
    pub fn client_may_need_cluster(&self) -> bool {
        let has_init = self.layout.tables.iter().any(|table| !table.file.init.is_empty());
        has_init || self.definition.has_setup() || self.definition.has_machines()
    }

    /// Tries a write at each node in turn, and succeeds as soon as one is acknowledged.
    pub(super) fn check_serves(&self) -> anyhow::Result<()> {
        if !self.takes_probe_writes() {
            return Ok(());
        }
        let mut hosts = self.attachment.hosts()?.clone();
        hosts.retain(|node, _| self.layout.table(*node).serves());
        let mut client = self.round_robin(&hosts, NodeId(1), PROBE_TIMEOUT)?;
        let mut reasons = Vec::new();
        for _ in hosts {
            match client.call(&self.probe_key(), &probe_write()).0 {
                Outcome::Ok(..) => return Ok(()),
                Outcome::Failed(reason) | Outcome::Unknown(reason) => reasons.push(reason),
            }
        }
        bail!("{}{}", reasons.join("; "), self.shared.log_tail())
    }

    /// Returns whether a node answers a read in time, or `None` if that cannot be asked quickly.
    pub(super) fn answers_read(&self, node: NodeId, timeout: Duration) -> Option<bool> {
        if self.file.client.builtin.is_none()
            || !self.takes_probe_reads()
            || !self.layout.table(node).serves()
        {
            return None;
        }
        let mut client =
            self.node_client(node, self.attachment.hosts.get()?, timeout, &SharedSession::default()).ok()?;
        Some(client.call(&self.probe_key(), &Call::Read, Instant::now() + timeout).is_ok())
    }

    /// Returns whether its client has a `write` of a key.
    pub(super) fn takes_probe_writes(&self) -> bool {
        !self.runs_commands
            && (self.file.client.builtin.is_some()
                || !self.definition.emulated_workloads().is_empty()
                || self.file.workloads.iter().any(|name| KEY_VALUE_WORKLOADS.contains(&name.as_str())))
    }

    pub(super) fn takes_probe_reads(&self) -> bool {
        let has_read = |name: &String| KEY_VALUE_WORKLOADS.contains(&name.as_str()) && name != "list-append";
        self.definition.native_workloads().is_some_and(|all| all.contains(&"register"))
            || !self.definition.emulated_workloads().is_empty()
            || self.file.workloads.iter().any(has_read)
    }

    pub(super) fn client_for(&self, setup: &ClientSetup, routing: Routing) -> anyhow::Result<Calls> {
        let mut client = self.round_robin(&parse_hosts(&setup.members)?, setup.prefer, setup.deadline)?;
        // A final read does not need a warm client, and a probe of a node that is down would delay it.
        let warms_up = routing != Routing::Replica && self.file.client.command.is_some();
        if warms_up && self.takes_probe_writes() {
            // Starts the process now. Otherwise a slow runtime would miss the first faults.
            client.call(&self.probe_key(), &probe_write());
        }
        Ok(client)
    }

    pub(super) fn node_client(
        &self,
        node: NodeId,
        hosts: &Hosts,
        timeout: Duration,
        session: &SharedSession,
    ) -> anyhow::Result<Box<dyn NodeClient>> {
        let ip = *hosts.get(&node).context("the node is not in this cluster")?;
        let Some(command) = self.client_command(node, hosts, timeout)? else {
            let builtin = self.file.client.builtin.context("the system file has no [client]")?;
            return builtin.client(
                &self.client_scope(node, hosts, timeout),
                ip,
                session,
                self.attachment.key_prefix(),
            );
        };
        let emulated = self.definition.emulated_workloads().to_vec();
        Ok(Box::new(ProcessClient::new(command, Arc::clone(self.shared), emulated)))
    }

    /// Makes the trial, once, if client processes have only ever exited.
    pub(super) fn check_client_starts(&self) {
        let clients = self.shared;
        if clients.has_exited.load(Ordering::Relaxed) && !clients.has_replied.load(Ordering::Relaxed) {
            clients.trial.get_or_init(|| {
                if let Err(error) = self.try_client() {
                    clients.error.get_or_init(|| format!("{error:#}"));
                }
            });
        }
    }

    /// Sends `{"f": function, "value": body}` to a client process of `node`, and returns the value of its reply.
    pub(super) fn query_client(
        &self,
        node: NodeId,
        function: &str,
        body: Option<String>,
        timeout: Duration,
    ) -> anyhow::Result<Json> {
        let client = {
            let mut clients = self.probe_clients.0.locked();
            // The workers of a crash test have the same addresses in separate networks.
            let key = (std::fs::read_link("/proc/thread-self/ns/net").ok(), node, function.to_owned());
            if !clients.contains_key(&key) {
                let client =
                    self.node_client(node, self.attachment.hosts()?, timeout, &SharedSession::default())?;
                clients.insert(key.clone(), Arc::new(Mutex::new(client)));
            }
            Arc::clone(&clients[&key])
        };
        let mut op = Op::new(function, body);
        op.origin = Some(("probe".into(), None));
        let mut client = client.locked();
        client
            .invoke(&op, Instant::now() + timeout)
            .with_context(|| format!("ask the client for `{function}`"))
    }

    fn probe_key(&self) -> String {
        format!("{}{PROBE_KEY}", self.attachment.key_prefix())
    }

    fn round_robin(&self, targets: &Hosts, first: NodeId, timeout: Duration) -> anyhow::Result<Calls> {
        ensure!(!self.runs_commands, commands::NO_CLIENT);
        ensure!(!targets.is_empty(), "a client needs at least one node");
        let hosts = self.attachment.hosts.get().unwrap_or(targets);
        let mut clients: Vec<(NodeId, Box<dyn Client>)> = Vec::new();
        let session = SharedSession::default();
        for &node in targets.keys() {
            let client = self.node_client(node, hosts, timeout, &session)?;
            clients.push((node, Box::new(Adapter { client, hosts: hosts.clone() })));
        }
        Ok(Calls { client: RoundRobin::new(clients, first), timeout })
    }

    fn client_scope(&self, node: NodeId, hosts: &Hosts, timeout: Duration) -> Scope<'a> {
        // The client measures it on its own clock, which runs at the speed of the nodes.
        let timeout_ms = self.shared.speed().to_node(timeout).as_millis();
        self.variables.scope_at(node, hosts).with("timeout_ms", timeout_ms.to_string())
    }

    /// Returns the command of a node's client, unless the client is built in.
    fn client_command(
        &self,
        node: NodeId,
        hosts: &Hosts,
        timeout: Duration,
    ) -> anyhow::Result<Option<Command>> {
        let spec = &self.file.client;
        let Some(argv) = &spec.command else { return Ok(None) };
        self.client_scope(node, hosts, timeout).command(argv, &spec.env).map(Some)
    }
}

impl std::fmt::Debug for ProbeClients {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ProbeClients")
    }
}
