//! `transfer n3 n1`: transfers leadership to the first of these nodes that can take it.

use crate::definition::{Definition, Generator, Syntax};
use crate::{AdminChange, Fault, SyntaxError, Words};

pub(super) static DEFINITION: Definition = Definition {
    syntax: &[Syntax { keyword: "transfer", read }],
    generator: Some(Generator::Shared(|slot| Fault::admin(AdminChange::Transfer { order: slot.order }))),
    ..Definition::NONE
};

fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    let order = words.nodes();
    if order.is_empty() {
        return Err(words.error("a node like n3"));
    }
    Ok(Fault::admin(AdminChange::Transfer { order }))
}
