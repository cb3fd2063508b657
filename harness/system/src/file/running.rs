//! Binds a system file to nodes that are already running: those that it lists, or those of a local cluster.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use ordeal_client::wire::NodeId;

use super::running_spec::{HostsSpec, STORE_PRESET};
use super::schema::Argv;
use super::template::Hosts;
use super::{ExternalSystem, PROBE_TIMEOUT};
use crate::ClientSetup;
use crate::clients::SharedSession;
use crate::running::hosts::{Commands, HostSpec, LogSource, RemoteHosts, quote};
use crate::running::{Attachable, Deployment};

/// The variable with which a user's own programs keep their keys apart.
pub(super) const KEY_PREFIX: &str = "key_prefix";

impl ExternalSystem {
    /// Returns whether the file lists running nodes.
    pub fn lists_nodes(&self) -> bool {
        self.file.lists_nodes()
    }

    /// Returns whether those are nodes of the built-in store.
    pub fn is_store(&self) -> bool {
        self.file.preset.as_deref() == Some(STORE_PRESET)
    }

    /// Returns whether the programs of a workload get the variable `key_prefix`.
    pub fn passes_key_prefix(&self) -> bool {
        let Ok(table) = self.file.stored.parse::<toml::Table>() else { return false };
        let mut programs = ["client", "commands"].into_iter().filter_map(|key| table.get(key));
        programs.any(|program| program.to_string().contains(KEY_PREFIX))
    }

    /// Looks up the addresses of the listed nodes, and renders their commands. It contacts none of them.
    pub fn remote_hosts(&self) -> anyhow::Result<RemoteHosts> {
        let listed = |node: NodeId| &self.layout.file_of(node).nodes[0];
        let mut hosts = Hosts::new();
        for &node in self.layout.nodes.keys() {
            hosts.insert(node, look_up(&listed(node).address)?);
        }
        let mut specs = BTreeMap::new();
        for &node in hosts.keys() {
            let id = listed(node).id.map_or(node, NodeId);
            let spec = self.host_spec(node, &hosts, look_up(&listed(node).peer)?)?;
            let is_new = specs.values().all(|other: &HostSpec| other.address != spec.address);
            ensure!(is_new, "two nodes have the address {}", spec.address);
            ensure!(specs.insert(id, spec).is_none(), "two nodes have the id {id}");
        }
        Ok(RemoteHosts::new(specs))
    }

    fn host_spec(&self, node: NodeId, hosts: &Hosts, peer: IpAddr) -> anyhow::Result<HostSpec> {
        let file = self.layout.file_of(node);
        let scope = self.variables().scope_at(node, hosts);
        let default = HostsSpec::default();
        let spec = file.hosts.as_ref().unwrap_or(&default);
        let quoted = |argv: &Option<Argv>| argv.as_ref().map(|argv| quote(&scope.words(argv)?)).transpose();
        let on_node = quoted(&spec.log)?.map(LogSource::OnNode);
        let mut local = None;
        if let Some(argv) = &spec.local_log {
            let program = scope.command(argv, &BTreeMap::new())?.get_program().to_string_lossy().into_owned();
            local = Some(LogSource::Local(quote(&[&[program], &scope.words(argv)?[1..]].concat())?));
        }
        let port = file.ports.get("client").or(file.ports.values().next());
        Ok(HostSpec {
            address: SocketAddr::new(hosts[&node], port.map_or(0, |port| port.get())),
            peer,
            ports: file.ports.values().chain(self.file.ports.values()).map(|port| port.get()).collect(),
            exec: spec.exec.as_ref().map(|argv| scope.command(argv, &BTreeMap::new())).transpose()?,
            commands: Commands {
                kill: quoted(&spec.kill)?,
                start: quoted(&spec.start)?,
                pause: quoted(&spec.pause)?,
                resume: quoted(&spec.resume)?,
            },
            log: on_node.or(local),
            time_limit: spec.time_limit(),
            start_timeout: self.definition().start_timeout(),
            takes_faults: !file.faults().names().is_empty(),
        })
    }
}

impl Attachable for ExternalSystem {
    fn bind(&self, deployment: &Arc<dyn Deployment>, key_prefix: &str, dir: &Path) -> anyhow::Result<()> {
        self.attachment.deployment.get_or_init(|| Arc::clone(deployment));
        self.attachment.key_prefix.get_or_init(|| key_prefix.to_owned());
        let hosts = deployment.addresses().iter().map(|(node, address)| (*node, address.ip())).collect();
        self.bind_to_hosts(hosts, dir, deployment.captured_dir().unwrap_or(dir))
    }

    fn answers(&self, node: NodeId, _address: SocketAddr, timeout: Duration) -> Option<bool> {
        self.status().answers(node, timeout)
    }

    fn remove_keys(&self, setup: ClientSetup, key_prefix: &str) -> anyhow::Result<bool> {
        let hosts = self.attachment.hosts()?;
        let mut client =
            self.clients().node_client(setup.prefer, hosts, PROBE_TIMEOUT, &SharedSession::default())?;
        client.remove_keys(key_prefix, Instant::now() + setup.deadline)
    }
}

/// Prefers IPv4, on which most servers listen.
fn look_up(name: &str) -> anyhow::Result<IpAddr> {
    let found = (name, 0).to_socket_addrs().with_context(|| format!("look up {name}"))?;
    found.map(|address| address.ip()).min().with_context(|| format!("{name} has no address"))
}
