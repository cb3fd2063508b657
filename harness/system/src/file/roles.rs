//! The roles of a system file: which node gets which keys, and under which names it is known.
//!
//! A `[[role]]` table is laid over the top level of the file, which gives a complete file for its nodes. A file without
//! such tables has one role. The nodes that serve clients get the first numbers, and jobs the last. A *job* runs to its
//! end while the cluster starts, and is no node of that cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use ordeal_client::wire::NodeId;
use ordeal_lab::net::kernel::{HARNESS, NODE_MAX};
use serde::Deserialize;

use super::inline_files::InlineFile;
use super::names::{is_alias, is_hostname};
use super::probe_spec::{Probe, Steps};
use super::publish::Published;
use super::running_spec::{HostsSpec, NodeSpec};
use super::schema::{Nodes, Program, Scalar, SystemFile, Timeout};
use super::template::{Hosts, Scope};
use super::volumes::Volume;
use crate::ToleratedExits;

const NODES_MAX: usize = 15;
const JOBS_MAX: usize = 32;

/// Declares the keys that a role can override. Those after the semicolon are optional at the top level too.
macro_rules! role_table {
    ($($key:ident: $type:ty),*; $($optional:ident: $inner:ty),*) => {
        /// A `[[role]]` table.
        #[derive(Debug, Clone, Deserialize)]
        #[serde(deny_unknown_fields)]
        pub(crate) struct RoleTable {
            name: String,
            count: Option<Scalar>,
            #[serde(default)]
            once: bool,
            #[serde(default)]
            after: BTreeMap<String, Condition>,
            $($key: Option<$type>,)*
            $($optional: Option<$inner>,)*
        }

        impl RoleTable {
            fn lay_over(&self, mut file: SystemFile) -> SystemFile {
                $(file.$key = self.$key.clone().unwrap_or(file.$key);)*
                $(file.$optional = self.$optional.clone().or(file.$optional);)*
                file
            }
        }
    };
}

role_table! {
    nodes: Vec<NodeSpec>, inline_files: BTreeMap<String, InlineFile>, publish: Vec<Published>, after_start: Vec<Probe>,
    diagnostics: BTreeMap<String, Steps>,
    ports: BTreeMap<String, NonZeroU16>, files: BTreeMap<String, String>, init: Vec<Program>, process: Vec<Program>,
    lock_files: Vec<String>, log_files: Vec<String>, non_root: bool, start_in_order: bool, aliases: Vec<String>,
    volumes: Vec<String>, tmpfs: Vec<String>, sysctls: BTreeMap<String, Scalar>, retries_start: bool, may_exit: bool;
    image: String, hostname: String, data_dir: String, faults: Vec<String>, fails_over: bool, ready: Probe,
    leader: Probe, applied: Probe, snapshots: Probe, stop_grace_period: Timeout, hosts: HostsSpec
}

impl RoleTable {
    pub(crate) fn has_image(&self) -> bool {
        self.image.is_some()
    }

    pub(crate) fn lists_nodes(&self) -> bool {
        self.nodes.is_some()
    }
}

/// The state of another node or job for which a first start waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Condition {
    Started,
    Ready,
    Finished,
}

/// The nodes and jobs of a system.
#[derive(Debug, Default)]
pub(crate) struct Layout {
    pub(crate) tables: Vec<Table>,
    /// Without roles, these are all nodes that a cluster could have.
    pub(crate) nodes: BTreeMap<NodeId, Node>,
}

/// The nodes that one table describes.
#[derive(Debug, Clone)]
pub(crate) struct Table {
    /// Empty in a file without roles.
    pub(crate) role: String,
    pub(crate) file: SystemFile,
    pub(crate) is_job: bool,
    /// Whether `faults` was written for this role, rather than for several.
    pub(crate) has_own_faults: bool,
    has_own_ports: bool,
    after: BTreeMap<String, Condition>,
}

