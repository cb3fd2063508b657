//! The listing workload: creates and deletes keys under a prefix, and lists them in small pages. To the checker
//! a prefix is a set whose reads are not atomic.

use std::collections::VecDeque;

use ordeal_history::models::ModelKind;
use ordeal_system::Feature;
use ordeal_system::op::{Completion, Op, Shape, Value};

use super::builtin::{Builtin, ConsistencyOptions};
use super::objects::Objects;
use super::{Context, Generator};

const KEYS_MAX: u32 = 48;
/// Acknowledged keys that may still be deleted. Older ones stay to the end.
const RECENT_MAX: usize = 32;
const FINAL_PAGE: u64 = 7;

pub(super) const WORKLOAD: Builtin = Builtin {
    consistency_options: ConsistencyOptions::Objects,
    joins_mix: Some(Feature::List),
    ..Builtin::new(
        "listing",
        "Creates and deletes keys, and lists them page by page",
        || ModelKind::SetFull,
        |setup| Box::new(Listings { objects: Objects::new('d', setup, KEYS_MAX), recent: VecDeque::new() }),
    )
};

struct Listings {
    objects: Objects,
    /// Prefixes and names, oldest first.
    recent: VecDeque<(Value, Value)>,
}

impl Generator for Listings {
    fn next(&mut self, context: &mut Context<'_>) -> anyhow::Result<Op> {
        if context.reads(20) {
            return Ok(list(2 + context.below(10)).on(self.objects.any(context)));
        }
        Ok(match self.recent.remove(usize::try_from(context.below(4 * RECENT_MAX as u64))?) {
            Some((key, name)) => Op::write("remove", name).on(key),
            None => Op::write("add", context.unique()).on(self.objects.for_write(context)),
        })
    }

    fn complete(&mut self, _client: usize, op: &Op, completion: &Completion) -> Option<Op> {
        if op.f == "add" && completion.is_ok() {
            if self.recent.len() == RECENT_MAX {
                self.recent.pop_front();
            }
            self.recent.push_back((op.key.clone(), op.value.clone()));
        }
        None
    }

    fn final_reads(&mut self) -> anyhow::Result<Vec<Op>> {
        Ok(self.objects.on_all(&list(FINAL_PAGE)))
    }
}

fn list(page: u64) -> Op {
    Op::new("list", page).returning(Shape::LIST)
}
