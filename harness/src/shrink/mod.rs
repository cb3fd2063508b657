//! Delta debugging (Zeller and Hildebrandt, 2002) for failures that do not always reproduce.
//!
//! Removes time, faults, clients and keys while the schedule still fails. An [`Oracle`] runs each candidate
//! until [`Odds`] can decide whether it fails often or rarely.

mod odds;
mod steps;

use std::collections::BTreeMap;
use std::fmt;

use crate::plan::{Asked, PlannedFault, Script, kinds};

pub use odds::{Odds, Rate};

/// Plays from which it is estimated how often the whole schedule fails.
const FIRST_PLAYS: u32 = 5;
/// If it never fails in so many, there is nothing to make short.
const FIRST_PLAYS_MAX: u32 = 20;
/// Plays without each fault that is left, at most.
const PLAYS_WITHOUT: u32 = 20;

/// What was seen in one play.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seen {
    /// Whether it failed in the way that is meant.
    pub failed: bool,
    /// When that showed, in milliseconds since the clients began; `None`: nobody knows.
    pub at_ms: Option<u64>,
}

/// Who plays schedules.
pub trait Oracle {
    /// Plays one; `None`: there is no time for it any more.
    fn play(&mut self, script: &Script) -> Option<Seen>;

    /// A shorter one was found that fails as well. It is to be kept, as this may end at any moment.
    fn keep(&mut self, best: &Script);
}

/// What is left.
#[derive(Debug, Clone, PartialEq)]
pub struct Short {
    /// The schedule.
    pub script: Script,
    /// How often it failed.
    pub rate: Rate,
    /// How many faults there were at first.
    pub faults_before: usize,
    /// How often it fails without each fault that is left.
    pub without: Vec<(PlannedFault, Rate)>,
    /// Plays in all.
    pub plays: u32,
    /// Whether the budget was over before nothing more could be taken out.
    pub cut_short: bool,
}

/// A search in progress.
struct Search<'a> {
    oracle: &'a mut dyn Oracle,
    odds: Odds,
    best: Script,
    /// What was the best before, the newest last: where to go back to.
    before: Vec<Script>,
    /// What is known of each schedule that was played, by its text.
    known: BTreeMap<String, Rate>,
    /// The latest moment at which the best one was seen to fail.
    failed_ms: Option<u64>,
    plays: u32,
    over: bool,
}

/// Makes a schedule short. `None`: it never failed again.
pub fn shrink(script: &Script, oracle: &mut dyn Oracle) -> Option<Short> {
    let settings = script.asked.settings(0, kinds(&script.faults));
    let asked = Asked { node_args: vec![], ..script.asked.clone() }.or(Asked::of(&settings));
    let asked = Asked { node_args: script.asked.node_args.clone(), ..asked };
    let mut search = Search {
        oracle,
        odds: Odds::of(Rate::default()),
        best: Script { asked, faults: script.faults.clone() },
        before: Vec::new(),
        known: BTreeMap::new(),
        failed_ms: None,
        plays: 0,
        over: false,
    };
    search.begin()?;
    search.reduce();
    let without = loop {
        let without = search.reasons();
        // What was needed beside others may not be any more.
        let needless = without.iter().find(|(_, rate)| search.odds.decide(*rate) == Some(true));
        let Some((fault, _)) = needless else { break without };
        let shorter = search.without(fault);
        search.take(shorter);
    };
    let rate = search.rate(&search.best);
    Some(Short {
        rate,
        faults_before: script.faults.len(),
        without,
        plays: search.plays,
        cut_short: search.over,
        script: search.best,
    })
}

