//! `ordeal cluster grow`, `shrink` and `replace`.
//!
//! A command surveys the cluster, and has a whole plan before it changes anything. The cluster's process starts and stops
//! the nodes. The other steps are the same `ordeal kv` commands as an operator of real machines would run.

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
use ordeal_builtin::resize::{self, Goal, Load, Plan, PlanError, Step, comma_list};
use ordeal_client::survey::{Survey, SurveyError};
use ordeal_client::topology::{GroupState, Refusal};
use ordeal_client::wire::{GroupId, NodeId};
use ordeal_output::progress::say;

use super::control::{self, NodeChange, NodeStatus, Request, Response};
use super::manifest::ClusterManifest;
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

pub(super) fn grow(args: GrowArgs) -> anyhow::Result<u8> {
    resize(&args.cluster.dir, &Goal::Grow { nodes: args.nodes.into_iter().collect(), groups: args.groups })
}

pub(super) fn shrink(args: ShrinkArgs) -> anyhow::Result<u8> {
    resize(&args.cluster.dir, &Goal::Shrink { nodes: args.nodes.into_iter().collect() })
}

pub(super) fn replace(args: &ReplaceArgs) -> anyhow::Result<u8> {
    resize(&args.cluster.dir, &Goal::Replace { old: args.old, new: args.new })
}

