//! Notices a history in which only some operations have a key.
//!
//! A built-in model describes one key. It cannot say what an operation without a key does to the others, and checks it
//! as one more object. That is a guess, so such a history is never valid.

use super::operations::Op;
use crate::display::Status;

/// Which operations had a key so far.
#[derive(Default)]
pub(crate) struct Keyless {
    has_keyed: bool,
    /// The id of the first operation that succeeded without a key. Any other may have had no effect.
    first: Option<u64>,
}

impl Keyless {
    /// Takes an operation with its final status.
    pub(crate) fn add(&mut self, op: &Op) {
        self.add_with(op.id, op.key.is_some(), op.status);
    }

    /// The same for an operation whose key or status depends on the model.
    pub(crate) fn add_with(&mut self, id: u64, has_key: bool, status: Status) {
        if has_key {
            self.has_keyed |= status != Status::Failed;
        } else if status == Status::Ok {
            self.first.get_or_insert(id);
        }
    }

    /// Returns the reason why the history cannot be called valid, if there is one.
    pub(crate) fn doubt(&self) -> Option<String> {
        if !self.has_keyed {
            return None;
        }
        let id = self.first?;
        Some(format!("#{id} has no key although others do, so it may affect any key"))
    }
}
