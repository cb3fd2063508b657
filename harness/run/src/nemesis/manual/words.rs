//! Parses the words of a command that gives a fault by hand.

use ordeal_plan::schedule::read_entry;
use ordeal_plan::{Entry, Fault, Item, NodeNames, Victims, Words};
use ordeal_system::Capabilities;

pub(super) const RUN_HINT: &str = "write it into a file, for `ordeal run --schedule`";

/// Text that is not a fault, or names no node.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidWords(String);

/// A fault as it was given.
pub struct ManualFault {
    /// The fault.
    pub fault: Fault,
    /// Its duration. Without one, it lasts until it is ended by hand.
    pub(super) for_ms: Option<u64>,
}

/// Parses a line of a schedule that has no start time, and need not have a duration.
pub(super) fn read_fault(line: &str, system: &Capabilities) -> anyhow::Result<ManualFault> {
    let words = Words::of(line).all::<String>();
    let entry = match read_entry(1, &format!("0 {}", words.join(" ")), system) {
        Ok(entry) => entry,
        Err(error) => return Err(invalid(error.without_position(), &NodeNames::of(system)).into()),
    };
    if entry.trigger.is_some() || !entry.event_triggers().is_empty() {
        return Err(InvalidWords(format!("a trigger needs a run\nhint: {RUN_HINT}")).into());
    }
    match entry.item {
        Item::Fault(fault) if entry.for_ms == Entry::UNTIL_END => Ok(ManualFault { fault, for_ms: None }),
        Item::Fault(fault) => Ok(ManualFault { fault, for_ms: Some(entry.for_ms) }),
        episode @ Item::Episode(_) => anyhow::bail!("`{episode}` needs a run\nhint: {RUN_HINT}"),
    }
}

/// Parses the target of a command.
pub(super) fn read_victims(text: &str, names: &NodeNames) -> Result<Victims, InvalidWords> {
    Victims::read_named(text, names)
        .map_err(|error| invalid(&ordeal_base::text::one_line(&error.reason()), names))
}

fn invalid(reason: &str, names: &NodeNames) -> InvalidWords {
    if names.is_empty() {
        return InvalidWords(format!(
            "{reason}\nhint: a fault is like `kill leader` or `disk n2 full for 10`"
        ));
    }
    InvalidWords(format!("{reason}\nhint: the names are {}", names.listing()))
}
