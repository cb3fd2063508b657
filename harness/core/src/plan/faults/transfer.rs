//! `transfer n3 n1`: transfers leadership to the first of these nodes that can take it.

use super::{Descriptor, Generator, Needs};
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
    let order = Some(words.nodes()).filter(|order| !order.is_empty());
    Ok(Fault::Transfer { order: order.ok_or_else(|| words.error("a node like n3"))? })
}
