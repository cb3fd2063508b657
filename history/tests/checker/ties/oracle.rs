//! Decides small tables by brute force, from the definition of equal times in docs/checking.md.

use ordeal_history::Instants;

use super::simulation::{Object, Row};

/// The rows of a table, in the order of the file.
#[derive(Clone, Copy)]
pub struct Oracle<'a> {
    pub rows: &'a [Row],
    pub instants: Instants,
}

impl Oracle<'_> {
    /// Whether one row certainly succeeded before another began.
    pub fn precedes(self, one: usize, other: usize) -> bool {
        self.rows[one].is_acknowledged && self.has_ended_before(one, other)
    }

    pub fn is_linearizable(self, object: Object) -> bool {
        self.extends(object, &[], &Vec::from_iter(0..self.rows.len()))
    }

    /// Whether `accepts` holds for any exact times that the table allows. It gets the rows by their start.
    pub fn has_exact_times(self, accepts: &dyn Fn(&[Row]) -> bool) -> bool {
        self.refines(&Vec::from_iter(0..self.rows.len()), &[], &[], accepts)
    }

    fn has_ended_before(self, one: usize, other: usize) -> bool {
        let first = &self.rows[one];
        let second = &self.rows[other];
        let are_twins = first.start == second.end;
        let is_in_order = !are_twins || (self.instants == Instants::Ordered && one < other);
        first.end < second.start
            || (first.end == second.start && first.client == second.client && is_in_order)
    }

    fn extends(self, object: Object, state: &[u64], rest: &[usize]) -> bool {
        if rest.iter().all(|&at| !self.rows[at].is_acknowledged) {
            return true;
        }
        rest.iter().any(|&next| {
            let mut state = state.to_vec();
            !rest.iter().any(|&other| self.precedes(other, next))
                && object.apply(&mut state, self.rows[next].argument) == self.rows[next].result
                && self.extends(object, &state, &without(rest, next))
        })
    }

    /// Tries each next event. `begun` are the rows with a new start, and `pending` their indexes there and in the table.
    fn refines(
        self,
        waiting: &[usize],
        pending: &[(usize, usize)],
        begun: &[Row],
        accepts: &dyn Fn(&[Row]) -> bool,
    ) -> bool {
        if waiting.is_empty() && pending.is_empty() {
            return accepts(begun);
        }
        let now = (2 * begun.len() - pending.len()) as u64;
        let unfinished = || waiting.iter().copied().chain(pending.iter().map(|(_, at)| *at));
        let is_idle = |client| pending.iter().all(|(_, at)| self.rows[*at].client != client);
        let can_begin = |&at: &usize| {
            is_idle(self.rows[at].client) && !unfinished().any(|other| self.has_ended_before(other, at))
        };

        // An early call is never worse, so the only choice is among the rows of one client.
        if let Some(first) = waiting.iter().copied().find(can_begin) {
            let own = waiting.iter().copied().filter(|&at| self.rows[at].client == self.rows[first].client);
            return own.filter(can_begin).any(|at| {
                let pending = [pending, &[(begun.len(), at)]].concat();
                let begun = [begun, &[Row { start: now, ..self.rows[at].clone() }]].concat();
                self.refines(&without(waiting, at), &pending, &begun, accepts)
            });
        }
        let tick = pending.iter().map(|(_, at)| self.rows[*at].end).min();
        pending.iter().filter(|(_, at)| Some(self.rows[*at].end) == tick).any(|&ending| {
            let mut begun = begun.to_vec();
            begun[ending.0].end = now;
            self.refines(waiting, &without(pending, ending), &begun, accepts)
        })
    }
}

fn without<T: Copy + PartialEq>(all: &[T], one: T) -> Vec<T> {
    all.iter().copied().filter(|other| *other != one).collect()
}
