//! Looks for a linearization of a bank, from read to read.
//!
//! A transfer whose outcome is unknown may take effect at any later time. In the general search, each one therefore
//! adds a choice to every later step, and a wrong choice shows only at the next read. Here the reads lead. Each shows
//! the whole state, so the transfers between two of them must add up to their difference (see `sums`), and a transfer
//! that timed out is used only where a difference calls for it.
//!
//! A *layer* holds a few partial orders with the same number of reads. Those with the fewest transfers are kept,
//! since an order with more has probably skipped a read. If none can be extended, the search goes back and makes a
//! greater [`Effort`]. It never tries everything, so its failure proves nothing.

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use rustc_hash::FxHashSet;

use super::sums::{Sums, Transfer};
use crate::linear::{Decision, Entry, Limits, Trace, decide};
use crate::models::{Bank, BankOp, BankRet, SequentialSpec};

/// How hard the search tries to get past a read.
struct Effort {
    /// How many of the newest unused timeouts it considers.
    timeouts: usize,
    /// How many more transfers than the fewest an order may have.
    slack: usize,
    /// The most orders in a layer.
    width: usize,
    /// How many layers it goes back.
    rewind: usize,
}

/// The first is enough for most reads, and the search returns to it after each hard one.
const EFFORTS: [Effort; 9] = [
    Effort { timeouts: 2, slack: 0, width: 2, rewind: 0 },
    Effort { timeouts: 4, slack: 1, width: 8, rewind: 16 },
    Effort { timeouts: TIMEOUTS_MAX, slack: 1, width: 8, rewind: 16 },
    Effort { timeouts: 4, slack: 2, width: 32, rewind: 64 },
    Effort { timeouts: 32, slack: 0, width: 4, rewind: 0 },
    Effort { timeouts: TIMEOUTS_MAX, slack: 0, width: 4, rewind: 0 },
    Effort { timeouts: 8, slack: 2, width: 64, rewind: 256 },
    Effort { timeouts: 16, slack: 4, width: 256, rewind: 64 },
    Effort { timeouts: TIMEOUTS_MAX, slack: 2, width: 32, rewind: REWIND_MAX },
];

/// How many partial orders the search may extend, besides [`CREDIT_PER_READ`] for each read that it has passed. Where
/// that is too few, as in a bank of two accounts, the balances say little about the order.
const CREDIT: usize = 100_000;

/// The same without timeouts, where the general search is a good alternative.
const CREDIT_WITHOUT_TIMEOUTS: usize = 5_000;

const CREDIT_PER_READ: usize = 10;

/// The unused timeouts that an order remembers.
const TIMEOUTS_MAX: usize = 4_096;

/// The most layers that the search can go back.
const REWIND_MAX: usize = 1_024;

/// From this many timeouts on, only one of several equal ones is considered.
const EQUAL_TIMEOUTS_MAX: usize = 64;

/// The growing limits on the transfers between two reads, besides those that real time puts there.
const EXTRA_TRANSFERS: [usize; 12] = [0, 1, 2, 3, 4, 6, 8, 11, 15, 22, 32, 64];

/// The steps of the general search that orders the transfers between two reads, besides ten for each transfer.
const ORDERING_STEPS: u64 = 100_000;

/// Returns a linearization, if it finds one. Each read must have one balance for each account.
pub(super) fn linearize(bank: &Bank, trace: &Trace<Bank>, limits: &Limits<'_>) -> Option<Vec<usize>> {
    let mut beam = Beam::new(bank, trace, limits)?;
    let reads = beam.calls.iter().filter(|&&at| beam.balances(at).is_some()).count();
    let mut start = Partial { balances: &bank.0, ..Partial::default() };
    beam.enter(&mut start);
    let mut layers = VecDeque::from([vec![start]]);
    for _ in 0..reads {
        if !EFFORTS.iter().any(|effort| beam.advance(&mut layers, effort)) {
            return None;
        }
        beam.credit += CREDIT_PER_READ;
        if layers.len() > REWIND_MAX {
            layers.pop_front();
        }
    }
    layers.back()?.iter().find_map(|partial| beam.finish(partial))
}

