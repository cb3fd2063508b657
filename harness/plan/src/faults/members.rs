//! Membership changes: `add n6` or `remove leader`, undone by the opposite change.

use ordeal_client::wire::NodeId;

use crate::definition::{Definition, Generator, Syntax};
use crate::slot::Extent;
use crate::{AdminChange, Fault, Settings, SyntaxError, VOTERS_MIN, Victims, Words};

pub(super) static DEFINITION: Definition = Definition {
    syntax: &[Syntax { keyword: "add", read: read_add }, Syntax { keyword: "remove", read: read_remove }],
    generator: Some(Generator::Shared(|slot| change(slot.settings, slot.index, slot.choice, &slot.order))),
    ..Definition::NONE
};

fn read_add(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    Ok(Fault::admin(AdminChange::Add { node: words.node("", "a node like n6")? }))
}

fn read_remove(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    let victims = match words.peek_name() {
        Some(_) => Victims::Nodes(vec![words.node("", "a node like n3")?]),
        None => Victims::read(words)?,
    };
    Ok(Fault::remove(victims))
}

/// Alternates between adding and removing, as far as the cluster size allows.
fn change(settings: &Settings, at: usize, choice: Extent, order: &[NodeId]) -> Fault {
    let may_leave = settings.nodes > VOTERS_MIN;
    match settings.spare() {
        Some(spare) if at.is_multiple_of(2) || !may_leave => Fault::admin(AdminChange::Add { node: spare }),
        Some(_) | None => Fault::remove(match choice {
            Extent::Leader => Victims::leader(order[0]),
            Extent::One | Extent::Majority | Extent::All => Victims::Nodes(vec![order[0]]),
        }),
    }
}
