//! Decides a history with ties by running a checker, which knows only times, on finer times.
//!
//! Times that keep the order of every client prove `valid`. Times that enforce only what is known prove `invalid`. The
//! steps go from the cheapest to the most expensive:
//!
//! 1. One guess at the order in all ticks.
//! 2. One check for each *view*, which enforces the order of at most one client in each tick. This finds every violation
//!    that needs the order of only one client.
//! 3. A search. It takes a link near the counterexample of the current guess, and gives it a place in its tick that the
//!    checker does not refute. If there is none, it reopens the choices of ever more ticks around it. If those have no
//!    solution even without all other choices, the history is invalid.
//!
//! Counterexamples only guide the search, so the verdict does not depend on their being complete.

use std::sync::atomic::Ordering;
use std::time::Instant;

use rustc_hash::FxHashMap;

use super::Ties;
use super::schedule::{Choices, Schedule, Timing};
use crate::check::Analysis;
use crate::check::report::Verdict;
use crate::linear::Limits;

/// The most operations of a counterexample that guide the search.
const CITED_MAX: usize = 8;

/// What a checker needs of the search, where it differs from one for linearizability.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::check) struct Needs {
    /// None of its violations needs the order of two clients, so the views decide.
    pub(in crate::check) only_views: bool,
    /// It was undecided on the plain times, so `valid` must not rest on a guess alone. A guess could make a read final.
    pub(in crate::check) valid_view: bool,
}

/// The result of a checker on one set of times.
pub(in crate::check) struct Trial<T> {
    pub(in crate::check) verdict: Verdict,
    /// The operations of the counterexample, the culprit first.
    pub(in crate::check) cited: Vec<usize>,
    pub(in crate::check) outcome: T,
}

/// A verdict, with the outcome of the trial that gave it.
pub(in crate::check) enum Settled<T> {
    Valid(T),
    Invalid {
        outcome: T,
        /// Whether the outcome is that of one among several orders, all of which fail.
        is_one_case: bool,
    },
    Unknown,
}

impl Ties {
    /// Decides the history by trials of `check`. An error of the checker ends the search.
    pub(in crate::check) fn settle<T, E>(
        &self,
        needs: Needs,
        limits: &Limits<'_>,
        mut check: impl FnMut(&[Timing]) -> Result<Trial<T>, E>,
    ) -> Result<Settled<T>, E> {
        let schedule = Schedule::new(self);
        let mut search = Search { ties: self, schedule, limits, check: &mut check, refutation: None };
        match search.run(needs) {
            Ok(settled) => Ok(settled),
            Err(Halt::Limit) => Ok(Settled::Unknown),
            Err(Halt::Checker(error)) => Err(error),
        }
    }

    /// Like [`Ties::settle`], for a checker that returns an [`Analysis`]. `plain` is its result on the times of the file,
    /// and `ids` has the id of each operation.
    pub(in crate::check) fn settle_analysis<E>(
        &self,
        plain: Analysis,
        ids: impl Iterator<Item = u64>,
        only_views: bool,
        limits: &Limits<'_>,
        mut check: impl FnMut(&[Timing]) -> Result<Analysis, E>,
    ) -> Result<Analysis, E> {
        let positions: FxHashMap<u64, usize> = ids.zip(0..).collect();
        let needs = Needs { only_views, valid_view: plain.verdict == Verdict::Unknown };
        let settled = self.settle(needs, limits, |timings| {
            let analysis = check(timings)?;
            let cited = analysis.counterexample.iter().filter_map(|id| positions.get(id).copied()).collect();
            Ok(Trial { verdict: analysis.verdict, cited, outcome: analysis })
        })?;
        Ok(match settled {
            Settled::Valid(_) if plain.verdict == Verdict::Valid => plain,
            Settled::Unknown if plain.verdict == Verdict::Unknown => plain,
            // A read is not stale if only a guess makes it so.
            Settled::Valid(analysis) => Analysis {
                permitted: plain.permitted,
                permitted_culprits: plain.permitted_culprits,
                ..analysis
            },
            Settled::Invalid { outcome, is_one_case: false } => outcome,
            Settled::Invalid { outcome: mut analysis, is_one_case: true } => {
                analysis.explanation.push(Ties::ONE_CASE.to_owned());
                analysis
            }
            Settled::Unknown => Analysis {
                counts: plain.counts,
                keys: plain.keys,
                ..Analysis::new(Verdict::Unknown, Ties::UNSETTLED)
            },
        })
    }

