//! `pause leader`: SIGSTOP, undone by SIGCONT.

use super::{Descriptor, Generator, Injection, Needs};
use crate::cluster::Action;
use crate::node_id::NodeId;
use crate::plan::slot::choose;
use crate::plan::{Fault, Victims};

pub(super) const DESCRIPTOR: Descriptor = Descriptor {
    name: "pause",
    noun: ("pause", "pauses"),
    needs: Needs::Nothing,
    is_admin: false,
    generator: Generator::Shared(|slot| Fault::Pause { victims: choose(slot.choice, slot.order) }),
    syntax: &[("pause", |words| Ok(Fault::Pause { victims: Victims::read(words)? }))],
};

pub(super) fn inject(nodes: &[NodeId]) -> Injection {
    Injection::per_node("pause", nodes, "", |node| (Action::Pause { node }, Action::Resume { node }))
}
