//! The keys of a system file that lists running nodes: `nodes`, `[hosts]` and `preset`. `docs/running-clusters.md` is their
//! reference.

use std::net::IpAddr;
use std::num::NonZeroU16;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use serde::Deserialize;
use toml::{Table, Value};

use super::PRESETS;
use super::names::is_alias;
use super::schema::{Argv, SystemFile, Timeout};

/// The `preset` of the built-in store, which has an adapter and no file.
pub(super) const STORE_PRESET: &str = "ordeal";
const TIME_LIMIT: Duration = Duration::from_secs(30);
/// The guard counts in whole seconds, and needs a few renewals.
const TIME_LIMIT_MIN: Duration = Duration::from_secs(4);

/// The keys of a preset that describe its clients, probes and promises. All others are about nodes that Ordeal starts.
const INHERITED: [&str; 16] = [
    "name",
    "description",
    "workloads",
    "features",
    "fails_over",
    "one_leader_per_term",
    "crash_patterns",
    "start_timeout",
    "recovery_timeout",
    "defaults",
    "ports",
    "ready",
    "leader",
    "applied",
    "actions",
    "client",
];
/// The tables to which a file adds. It replaces any other.
const MERGED: [&str; 5] = ["parameters", "defaults", "ports", "actions", "options"];
/// The keys that only a node which Ordeal starts can have.
const OF_PROCESSES: [&str; 15] = [
    "process",
    "image",
    "init",
    "setup",
    "after_start",
    "files",
    "lock_files",
    "log_files",
    "admin",
    "durable_copies",
    "vary",
    "vary_fast",
    "count",
    "once",
    "after",
];

/// An entry of `nodes`: an address, or a table.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "Value")]
pub(crate) struct NodeSpec {
    /// The host name or IP address that clients connect to, and the port if it is not the one named `client`.
    pub(super) address: String,
    pub(super) port: Option<NonZeroU16>,
    /// The variable `host`.
    pub(super) host: String,
    /// The host name or IP address at which the other nodes know it.
    pub(super) peer: String,
    /// Its number in the built-in store, if that is not its position.
    pub(super) id: Option<u32>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeTable {
    address: String,
    host: Option<String>,
    peer: Option<String>,
    id: Option<u32>,
}

/// The `[hosts]` table.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HostsSpec {
    pub(super) exec: Option<Argv>,
    pub(super) kill: Option<Argv>,
    pub(super) start: Option<Argv>,
    pub(super) pause: Option<Argv>,
    pub(super) resume: Option<Argv>,
    pub(super) log: Option<Argv>,
    pub(super) local_log: Option<Argv>,
    time_limit: Option<Timeout>,
}

impl HostsSpec {
    pub(super) fn time_limit(&self) -> Duration {
        self.time_limit.map_or(TIME_LIMIT, |limit| limit.0)
    }

    pub(super) fn commands(&self) -> impl Iterator<Item = &Argv> {
        [&self.exec, &self.kill, &self.start, &self.pause, &self.resume, &self.log, &self.local_log]
            .into_iter()
            .flatten()
    }

    fn validate(&self) -> anyhow::Result<()> {
        ensure!(self.kill.is_some() == self.start.is_some(), "`kill` and `start` belong together");
        ensure!(self.pause.is_some() == self.resume.is_some(), "`pause` and `resume` belong together");
        ensure!(self.log.is_none() || self.local_log.is_none(), "give either `log` or `local_log`");
        let needs_exec = self.kill.is_some() || self.pause.is_some() || self.log.is_some();
        ensure!(self.exec.is_some() || !needs_exec, "its commands run on the nodes, which needs `exec`");
        ensure!(self.time_limit() >= TIME_LIMIT_MIN, "`time_limit` must be at least {TIME_LIMIT_MIN:?}");
        Ok(())
    }
}

impl SystemFile {
    /// Returns whether its nodes are already running.
    pub(crate) fn lists_nodes(&self) -> bool {
        !self.nodes.is_empty() || self.roles.iter().any(super::roles::RoleTable::lists_nodes)
    }