#[derive(Debug)]
pub(crate) struct Node {
    table: usize,
    /// Its number within its role, from 1.
    pub(crate) index: u32,
    /// The host name comes first.
    pub(crate) names: Vec<String>,
    pub(crate) image: Option<String>,
    pub(crate) data_dir: Option<String>,
    pub(crate) volumes: Vec<Volume>,
    pub(crate) after: Vec<(NodeId, Condition)>,
}

impl Layout {
    /// Numbers the nodes, with the parameters that are in effect.
    pub(crate) fn of(file: &SystemFile, here: &Path) -> anyhow::Result<Layout> {
        let mut layout = Layout::default();
        let mut tables = tables(file, here)?;
        if file.lists_nodes() {
            tables = of_listed_nodes(tables)?;
        }
        for (table, count) in tables {
            layout.tables.push(table);
            let added = (1..=count).try_for_each(|replica| layout.add_node(replica, here));
            added.map_err(|error| layout.tables[layout.tables.len() - 1].in_context(error))?;
        }
        if !file.roles.is_empty() {
            layout.check_roles()?;
            layout.resolve_order()?;
        }
        Ok(layout)
    }

    pub(crate) fn table(&self, node: NodeId) -> &Table {
        &self.tables[self.nodes.get(&node).map_or(0, |node| node.table)]
    }

    /// Returns the names of the roles, without those of jobs.
    pub(crate) fn roles(&self) -> Vec<&str> {
        let mut roles = Vec::from_iter(self.tables.iter().filter(|it| !it.is_job).map(|it| it.role.as_str()));
        roles.dedup();
        roles
    }

    pub(crate) fn members<'a>(&'a self, role: &'a str) -> impl Iterator<Item = NodeId> + 'a {
        self.nodes.keys().copied().filter(move |&node| self.table(node).role == role)
    }

    /// Returns the names of each node and job, or nothing for a file without roles.
    pub(crate) fn host_names(&self) -> BTreeMap<NodeId, Vec<String>> {
        let nodes = self.nodes.iter().filter(|(id, _)| !self.table(**id).role.is_empty());
        nodes.map(|(id, node)| (*id, node.names.clone())).collect()
    }

    /// Returns the number of processes of each node that has several.
    pub(crate) fn process_counts(&self) -> BTreeMap<NodeId, usize> {
        let mut counts = BTreeMap::new();
        for &node in self.nodes.keys() {
            let count = self.table(node).file.process.len();
            if count > 1 {
                counts.insert(node, count);
            }
        }
        counts
    }

    /// Returns the size of the cluster, if the file fixes it with roles.
    pub(crate) fn size(&self) -> Option<u32> {
        let nodes = self.nodes.keys().filter(|&&node| !self.table(node).is_job);
        nodes.map(|node| node.0).max().filter(|_| !self.tables[0].role.is_empty())
    }

    /// Returns the nodes and jobs that stand for all. Without roles, two nodes show how nodes differ.
    pub(crate) fn samples(&self) -> impl Iterator<Item = (NodeId, &Node)> {
        let count = self.size().map_or(self.tables[0].file.max_nodes.unwrap_or(2).clamp(1, 2), |_| NODE_MAX);
        self.nodes.iter().take(count as usize).map(|(id, node)| (*id, node))
    }

    /// Returns the init steps of a node. One that `joins` a running cluster is never the first.
    pub(crate) fn init_steps(&self, node: NodeId, joins: bool) -> impl Iterator<Item = &Program> {
        let table = self.table(node);
        let is_first = self.members(&table.role).next() == Some(node) && !joins;
        let part = if is_first { Nodes::First } else { Nodes::Others };
        table.file.init.iter().filter(move |step| step.on.is_none_or(|nodes| nodes == part))
    }

    /// Returns the names of the values that any node captures.
    pub(crate) fn node_value_names(&self) -> BTreeSet<&str> {
        let steps = self.tables.iter().flat_map(|table| &table.file.init);
        steps.flat_map(Program::captured_names).collect()
    }

