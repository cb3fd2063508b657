//! `transfer n3 n1`: transfers leadership to the first of these nodes that can take it.

use crate::plan::kind::{Driver, Generator, Kind, Needs, Overlap, Syntax};
use crate::plan::typed_fault::TypedFault;
use crate::plan::{Fault, FaultKind, SyntaxError, Words};

pub(super) static KIND: Kind = Kind {
    singular: "transfer",
    plural: "transfers",
    syntax: &[Syntax { keyword: "transfer", read }],
    needs: Needs::Nodes(2, "one node cannot transfer leadership"),
    driver: Driver::Admin,
    overlap: Overlap::Free,
    generator: Some(Generator::Shared(|slot| Fault::Transfer { order: slot.order })),
    ..Kind::new("transfer", FaultKind::Transfer)
};

fn read(words: &mut Words<'_>) -> Result<TypedFault, SyntaxError> {
    let order = words.nodes();
    if order.is_empty() {
        return Err(words.error("a node like n3"));
    }
    Ok(Fault::Transfer { order }.into())
}
