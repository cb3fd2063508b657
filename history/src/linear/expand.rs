//! Expands a configuration by one operation. These rules prune the choices without losing a linearization:
//!
//! * A pure operation is linearized as soon as its result fits, since it changes no state.
//! * Among equal optional operations, the earliest is used first (see `plan`). One that changes nothing is
//!   skipped, unless it is blind and makes another one absorbable.
//! * An optional operation is skipped if it leads to a state that nothing observes
//!   ([`ObservedStates`](super::ObservedStates)). A required quiet one that does so waits until its return,
//!   since it can be absorbed later.
//! * A blind operation is not tried directly after an unobserved quiet one: leaving that one out, or
//!   absorbable, is at least as good.
//! * An operation is linearized only when it returns or is needed by one that does.
//! * With slow steps, an optional operation is placed only where the next one needs it (see `needed`).
//! * Dominated configurations are dropped (see `configs`).

use super::configs::Shape;
use super::plan::{NONE, slots_of};
use super::search::{ABSORBED, Search};
use super::{Limit, Model};

/// A configuration that is being expanded.
pub(super) struct Node {
    pub(super) level: usize,
    pub(super) config: Vec<u64>,
    /// The last step of its order.
    pub(super) trail: u32,
    /// Whether its last step was a quiet operation whose effect was not observed.
    pub(super) is_idle: bool,
}

/// The successor configuration under construction, with the steps that lead to it from its parent.
#[derive(Default)]
pub(super) struct Draft {
    pub(super) config: Vec<u64>,
    pub(super) steps: Vec<u32>,
}

/// A candidate for the next step: its rank by invocation, the operation, and its optional class if it has
/// one.
pub(super) type Choice = (u32, u32, Option<usize>);