/// An order that ends with a read. Operations are positions in the trace.
#[derive(Clone, Default)]
struct Partial<'a> {
    balances: &'a [u64],
    /// How many of [`Beam::calls`] began early enough to precede the next read.
    entered: usize,
    /// Those of them that completed and are not in the order, by their completions.
    pending: Vec<usize>,
    /// Those of them that timed out and are not in the order, by their calls.
    timeouts: Rc<VecDeque<usize>>,
    /// The number of transfers in the order.
    transfers: usize,
    /// How many of them timed out.
    timeouts_used: usize,
    /// The last operation, as an index of [`Beam::links`].
    last: Option<usize>,
}

/// An operation of some order, and the link before it.
struct Link {
    at: usize,
    previous: Option<usize>,
}

/// A read that may come next in a partial order.
struct Goal<'a, 'b> {
    partial: &'b Partial<'a>,
    read: usize,
    sums: Sums<'b>,
}

/// A way to reach a goal.
struct Extension<'a, 'b> {
    partial: &'b Partial<'a>,
    read: usize,
    transfers: Vec<usize>,
}

struct Beam<'a> {
    trace: &'a Trace<Bank>,
    limits: Limits<'a>,
    /// The operations that can matter, in the order of their calls.
    calls: Vec<usize>,
    links: Vec<Link>,
    /// How many more partial orders may be extended.
    credit: usize,
}

impl<'a> Beam<'a> {
    /// Returns `None` if a transfer was refused, or succeeded with an account that does not exist.
    fn new(bank: &Bank, trace: &'a Trace<Bank>, limits: &Limits<'a>) -> Option<Self> {
        let mut calls = Vec::with_capacity(trace.len());
        for (at, entry) in trace.iter().enumerate() {
            match (entry.op, &entry.returned) {
                (BankOp::Read, Some((_, BankRet::Balances(_)))) => calls.push(at),
                (BankOp::Transfer { from, to, .. }, None | Some((_, BankRet::Done)))
                    if from.max(to) < bank.0.len() =>
                {
                    calls.push(at);
                }
                (_, None) => {}
                (_, Some(_)) => return None,
            }
        }
        calls.sort_by_key(|&at| trace[at].called);
        let has_timeouts = calls.iter().any(|&at| trace[at].returned.is_none());
        let credit = if has_timeouts { CREDIT } else { CREDIT_WITHOUT_TIMEOUTS };
        Some(Beam { trace, limits: *limits, calls, links: Vec::new(), credit })
    }

    /// Adds a layer, and replaces those that the effort searches again. Changes nothing if it fails.
    fn advance(&mut self, layers: &mut VecDeque<Vec<Partial<'a>>>, effort: &Effort) -> bool {
        let base = (layers.len() - 1).saturating_sub(effort.rewind);
        let links = self.links.len();
        let mut new: Vec<Vec<Partial<'a>>> = Vec::new();
        for _ in base..layers.len() {
            let next = self.next_layer(new.last().unwrap_or(&layers[base]), effort);
            if next.is_empty() {
                self.links.truncate(links);
                return false;
            }
            new.push(next);
        }
        layers.truncate(base + 1);
        layers.extend(new);
        true
    }

