//! `kill leader`: SIGKILL, undone by a restart.

use super::{Descriptor, Generator, Injection, Needs};
use crate::cluster::Action;
use crate::node_id::NodeId;
use crate::plan::slot::choose;
use crate::plan::{Fault, Victims};

pub(super) const DESCRIPTOR: Descriptor = Descriptor {
    name: "kill",
    noun: ("kill", "kills"),
    needs: Needs::Nothing,
    is_admin: false,
    generator: Generator::Shared(|slot| Fault::Kill { victims: choose(slot.choice, slot.order) }),
    syntax: &[("kill", |words| Ok(Fault::Kill { victims: Victims::read(words)? }))],
};

pub(super) fn inject(nodes: &[NodeId]) -> Injection {
    Injection::per_node("kill", nodes, "", |node| (Action::Kill { node }, Action::Start { node }))
}
