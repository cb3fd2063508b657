//! `ordeal cluster grow`, `shrink` and `replace`.
//!
//! The cluster's process starts and stops the nodes. In between, these commands run the same `ordeal kv` commands as an
//! operator of real machines would. Each step is idempotent, so an interrupted command can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use ordeal_client::wire::{Configuration, GroupId, NodeId};
use ordeal_client::{CONTROLLER, Client, ClientConfig};

use super::control::{self, NodeChange, Request, Response};
use super::{ClusterDir, access, dir_flag, print, usage};

/// How long the controller may take to answer, which may need an election.
const TIMEOUT: Duration = Duration::from_secs(20);
/// One step may copy all the data, and a gigabyte can take a minute.
const STEP_TIMEOUT: &str = "600s";

#[derive(Debug, Args)]
pub(super) struct GrowArgs {
    /// The new nodes, like n4 n5 n6.
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<NodeId>,
    /// Add them to this existing group; may be repeated. g0 holds no data [default: they form a new group]
    #[arg(long = "group", value_name = "GROUP", value_delimiter = ',')]
    groups: Vec<GroupId>,
    #[command(flatten)]
    cluster: ClusterDir,
}

#[derive(Debug, Args)]
pub(super) struct ShrinkArgs {
    /// The nodes that leave.
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<NodeId>,
    #[command(flatten)]
    cluster: ClusterDir,
}

#[derive(Debug, Args)]
pub(super) struct ReplaceArgs {
    /// The node that leaves, which may be down.
    old: NodeId,
    /// The new node.
    new: NodeId,
    #[command(flatten)]
    cluster: ClusterDir,
}

/// A running cluster of the built-in store.
struct Store<'a> {
    dir: &'a Path,
    client: Client,
}

pub(super) fn grow(args: &GrowArgs) -> anyhow::Result<()> {
    let mut store = Store::open(&args.cluster.dir)?;
    let nodes: BTreeSet<NodeId> = args.nodes.iter().copied().collect();
    let configuration = store.configuration()?;
    for group in &args.groups {
        if *group != CONTROLLER && !configuration.groups.contains_key(group) {
            return Err(invalid(format!(
                "there is no {group}\nhint: without --group, the nodes form a new group"
            )));
        }
    }

    // 1. The nodes start, and become members.
    store.send(&Request::Resize(NodeChange::Add(nodes.iter().copied().collect())))?;
    let groups = if args.groups.is_empty() { CONTROLLER.to_string() } else { comma_list(&args.groups) };
    for &node in &nodes {
        store.kv(&["member", "add", &store.member(node)?, "--group", &groups])?;
    }

    // 2. They form a group, which gets its share of the shards.
    let voters = store.voters()?;
    let has_group = configuration.groups.keys().any(|group| voters.get(group) == Some(&nodes));
    if args.groups.is_empty() && !has_group {
        let group = (1..=u32::MAX)
            .map(GroupId)
            .find(|group| !voters.contains_key(group))
            .context("all group ids are used")?;
        store.kv(&["groups", "join", &format!("{group}={}", comma_list(&nodes))])?;
    }
    Ok(())
}

pub(super) fn shrink(args: &ShrinkArgs) -> anyhow::Result<()> {
    let mut store = Store::open(&args.cluster.dir)?;
    let nodes: BTreeSet<NodeId> = args.nodes.iter().copied().collect();
    for &node in &nodes {
        store.member(node)?;
    }

    // 1. A group that would have no node left gives its shards to the others.
    let configuration = store.configuration()?;
    let mut emptied = configuration.groups.clone();
    let voters = store.voters()?;
    emptied.retain(|group, _| {
        voters.get(group).is_some_and(|voters| !voters.is_empty() && voters.is_subset(&nodes))
    });
    if emptied.len() == configuration.groups.len() {
        return Err(invalid(
            "no group would be left to hold the data\nhint: name fewer nodes, or grow first".to_owned(),
        ));
    }
    for (group, info) in &emptied {
        ensure!(
            !info.leaving,
            "{group} is still giving away its shards\nhint: repeat the command when `ordeal kv groups list` no longer shows it"
        );
        store.kv(&["groups", "leave", &group.to_string()])?;
    }

    // 2. The nodes leave their other groups, and only then stop.
    for node in &nodes {
        store.kv(&["member", "remove", &node.to_string()])?;
    }
    store.send(&Request::Resize(NodeChange::Remove(nodes.into_iter().collect())))
}

