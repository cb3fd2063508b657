//! A fault of any kind, as the harness handles it between parsing and injection.
//!
//! A [`Fault`] is a kind, its victims and its parameters. Only the parameters differ between kinds, and they are
//! behind [`Injectable`], so no other code has a branch for each kind.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use ordeal_client::wire::NodeId;
use ordeal_cluster::observe::Hit;
use ordeal_lab::clocks::ClockFault;
use ordeal_lab::corruption::Corruption;
use ordeal_lab::disk::{DiskFault, Loss};
use ordeal_lab::limits::ResourceLimit;
use ordeal_lab::net::impairment::ConnectionFault;
use ordeal_lab::{Impairment, Shape};
use ordeal_system::faults::Driver;

use super::faults::damage::Damage;
use super::faults::packets::Packets;
use super::faults::partition::Sides;
use super::faults::{kill, pause, resources, stop};
use super::injectable::{Injectable, Topology};
use super::{AdminChange, Definition, FaultKind, Reach, Role, SyntaxError, Victims, Ways, Words};

/// Stands in for the victims of a fault that hits no node.
static NO_VICTIMS: Victims = Victims::Nodes(Vec::new());

/// A fault. It prints as it is written in a schedule.
#[derive(Clone)]
pub struct Fault {
    /// Its kind.
    pub kind: FaultKind,
    pub victims: Option<Victims>,
    pub parameters: Arc<dyn Injectable>,
}

impl Fault {
    /// SIGKILL, undone by a restart.
    pub fn kill(victims: Victims) -> Fault {
        Fault::new(FaultKind::Kill, victims, kill::Kill)
    }

    /// SIGSTOP, undone by SIGCONT.
    pub fn pause(victims: Victims) -> Fault {
        Fault::new(FaultKind::Pause, victims, pause::Pause)
    }

    /// A graceful stop, undone by a restart.
    pub fn stop(victims: Victims) -> Fault {
        Fault::new(FaultKind::Stop, victims, stop::Stop)
    }

    /// A power failure that loses unsynced data, undone by a restart.
    pub fn power(victims: Victims, loss: Loss) -> Fault {
        Fault::new(FaultKind::Power, victims, loss)
    }

    /// A disk that fails, is full or is slow.
    pub fn disk(victims: Victims, fault: DiskFault) -> Fault {
        Fault::new(FaultKind::Disk, victims, fault)
    }

    /// Kills nodes and corrupts one file of each. The seed selects the file and the offset.
    pub fn damage(victims: Victims, corruption: Corruption, seed: u64) -> Fault {
        Fault::new(FaultKind::Damage, victims, Damage { corruption, seed })
    }

    /// Clocks that jump, or run at another pace.
    pub fn clocks(victims: Victims, fault: ClockFault) -> Fault {
        Fault::new(FaultKind::Clocks, victims, fault)
    }

    /// A limit on CPU time, file descriptors or memory.
    pub fn limit(victims: Victims, limit: ResourceLimit) -> Fault {
        Fault::new(FaultKind::Resources, victims, limit)
    }

    /// A partition in which the victims take the first positions of the shape.
    pub fn partition(victims: Victims, shape: Shape) -> Fault {
        Fault::new(FaultKind::Partition, victims, shape)
    }

    /// A cut between the victims and `others`, or all other nodes if that is empty.
    pub fn cut(victims: Victims, ways: Ways, others: Vec<NodeId>) -> Fault {
        Fault::new(FaultKind::Partition, victims, Sides { ways, others })
    }

    /// An impairment of the victims' links. The seed decides about each packet.
    pub fn packets(reach: Reach, victims: Victims, impairment: Impairment, seed: u64) -> Fault {
        Fault::new(FaultKind::Packets, victims, Packets { reach, others: Vec::new(), impairment, seed })
    }

    /// An impairment of the packets that the victims send to `others`.
    pub fn packets_to(victims: Victims, others: Vec<NodeId>, impairment: Impairment, seed: u64) -> Fault {
        Fault::new(FaultKind::Packets, victims, Packets { reach: Reach::Along, others, impairment, seed })
    }

    /// The removal of a voter, which later joins again.
    pub fn remove(victims: Victims) -> Fault {
        Fault::new(FaultKind::Members, victims, AdminChange::Remove)
    }

    /// Any other change through the admin API.
    pub fn admin(change: AdminChange) -> Fault {
        Fault::without_victims(change.kind(), change)
    }

    pub(super) fn new(kind: FaultKind, victims: Victims, parameters: impl Injectable) -> Self {
        Fault { kind, victims: Some(victims), parameters: Arc::new(parameters) }
    }

    pub(super) fn without_victims(kind: FaultKind, parameters: impl Injectable) -> Self {
        Fault { kind, victims: None, parameters: Arc::new(parameters) }
    }