impl Search<'_> {
    /// Finds out how often the whole schedule fails.
    fn begin(&mut self) -> Option<()> {
        let whole = self.best.clone();
        let mut rate = Rate::default();
        while rate.plays < FIRST_PLAYS || (rate.failed == 0 && rate.plays < FIRST_PLAYS_MAX) {
            if self.play(&whole).is_none() {
                break;
            }
            rate = self.rate(&whole);
        }
        self.odds = Odds::of(rate);
        (rate.failed > 0).then_some(())
    }

    /// Takes out what can go. Faults first: each of them costs more time than all the rest.
    fn reduce(&mut self) {
        for step in [Search::cut_the_end, Search::thin, Search::calm, Search::shorten] {
            let known_good = self.before.len();
            step(self);
            self.confirm(known_good);
        }
    }

    /// Plays the best one anew. Now and then one is kept by luck: then all that was built on it is given up.
    fn confirm(&mut self, known_good: usize) {
        while self.before.len() > known_good {
            let (mut rate, best) = (Rate::default(), self.best.clone());
            let holds = loop {
                let Some(seen) = self.play(&best) else { return };
                rate.note(seen.failed);
                if let Some(often) = self.odds.decide(rate) {
                    break often;
                }
            };
            if holds {
                return;
            }
            self.best = self.before.pop().expect("there is one more than is known to be good");
            self.oracle.keep(&self.best);
        }
    }

    /// How often it fails without each fault that is left: each gets as many plays as the others.
    fn reasons(&mut self) -> Vec<(PlannedFault, Rate)> {
        let faults = self.best.faults.clone();
        let candidates: Vec<Script> = faults.iter().map(|fault| self.without(fault)).collect();
        for plays in 1..=PLAYS_WITHOUT {
            for candidate in &candidates {
                let rate = self.rate(candidate);
                let is_needless = self.odds.decide(rate) == Some(true);
                if is_needless || (rate.plays < plays && self.play(candidate).is_none()) {
                    break;
                }
            }
        }
        let rates = candidates.iter().map(|candidate| self.rate(candidate));
        faults.into_iter().zip(rates).collect()
    }

    fn without(&self, fault: &PlannedFault) -> Script {
        let mut script = self.best.clone();
        script.faults.retain(|other| other != fault);
        script
    }

    /// Takes the other schedule in, if it fails as well.
    fn try_this(&mut self, candidate: Script) -> bool {
        if candidate == self.best {
            return false;
        }
        loop {
            match self.odds.decide(self.rate(&candidate)) {
                Some(true) => {
                    self.take(candidate);
                    return true;
                }
                Some(false) => return false,
                None => {}
            }
            if self.play(&candidate).is_none() {
                return false;
            }
        }
    }

    fn take(&mut self, better: Script) {
        self.before.push(std::mem::replace(&mut self.best, better));
        self.oracle.keep(&self.best);
    }

    fn play(&mut self, script: &Script) -> Option<Seen> {
        if self.over {
            return None;
        }
        let Some(seen) = self.oracle.play(script) else {
            self.over = true;
            return None;
        };
        self.plays += 1;
        self.known.entry(script.to_string()).or_default().note(seen.failed);
        if seen.failed {
            self.failed_ms = self.failed_ms.max(seen.at_ms);
        }
        Some(seen)
    }

    fn rate(&self, script: &Script) -> Rate {
        self.known.get(&script.to_string()).copied().unwrap_or_default()
    }
}

/// In sentences.
impl fmt::Display for Short {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (left, all) = (self.script.faults.len(), self.faults_before);
        match left {
            0 => write!(f, "none of {all} faults is needed")?,
            1 => write!(f, "1 of {all} faults is needed")?,
            _ => write!(f, "{left} of {all} faults are needed")?,
        }
        if self.cut_short {
            write!(f, " at most: the budget was over before it was clear of all")?;
        }
        for (fault, rate) in self.without.iter().filter(|(_, rate)| rate.plays > 0) {
            write!(f, "; without `{}` {} of {} replays fail", fault.fault, rate.failed, rate.plays)?;
        }
        let Rate { failed, plays } = self.rate;
        write!(f, "; as it is left {failed} of {plays} fail, in {} replays altogether", self.plays)
    }
}

#[cfg(test)]
mod tests;