    /// Checks the keys of the top level or of a role, if it lists nodes.
    pub(super) fn validate_listed_nodes(&self) -> anyhow::Result<()> {
        if self.nodes.is_empty() {
            ensure!(self.hosts.is_none(), "[hosts] needs `nodes`, the addresses of nodes that are running");
            return Ok(());
        }
        let is_store = self.preset.as_deref() == Some(STORE_PRESET);
        for (position, node) in self.nodes.iter().enumerate() {
            let NodeSpec { address, port, id, .. } = node;
            let is_repeated =
                self.nodes[..position].iter().any(|it| (&it.address, it.port) == (address, *port));
            ensure!(!is_repeated, "`nodes` has {address} twice");
            ensure!(id.is_none() || is_store, "`nodes`: only a node of the built-in store has an `id`");
            let has_port = port.is_some() || self.ports.contains_key("client");
            ensure!(has_port || !is_store, "`nodes`: {address} needs a port, as in \"{address}:7101\"");
        }
        self.hosts.iter().try_for_each(HostsSpec::validate).context("[hosts]")
    }
}

/// Refuses the keys that would start or change a node, in a file that lists running ones. `own` is the file as written.
pub(super) fn check_keys(own: &Table) -> anyhow::Result<()> {
    let roles = own.get("role").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_table);
    for table in roles.clone().chain([own]) {
        if let Some(key) = OF_PROCESSES.iter().find(|key| table.contains_key(**key)) {
            bail!(
                "`{key}` is for nodes that Ordeal starts, but the file lists running `nodes`\nhint: leave it out"
            );
        }
    }
    let has_roles = own.contains_key("role");
    ensure!(
        roles.clone().all(|role| role.contains_key("nodes")) && own.contains_key("nodes") != has_roles,
        "with roles, each [[role]] lists its own `nodes`, and the top level has none"
    );
    Ok(())
}

/// Lays a file over the clients, probes and promises of its preset.
pub(super) fn inherit(preset: &str, own: Table) -> anyhow::Result<Table> {
    let mut base = Table::from_iter([("name".to_owned(), Value::from(preset))]);
    if preset != STORE_PRESET {
        let (_, text) = PRESETS.iter().find(|(name, _)| *name == preset).with_context(|| {
            let names = PRESETS.map(|(name, _)| name).join(", ");
            format!("unknown preset {preset:?}\nhint: the presets are {names}, and {STORE_PRESET} for the built-in store")
        })?;
        let mut all: Table = text.parse()?;
        base.extend(INHERITED.iter().filter_map(|key| all.remove_entry(*key)));
        // The other parameters are settings of the server, which `--set` could not change.
        let (uses, mut parameters) = (base.to_string(), all.remove("parameters"));
        if let Some(Value::Table(parameters)) = &mut parameters {
            parameters.retain(|name, _| {
                uses.contains(&format!("{{{{ {name} ")) || uses.contains(&format!("if {name} "))
            });
        }
        base.extend(parameters.map(|parameters| ("parameters".to_owned(), parameters)));
    }
    Ok(merge(base, own))
}

fn merge(mut base: Table, own: Table) -> Table {
    for (key, value) in own {
        let merged = match (base.remove(&key), value) {
            // A client of the file's own takes no options of the preset's.
            (Some(Value::Table(below)), Value::Table(above))
                if MERGED.contains(&key.as_str()) || (key == "client" && !above.contains_key("command")) =>
            {
                Value::Table(merge(below, above))
            }
            (_, value) => value,
        };
        base.insert(key, merged);
    }
    base
}

