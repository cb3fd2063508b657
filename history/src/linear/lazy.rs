//! The dive of a model with slow steps, which tries one choice at a time.
//!
//! An ordinary dive generates all successors of a configuration. Operations that never returned stay available
//! forever, so it would try each of them in each state, although most histories need few of them and need them soon.
//! Here an *attempt* tries a single choice, and queues another attempt for the next one. The choices are, in order:
//!
//! 1. all pending operations that seem to be reads, if they fit the state and do not change it;
//! 2. the returning operation, and then each other pending one by the time of its invocation;
//! 3. each class of operations that never returned, the newest first.
//!
//! The attempt with the highest level goes first, as in a depth-first search, but unlikely choices have a *penalty*
//! that is subtracted from the level. So the search reconsiders its last few steps before it blames a timeout, and a
//! recent timeout before an old one. Penalties add up along an order, until it gets further than any before it.
//!
//! This only orders the choices. Each is tried in the end, so an empty queue proves that there is no linearization.

use std::collections::BinaryHeap;

use super::configs::Shape;
use super::expand::Node;
use super::search::Search;
use super::{Limit, Model};

/// The penalty of the newest operation that never returned. It is charged once more for each doubling of the number of
/// newer ones, so the combinations that precede an old one are only polynomially many.
const OPTIONAL_PENALTY: u32 = 8;

/// The penalty for putting off a read that fits. That helps only if it turns out to change some other state.
const DEFERRED_READ_PENALTY: u32 = 1 << 24;

/// The attempts that remain.
#[derive(Default)]
pub(super) struct Attempts {
    queue: BinaryHeap<Attempt>,
    count: u64,
    /// The penalty of the running attempt, which the configurations that it finds inherit.
    penalty: u32,
}

/// A choice in a configuration. The first two fields are its priority.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Attempt {
    score: i64,
    number: u64,
    pub(super) level: usize,
    pub(super) id: u32,
    /// The position among the choices of the configuration.
    choice: usize,
    /// The penalty of the order so far.
    inherited: u32,
    /// The same with the penalty of this choice.
    penalty: u32,
}

impl Attempts {
    /// Queues the first choice of a new configuration.
    pub(super) fn add(&mut self, level: usize, id: u32, is_furthest: bool) {
        if is_furthest {
            self.penalty = 0;
        }
        let penalty = self.penalty;
        self.push(Attempt { score: 0, number: 0, level, id, choice: 0, inherited: penalty, penalty });
    }

    pub(super) fn pop(&mut self) -> Option<Attempt> {
        self.queue.pop()
    }

    pub(super) fn bytes(&self) -> usize {
        self.queue.len() * size_of::<Attempt>()
    }

    fn push(&mut self, attempt: Attempt) {
        self.count += 1;
        let level = i64::try_from(attempt.level).expect("fewer levels than operations");
        self.queue.push(Attempt { score: level - i64::from(attempt.penalty), number: self.count, ..attempt });
    }
}

impl<M: Model> Search<'_, M> {
    /// Makes an attempt. Returns the last step of a complete linearization, if it finds one.
    pub(super) fn attempt(&mut self, node: &Node, attempt: Attempt) -> Result<Option<u32>, Limit> {
        self.window.move_to(self.plan, node.level);
        let mut pending = Vec::from_iter(self.pending(node));
        let returning = self.plan.levels[node.level].target;
        pending.sort_unstable_by_key(|&operation| {
            (operation != returning, self.plan.rank_of[operation as usize])
        });
        let optional_classes = self.plan.optional_at(node.level);
        let has_reads = attempt.choice == 0 && self.draft_reads(node, &pending)?;

        // The next choice is queued first, so that the successors of this one are newer and precede it.
        if attempt.choice < pending.len() + optional_classes {
            let inherited =
                attempt.inherited.saturating_add(if has_reads { DEFERRED_READ_PENALTY } else { 0 });
            let own = match attempt.choice.checked_sub(pending.len()) {
                Some(newer) => OPTIONAL_PENALTY * (1 + (newer + 1).ilog2()),
                None => 0,
            };
            let penalty = inherited.saturating_add(own);
            self.attempts.push(Attempt { choice: attempt.choice + 1, inherited, penalty, ..attempt });
        } else {
            self.set_expanded(attempt.level, attempt.id);
        }

        self.attempts.penalty = attempt.penalty;
        let found = match attempt.choice.checked_sub(1) {
            None if has_reads => self.finish_draft(node, false),
            None => Ok(None),
            Some(at) if at < pending.len() => self.linearize(node, pending[at], None),
            Some(at) => {
                let optional = optional_classes - 1 - (at - pending.len());
                match self.next_member(node, optional) {
                    Some(operation) => self.linearize(node, operation, Some(optional)),
                    None => Ok(None),
                }
            }
        };
        self.attempts.penalty = 0;
        found
    }

    /// Drafts the successor in which all apparent reads that fit the state are linearized. Returns whether there is one.
    fn draft_reads(&mut self, node: &Node, pending: &[u32]) -> Result<bool, Limit> {
        self.draft.config.clone_from(&node.config);
        self.draft.steps.clear();
        let state = Shape::state(&node.config);
        for &operation in pending {
            let class = self.plan.class_of[operation as usize];
            if !M::seems_pure(&self.plan.classes[class].op) {
                continue;
            }
            self.tick()?;
            if self.states.step(state, class, self.plan.classes) == Some(state) {
                self.shape.set_done(&mut self.draft.config, self.plan.slot_of[operation as usize]);
                self.draft.steps.push(operation);
            }
        }
        Ok(!self.draft.steps.is_empty())
    }
}
