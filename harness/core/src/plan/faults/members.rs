//! Membership changes: `add n6` or `remove leader`, undone by the opposite change.

use crate::node_id::NodeId;
use crate::plan::kind::{Driver, Generator, Kind, Needs, Overlap, Syntax};
use crate::plan::slot::Extent;
use crate::plan::typed_fault::TypedFault;
use crate::plan::{Fault, FaultKind, MembersChange, Settings, SyntaxError, VOTERS_MIN, Victims, Words};

pub(super) static KIND: Kind = Kind {
    singular: "membership change",
    plural: "membership changes",
    syntax: &[Syntax { keyword: "add", read: read_add }, Syntax { keyword: "remove", read: read_remove }],
    needs: Needs::Nodes(VOTERS_MIN, "three voters always stay"),
    driver: Driver::Admin,
    overlap: Overlap::Free,
    generator: Some(Generator::Shared(|slot| Fault::Members {
        change: change(slot.settings, slot.index, slot.choice, &slot.order),
    })),
    ..Kind::new("members", FaultKind::Members)
};

fn read_add(words: &mut Words<'_>) -> Result<TypedFault, SyntaxError> {
    Ok(Fault::Members { change: MembersChange::Joins(words.node("", "a node like n6")?) }.into())
}

fn read_remove(words: &mut Words<'_>) -> Result<TypedFault, SyntaxError> {
    let victims = match words.peek_name() {
        Some(_) => Victims::Nodes(vec![words.node("", "a node like n3")?]),
        None => Victims::read(words)?,
    };
    Ok(Fault::Members { change: MembersChange::Leaves(victims) }.into())
}

/// Alternates between adding and removing, as far as the cluster size allows.
fn change(settings: &Settings, at: usize, choice: Extent, order: &[NodeId]) -> MembersChange {
    let may_leave = settings.nodes > VOTERS_MIN;
    match settings.spare() {
        Some(spare) if at.is_multiple_of(2) || !may_leave => MembersChange::Joins(spare),
        Some(_) | None => MembersChange::Leaves(match choice {
            Extent::Leader => Victims::leader(order[0]),
            Extent::One | Extent::Majority | Extent::All => Victims::Nodes(vec![order[0]]),
        }),
    }
}
