//! Chooses the next episode of a plan. It is handed the time, and reads no clock.
//!
//! 1. Episodes run in the order of the plan: one with a start time always runs, and the others until the time is over.
//! 2. An episode that sought the first failover in vain is repeated, and so, once, is one that failed to inject a fault
//!    kind on that kind's first turn.
//! 3. While kinds or roles wait for their first fault, the time left is divided evenly among them, and an episode may take one
//!    such share.
//! 4. An episode that brings no new kind is skipped if that share is shorter than an average episode, or if it has had
//!    more of the time than of the plan's entries and the later entries can fill the rest. The second reason
//!    does not apply to the main episode or to one that fills an empty cell of the table of roles against kinds, and
//!    neither does to an essential one.
//! 5. Nothing is skipped while the failover time is still sought, and nothing is divided or skipped with `--time auto`.
//! 6. If the run has a limit beyond its time, episodes that bring a new kind and essential ones may begin until then.
//! 7. A run without a fault decides nothing. While it has none, its first few episodes begin even if the time is over.
//! 8. An episode with priority counts as essential, and its share is at least a third of the time left.
//!
//! Episodes differ in length by a factor of ten. Without rule 4, the long ones would take most of the time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ordeal_plan::FaultKind;

use super::context::time::Allowance;

/// The episodes of rule 7. On a busy machine, one may spend all of its time waiting for the first writes.
const FIRST_FAULT_ATTEMPTS: u32 = 3;
/// The divisor of rule 8.
const PRIORITY_SHARES: u32 = 3;

/// An episode of the plan.
pub(super) struct Entry<'a> {
    pub(super) name: &'a str,
    /// Whether it is one of the basic episodes, or `--first` names it.
    pub(super) has_priority: bool,
    /// Whether the run is mainly for this episode.
    pub(super) is_main: bool,
    /// The fault kind that it certainly injects.
    pub(super) kind: Option<FaultKind>,
    pub(super) start: Option<Duration>,
    /// The time that it took when its schedule was stored.
    pub(super) recorded: Duration,
}

/// The gain of an episode for the table of roles against fault kinds, from the least to the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Gain {
    Nothing,
    Cell,
    /// The first fault or the first kill of a role, the run's first fault of a kind that is no base kind, or its first
    /// installation of a snapshot.
    Essential,
}

/// The state of the run.
pub(super) struct Progress<'a> {
    /// The time since the faults began.
    pub(super) now: Duration,
    pub(super) injected: &'a BTreeSet<FaultKind>,
    /// Whether there has been any fault, including one that does not count for its family.
    pub(super) has_fault: bool,
    /// The roles that have had no fault.
    pub(super) spared_roles: usize,
    pub(super) needs_failover: bool,
    /// The episodes that have waited for a failover in vain.
    pub(super) failover_attempts: usize,
}

/// One turn of an episode: when it may begin, and on which terms.
#[derive(Clone, Copy)]
pub(super) struct EpisodeSlot {
    /// The position in the plan.
    pub(super) index: usize,
    pub(super) repetition: u64,
    pub(super) start: Duration,
    pub(super) allowance: Allowance,
    /// The kind whose first turn it is.
    new_kind: Option<FaultKind>,
    earlier_attempts: usize,
}

#[derive(Default)]
pub(super) struct Scheduler<'a> {
    entries: Vec<Entry<'a>>,
    time: Duration,
    limit: Duration,
    is_auto: bool,
    /// The first entry that has not been considered.
    position: usize,
    /// The kinds that have not had a turn, each with the position of its last entry.
    waiting: BTreeMap<FaultKind, usize>,
    spent: BTreeMap<&'a str, Duration>,
    turns: u32,
    finished: Option<EpisodeSlot>,
}

impl<'a> Scheduler<'a> {
    pub(super) fn new(entries: Vec<Entry<'a>>, time: Duration, limit: Duration, is_auto: bool) -> Self {
        let waiting =
            entries.iter().enumerate().filter_map(|(index, entry)| Some((entry.kind?, index))).collect();
        Scheduler { entries, time, limit, is_auto, waiting, ..Scheduler::default() }
    }