    /// Returns the data directory of a node or a job. `cluster` is the directory of the nodes.
    pub(crate) fn data_dir(&self, node: NodeId, cluster: &Path) -> PathBuf {
        match self.table(node).is_job {
            true => {
                cluster.join("jobs").join(format!("{}-{}", self.nodes[&node].names[0], node.0)).join("data")
            }
            false => cluster.join(node.to_string()).join("data"),
        }
    }

    /// Returns the numbers of the jobs, which run while a new cluster starts.
    pub(crate) fn jobs(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().filter(|&node| self.table(node).is_job).collect()
    }

    /// Returns the name of a node or a job in messages.
    pub(crate) fn label(&self, node: NodeId) -> String {
        match (self.size(), self.nodes.get(&node)) {
            (Some(size), Some(own)) if node.0 > size => format!("the job {}", own.names[0]),
            (Some(_), Some(own)) => format!("{node} ({})", own.names[0]),
            _ => node.to_string(),
        }
    }

    /// Returns what the first start of a node or a job waits for.
    pub(crate) fn prerequisites(&self, node: NodeId) -> Vec<(NodeId, Condition)> {
        let (table, own) = (self.table(node), self.nodes.get(&node));
        let before = self.members(&table.role).take_while(|other| *other < node).last();
        let before = before.filter(|_| table.file.start_in_order).map(|other| (other, Condition::Ready));
        own.into_iter().flat_map(|own| own.after.iter().copied()).chain(before).collect()
    }

    pub(crate) fn tolerated_exits(&self, node: NodeId) -> ToleratedExits {
        let file = self.file_of(node);
        if file.may_exit {
            ToleratedExits::Always
        } else if file.retries_start {
            ToleratedExits::AtStart
        } else {
            ToleratedExits::Never
        }
    }

    /// Returns the port at which a node gets requests, if only the top level of a file with several roles declares it.
    pub(crate) fn inherited_client_port(&self, node: NodeId) -> Option<u16> {
        let table = self.table(node);
        let is_inherited = !table.has_own_ports && self.roles().len() > 1;
        if is_inherited { Some(table.file.ports.get("client")?.get()) } else { None }
    }

    pub(crate) fn file_of(&self, node: NodeId) -> &SystemFile {
        &self.table(node).file
    }

    /// Returns the number under which the node's role reports its leader.
    pub(crate) fn group_of(&self, node: NodeId) -> u32 {
        let role = &self.table(node).role;
        self.roles().iter().zip(1..).find(|(name, _)| *name == role).map_or(1, |(_, group)| group)
    }

    /// Returns the hosts that have the role of `node`.
    pub(crate) fn peers(&self, node: NodeId, hosts: &Hosts) -> Hosts {
        self.hosts_in(&self.table(node).role, hosts)
    }

    /// Returns the address of a node. A job runs at that of the harness.
    pub(crate) fn ip_of(&self, node: NodeId, hosts: &Hosts) -> Option<IpAddr> {
        if self.table(node).is_job { Some(HARNESS.into()) } else { hosts.get(&node).copied() }
    }

    pub(crate) fn hosts_in(&self, role: &str, hosts: &Hosts) -> Hosts {
        let has_role = |node: &NodeId| self.nodes.contains_key(node) && self.table(*node).role == role;
        hosts.iter().filter(|(node, _)| has_role(node)).map(|(node, ip)| (*node, *ip)).collect()
    }

