//! Collects the data that the engine no longer needs and that may be slow to free, for a driver that has another thread.

use super::state::State;
use crate::raft::Discarded;
use crate::shard::ShardView;

#[derive(Debug)]
#[expect(dead_code, reason = "the contents are only dropped")]
pub(super) enum Item {
    Raft(Discarded),
    /// A state that a snapshot has replaced.
    State(Box<State>),
    /// A reader's view, which may be the last copy of its shard.
    View(ShardView),
}

/// Drops each item at once, until the first [`Garbage::take`] shows that the driver wants them.
#[derive(Debug, Default)]
pub(crate) struct Garbage(Option<Vec<Item>>);

impl Garbage {
    /// Returns the items so far, if there are any.
    pub(crate) fn take(&mut self) -> Option<Garbage> {
        let items = self.0.replace(Vec::new())?;
        (!items.is_empty()).then_some(Garbage(Some(items)))
    }

    pub(super) fn add(&mut self, item: Item) {
        if let Some(items) = &mut self.0 {
            items.push(item);
        }
    }
}