    /// The note on a counterexample that assumes an order of equal times.
    pub(in crate::check) const ONE_CASE: &str =
        "this assumes one order of the events with equal times, and every other order fails too";

    /// The reason for an unknown verdict.
    pub(in crate::check) const UNSETTLED: &str =
        "the verdict depends on the order of events with equal times, which the search could not settle";
}

impl Timing {
    /// Runs a checker that gives each unordered operation a client of its own. That is needed only if it `has_sessions`,
    /// and the real clients are used again if they lead to the same counterexample.
    pub(in crate::check) fn check_sessions<E>(
        timings: &[Timing],
        has_sessions: bool,
        mut check: impl FnMut(&[Timing]) -> Result<Analysis, E>,
    ) -> Result<Analysis, E> {
        let ordered =
            || Vec::from_iter(timings.iter().map(|timing| Timing { is_unordered: false, ..*timing }));
        if !has_sessions {
            return check(&ordered());
        }
        let analysis = check(timings)?;
        if analysis.verdict == Verdict::Invalid && timings.iter().any(|timing| timing.is_unordered) {
            let with_real_clients = check(&ordered())?;
            if with_real_clients.verdict == Verdict::Invalid
                && with_real_clients.counterexample == analysis.counterexample
            {
                return Ok(with_real_clients);
            }
        }
        Ok(analysis)
    }
}

/// The reason why a search ends early.
enum Halt<E> {
    Limit,
    Checker(E),
}

type Check<'a, T, E> = dyn FnMut(&[Timing]) -> Result<Trial<T>, E> + 'a;

struct Search<'a, T, E> {
    ties: &'a Ties,
    schedule: Schedule<'a>,
    limits: &'a Limits<'a>,
    check: &'a mut Check<'a, T, E>,
    /// The outcome of the last trial that refuted a choice.
    refutation: Option<T>,
}

/// A link that is being given a place, and the places that it has not tried.
struct Attempt {
    link: usize,
    places: std::ops::Range<usize>,
}