impl<M: Model> Search<'_, M> {
    /// Generates all successors of a node. Returns the last step of a complete linearization, if one is
    /// found.
    ///
    /// The operations that were invoked first are inserted last, because the newest configuration is expanded
    /// first. Operations usually take effect in invocation order, even those that never return.
    pub(super) fn expand(&mut self, node: &Node) -> Result<Option<u32>, Limit> {
        self.window.move_to(self.plan, node.level);
        let mut choices = std::mem::take(&mut self.choices);
        for optional in 0..self.plan.optional_at(node.level) {
            if let Some(operation) = self.next_member(node, optional) {
                choices.push((self.plan.rank_of[operation as usize], operation, Some(optional)));
            }
        }
        for operation in self.pending(node) {
            choices.push((self.plan.rank_of[operation as usize], operation, None));
        }
        if M::has_slow_steps() && self.plan.optional_at(node.level) > 0 {
            self.drop_unneeded(node, &mut choices)?;
        }
        choices.sort_unstable_by(|one, other| other.cmp(one));
        for (_, operation, optional) in choices.drain(..) {
            if let Some(found) = self.linearize(node, operation, optional)? {
                return Ok(Some(found));
            }
        }
        self.choices = choices;
        Ok(None)
    }

    /// Returns the earliest operation of an optional class that a node has not used, if one is available.
    pub(super) fn next_member(&self, node: &Node, optional: usize) -> Option<u32> {
        let used = self.shape.count_used(&node.config, optional);
        let &(first_level, operation) = self.plan.optional[optional].members.get(used)?;
        (first_level <= node.level).then_some(operation)
    }

    /// Returns the pending operations that are not pure, and that a node has not linearized. The window must be at
    /// the node's level.
    pub(super) fn pending(&self, node: &Node) -> impl Iterator<Item = u32> {
        let done = self.shape.done(&node.config);
        let pending = self.window.other_slots.iter().zip(done).map(|(others, done)| others & !done);
        slots_of(pending).map(|slot| self.window.operation[slot])
    }

    /// Generates the successor in which `operation` is linearized next.
    pub(super) fn linearize(
        &mut self,
        node: &Node,
        operation: u32,
        optional: Option<usize>,
    ) -> Result<Option<u32>, Limit> {
        let class = self.plan.class_of[operation as usize];
        let (is_blind, is_quiet) = (self.plan.classes[class].is_blind, self.plan.classes[class].is_quiet);
        if is_blind && node.is_idle {
            return Ok(None);
        }
        self.tick()?;
        let state = Shape::state(&node.config);
        let Some(next) = self.states.step(state, class, self.plan.classes) else { return Ok(None) };
        if optional.is_some() && next == state && !(is_blind && self.absorbs_more(&node.config)) {
            return Ok(None);
        }
        let is_returning = operation == self.plan.levels[node.level].target;
        if (optional.is_some() || is_quiet && !is_returning) && self.states.is_irrelevant(state, next) {
            return Ok(None);
        }
        self.draft.config.clear();
        self.draft.config.extend_from_slice(&node.config);
        self.draft.config[0] = u64::from(next);
        self.draft.steps.clear();
        self.draft.steps.push(operation);
        match optional {
            Some(optional) => self.shape.use_one(&mut self.draft.config, optional),
            None => self.shape.set_done(&mut self.draft.config, self.plan.slot_of[operation as usize]),
        }
        if is_blind {
            self.shape.absorb(&mut self.draft.config, &self.window.quiet_slots);
        }
        if next != state {
            self.try_all_pure()?;
        }
        self.finish_draft(node, is_quiet && self.draft.steps.len() == 1)
    }

    /// Stores the draft as a successor of `node`, on a later level if it has linearized the returning operation.
    pub(super) fn finish_draft(&mut self, node: &Node, is_idle: bool) -> Result<Option<u32>, Limit> {
        let slot = self.plan.slot_of[self.plan.levels[node.level].target as usize];
        if self.shape.is_done(&self.draft.config, slot) {
            self.shape.clear(&mut self.draft.config, slot);
            return self.arrive(node.level + 1, node.trail);
        }
        self.keep(node.level, node.trail, is_idle);
        Ok(None)
    }

    /// Advances the draft to `level`, and further while the returning operation is already linearized. Newly
    /// invoked pure operations are linearized on the way. Returns the last step if the linearization is
    /// complete.
    pub(super) fn arrive(&mut self, level: usize, trail: u32) -> Result<Option<u32>, Limit> {
        let plan = self.plan;
        for level in level..plan.levels.len() {
            for &operation in &plan.calls[plan.calls_begin(level)..plan.levels[level].calls_end] {
                if plan.classes[plan.class_of[operation as usize]].is_pure {
                    self.try_pure(operation)?;
                }
            }
            let target = plan.levels[level].target;
            let slot = plan.slot_of[target as usize];
            let is_done = self.shape.is_done(&self.draft.config, slot);
            if !is_done {
                self.keep(level, trail, false);
                if !self.shape.is_absorbable(&self.draft.config, slot) {
                    return Ok(None);
                }
                // The operation can also be placed, unobserved, just before the last blind one.
                self.draft.steps.push(target | ABSORBED);
            }
            self.shape.clear(&mut self.draft.config, slot);
        }
        Ok(Some(self.steps_taken(trail)))
    }

    /// Linearizes a pure operation if its result matches the draft's state.
    fn try_pure(&mut self, operation: u32) -> Result<(), Limit> {
        self.tick()?;
        let state = Shape::state(&self.draft.config);
        let class = self.plan.class_of[operation as usize];
        if self.states.step(state, class, self.plan.classes).is_some() {
            self.shape.set_done(&mut self.draft.config, self.plan.slot_of[operation as usize]);
            self.draft.steps.push(operation);
        }
        Ok(())
    }

    /// Whether a blind operation would make another operation absorbable.
    fn absorbs_more(&self, config: &[u64]) -> bool {
        let (done, absorbable) = (self.shape.done(config), self.shape.absorbable(config));
        let slots = self.window.quiet_slots.iter().zip(done).zip(absorbable);
        slots.into_iter().any(|((slots, done), absorbable)| slots & !done & !absorbable != 0)
    }

    /// Linearizes every pending pure operation whose result matches the draft's state.
    fn try_all_pure(&mut self) -> Result<(), Limit> {
        for word in 0..self.shape.words {
            let pending = self.window.pure_slots[word] & !self.shape.done(&self.draft.config)[word];
            for bit in slots_of([pending]) {
                let operation = self.window.operation[word * 64 + bit];
                assert!(operation != NONE, "an occupied slot has an operation");
                self.try_pure(operation)?;
            }
        }
        Ok(())
    }
}
