//! A fault of any kind, as the harness handles it between parsing and injection.
//!
//! A [`TypedFault`] is a kind, its victims and its parameters. Only the parameters differ between kinds, and they are
//! behind [`Injectable`], so no other code has a branch for each kind.

use std::fmt;
use std::sync::Arc;

use anyhow::Context;

use super::faults::{KINDS, resources};
use super::kind::Driver;
use super::{Fault, Kind, Settings, SyntaxError, Victims, Words};
use crate::cluster::{Action, Cluster};
use crate::node_id::NodeId;
use crate::system::Capabilities;

/// Stands in for the victims of a fault that hits no node.
static NO_VICTIMS: Victims = Victims::Nodes(Vec::new());

/// A fault. It prints as it is written in a schedule.
#[derive(Clone)]
pub struct TypedFault {
    /// Its row of the table.
    pub kind: &'static Kind,
    pub(crate) victims: Option<Victims>,
    pub(crate) parameters: Arc<dyn Injectable>,
}

/// The parameters of a fault.
pub(crate) trait Injectable: Send + Sync {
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

    /// Returns the fault as a variant of the released type, if one can hold it.
    fn variant(&self, _victims: Victims) -> Option<Fault> {
        None
    }
}

/// The result of [`Injectable::inject`].
pub(crate) enum Injected {
    /// The injector is to carry out these actions.
    Actions(Injection),
    /// The fault has taken effect, as this evidence shows.
    Verified(String),
    /// It had no effect this time, for this reason.
    Skipped(String),
}

/// A fault as cluster actions.
#[derive(Clone)]
pub(crate) struct Injection {
    /// Its description in the event log.
    pub(crate) name: String,
    pub(crate) steps: Vec<Reversible>,
}

/// An action, and the action that undoes it.
#[derive(Clone)]
pub(crate) struct Reversible {
    pub(crate) action: Action,
    pub(crate) undo: Action,
}

/// How the injector finds the victims of a fault.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Aim {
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
pub(crate) struct Site<'a> {
    /// The victims, resolved to nodes.
    pub(crate) victims: &'a Victims,
    /// All nodes except the spare.
    pub(crate) members: Vec<NodeId>,
    pub(crate) spare: Option<NodeId>,
    /// The nodes that are neither down nor paused.
    pub(crate) running: Vec<NodeId>,
    /// Absent if a schedule runs against a model of a cluster.
    pub(crate) cluster: Option<&'a Cluster>,
}

/// The facts about a system against which a fault is checked. A local cluster does not know the optional ones.
pub(crate) struct Topology<'a> {
    pub(crate) system: &'a Capabilities,
    pub(crate) nodes: &'a [NodeId],
    pub(crate) clients: Option<u32>,
    pub(crate) groups: Option<u32>,
    pub(crate) shards: Option<u32>,
}

impl TypedFault {
    pub(super) fn new(kind: &'static Kind, victims: Victims, parameters: impl Injectable + 'static) -> Self {
        TypedFault { kind, victims: Some(victims), parameters: Arc::new(parameters) }
    }

    pub(super) fn without_victims(kind: &'static Kind, parameters: impl Injectable + 'static) -> Self {
        TypedFault { kind, victims: None, parameters: Arc::new(parameters) }
    }

    /// Parses a fault in its printed form, leaving the words after it.
    pub(super) fn read(words: &mut Words<'_>) -> Result<TypedFault, SyntaxError> {
        let mut keywords = Vec::new();
        for kind in KINDS {
            for syntax in kind.syntax {
                if words.take(syntax.keyword) {
                    return (syntax.read)(words);
                }
                keywords.push(syntax.keyword);
            }
        }
        if words.take(resources::OLD_KEYWORD) {
            return resources::read(words);
        }
        Err(words.error(&match words.peek().and_then(Kind::find) {
            Some(kind) => how_to_write(kind),
            None => format!("a fault: one of {}", keywords.join(", ")),
        }))
    }

    /// Returns the victims, which are an empty list if it has none.
    pub(crate) fn victims_or_empty(&self) -> &Victims {
        self.victims.as_ref().unwrap_or(&NO_VICTIMS)
    }

    /// Returns the victims that it names.
    pub(crate) fn nodes(&self) -> &[NodeId] {
        self.victims_or_empty().named()
    }

    /// Returns every node that it names, victim or not.
    pub(crate) fn mentioned_nodes(&self) -> Vec<NodeId> {
        [self.nodes(), self.parameters.other_nodes()].concat()
    }

    /// Returns the fault with other victims, if it has any.
    pub(crate) fn with_victims(&self, victims: Victims) -> TypedFault {
        let mut fault = self.clone();
        if let Some(own) = &mut fault.victims {
            *own = victims;
        }
        fault
    }

    /// Returns the graceful form of the fault, or the fault itself if its kind has none.
    pub(crate) fn graceful(&self) -> TypedFault {
        match self.kind.graceful_form() {
            Some(Kind { graceful: Some(create), .. }) => create(self.victims_or_empty().clone()),
            _ => self.clone(),
        }
    }

    /// As [`Injectable::check`].
    pub(crate) fn check(&self, topology: &Topology<'_>) -> Result<(), String> {
        self.parameters.check(self.victims_or_empty(), topology)
    }

    /// As [`Injectable::variant`].
    pub(crate) fn variant(&self) -> Option<Fault> {
        self.parameters.variant(self.victims_or_empty().clone())
    }

    /// As [`Fault::is_moment`].
    pub(crate) fn is_moment(&self) -> bool {
        self.variant().as_ref().is_some_and(Fault::is_moment)
    }

    /// Returns whether the fault is skipped unless it finds as many running nodes as it has victims.
    pub(crate) fn needs_all_victims(&self) -> bool {
        self.variant().as_ref().is_some_and(Fault::stops_nodes)
    }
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

    pub(crate) fn single(name: String, action: Action, undo: Action) -> Injection {
        Injection { name, steps: vec![Reversible { action, undo }] }
    }
}

impl<'a> Topology<'a> {
    pub(crate) fn of_run(system: &'a Capabilities, nodes: &'a [NodeId], settings: &Settings) -> Self {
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

impl fmt::Display for TypedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.parameters.text(self.victims_or_empty()))
    }
}

impl fmt::Debug for TypedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Says what to write in place of a kind's name that is no keyword.
fn how_to_write(kind: &Kind) -> String {
    match kind.driver {
        Driver::Script => format!("a single fault; this kind needs a run with the line `episode {kind}`"),
        Driver::Background => {
            format!("a single fault; this kind lasts for a whole run, with `set faults {kind}`")
        }
        Driver::Injector | Driver::Admin => {
            let keywords: Vec<&str> = kind.syntax.iter().map(|syntax| syntax.keyword).collect();
            format!("the keyword of this kind: {}", keywords.join(" or "))
        }
    }
}