pub(super) fn replace(args: &ReplaceArgs) -> anyhow::Result<()> {
    let mut store = Store::open(&args.cluster.dir)?;
    if args.old == args.new {
        return Err(invalid(format!(
            "{} cannot replace itself\nhint: name an id that was never used",
            args.old
        )));
    }
    store.member(args.old)?;
    // Without a quorum, the new node would start in vain.
    store.configuration()?;
    store.send(&Request::Resize(NodeChange::Add(vec![args.new])))?;
    store.kv(&["member", "replace", &args.old.to_string(), &store.member(args.new)?])?;
    store.send(&Request::Resize(NodeChange::Remove(vec![args.old])))
}

/// Returns the exit code for the result of one of those commands.
pub(super) fn exit_code(result: anyhow::Result<()>) -> anyhow::Result<u8> {
    match result {
        Ok(()) => Ok(0),
        Err(error) if error.is::<InvalidArguments>() => Ok(usage(&error.to_string())),
        Err(error) => Err(error),
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct InvalidArguments(String);

impl<'a> Store<'a> {
    fn open(dir: &'a Path) -> anyhow::Result<Store<'a>> {
        let local = access::find(dir)?;
        if local.system.is_some() {
            let message = "only a cluster of the built-in store can change its nodes\nhint: start one with other --nodes in another --dir";
            return Err(invalid(message.to_owned()));
        }
        local.tls.install()?;
        let mut config = ClientConfig::new(&local.endpoints);
        config.deadline = TIMEOUT;
        let store = Store { dir, client: Client::new(config)? };
        store.send(&Request::CanResize)?;
        Ok(store)
    }

    fn configuration(&mut self) -> anyhow::Result<Configuration> {
        let hint = format!("hint: a majority must be up; see: ordeal cluster status{}", dir_flag(self.dir));
        self.client.configuration(None).with_context(|| format!("read the groups\n{hint}"))
    }

    /// Returns the voters of each group, as its most advanced replica has them. Unlike the controller's configuration,
    /// this has the latest changes, and the groups that have left.
    fn voters(&self) -> anyhow::Result<BTreeMap<GroupId, BTreeSet<NodeId>>> {
        let mut replicas = Vec::new();
        for endpoint in access::find(self.dir)?.endpoints {
            if let Ok(status) = ordeal_client::status(&endpoint, TIMEOUT) {
                replicas.extend(status.groups);
            }
        }
        replicas.sort_by_key(|replica| replica.commit);
        let mut voters = BTreeMap::new();
        for replica in replicas {
            voters.insert(replica.group, replica.voters.into_iter().collect());
        }
        Ok(voters)
    }

    /// Returns `NODE=ADDRESS` for a node of the cluster.
    fn member(&self, node: NodeId) -> anyhow::Result<String> {
        let Response::Status(lines) = control::send(self.dir, &Request::Status)? else {
            bail!("the cluster is stopping");
        };
        let addresses: BTreeMap<NodeId, String> =
            lines.into_iter().map(|line| (line.node, line.address)).collect();
        match addresses.get(&node) {
            Some(address) => Ok(format!("{node}={address}")),
            None => Err(invalid(format!(
                "{node} is not in this cluster\nhint: its nodes are {}",
                comma_list(addresses.keys())
            ))),
        }
    }

    fn send(&self, request: &Request) -> anyhow::Result<()> {
        match control::send(self.dir, request)? {
            Response::Invalid(reason) => return Err(invalid(reason)),
            Response::Refused(reason) => bail!("{reason}"),
            Response::Changed { evidence, .. } => {
                for line in evidence {
                    print(&format!("{line}\n"))?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Runs `ordeal kv` on this cluster, whatever variables are left over from another.
    fn kv(&self, args: &[&str]) -> anyhow::Result<()> {
        let mut command = Command::new(std::env::current_exe().context("find this program's own file")?);
        command.arg("kv").args(args).env("ORDEAL_CLUSTER", self.dir).env_remove("ORDEAL_ENDPOINTS");
        command.args(["--timeout", STEP_TIMEOUT]);
        for name in access::TLS_VARIABLES {
            command.env_remove(name);
        }
        let status = command.status().context("run `ordeal kv`")?;
        ensure!(
            status.success(),
            "`ordeal kv {}` did not finish\nhint: it is safe to repeat the whole command",
            args.join(" ")
        );
        Ok(())
    }
}

fn invalid(message: String) -> anyhow::Error {
    InvalidArguments(message).into()
}

fn comma_list(items: impl IntoIterator<Item = impl ToString>) -> String {
    let words: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    words.join(",")
}
