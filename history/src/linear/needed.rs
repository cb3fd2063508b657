//! Finds the optional operations that are worth placing in a configuration, for a model with slow steps.
//!
//! An operation that never returned stays available forever. A built-in model says which states are observed, and so
//! rules out most uses of it. Of the user's model only the steps are known, so this module looks one step ahead.
//!
//! Suppose that an order places an optional operation directly before a *follower*, and the follower alone would have
//! led to the same state. Then the order is also legal without the optional one. So a shortest order places one only
//! where some follower *needs* it: a write that timed out is placed before a read of its value, and never before
//! another write.
//!
//! The answer depends only on the state and the two classes, so it is cached for the many configurations that share
//! a state.

use rustc_hash::FxHashMap;

use super::configs::Shape;
use super::expand::{Choice, Node};
use super::plan::slots_of;
use super::search::Search;
use super::{Limit, Model};

/// The cache is emptied at this size. Old entries are seldom used again, since the search moves on to other states.
const ENTRIES_MAX: usize = 1 << 18;

/// What is known about the needs of followers.
#[derive(Default)]
pub(super) struct Needs(FxHashMap<Question, Answers>);

/// A follower in a state, and one word of a bitset of optional classes.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Question {
    state: u32,
    follower: usize,
    word: usize,
}

#[derive(Clone, Copy, Default)]
struct Answers {
    tested: u64,
    needed: u64,
}

impl Needs {
    pub(super) fn bytes(&self) -> usize {
        self.0.len() * size_of::<(Question, Answers)>()
    }
}

impl<M: Model> Search<'_, M> {
    /// Takes all choices of a node, and removes the optional ones that no follower needs.
    pub(super) fn drop_unneeded(&mut self, node: &Node, choices: &mut Vec<Choice>) -> Result<(), Limit> {
        let plan = self.plan;
        let class_of = |operation: u32| plan.class_of[operation as usize];
        let mut unneeded = vec![0_u64; plan.optional_at(node.level).div_ceil(64)];
        for &(_, operation, optional) in &*choices {
            // A blind operation also serves to absorb others.
            if let Some(optional) = optional
                && !plan.classes[class_of(operation)].is_blind
            {
                unneeded[optional / 64] |= 1 << (optional % 64);
            }
        }

        // Pending operations come first, because they are fewer and need an optional one more often.
        let done = self.shape.done(&node.config);
        let pure = self.window.pure_slots.iter().zip(done).map(|(pure, done)| pure & !done);
        let pending = slots_of(pure).map(|slot| self.window.operation[slot]).chain(self.pending(node));
        let mut followers = Vec::from_iter(pending.map(|operation| (class_of(operation), None)));
        for &(_, operation, optional) in &*choices {
            if optional.is_some() {
                followers.push((class_of(operation), optional));
            }
        }

        let state = Shape::state(&node.config);
        for (follower, optional) in followers {
            for (word, unneeded) in unneeded.iter_mut().enumerate() {
                let mut candidates = *unneeded;
                // An operation cannot follow itself, and a model may fail on a step that no order has.
                if let Some(optional) = optional
                    && optional / 64 == word
                    && !self.has_two_members_left(node, optional)
                {
                    candidates &= !(1 << (optional % 64));
                }
                if candidates != 0 {
                    *unneeded &= !self.needed_among(Question { state, follower, word }, candidates)?;
                }
            }
        }
        choices.retain(|(.., optional)| optional.is_none_or(|at| unneeded[at / 64] & 1 << (at % 64) == 0));
        Ok(())
    }

    fn has_two_members_left(&self, node: &Node, optional: usize) -> bool {
        let used = self.shape.count_used(&node.config, optional);
        self.plan.optional[optional].members.len() >= used + 2
    }

    /// Returns the candidates that the follower needs.
    fn needed_among(&mut self, question: Question, candidates: u64) -> Result<u64, Limit> {
        let mut answers = self.needs.0.get(&question).copied().unwrap_or_default();
        let untested = candidates & !answers.tested;
        if untested != 0 {
            for bit in slots_of([untested]) {
                self.tick()?;
                if self.is_needed(question.state, question.word * 64 + bit, question.follower) {
                    answers.needed |= 1 << bit;
                }
            }
            answers.tested |= untested;
            if self.needs.0.len() >= ENTRIES_MAX {
                self.needs.0.clear();
            }
            self.needs.0.insert(question, answers);
        }
        Ok(answers.needed & candidates)
    }

    /// Whether an optional class and then the follower lead to a state that a shorter order does not reach.
    fn is_needed(&mut self, state: u32, optional: usize, follower: usize) -> bool {
        let classes = self.plan.classes;
        let (_, operation) = self.plan.optional[optional].members[0];
        let Some(between) = self.states.step(state, self.plan.class_of[operation as usize], classes) else {
            return false;
        };
        let Some(after) = self.states.step(between, follower, classes) else { return false };
        let is_follower_useless = classes[follower].ret.is_none() && after == between;
        !is_follower_useless && self.states.step(state, follower, classes) != Some(after)
    }
}
