//! `transfer n3 n1`: transfers leadership to the first of these nodes that can take it.

use super::{Descriptor, Generator, Needs};
use crate::node_id::NodeId;
use crate::plan::{Fault, SyntaxError, Words};

pub(super) const DESCRIPTOR: Descriptor = Descriptor {
    name: "transfer",
    noun: ("transfer", "transfers"),
    needs: Needs::Nodes(2, "one node cannot transfer leadership"),
    is_admin: true,
    generator: Generator::Shared(|slot| Fault::Transfer { order: slot.order }),
    syntax: &[("transfer", read)],
};

fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    let first: NodeId = words.read("a node like n3")?;
    Ok(Fault::Transfer { order: [vec![first], words.all()].concat() })
}
