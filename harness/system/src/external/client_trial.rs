//! Reports a client process that cannot start, such as one that imports a library which is not installed.
//!
//! An exit of a client is no error in itself: its operation is unknown, and it is started again. Only if none has ever
//! replied does an exit lead to the [trial](ordeal_lab::sandbox::offline), which needs no cluster.

use std::process::Command;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::bail;
use ordeal_base::node_id::NodeId;
use ordeal_lab::sandbox::command::Launch;
use ordeal_lab::sandbox::offline::CANNOT_START;

use super::client::process::START_GRACE;
use super::dry_run::sample_place;
use super::template::Hosts;
use super::{ExternalSystem, PROBE_TIMEOUT, child, hosts_of};

impl ExternalSystem {
    /// Checks that the client process, if there is one, gets as far as its first request or its first connection.
    pub fn try_client(&self) -> anyhow::Result<()> {
        let sample = hosts_of(&sample_place(NodeId(1)))?;
        let hosts = self.hosts.get().unwrap_or(&sample);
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
        has_init || self.has_setup() || self.has_machines()
    }

    /// Makes the trial, once, if client processes have only ever exited.
    pub(super) fn check_client_starts(&self) {
        let clients = &self.clients;
        if clients.has_exited.load(Ordering::Relaxed) && !clients.has_replied.load(Ordering::Relaxed) {
            clients.trial.get_or_init(|| {
                if let Err(error) = self.try_client() {
                    clients.error.get_or_init(|| format!("{error:#}"));
                }
            });
        }
    }

    /// Returns the command of a node's client, unless the client is built in.
    pub(super) fn client_command(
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