impl TryFrom<Value> for NodeSpec {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        let NodeTable { address, host, peer, id } = match value {
            Value::String(address) => NodeTable { address, ..NodeTable::default() },
            Value::Table(table) => table.try_into().map_err(|error| error.message().to_owned())?,
            _ => {
                return Err(
                    r#"a node is an address, or a table such as { address = "10.0.0.1", host = "db1" }"#
                        .to_owned(),
                );
            }
        };
        let (address, port) = split_port(&address)?;
        let peer = peer.unwrap_or_else(|| address.clone());
        if let Some(name) = [&address, &peer].into_iter().find(|name| !is_address(name)) {
            return Err(format!("{name:?} is no host name or IP address"));
        }
        let host = host.unwrap_or_else(|| address.clone());
        // `ssh` would take it for an option.
        if host.is_empty() || host.starts_with('-') || host.contains(char::is_control) {
            return Err(format!("{host:?} cannot be the name of a host"));
        }
        Ok(NodeSpec { address, port, host, peer, id })
    }
}

fn split_port(text: &str) -> Result<(String, Option<NonZeroU16>), String> {
    let without_brackets = |name: &str| name.trim_prefix('[').trim_suffix(']').to_owned();
    if text.contains("://") {
        return Err(format!("{text:?} is a URL; write only its host and port"));
    }
    match text.rsplit_once(':') {
        Some((name, port)) if without_brackets(text).parse::<IpAddr>().is_err() => {
            let port = port.parse().map_err(|_| format!("{text:?} has no valid port"))?;
            Ok((without_brackets(name), Some(port)))
        }
        _ => Ok((without_brackets(text), None)),
    }
}

fn is_address(name: &str) -> bool {
    name.parse::<IpAddr>().is_ok() || (is_alias(name) && !name.starts_with('-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> anyhow::Result<SystemFile> {
        SystemFile::parse(text, text)
    }

    #[test]
    fn an_address_may_have_a_port_in_either_version_of_ip() {
        for (text, address, port) in [
            ("db1.example.com", "db1.example.com", None),
            ("10.0.0.1:2379", "10.0.0.1", Some(2379)),
            ("fd00::1", "fd00::1", None),
            ("[fd00::1]:2379", "fd00::1", Some(2379)),
        ] {
            let node = NodeSpec::try_from(Value::from(text)).unwrap();
            assert_eq!(
                (&*node.address, node.port.map(NonZeroU16::get), &*node.host),
                (address, port, address)
            );
        }
    }

    #[test]
    fn each_preset_gives_its_client_and_nothing_that_starts_or_changes_a_node() {
        for (name, _) in PRESETS {
            let file = parse(&format!("preset = '{name}'\nnodes = ['db1']")).unwrap();
            assert!(file.has_client() && file.ports.contains_key("client") && file.name == name);
            assert!(file.process.is_empty() && file.setup.is_empty() && file.vary.is_empty());
            assert!(file.admin.faults().next().is_none() && !file.parameters.contains_key("bin"));
        }
        let file =
            parse("preset = 'etcd'\nnodes = ['a']\nports.peer = 1\nclient.options.user = 'u'").unwrap();
        assert_eq!((file.ports.len(), file.client.options.len()), (2, 3));
        assert_eq!(Vec::from_iter(file.parameters.keys()), ["election_ms", "progress", "reads"]);
    }

    #[test]
    fn mistakes_are_named() {
        for (lines, cause) in [
            ("nodes = ['-oProxyCommand=x']", "line 2: \"-oProxyCommand=x\" is no host name"),
            ("nodes = ['a; reboot']", "is no host name"),
            ("nodes = [{ address = 'a', host = '-l' }]", "cannot be the name of a host"),
            ("nodes = ['http://a:2379']", "is a URL"),
            ("nodes = ['a:0']", "no valid port"),
            ("nodes = ['a', 'a']", "twice"),
            ("nodes = []", "`preset` needs `nodes`"),
            ("nodes = ['a']\n[[process]]\ncommand = ['x']", "`process` is for nodes that Ordeal starts"),
            ("nodes = ['a']\nhosts = { exec = ['ssh'], kill = ['x'] }", "`kill` and `start` belong together"),
            ("nodes = ['a']\nhosts.log = ['x']", "needs `exec`"),
            ("nodes = ['a']\nhosts.time_limit = '1s'", "at least 4s"),
        ] {
            let error = format!("{:#}", parse(&format!("preset = 'etcd'\n{lines}")).unwrap_err());
            assert!(error.contains(cause), "{lines}: {error}");
        }
    }
}