    /// Returns the next slot, among the entries that have a `gain_of` because they can run on the cluster as it is.
    pub(super) fn next(
        &mut self,
        progress: &Progress<'_>,
        gain_of: impl Fn(usize) -> Option<Gain>,
    ) -> Option<EpisodeSlot> {
        let earlier_attempts = progress.failover_attempts;
        let is_extension = progress.now >= self.time;
        let seeks_first_fault = self.seeks_first_fault(progress.has_fault);
        let is_over = progress.now >= self.limit && !seeks_first_fault;
        if let Some(last) = self.finished.take().filter(|last| !is_over && last.is_repeated(progress)) {
            let (repetition, allowance) = (last.repetition + 1, Allowance { is_extension, ..last.allowance });
            return Some(EpisodeSlot { repetition, allowance, new_kind: None, earlier_attempts, ..last });
        }
        while let Some(&Entry { kind, start, recorded, has_priority, .. }) = self.entries.get(self.position) {
            let index = self.position;
            self.position += 1;
            if start.is_none() && is_over {
                continue;
            }
            let Some(gain) = gain_of(index) else { continue };
            self.waiting.retain(|kind, last| *last >= index && !progress.injected.contains(kind));
            let is_divided = start.is_none() && !self.is_auto;
            let mut waiting_kinds =
                if is_divided { count(self.waiting.len() + progress.spared_roles) } else { 0 };
            if has_priority {
                waiting_kinds = waiting_kinds.min(PRIORITY_SHARES);
            }
            let allowance = Allowance { must_fit: start.is_none(), is_extension, waiting_kinds, recorded };
            let new_kind = kind.filter(|kind| self.waiting.remove(kind).is_some());
            let is_optional = is_divided && new_kind.is_none() && gain != Gain::Essential && !has_priority;
            if is_optional && is_extension && !seeks_first_fault {
                continue;
            }
            let may_skip = is_optional && !is_extension && !progress.needs_failover;
            if !(may_skip && self.lacks_time(index, gain, allowance, self.time.saturating_sub(progress.now)))
            {
                let start = start.unwrap_or_default();
                return Some(EpisodeSlot {
                    index,
                    repetition: 0,
                    start,
                    allowance,
                    new_kind,
                    earlier_attempts,
                });
            }
        }
        None
    }

    pub(super) fn finish(&mut self, slot: EpisodeSlot, took: Duration) {
        *self.spent.entry(self.entries[slot.index].name).or_default() += took;
        self.turns += 1;
        self.finished = Some(slot);
    }

    /// Rule 7.
    pub(super) fn seeks_first_fault(&self, has_fault: bool) -> bool {
        !has_fault && self.turns < FIRST_FAULT_ATTEMPTS
    }

    /// Rule 4.
    fn lacks_time(&self, index: usize, gain: Gain, allowance: Allowance, left: Duration) -> bool {
        let name = self.entries[index].name;
        let total: Duration = self.spent.values().sum();
        let mean = total.checked_div(self.turns).unwrap_or_default();
        let own_entries = count(self.entries.iter().filter(|entry| entry.name == name).count());
        let own_time = self.spent.get(name).copied().unwrap_or_default();
        let is_ahead = own_time * count(self.entries.len()) > total * own_entries;
        // Some of the later entries will be skipped too.
        let can_fill = mean * count(self.entries.len() - index - 1) > 2 * left;
        allowance.share(left).is_some_and(|share| share < mean)
            || (is_ahead && can_fill && gain == Gain::Nothing && !self.entries[index].is_main)
    }
}

impl EpisodeSlot {
    /// Rule 2.
    fn is_repeated(&self, progress: &Progress<'_>) -> bool {
        let saw_no_failover = progress.needs_failover && progress.failover_attempts > self.earlier_attempts;
        let missed_its_kind = self.new_kind.is_some_and(|kind| !progress.injected.contains(&kind));
        self.allowance.must_fit && (saw_no_failover || missed_its_kind)
    }
}

