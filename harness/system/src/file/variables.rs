//! Collects the variables that the templates of a node can use: its own fields, its peers and the captured values.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use ordeal_client::wire::NodeId;
use upon::Value;

use super::attachment::Attachment;
use super::captures::Captures;
use super::hosts_of;
use super::roles::Layout;
use super::running::KEY_PREFIX;
use super::template::{Hosts, Scope};
use crate::Place;

/// Creates the scopes of the nodes.
#[derive(Clone, Copy)]
pub(super) struct Variables<'a> {
    pub(super) layout: &'a Layout,
    pub(super) attachment: &'a Attachment,
    pub(super) here: &'a Path,
    /// The server's version, once it is known.
    pub(super) version: &'a OnceLock<String>,
    pub(super) captures: Captures<'a>,
}

impl<'a> Variables<'a> {
    pub(super) fn node_scope(&self, place: &Place) -> anyhow::Result<Scope<'a>> {
        let scope = self.scope_before_setup(place.node, &hosts_of(place)?).with("joins", place.joins);
        Ok(self.with_dir(scope, place.node, &std::path::absolute(&place.dir)?))
    }

    /// Returns the variables of a node or a job.
    pub(super) fn scope_at(&self, node: NodeId, hosts: &Hosts) -> Scope<'a> {
        self.captures.with_captured(self.scope_before_setup(node, hosts))
    }

    /// Returns the variables of a node without the values that set-up captures.
    pub(super) fn scope_before_setup(&self, node: NodeId, hosts: &Hosts) -> Scope<'a> {
        let list = |members: Hosts| {
            Value::List(
                members
                    .into_iter()
                    .map(|(other, ip)| Value::Map(self.describe(other, ip, node, hosts)))
                    .collect(),
            )
        };
        let peers = self.layout.peers(node, hosts);
        let version = self.version.get().map_or("", String::as_str);
        let mut scope = Scope::new(self.layout.file_of(node), self.here).with("server_version", version);
        scope = scope.with(KEY_PREFIX, self.attachment.key_prefix());
        scope = scope
            .with("node_count", i64::try_from(peers.len()).unwrap_or(i64::MAX))
            .with("nodes", list(peers));
        if self.layout.size().is_some() {
            let names = self.layout.roles().into_iter();
            let roles = names.map(|role| (role.to_owned(), list(self.layout.hosts_in(role, hosts))));
            scope = scope.with("roles", Value::Map(roles.collect()));
        }
        let cluster = self.attachment.cluster_dir.get().map_or(Path::new("/"), PathBuf::as_path);
        scope = self.with_dir(scope, node, &self.layout.data_dir(node, cluster));
        let own = self
            .layout
            .ip_of(node, hosts)
            .map(|ip| self.describe(node, ip, node, hosts))
            .into_iter()
            .flatten();
        own.filter(|(name, _)| name != "self").fold(scope, |scope, (name, value)| scope.with(&name, value))
    }

    /// Returns the variables of `contact`, and `target`: the node that its admin request is about.
    pub(super) fn scope_about(&self, target: NodeId, hosts: &Hosts, contact: NodeId) -> Scope<'a> {
        self.scope_at(contact, hosts)
            .with("target", Value::Map(self.describe(target, hosts[&target], contact, hosts)))
    }

    /// Adds the data directory of a node, as that node sees it. `disk` is its path on the host.
    fn with_dir(&self, scope: Scope<'a>, node: NodeId, disk: &Path) -> Scope<'a> {
        match self.layout.nodes.get(&node).map(|node| (&node.data_dir, &node.image)) {
            Some((Some(dir), _)) => scope.with("dir", dir.as_str()),
            // Nothing leads from the container to the whole disk.
            Some((None, Some(_))) => scope,
            _ => scope.with("dir", disk.display().to_string()),
        }
    }

    /// Returns the fields of a node, as the templates of `viewer` see them.
    fn describe(&self, id: NodeId, ip: IpAddr, viewer: NodeId, hosts: &Hosts) -> BTreeMap<String, Value> {
        let (node, table) = (self.layout.nodes.get(&id), self.layout.table(id));
        let index = node.map_or(id.0, |node| node.index);
        let ports =
            table.file.ports.iter().map(|(name, port)| (name.clone(), Value::Integer(port.get().into())));
        let fields = [
            ("name", id.to_string().into()),
            ("id", Value::Integer(id.0.into())),
            ("index", Value::Integer(index.into())),
            ("ip", ip.to_string().into()),
            ("hostname", node.map_or(id.to_string(), |node| node.names[0].clone()).into()),
            ("role", table.role.as_str().into()),
            ("ports", Value::Map(ports.collect())),
            ("first", Value::Bool(index == 1)),
            ("self", Value::Bool(id == viewer)),
        ];
        let captured =
            self.captures.values_of(id, hosts).into_iter().map(|(name, value)| (name, value.into()));
        let host = table.file.nodes.first().map(|listed| ("host", listed.host.as_str().into()));
        fields.into_iter().chain(host).map(|(name, value)| (name.to_owned(), value)).chain(captured).collect()
    }
}