fn resize(dir: &Path, goal: &Goal) -> anyhow::Result<u8> {
    match Store::open(dir).and_then(|store| store.resize(goal)) {
        Ok(()) => Ok(0),
        Err(error) if error.is::<InvalidArguments>() => Ok(usage(&error.to_string())),
        Err(error) => Err(error),
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct InvalidArguments(String);

/// A running cluster of the built-in store, which no other command resizes.
struct Store<'a> {
    dir: &'a Path,
    /// Two plans that are each safe may not be safe together.
    _lock: File,
}

impl<'a> Store<'a> {
    fn open(dir: &'a Path) -> anyhow::Result<Store<'a>> {
        super::kept::refuse(dir)?;
        control::await_start(dir);
        let local = access::find(dir)?;
        if local.system.is_some() {
            let message = "only a cluster of the built-in store can change its nodes\nhint: start one with other --nodes in another --dir";
            return Err(invalid(message.to_owned()));
        }
        local.tls.install()?;
        let lock = File::open(dir).with_context(|| format!("open {}", dir.display()))?;
        if let Err(TryLockError::WouldBlock) = lock.try_lock() {
            say("waiting: another command is resizing the cluster");
        }
        lock.lock().with_context(|| format!("lock {}", dir.display()))?;
        let store = Store { dir, _lock: lock };
        store.send(&Request::CanResize)?;
        Ok(store)
    }

    fn resize(&self, goal: &Goal) -> anyhow::Result<()> {
        let endpoints = access::find(self.dir)?.endpoints;
        let Plan { steps, fragile } = self.plan(goal, &endpoints)?;
        if steps.is_empty() {
            print("nothing is left to do\n")?;
        }
        steps.into_iter().try_for_each(|step| self.take(step))?;
        if !fragile.is_empty() {
            say(&format!("warning: too few voters are left to survive a failure in {}", comma_list(fragile)));
        }
        if !access::find(self.dir)?.endpoints.iter().any(|endpoint| endpoints.contains(endpoint)) {
            say(&format!(
                "hint: all earlier endpoints are gone; see: ordeal cluster env{}",
                dir_flag(self.dir)
            ));
        }
        Ok(())
    }

    fn plan(&self, goal: &Goal, endpoints: &[String]) -> anyhow::Result<Plan> {
        let manifest = ClusterManifest::read(self.dir)?.ok_or_else(|| control::not_running(self.dir))?;
        if self.status()?.iter().all(|line| line.state != "up") {
            bail!("no node is up\nhint: first run: ordeal cluster start all{}", dir_flag(self.dir));
        }
        let survey = match Survey::take(endpoints, None, TIMEOUT) {
            Ok(survey) => survey,
            Err(SurveyError::Refused(refusal)) => return Err(self.explain(&refusal)),
            Err(SurveyError::Client(error)) => {
                bail!(
                    "read the groups: {error}\nhint: a majority must be up; see: ordeal cluster status{}",
                    dir_flag(self.dir)
                )
            }
        };
        if let Goal::Replace { .. } = goal {
            survey.check_replace_is_supported().map_err(|refusal| self.explain(&refusal))?;
        }
        let load = load_of(&survey);
        resize::plan(goal, &manifest.roster(), survey.topology, load).map_err(|error| match error {
            PlanError::Members(refusal) => self.explain(&refusal),
            error => invalid(error.to_string()),
        })
    }

    fn explain(&self, refusal: &Refusal) -> anyhow::Error {
        let dir_flag = dir_flag(self.dir);
        if refusal.is_for_lack_of_nodes() {
            return anyhow!(
                "{refusal}\nhint: nothing has changed; first run: ordeal cluster start all{dir_flag}"
            );
        }
        invalid(match refusal {
            Refusal::LosesReplica { .. } => {
                format!(
                    "{refusal}\nhint: name an id that was never used; `shrink` removes a node without a replacement"
                )
            }
            Refusal::TooOld(_) => format!(
                "{refusal}\nhint: nothing has changed; first restart the cluster with this version: ordeal cluster down{dir_flag}, then ordeal cluster up{dir_flag}"
            ),
            _ => format!("{refusal}\nhint: see: {}ordeal kv member list", access::prefix(self.dir)),
        })
    }

    fn take(&self, step: Step) -> anyhow::Result<()> {
        match step {
            Step::Start(nodes) => self.send(&Request::Resize(NodeChange::Add(nodes))),
            Step::Add { node, groups } => {
                self.kv(&["member", "add", &self.member(node)?, "--group", &comma_list(groups)])
            }
            Step::Join { group, nodes } => {
                self.kv(&["groups", "join", &format!("{group}={}", comma_list(nodes))])
            }
            Step::Leave(groups) => {
                let names = Vec::from_iter(groups.iter().map(ToString::to_string));
                self.kv(&Vec::from_iter(
                    ["groups", "leave"].into_iter().chain(names.iter().map(String::as_str)),
                ))
            }
            Step::Remove(node) => self.kv(&["member", "remove", &node.to_string()]),
            Step::Replace { old, new } => {
                self.kv(&["member", "replace", &old.to_string(), &self.member(new)?])
            }
            Step::Stop(node) => self.send(&Request::Resize(NodeChange::Remove(node))),
        }
    }

    /// Returns `NODE=ADDRESS` for a node of the cluster.
    fn member(&self, node: NodeId) -> anyhow::Result<String> {
        let line = self.status()?.into_iter().find(|line| line.node == node);
        Ok(format!("{node}={}", line.with_context(|| format!("{node} is not in this cluster"))?.address))
    }

    fn status(&self) -> anyhow::Result<Vec<NodeStatus>> {
        match control::send(self.dir, &Request::Status)? {
            Response::Status(lines) => Ok(lines),
            _ => bail!("the cluster is stopping"),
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

/// Estimates the size of each group. A node reports only the size of all its groups, which is divided by their keys.
fn load_of(survey: &Survey) -> Load {
    let mut load = Load { group_bytes: BTreeMap::new(), quota_bytes: u64::MAX };
    for status in &survey.statuses {
        let Some(usage) = survey.usage(status.node) else { continue };
        load.quota_bytes = load.quota_bytes.min(usage.quota_bytes);
        let keys: u64 = status.groups.iter().map(|replica| replica.keys).sum();
        for replica in status.groups.iter().filter(|replica| replica.keys > 0) {
            let group = &survey.topology.groups[&replica.group];
            if group.state != GroupState::Left && group.membership(status.node).is_some() {
                let bytes = load.group_bytes.entry(replica.group).or_default();
                *bytes = (usage.data_bytes / keys * replica.keys).max(*bytes);
            }
        }
    }
    load
}

fn invalid(message: String) -> anyhow::Error {
    InvalidArguments(message).into()
}