fn count(number: usize) -> u32 {
    number.try_into().unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a plan whose words are a name and the seconds that it takes, such as `kill3`. A name that is a fault kind
    /// injects that kind, unless it is `disk`. `timed` has a start time, and `depose` sees a failover at its third
    /// attempt. Returns the turns, each with the number of kinds among which the time is divided.
    fn turns(plan: &str, seconds: u64, is_auto: bool) -> Vec<(&str, u32)> {
        turns_within(plan, [seconds; 2], is_auto)
    }

    /// Like `turns`, with a time and a limit.
    fn turns_within(plan: &str, seconds: [u64; 2], is_auto: bool) -> Vec<(&str, u32)> {
        let [time, limit] = seconds.map(Duration::from_secs);
        let words = Vec::from_iter(plan.split_whitespace().map(|word| word.split_at(word.len() - 1)));
        let kind = |name: &str| FaultKind::families().find(|kind| kind.to_string() == name);
        let entries = words.iter().map(|&(name, _)| Entry {
            name,
            has_priority: name == "first",
            is_main: name == "main",
            kind: kind(name),
            start: (name == "timed").then_some(Duration::ZERO),
            recorded: Duration::ZERO,
        });
        let mut scheduler = Scheduler::new(entries.collect(), time, limit, is_auto);
        let (mut now, mut injected, mut turns) = (Duration::ZERO, BTreeSet::new(), Vec::new());
        loop {
            let attempts = turns.iter().filter(|(name, _)| *name == "depose").count();
            let needs_failover = plan.contains("depose") && attempts < 3;
            let progress = Progress {
                now,
                injected: &injected,
                has_fault: !injected.is_empty(),
                spared_roles: 0,
                needs_failover,
                failover_attempts: attempts.min(2),
            };
            let gain_of = |index: usize| match words[index].0 {
                "impossible" => None,
                "essential" => Some(Gain::Essential),
                "cell" => Some(Gain::Cell),
                _ => Some(Gain::Nothing),
            };
            let Some(turn) = scheduler.next(&progress, gain_of) else {
                return turns;
            };
            let (name, length) = words[turn.index];
            let took = Duration::from_secs(length.parse().unwrap());
            now += took;
            injected.extend(kind(name).filter(|kind| *kind != FaultKind::Disk));
            turns.push((name, turn.allowance.waiting_kinds));
            scheduler.finish(turn, took);
        }
    }

    fn names(plan: &str, seconds: u64, is_auto: bool) -> String {
        Vec::from_iter(turns(plan, seconds, is_auto).into_iter().map(|(name, _)| name)).join(" ")
    }

    #[test]
    fn episodes_run_in_order_until_the_time_is_over_but_timed_ones_always() {
        assert_eq!(names("kill2 impossible1 b2 c2 timed9 d1 timed9", 4, false), "kill b timed timed");
    }

    #[test]
    fn a_run_without_a_fault_gets_three_attempts_although_its_time_is_over() {
        assert_eq!(names("kill1 pause1", 0, false), "kill");
        assert_eq!(names("a8 kill1 pause1", 1, false), "a kill");
        assert_eq!(names("disk8 kill1 pause1", 1, false), "disk disk kill");
        assert_eq!(names("a8 b8 c8 kill1", 1, false), "a b c");
    }

    #[test]
    fn a_run_is_extended_only_for_new_kinds_and_essential_episodes() {
        let names = |plan, limit| Vec::from_iter(turns_within(plan, [4, limit], false).iter().map(|it| it.0));
        let plan = "kill5 a1 cell1 kill1 pause2 essential1 disk1 a1 power1 pause1";
        assert_eq!(names(plan, 60), ["kill", "pause", "essential", "disk", "disk", "power"]);
        assert_eq!(names(plan, 7), ["kill", "pause"]);
        assert_eq!(names("kill1 a2 a2 a2", 60), ["kill", "a", "a"]);
    }

    #[test]
    fn a_search_for_a_failover_is_repeated_and_a_missed_kind_once() {
        assert_eq!(names("depose1 a1", 60, false), "depose depose depose a");
        assert_eq!(names("kill0 depose1 a1", 2, false), "kill depose depose");
        assert_eq!(names("disk1 kill1 disk1", 60, false), "disk disk kill disk");
    }

    #[test]
    fn the_time_is_divided_among_the_kinds_that_wait() {
        assert_eq!(
            turns("kill1 a1 pause1 b1 timed1", 60, false),
            [("kill", 2), ("a", 1), ("pause", 1), ("b", 0), ("timed", 0)]
        );
        let allowance = Allowance { waiting_kinds: 4, ..Allowance::default() };
        assert_eq!(allowance.share(Duration::from_secs(20)), Some(Duration::from_secs(5)));
    }

    #[test]
    fn new_kinds_come_first_when_time_runs_short() {
        let plan = "kill4 a4 kill4 pause2 power2";
        assert_eq!(names(plan, 10, false), "kill pause power");
        assert_eq!(names(plan, 60, false), "kill a kill pause power");
    }

    #[test]
    fn the_main_episode_is_not_skipped_for_being_long() {
        let rest = "a1 ".repeat(30);
        assert_eq!(names(&format!("kill1 main4 main4 {rest}"), 8, false), "kill main main");
        assert_eq!(names(&format!("kill1 long4 long4 {rest}"), 8, false), "kill long a a a");
    }

    #[test]
    fn an_episode_with_priority_is_never_skipped_for_new_kinds() {
        let turns = turns("kill4 a4 first4 pause2 power2 clocks2 packets2", 10, false);
        assert_eq!(turns, [("kill", 5), ("first", 3), ("pause", 4)]);
    }

    #[test]
    fn an_empty_cell_is_filled_before_others_get_their_share_but_only_an_essential_one_before_new_kinds() {
        assert_eq!(names("kill4 cell1 essential1 pause2 power2", 10, false), "kill essential pause power");
        let plan = format!("cell2 cell2 cell2 {}", "a1 ".repeat(100));
        assert_eq!(names(&plan, 7, false), "cell cell cell a");
    }

    #[test]
    fn a_long_episode_gets_its_share_of_the_time_and_the_plan_lasts() {
        let plan = "long9 a1 b1 c1 ".repeat(120);
        let turns = turns(&plan, 120, false);
        let long = turns.iter().filter(|(name, _)| *name == "long").count();
        assert!((3..=4).contains(&long) && turns.len() + 8 * long >= 120, "{turns:?}");
    }

    #[test]
    fn nothing_is_skipped_before_the_first_failover_or_with_time_auto() {
        assert_eq!(names("kill4 a4 depose1 pause2 power2", 9, false), "kill a depose");
        assert_eq!(
            turns("kill4 a4 pause1 power1", 10, true),
            [("kill", 0), ("a", 0), ("pause", 0), ("power", 0)]
        );
    }
}