    /// Parses a fault in its printed form, leaving the words after it.
    pub(super) fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
        let mut keywords = Vec::new();
        for &kind in FaultKind::ALL {
            for syntax in Definition::of(kind).syntax {
                if words.take(syntax.keyword) {
                    return (syntax.read)(words);
                }
                keywords.push(syntax.keyword);
            }
        }
        if words.take(resources::OLD_KEYWORD) {
            return resources::read(words);
        }
        Err(words.error(&match words.peek().and_then(FaultKind::find) {
            Some(kind) => how_to_write(kind),
            None => format!("a fault: one of {}", keywords.join(", ")),
        }))
    }

    /// Returns the victims, which are an empty list if it has none.
    pub fn victims_or_empty(&self) -> &Victims {
        self.victims.as_ref().unwrap_or(&NO_VICTIMS)
    }

    /// Returns the victims that it names.
    pub fn nodes(&self) -> &[NodeId] {
        self.victims_or_empty().named()
    }

    /// Returns every node that it names, victim or not.
    pub fn mentioned_nodes(&self) -> Vec<NodeId> {
        [self.nodes(), self.parameters.other_nodes()].concat()
    }

    /// Returns the fault with other victims, if it has any.
    pub fn with_victims(&self, victims: Victims) -> Fault {
        let mut fault = self.clone();
        if let Some(own) = &mut fault.victims {
            *own = victims;
        }
        fault
    }

    /// Returns the graceful form of the fault, or the fault itself if its kind has none.
    pub fn graceful(&self) -> Fault {
        match self.kind.graceful_form() {
            Some(FaultKind::Stop) => Fault::stop(self.victims_or_empty().clone()),
            _ => self.clone(),
        }
    }

    /// As [`Injectable::check`].
    pub fn check(&self, topology: &Topology<'_>) -> Result<(), String> {
        self.parameters.check(self.victims_or_empty(), topology)
    }

    /// Returns its parameters, if they have this type.
    pub fn parameters<T: Injectable>(&self) -> Option<&T> {
        let parameters: &dyn Any = &*self.parameters;
        parameters.downcast_ref()
    }

    /// As [`Injectable::is_instant`].
    pub fn is_instant(&self) -> bool {
        self.parameters.is_instant()
    }

    /// Returns whether it resets connections, which leaves nothing to wait for.
    pub fn is_reset(&self) -> bool {
        self.parameters()
            .is_some_and(|packets: &Packets| packets.impairment.broken == Some(ConnectionFault::Reset))
    }

    /// As [`Injectable::stops_nodes`].
    pub fn stops_nodes(&self) -> bool {
        self.parameters.stops_nodes()
    }

    /// Maps a fault that was drawn for `n1`, `n2` and so on to the same positions in `nodes`.
    pub fn renumbered(mut self, nodes: &[NodeId]) -> Fault {
        if let Some(victims) = &mut self.victims {
            let at = |node: &NodeId| nodes.get((node.0 as usize).wrapping_sub(1)).copied().unwrap_or(*node);
            *victims = victims.found(&Vec::from_iter(victims.named().iter().map(at)));
        }
        self
    }

    /// Returns the name under which strikes are counted: its kind, except that a failed call and a full disk differ,
    /// and so do the two ends of a turn.
    pub fn label(&self) -> String {
        match self.parameters() {
            Some(DiskFault::Errors { .. }) => "error".to_owned(),
            Some(DiskFault::Full) => "full".to_owned(),
            _ if self.victims == Some(Victims::PEER) => format!("peer {}", self.kind.name()),
            _ => self.kind.name().to_owned(),
        }
    }

    /// Aims a fault at the nodes on which its event happened: `it` is the first, and a set of nodes starts with them.
    pub fn aimed_at(&self, hits: &[Hit]) -> Fault {
        let nodes = hits.iter().map(|hit| hit.node);
        match self.victims.clone() {
            Some(victims) if victims == Victims::IT => {
                self.with_victims(Victims::Nodes(nodes.take(1).collect()))
            }
            Some(victims) if victims == Victims::PEER => {
                self.with_victims(Victims::Nodes(hits.iter().filter_map(|hit| hit.peer).take(1).collect()))
            }
            Some(Victims::Role { role: role @ (Role::Majority | Role::Minority), otherwise })
                if otherwise.is_empty() =>
            {
                self.with_victims(Victims::Role { role, otherwise: nodes.collect() })
            }
            _ => self.clone(),
        }
    }
}

/// Its text has every parameter of a fault.
impl PartialEq for Fault {
    fn eq(&self, other: &Fault) -> bool {
        self.victims == other.victims && self.to_string() == other.to_string()
    }
}

impl Eq for Fault {}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.parameters.text(self.victims_or_empty()))
    }
}

impl fmt::Debug for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Says what to write in place of a kind's name that is no keyword.
fn how_to_write(kind: FaultKind) -> String {
    match kind.driver() {
        Driver::Script => format!("a single fault; this kind needs a run with the line `episode {kind}`"),
        Driver::Background => {
            format!("a single fault; this kind lasts for a whole run, with `set faults {kind}`")
        }
        Driver::Injector | Driver::Admin => {
            let keywords: Vec<&str> =
                Definition::of(kind).syntax.iter().map(|syntax| syntax.keyword).collect();
            format!("the keyword of this kind: {}", keywords.join(" or "))
        }
    }
}
