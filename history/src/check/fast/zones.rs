//! Orders blocks of operations that must be contiguous (Gibbons and Korach, "Testing shared memories", 1997;
//! zones as in Golab, Li and Shah, "Analyzing consistency properties for fun and profit", 2011).
//!
//! Block A must precede block B if A's first return is before B's last call. An order exists unless two
//! blocks must precede each other: in a longer cycle, the block with the earliest return must precede all
//! others, including its own predecessor.
//!
//! ```text
//! forward zone:  first return ▏═══════▕ last call   may not contain a zone or overlap a forward one
//! backward zone: last call ▏───────▕ first return   all its operations overlap
//! ```

/// The first return and the last call of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Zone {
    pub(crate) first_return: u64,
    pub(crate) last_call: u64,
}

impl Zone {
    /// The zone of a block without operations.
    pub(crate) const EMPTY: Zone = Zone { first_return: u64::MAX, last_call: 0 };

    /// Extends the zone by an operation.
    pub(crate) fn add(&mut self, called: u64, returned: u64) {
        self.first_return = self.first_return.min(returned);
        self.last_call = self.last_call.max(called);
    }

    /// Extends the zone by all operations of another.
    pub(crate) fn join(&mut self, other: Zone) {
        self.add(other.last_call, other.first_return);
    }

    pub(crate) fn is_before(self, other: Zone) -> bool {
        self.first_return < other.last_call
    }

    fn is_forward(self) -> bool {
        self.first_return < self.last_call
    }

    /// Returns the sort key among zones that do not conflict: the lower end, with backward zones first on
    /// ties.
    ///
    /// If forward F precedes backward B, F's first return is before B's last call, and these are their lower
    /// ends. If B precedes F, B's last call is not after F's first return, or each would precede the other.
    fn sort_key(self) -> (u64, bool) {
        (self.first_return.min(self.last_call), self.is_forward())
    }
}

/// Returns an order of the blocks, or two blocks that must precede each other.
pub(crate) fn order(zones: &[Zone]) -> Result<Vec<u32>, (u32, u32)> {
    let count = u32::try_from(zones.len()).expect("there are no more zones than operations");
    // One integer for each zone, with its index last, sorts much faster than indices do.
    let mut keys = Vec::from_iter((0..count).map(|at| {
        let (lower_end, is_forward) = zones[at as usize].sort_key();
        u128::from(lower_end) << 64 | u128::from(is_forward) << 32 | u128::from(at)
    }));
    keys.sort_unstable();
    let order =
        Vec::from_iter(keys.iter().map(|key| u32::try_from(key & u128::from(u32::MAX)).expect("32 bits")));
    // The forward zone with the latest last call so far, which reaches further than all earlier ones.
    let mut forward: Option<u32> = None;
    for &at in &order {
        let zone = zones[at as usize];
        if let Some(before) = forward {
            let other = zones[before as usize];
            if other.is_before(zone) && zone.is_before(other) {
                return Err((before, at));
            }
        }
        if zone.is_forward() && forward.is_none_or(|before| zones[before as usize].last_call < zone.last_call)
        {
            forward = Some(at);
        }
    }
    Ok(order)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_exists_unless_two_zones_conflict() {
        // All sets of three zones with ends up to 5.
        let all: Vec<Zone> =
            (0..36).map(|number| Zone { first_return: number / 6, last_call: number % 6 }).collect();
        for a in &all {
            for b in &all {
                for c in &all {
                    let zones = [*a, *b, *c];
                    let conflict =
                        |x: usize, y: usize| zones[x].is_before(zones[y]) && zones[y].is_before(zones[x]);
                    match order(&zones) {
                        Ok(order) => {
                            let order: Vec<usize> = order.into_iter().map(|at| at as usize).collect();
                            for (at, &first) in order.iter().enumerate() {
                                for &second in &order[at + 1..] {
                                    assert!(!zones[second].is_before(zones[first]), "{zones:?} {order:?}");
                                }
                            }
                        }
                        Err((x, y)) => assert!(conflict(x as usize, y as usize), "{zones:?}"),
                    }
                }
            }
        }
    }
}