    /// `replica` is the node's number among those of its table.
    fn add_node(&mut self, replica: u32, here: &Path) -> anyhow::Result<()> {
        let (table, id) = (self.tables.len() - 1, NodeId(u32::try_from(self.nodes.len())? + 1));
        let Table { role, file, .. } = &self.tables[table];
        let before = self.nodes.values().next_back().filter(|last| self.tables[last.table].role == *role);
        let index = before.map_or(1, |last| last.index + 1);
        let scope = Scope::new(file, here).with("name", id.to_string()).with("id", i64::from(id.0));
        let scope = scope.with("index", i64::from(index)).with("role", role.as_str());
        let scope = scope.with("replica", i64::from(replica));
        let render = |key: &'static str, template: &Option<String>| {
            template.as_ref().map(|it| scope.render(it)).transpose().context(key)
        };
        let default = if role.is_empty() { id.to_string() } else { format!("{role}{index}") };
        let mut names = vec![render("`hostname`", &file.hostname)?.unwrap_or(default)];
        for alias in &file.aliases {
            names.push(scope.render(alias).context("`aliases`")?);
        }
        ensure!(
            is_hostname(&names[0]),
            "{:?} is not a host name of up to 64 letters, digits, `.`, `-` and `_`",
            names[0]
        );
        if let Some(name) = names.iter().find(|name| !is_alias(name)) {
            bail!("{name:?} is not a host name of up to 253 letters, digits, `.`, `-` and `_`");
        }
        let (image, data_dir) = (render("`image`", &file.image)?, render("`data_dir`", &file.data_dir)?);
        ensure!(image.as_deref() != Some(""), "`image` is empty");
        let mut targets = data_dir.iter().chain(&file.tmpfs).chain(file.inline_files.keys());
        targets.try_for_each(|path| Volume::check_target(path))?;
        let volume = |template: &String| Volume::parse(&scope.render(template)?, here);
        let volumes = file.volumes.iter().map(volume).collect::<anyhow::Result<_>>().context("`volumes`")?;
        self.nodes.insert(id, Node { table, index, names, image, data_dir, volumes, after: Vec::new() });
        Ok(())
    }

    fn check_roles(&self) -> anyhow::Result<()> {
        let size = self.size().context("no [[role]] has a node that keeps running")? as usize;
        ensure!(size <= NODES_MAX, "the roles have {size} nodes, and the limit is {NODES_MAX}");
        ensure!(self.nodes.len() - size <= JOBS_MAX, "over {JOBS_MAX} jobs have `once`");
        ensure!(
            !self.tables[0].file.has_client() || self.tables[0].serves(),
            "the [client] needs a role that has a port named `client`\n\
             hint: add it to the `ports` of a role; in a compose file, to those in `x-ordeal`"
        );
        let first = &self.tables[0];
        first.file.validate_requests().with_context(|| format!("for the first role, {}", first.role))?;
        let traits = |it: &Table| {
            (it.is_job, it.serves(), it.file.faults(), it.file.fails_over, it.file.leader.is_some())
        };
        for table in &self.tables {
            ensure!(
                self.tables.iter().all(|other| other.role != table.role || traits(other) == traits(table)),
                "the tables of role {} must agree in `once`, `faults`, `fails_over`, and in having a [leader] probe \
                 and a port named `client`",
                table.role
            );
        }
        Ok(())
    }

    /// Turns the names in `after` into nodes. A node's name wins over that of a role.
    fn resolve_order(&mut self) -> anyhow::Result<()> {
        for id in Vec::from_iter(self.nodes.keys().copied()) {
            let (table, mut after) = (self.table(id), Vec::new());
            for (name, &condition) in &table.after {
                let named =
                    self.nodes.iter().filter(|(_, node)| node.names.contains(name)).map(|(id, _)| *id);
                let found = Some(Vec::from_iter(named)).filter(|it| !it.is_empty());
                let found = found.unwrap_or_else(|| self.members(name).collect());
                ensure!(
                    !found.is_empty(),
                    "role {}: `after` names {name:?}, which is {}",
                    table.role,
                    self.describe_unknown(name)
                );
                ensure!(
                    condition != Condition::Finished || found.iter().all(|&other| self.table(other).is_job),
                    "role {}: it waits until {name} has finished, which needs `once = true` there",
                    table.role
                );
                after.extend(found.into_iter().map(|other| (other, condition)));
            }
            self.nodes.entry(id).and_modify(|node| node.after = after);
        }
        let mut waiting = BTreeSet::from_iter(self.nodes.keys().copied());
        while let Some(&next) =
            waiting.iter().find(|id| self.nodes[id].after.iter().all(|it| !waiting.contains(&it.0)))
        {
            waiting.remove(&next);
        }
        let names = Vec::from_iter(waiting.iter().map(|id| self.nodes[id].names[0].as_str())).join(", ");
        ensure!(names.is_empty(), "these wait for each other in a circle, or for one in it: {names}");
        Ok(())
    }

    /// Explains a name that is neither a role nor a host.
    fn describe_unknown(&self, name: &str) -> String {
        if name == self.tables[0].file.name {
            return format!(
                "the name of the system, but with roles the top level is no node\n\
                 hint: it only holds their defaults, so add a role named {name:?}"
            );
        }
        let mut roles = Vec::from_iter(self.tables.iter().map(|table| table.role.as_str()));
        roles.dedup();
        format!("no role or host\nhint: the roles are {}", roles.join(", "))
    }
}

