//! The interface between the parameters of a fault and the code that injects it.

use std::any::Any;

use anyhow::Context;
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Action, Cluster};
use ordeal_system::Capabilities;

use super::{Settings, Victims};

/// The parameters of a fault.
pub trait Injectable: Any + Send + Sync {
    /// Returns the fault's words in a schedule.
    fn text(&self, victims: &Victims) -> String;

    /// Either returns the actions that make up the fault, or injects and verifies it. An error ends the run.
    fn inject(&self, site: &Site<'_>) -> anyhow::Result<Injected>;

    /// Undoes the fault, and returns the evidence. It follows every `inject` that has not returned actions.
    fn heal(&self, _site: &Site<'_>) -> anyhow::Result<String> {
        Ok("there is nothing to undo".to_owned())
    }

    /// Returns the reason if the fault can never work on a system. It is called before the system starts.
    fn check(&self, _victims: &Victims, _topology: &Topology<'_>) -> Result<(), String> {
        Ok(())
    }

    /// Returns how its victims are found.
    fn aim(&self) -> Aim {
        Aim::RunningNodes
    }

    /// Returns the nodes that it names besides its victims, such as the far ends of links.
    fn other_nodes(&self) -> &[NodeId] {
        &[]
    }

    /// Returns whether the fault is undone as soon as it is verified.
    fn is_instant(&self) -> bool {
        false
    }

    /// Returns whether the fault may stop its victims, so that other nodes must keep running. It is skipped unless it
    /// finds as many running nodes as it has victims.
    fn stops_nodes(&self) -> bool {
        false
    }
}

/// The result of [`Injectable::inject`].
pub enum Injected {
    /// The injector is to carry out these actions.
    Actions(Injection),
    /// The fault has taken effect, as this evidence shows.
    Verified(String),
    /// It had no effect this time, for this reason.
    Skipped(String),
}

/// A fault as cluster actions.
#[derive(Clone)]
pub struct Injection {
    /// Its description in the event log.
    pub name: String,
    pub steps: Vec<Reversible>,
}

/// An action, and the action that undoes it.
#[derive(Clone)]
pub struct Reversible {
    pub action: Action,
    pub undo: Action,
}

/// How the injector finds the victims of a fault.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Aim {
    /// A victim that does not run is replaced by a running node of its role.
    RunningNodes,
    /// The victims may be down, but not paused.
    Machines,
    /// The victims take the first positions of a partition's shape.
    Shape,
    /// The victims are ends of links, in any state.
    LinkEnds,
    /// Like `LinkEnds`, and no victim is replaced, because the fault names both ends.
    NamedLinks,
}

/// The cluster at the moment of a fault.
pub struct Site<'a> {
    /// The victims, resolved to nodes.
    pub victims: &'a Victims,
    /// All nodes except the spare.
    pub members: Vec<NodeId>,
    pub spare: Option<NodeId>,
    /// The nodes that are neither down nor paused.
    pub running: Vec<NodeId>,
    /// Absent if a schedule runs against a model of a cluster.
    pub cluster: Option<&'a Cluster>,
}

/// The facts about a system against which a fault is checked. A local cluster does not know the optional ones.
pub struct Topology<'a> {
    pub system: &'a Capabilities,
    pub nodes: &'a [NodeId],
    pub clients: Option<u32>,
    pub groups: Option<u32>,
    pub shards: Option<u32>,
}

impl Injection {
    /// Returns one step for each node, under a name like `VERB n1 n2SUFFIX`.
    pub(super) fn per_node(
        verb: &str,
        nodes: &[NodeId],
        suffix: &str,
        step: impl Fn(NodeId) -> Reversible,
    ) -> Injection {
        let name = format!("{verb} {}{suffix}", Victims::Nodes(nodes.to_vec()));
        Injection { name, steps: nodes.iter().copied().map(step).collect() }
    }

    pub fn single(name: String, action: Action, undo: Action) -> Injection {
        Injection { name, steps: vec![Reversible { action, undo }] }
    }
}

impl<'a> Topology<'a> {
    pub fn of_run(system: &'a Capabilities, nodes: &'a [NodeId], settings: &Settings) -> Self {
        Topology {
            system,
            nodes,
            clients: Some(settings.clients),
            groups: Some(settings.groups),
            shards: Some(settings.shards),
        }
    }
}

impl Site<'_> {
    /// Returns the nodes that the fault hits.
    pub(super) fn nodes(&self) -> &[NodeId] {
        self.victims.named()
    }

    pub(super) fn cluster(&self) -> anyhow::Result<&Cluster> {
        self.cluster.context("it needs a cluster of real processes")
    }
}
