//! The watch workload: puts and deletes a key, and follows its changes. Every watch resumes after the last
//! revision that its client saw.

use std::collections::HashMap;

use ordeal_history::models::ModelKind;

use super::builtin::Builtin;
use super::mix::Mix;
use super::{Context, Generator};
use crate::op::{Completion, Op, Shape};
use crate::system::Feature;

const KEY: &str = "w0";

pub(super) const WORKLOAD: Builtin = Builtin {
    joins_mix: Some(Feature::Watch),
    ..Builtin::new(
        "watch",
        "Changes a key, and follows its changes from a revision",
        || ModelKind::Watch,
        |setup| Box::new(Watches { has_slow_watcher: Mix::of(setup).has_slow_watcher, ..Watches::default() }),
    )
};

#[derive(Default)]
struct Watches {
    /// Whether the first client falls far behind.
    has_slow_watcher: bool,
    /// The highest revision that was acknowledged.
    latest: Option<i64>,
    /// The revision after which each client resumes.
    positions: HashMap<usize, i64>,
}

impl Generator for Watches {
    fn next(&mut self, context: &mut Context<'_>) -> anyhow::Result<Op> {
        let percent = if self.has_slow_watcher && context.client == 0 { 3 } else { 35 };
        let op = match self.latest.filter(|_| context.reads(percent)) {
            Some(latest) => {
                let position = *self.positions.entry(context.client).or_insert(latest);
                Op::new("watch", position).returning(Shape::PAIRS)
            }
            None if context.below(4) == 0 => {
                Op::new("delete", ()).returning(Shape::INTEGER_OR_NULL.stored_as("revision"))
            }
            None => Op::new("put", context.unique()).returning(Shape::INTEGER.stored_as("revision")),
        };
        Ok(op.on(KEY))
    }

    fn complete(&mut self, client: usize, op: &Op, completion: &Completion) -> Option<Op> {
        match (op.f.as_str(), completion) {
            ("watch", Completion::Ok(events)) => {
                self.positions.insert(client, events.as_array()?.last()?[0].as_i64()?);
            }
            // The position may have been compacted.
            ("watch", Completion::Failed(_)) => _ = self.positions.insert(client, self.latest?),
            (_, Completion::Ok(revision)) => self.latest = self.latest.max(revision.as_i64()),
            _ => {}
        }
        None
    }
}