impl<T, E> Search<'_, T, E> {
    fn run(&mut self, needs: Needs) -> Result<Settled<T>, Halt<E>> {
        let mut choices = vec![Vec::new(); self.schedule.ticks.len()];
        let mut guess = self.trial(&self.schedule.complete(&choices))?;
        if guess.verdict == Verdict::Valid && !needs.valid_view {
            return Ok(Settled::Valid(guess.outcome));
        }

        let mut valid_view = None;
        let mut has_undecided_view = false;
        for view in self.schedule.views() {
            let Trial { verdict, outcome, .. } = self.trial(&self.schedule.of_view(&view))?;
            match verdict {
                Verdict::Invalid => return Ok(Settled::Invalid { outcome, is_one_case: false }),
                Verdict::Valid => valid_view = Some(outcome),
                Verdict::Unknown => has_undecided_view = true,
            }
        }
        if needs.only_views {
            // A view that adds doubt counts. One that lacks the order of the client with the final read does not.
            if has_undecided_view && !needs.valid_view {
                return Ok(Settled::Unknown);
            }
            return Ok(valid_view.map_or(Settled::Unknown, Settled::Valid));
        }

        while guess.verdict == Verdict::Invalid {
            let Some(link) = self.next_link(&choices, &guess.cited) else { return Ok(Settled::Unknown) };
            if !self.place(&mut choices, &[link])? && !self.reopen(&mut choices, link)? {
                let outcome = self.refutation.take().expect("every place was refuted");
                return Ok(Settled::Invalid { outcome, is_one_case: true });
            }
            guess = self.trial(&self.schedule.complete(&choices))?;
        }
        if guess.verdict == Verdict::Valid && (valid_view.is_some() || !needs.valid_view) {
            return Ok(Settled::Valid(guess.outcome));
        }
        Ok(Settled::Unknown)
    }

    fn trial(&mut self, timings: &[Timing]) -> Result<Trial<T>, Halt<E>> {
        if Instant::now() >= self.limits.deadline || self.limits.stop.load(Ordering::Relaxed) {
            return Err(Halt::Limit);
        }
        (self.check)(timings).map_err(Halt::Checker)
    }

    /// Returns the link without a place that is most likely to have caused a counterexample.
    fn next_link(&self, choices: &Choices, cited: &[usize]) -> Option<usize> {
        let spans = &self.ties.spans;
        let cited = Vec::from_iter(cited.iter().take(CITED_MAX).map(|&at| &spans[at]));
        let mut best = None;
        for (tick, chosen) in self.schedule.ticks.iter().zip(choices) {
            let times =
                cited.iter().flat_map(|span| [span.called_ns, span.ended_ns.unwrap_or(span.called_ns)]);
            let distance_ns = times.map(|time_ns| time_ns.abs_diff(tick.time_ns)).min();
            let is_elsewhere = cited.first().is_some_and(|culprit| culprit.object != tick.object);
            // A guess orders two operations only if one ends in the tick in which the other begins.
            let orders_cited = cited.iter().any(|span| span.succeeds_at(tick.time_ns))
                && cited.iter().any(|span| span.called_ns == tick.time_ns);
            for link in tick.links.clone().filter(|link| !chosen.contains(link)) {
                let client = spans[self.schedule.links[link].operation].client;
                let is_own = distance_ns == Some(0)
                    && cited.iter().any(|span| {
                        span.client == client
                            && (span.called_ns == tick.time_ns || span.succeeds_at(tick.time_ns))
                    });
                let candidate = (is_elsewhere, !is_own, !orders_cited, distance_ns, link);
                if best.is_none_or(|best| candidate < best) {
                    best = Some(candidate);
                }
            }
        }
        best.map(|(.., link)| link)
    }

    /// Gives each link a place such that the checker refutes none, by backtracking. If that is impossible, returns `false`
    /// and leaves the choices as they were.
    fn place(&mut self, choices: &mut Choices, links: &[usize]) -> Result<bool, Halt<E>> {
        let mut attempts: Vec<Attempt> = Vec::new();
        while let Some(&link) = links.get(attempts.len()) {
            let places = self.schedule.places(link, &choices[self.schedule.links[link].tick]);
            attempts.push(Attempt { link, places });
            loop {
                let Some(Attempt { link, places }) = attempts.last_mut() else { return Ok(false) };
                let chosen = &mut choices[self.schedule.links[*link].tick];
                chosen.retain(|other| other != link);
                let Some(place) = places.next() else {
                    attempts.pop();
                    continue;
                };
                chosen.insert(place, *link);
                let trial = self.trial(&self.schedule.partial(choices))?;
                if trial.verdict != Verdict::Invalid {
                    break;
                }
                self.refutation = Some(trial.outcome);
            }
        }
        Ok(true)
    }

    /// Finds a place for a link by choosing anew in the ticks around it. Returns `false` if no choices are possible.
    fn reopen(&mut self, choices: &mut Choices, link: usize) -> Result<bool, Halt<E>> {
        let center = self.schedule.links[link].tick;
        let mut nearest =
            Vec::from_iter((0..choices.len()).filter(|&tick| !choices[tick].is_empty() || tick == center));
        nearest.sort_by_key(|tick| tick.abs_diff(center));
        let mut count = 1;
        loop {
            let mut kept = choices.clone();
            let mut links = vec![link];
            for &tick in nearest.iter().take(count) {
                links.append(&mut kept[tick]);
            }
            if self.place(&mut kept, &links)? {
                *choices = kept;
                return Ok(true);
            }
            if count >= nearest.len() || !self.place(&mut vec![Vec::new(); choices.len()], &links)? {
                return Ok(false);
            }
            count *= 2;
        }
    }
}
