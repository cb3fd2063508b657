//! Divides the time of a run among its episodes, in proportion to their weights.
//!
//! Episodes differ in length by a factor of ten, and the lengths depend on the system. Taking turns would give most of
//! the time to the long ones, and a run would end before some of the short ones had their first turn.

use std::collections::BTreeMap;
use std::time::Duration;

/// The entries of a plan and the time that they took, by name.
pub(super) struct Shares<'a> {
    episodes: BTreeMap<&'a str, (u32, Duration)>,
    entries: u32,
    turns: u32,
    spent: Duration,
}

impl<'a> Shares<'a> {
    /// The weight of an episode is its number of entries in the plan.
    pub(super) fn of(plan: impl Iterator<Item = &'a str>) -> Shares<'a> {
        let mut shares = Shares { episodes: BTreeMap::new(), entries: 0, turns: 0, spent: Duration::ZERO };
        for name in plan {
            shares.episodes.entry(name).or_default().0 += 1;
            shares.entries += 1;
        }
        shares
    }

    pub(super) fn spend(&mut self, name: &'a str, time: Duration) {
        self.episodes.entry(name).or_default().1 += time;
        (self.turns, self.spent) = (self.turns + 1, self.spent + time);
    }

    /// Returns whether the entry at position `at` should be skipped, because its episode has had more than its share
    /// so far, and the later entries can fill the time that is `left`.
    pub(super) fn is_ahead(&self, name: &str, at: usize, left: Duration) -> bool {
        let (entries, spent) = self.episodes.get(name).copied().unwrap_or_default();
        let later = self.entries.saturating_sub(u32::try_from(at + 1).unwrap_or(u32::MAX));
        let mean = self.spent.checked_div(self.turns).unwrap_or_default();
        spent * self.entries > self.spent * entries && mean * later > 2 * left
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_episode_gets_its_share_of_the_time_and_the_plan_lasts() {
        let plan = ["long", "a", "b", "c"].repeat(60);
        let (mut shares, time) = (Shares::of(plan.iter().copied()), Duration::from_secs(60));
        for (at, &name) in plan.iter().enumerate() {
            if shares.spent < time && !shares.is_ahead(name, at, time - shares.spent) {
                shares.spend(name, Duration::from_millis(if name == "long" { 5_000 } else { 500 }));
            }
        }
        assert!(shares.spent >= time, "{:?}", shares.spent);
        assert!((10..=20).contains(&shares.episodes["long"].1.as_secs()), "{:?}", shares.episodes);
    }
}