impl Table {
    pub(crate) fn serves(&self) -> bool {
        !self.is_job && self.file.ports.contains_key("client")
    }

    /// Names its role, if it has one, as the context of an error.
    pub(crate) fn in_context(&self, error: anyhow::Error) -> anyhow::Error {
        if self.role.is_empty() { error } else { error.context(format!("role {}", self.role)) }
    }
}

/// Gives each listed node a table of its own, since it may have its own client port.
fn of_listed_nodes(tables: Vec<(Table, u32)>) -> anyhow::Result<Vec<(Table, u32)>> {
    let mut single = Vec::new();
    for (table, _) in tables {
        for node in &table.file.nodes {
            let mut own = table.clone();
            own.file.nodes = vec![node.clone()];
            own.file.ports.extend(node.port.map(|port| ("client".to_owned(), port)));
            own.file.validate_node().map_err(|error| table.in_context(error))?;
            single.push((own, 1));
        }
    }
    ensure!(
        (1..=NODES_MAX).contains(&single.len()),
        "a file lists 1 to {NODES_MAX} nodes, not {}",
        single.len()
    );
    single[0].0.file.validate_requests()?;
    Ok(single)
}

/// Returns the tables in the order of their nodes, each with its count.
fn tables(file: &SystemFile, here: &Path) -> anyhow::Result<Vec<(Table, u32)>> {
    let base = SystemFile { roles: Vec::new(), ..file.clone() };
    if file.roles.is_empty() {
        let has_own_faults = base.faults.is_some();
        let table = Table {
            role: String::new(),
            file: base,
            is_job: false,
            has_own_faults,
            has_own_ports: true,
            after: BTreeMap::new(),
        };
        return Ok(vec![(table, NODE_MAX)]);
    }
    let mut tables = Vec::new();
    for role in &file.roles {
        ensure!(
            is_hostname(&role.name),
            "[[role]]: a name has letters, digits, `.`, `-` and `_`, unlike {:?}",
            role.name
        );
        let mut base = base.clone();
        if role.once {
            (base.ports, base.ready, base.leader, base.applied, base.snapshots) = Default::default();
        }
        let own = role.lay_over(base);
        let count = || {
            own.validate_node()?;
            let count =
                role.count.as_ref().map_or(Ok("1".to_owned()), |it| Scope::new(file, here).render(&it.0))?;
            let parsed = count.parse().ok().filter(|count: &u32| *count as usize <= NODES_MAX);
            parsed.with_context(|| format!("`count` must be 0 to {NODES_MAX}, not {count:?}"))
        };
        let count = count().with_context(|| format!("role {}", role.name))?;
        let is_alone = file.roles.iter().all(|other| other.once || other.name == role.name);
        let has_own_faults = role.faults.is_some() || (is_alone && file.faults.is_some());
        let after = role.after.clone();
        let table = Table {
            role: role.name.clone(),
            file: own,
            is_job: role.once,
            has_own_faults,
            has_own_ports: role.ports.is_some(),
            after,
        };
        tables.push((table, count));
    }
    tables.retain(|(_, count)| *count > 0);
    let position = |table: &Table| file.roles.iter().position(|role| role.name == table.role);
    tables.sort_by_key(|(table, _)| (table.is_job, !table.serves(), position(table)));
    ensure!(!tables.is_empty(), "every [[role]] has a count of 0");
    Ok(tables)
}
