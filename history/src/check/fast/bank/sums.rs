//! Finds the sets of transfers that lead from some balances to those of a read.
//!
//! An account that is short of its target needs one more incoming transfer, and one that is above it needs an outgoing
//! one. The search takes the account with the fewest such transfers, and tries each. Most wrong choices soon leave an
//! account that no transfer can put right.

/// The choices of one search. Beyond them it returns what it has found.
const STEPS_MAX: usize = 2_000;

/// A transfer that may precede the read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Transfer {
    /// Its position in the trace.
    pub(super) at: usize,
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) amount: i128,
    pub(super) called: u64,
    /// `u64::MAX` if its outcome is unknown.
    pub(super) returned: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Status {
    Free,
    Chosen,
    /// The sets that include it have been tried.
    Excluded,
}

/// The search for one read.
pub(super) struct Sums<'a> {
    /// In the order of their completions.
    transfers: &'a [Transfer],
    statuses: Vec<Status>,
    chosen: Vec<usize>,
    /// The deficit of each account after the chosen transfers.
    missing: Vec<i128>,
    steps: usize,
}

/// The sets that a search has found, as positions in the trace.
pub(super) struct Sets {
    pub(super) found: Vec<Vec<usize>>,
    /// Whether the search left out sets because of their size.
    pub(super) has_larger: bool,
    size_max: usize,
    count_max: usize,
}

impl<'a> Sums<'a> {
    /// Prepares the way from `balances` to `target`, which a read has returned that began at `called`.
    pub(super) fn new(transfers: &'a [Transfer], balances: &[u64], target: &[u64], called: u64) -> Self {
        let missing = target.iter().zip(balances).map(|(to, from)| i128::from(*to) - i128::from(*from));
        let statuses = vec![Status::Free; transfers.len()];
        let mut sums = Sums { transfers, statuses, chosen: Vec::new(), missing: missing.collect(), steps: 0 };
        sums.choose_all_before(called);
        sums
    }

    /// The number of transfers that completed before the read began, and so are in every set.
    pub(super) fn size_min(&self) -> usize {
        self.chosen.len()
    }

    /// Returns up to `count_max` sets of at most `size_max` transfers.
    pub(super) fn sets(&mut self, size_max: usize, count_max: usize) -> Sets {
        let mut sets = Sets { found: Vec::new(), has_larger: false, size_max, count_max };
        self.steps = 0;
        self.extend(&mut sets);
        sets
    }

    fn extend(&mut self, sets: &mut Sets) {
        let short = self.missing.iter().filter(|missing| **missing > 0).count();
        let over = self.missing.iter().filter(|missing| **missing < 0).count();
        let size = self.chosen.len();
        if size + short.max(over) > sets.size_max {
            sets.has_larger = true;
            return;
        }
        if short + over == 0 {
            sets.found.push(self.chosen.iter().map(|&index| self.transfers[index].at).collect());
            // Transfers that cancel each other come at least in pairs.
            if size + 2 > sets.size_max {
                return;
            }
        }
        let choices = self.choices();
        for &index in &choices {
            if self.steps >= STEPS_MAX || sets.found.len() >= sets.count_max {
                break;
            }
            self.steps += 1;
            self.choose(index);
            if self.choose_all_before(self.transfers[index].called) {
                self.extend(sets);
            }
            self.undo_until(size);
            self.statuses[index] = Status::Excluded;
        }
        for index in choices {
            self.statuses[index] = Status::Free;
        }
    }

    /// Returns transfers of which every larger set has one, with those first that get closest to the target.
    fn choices(&self) -> Vec<usize> {
        let free: Vec<usize> =
            (0..self.transfers.len()).filter(|&index| self.statuses[index] == Status::Free).collect();
        let helps = |index: usize, account: usize| {
            let Transfer { from, to, .. } = self.transfers[index];
            account == if self.missing[account] > 0 { to } else { from }
        };
        let mut narrowest = None;
        let mut fewest = usize::MAX;
        for account in (0..self.missing.len()).filter(|&account| self.missing[account] != 0) {
            let mut count = 0;
            let mut amount = 0;
            for &index in free.iter().filter(|&&index| helps(index, account)) {
                count += 1;
                amount += self.transfers[index].amount;
            }
            if amount < self.missing[account].abs() {
                return Vec::new();
            }
            if count < fewest {
                fewest = count;
                narrowest = Some(account);
            }
        }
        let mut choices = free;
        if let Some(account) = narrowest {
            choices.retain(|&index| helps(index, account));
        }
        choices.sort_by_key(|&index| {
            let Transfer { from, to, amount, .. } = self.transfers[index];
            let before = self.missing[from].abs() + self.missing[to].abs();
            (self.missing[from] + amount).abs() + (self.missing[to] - amount).abs() - before
        });
        choices
    }

    /// Chooses the transfers that completed before `time`. Returns `false` if one is excluded.
    fn choose_all_before(&mut self, time: u64) -> bool {
        for index in 0..self.transfers.partition_point(|transfer| transfer.returned < time) {
            match self.statuses[index] {
                Status::Free => self.choose(index),
                Status::Chosen => {}
                Status::Excluded => return false,
            }
        }
        true
    }

    fn choose(&mut self, index: usize) {
        let Transfer { from, to, amount, .. } = self.transfers[index];
        self.missing[from] += amount;
        self.missing[to] -= amount;
        self.statuses[index] = Status::Chosen;
        self.chosen.push(index);
    }

    fn undo_until(&mut self, size: usize) {
        for index in self.chosen.drain(size..) {
            let Transfer { from, to, amount, .. } = self.transfers[index];
            self.missing[from] -= amount;
            self.missing[to] += amount;
            self.statuses[index] = Status::Free;
        }
    }
}