    fn next_layer(&mut self, layer: &[Partial<'a>], effort: &Effort) -> Vec<Partial<'a>> {
        self.credit = self.credit.saturating_sub(layer.len());
        let transfers: Vec<Vec<Transfer>> =
            layer.iter().map(|partial| self.transfers(partial, effort.timeouts)).collect();
        let mut goals = Vec::new();
        for (partial, transfers) in layer.iter().zip(&transfers) {
            goals.extend(self.goals(partial, transfers));
        }
        let fewest =
            goals.iter().map(|goal| goal.partial.transfers + goal.sums.size_min()).min().unwrap_or(0);
        for extra in EXTRA_TRANSFERS {
            let mut extensions = Vec::new();
            let mut has_larger = false;
            for Goal { partial, read, sums } in &mut goals {
                if self.is_stopped() {
                    return Vec::new();
                }
                let size_max = (fewest + extra + effort.slack).saturating_sub(partial.transfers);
                let sets = sums.sets(size_max, effort.width);
                has_larger |= sets.has_larger;
                for transfers in sets.found {
                    extensions.push(Extension { partial, read: *read, transfers });
                }
            }
            let next = self.best(extensions, effort.width);
            // Orders that only the slack allowed are found again in the next round, with their own slack.
            let has_slack = next.first().is_some_and(|best| best.transfers <= fewest + extra);
            if has_slack || !has_larger {
                return next;
            }
        }
        Vec::new()
    }

    /// Returns the transfers that may come next, in the order of their completions.
    fn transfers(&self, partial: &Partial<'a>, timeouts_max: usize) -> Vec<Transfer> {
        let mut seen = FxHashSet::default();
        let mut positions = partial.pending.clone();
        for (rank, &at) in partial.timeouts.iter().rev().take(timeouts_max).enumerate() {
            if rank < EQUAL_TIMEOUTS_MAX || seen.insert(self.trace[at].op) {
                positions.push(at);
            }
        }
        let mut transfers = Vec::with_capacity(positions.len());
        for at in positions {
            if let Entry { op: BankOp::Transfer { from, to, amount }, called, .. } = self.trace[at] {
                transfers.push(Transfer {
                    at,
                    from,
                    to,
                    amount: amount.into(),
                    called,
                    returned: self.end(at),
                });
            }
        }
        transfers
    }

    /// Returns the reads that may come next. Of those with equal balances, the one that began first is enough.
    fn goals<'b>(&self, partial: &'b Partial<'a>, transfers: &'b [Transfer]) -> Vec<Goal<'a, 'b>> {
        let mut reads: Vec<usize> =
            partial.pending.iter().copied().filter(|&at| self.balances(at).is_some()).collect();
        reads.sort_by_key(|&at| self.trace[at].called);
        let mut goals: Vec<Goal<'a, 'b>> = Vec::new();
        for read in reads {
            let target = self.balances(read).expect("it is a read");
            if goals.iter().any(|goal| self.balances(goal.read) == Some(target)) {
                continue;
            }
            let sums = Sums::new(transfers, partial.balances, target, self.trace[read].called);
            // A read that fits already loses nothing by coming next.
            if target == partial.balances && sums.size_min() == 0 {
                return vec![Goal { partial, read, sums }];
            }
            goals.push(Goal { partial, read, sums });
        }
        goals
    }

    /// Returns the orders with the fewest transfers. One that timed out counts twice, as it may be needed later.
    fn best(&mut self, mut extensions: Vec<Extension<'a, '_>>, width: usize) -> Vec<Partial<'a>> {
        extensions.sort_by_key(|Extension { partial, transfers, .. }| {
            let used = partial.timeouts_used + self.count_timeouts(transfers);
            (partial.transfers + transfers.len() + used, used)
        });
        let mut layer: Vec<Partial<'a>> = Vec::new();
        for Extension { partial, read, transfers } in extensions {
            let mut next = self.after(partial, &transfers, read);
            let is_known = layer.iter().any(|other| {
                (other.entered, &other.pending, other.balances, &other.timeouts)
                    == (next.entered, &next.pending, next.balances, &next.timeouts)
            });
            if !is_known && let Some(order) = self.without_overdraft(partial.balances, &transfers, &[]) {
                for at in order.into_iter().chain([read]) {
                    self.links.push(Link { at, previous: next.last });
                    next.last = Some(self.links.len() - 1);
                }
                layer.push(next);
            }
            if layer.len() == width {
                break;
            }
        }
        layer
    }

    /// Returns what remains after the transfers and the read. The caller links them.
    fn after(&self, partial: &Partial<'a>, transfers: &[usize], read: usize) -> Partial<'a> {
        let mut next = partial.clone();
        let placed: FxHashSet<usize> = transfers.iter().copied().chain([read]).collect();
        next.pending.retain(|at| !placed.contains(at));
        next.timeouts_used += self.count_timeouts(transfers);
        if next.timeouts_used > partial.timeouts_used {
            Rc::make_mut(&mut next.timeouts).retain(|at| !placed.contains(at));
        }
        next.balances = self.balances(read).expect("it is a read");
        next.transfers += transfers.len();
        self.enter(&mut next);
        next
    }

    /// Adds the operations that began before the first remaining read completed.
    fn enter(&self, partial: &mut Partial<'a>) {
        let first_read = partial.pending.iter().find(|&&at| self.balances(at).is_some());
        let mut deadline = first_read.map_or(u64::MAX, |&at| self.end(at));
        while let Some(&at) = self.calls.get(partial.entered)
            && self.trace[at].called <= deadline
        {
            partial.entered += 1;
            if self.balances(at).is_some() {
                deadline = deadline.min(self.end(at));
            }
            if self.trace[at].returned.is_some() {
                partial.pending.push(at);
            } else {
                let timeouts = Rc::make_mut(&mut partial.timeouts);
                if timeouts.len() == TIMEOUTS_MAX {
                    timeouts.pop_front();
                }
                timeouts.push_back(at);
            }
        }
        partial.pending.sort_by_key(|&at| self.end(at));
    }

    /// Completes an order that has all reads.
    fn finish(&self, partial: &Partial<'a>) -> Option<Vec<usize>> {
        let newest: Vec<usize> = partial.timeouts.iter().rev().copied().collect();
        let rest = EFFORTS.iter().find_map(|effort| {
            let optional = &newest[..effort.timeouts.min(newest.len())];
            self.without_overdraft(partial.balances, &partial.pending, optional)
        })?;
        let mut order = Vec::new();
        let mut link = partial.last;
        while let Some(index) = link {
            order.push(self.links[index].at);
            link = self.links[index].previous;
        }
        order.reverse();
        order.extend(rest);
        Some(order)
    }

    /// Orders all of `required` and any of `optional` so that each transfer finds its money.
    fn without_overdraft(
        &self,
        balances: &[u64],
        required: &[usize],
        optional: &[usize],
    ) -> Option<Vec<usize>> {
        let mut by_call = required.to_vec();
        by_call.sort_by_key(|&at| self.trace[at].called);
        let mut bank = Bank(balances.to_vec());
        if by_call.iter().all(|&at| bank.invoke(&self.trace[at].op) == BankRet::Done) {
            return Some(by_call);
        }
        let done = |&at: &usize| Entry { returned: Some((self.end(at), BankRet::Done)), ..self.trace[at] };
        let mut entries: Vec<_> = required.iter().map(done).collect();
        entries.extend(optional.iter().map(|&at| self.trace[at].clone()));
        let limits = Limits { steps: ORDERING_STEPS + 10 * entries.len() as u64, ..self.limits };
        let Decision::Order(order) = decide(&Bank(balances.to_vec()), &entries, &limits).0 else {
            return None;
        };
        let positions = [required, optional].concat();
        Some(order.into_iter().map(|entry| positions[entry]).collect())
    }

    fn count_timeouts(&self, transfers: &[usize]) -> usize {
        transfers.iter().filter(|&&at| self.trace[at].returned.is_none()).count()
    }

    /// Returns the result of a read.
    fn balances(&self, at: usize) -> Option<&'a [u64]> {
        match &self.trace[at].returned {
            Some((_, BankRet::Balances(balances))) => Some(balances),
            Some((_, BankRet::Done | BankRet::Refused)) | None => None,
        }
    }

    fn end(&self, at: usize) -> u64 {
        let entry = &self.trace[at];
        entry.returned.as_ref().map_or(u64::MAX, |(time, _)| entry.called.max(*time))
    }

    fn is_stopped(&self) -> bool {
        self.credit == 0 || self.limits.stop.load(Ordering::Relaxed) || Instant::now() >= self.limits.deadline
    }
}
