//! Reduces the conditions that a run has drawn, so that those which remain point at the cause.

use std::collections::BTreeMap;
use std::time::Duration;

use ordeal_output::secrets;
use ordeal_plan::{Schedule, Variation};

use super::Rate;

/// The replays of each candidate.
pub const REPLAYS: u32 = 4;
/// The smallest cluster that outlasts the loss of a node.
const SMALL_CLUSTER: u32 = 3;

/// A schedule that has one unusual condition less than another.
pub struct Candidate {
    /// A description of the change, for the progress line.
    pub change: String,
    pub schedule: Schedule,
}

/// The system file's own value of each parameter that runs draw.
pub type UsualParameters = BTreeMap<String, String>;

/// Returns the candidates for a schedule, always in the same order.
pub fn simpler(schedule: &Schedule, usual: &UsualParameters) -> Vec<Candidate> {
    let options = &schedule.options;
    let was_drawn = |variation| options.vary.contains(&variation) || options.vary.contains(&Variation::All);
    let mut candidates = Vec::new();
    let mut add = |change: String, apply: &dyn Fn(&mut Schedule)| {
        let mut schedule = schedule.clone();
        apply(&mut schedule);
        candidates.push(Candidate { change, schedule });
    };

    // 1. A small cluster comes first, because it makes the other replays quicker.
    if was_drawn(Variation::Setup) && options.nodes > Some(SMALL_CLUSTER) {
        add(format!("{SMALL_CLUSTER} nodes"), &|schedule| schedule.options.nodes = Some(SMALL_CLUSTER));
    }

    // 2. Drop each part of the mix, and each background action.
    let mix = options.mix.unwrap_or_default();
    for simpler in mix.simpler() {
        add(format!("the mix {simpler}"), &|schedule| schedule.options.mix = Some(simpler));
    }
    for (position, action) in options.action.iter().enumerate() {
        if !action.interval.is_zero() {
            let change = format!("no action {} in the background", action.name);
            add(change, &|schedule| schedule.options.action[position].interval = Duration::ZERO);
        }
    }

    // 3. Give each drawn parameter its usual value.
    for (position, assignment) in options.set.iter().enumerate() {
        if let Some((name, value)) = assignment.split_once('=')
            && let Some(usual_value) = usual.get(name)
            && value != usual_value
        {
            let assignment = format!("{name}={usual_value}");
            add(secrets::mask_assignment(&assignment), &|schedule| {
                schedule.options.set[position].clone_from(&assignment);
            });
        }
    }

    // 4. Leave the rate to the system, unless the mix makes the data grow. Its shares were drawn to fit the rate.
    if was_drawn(Variation::Rate) && options.rate.is_some() && !mix.grows_data() {
        add("the default rate".to_owned(), &|schedule| schedule.options.rate = None);
    }
    candidates
}

/// Returns the simplest schedule that fails at least half as often as `before`, with its rate, unless there is none.
/// `measure` replays a candidate, and returns `None` once the budget is used up.
pub fn reduce(
    schedule: &Schedule,
    usual: &UsualParameters,
    before: Rate,
    mut measure: impl FnMut(&Candidate) -> Option<Rate>,
) -> Option<(Schedule, Rate)> {
    let mut best = None;
    let mut candidates = simpler(schedule, usual);
    // A condition that was needed once is not tried again. The candidates keep their order, so those come first.
    let mut needed = 0;
    while let Some(candidate) = candidates.get(needed) {
        let Some(rate) = measure(candidate) else { break };
        if rate.failed > 0 && 2 * rate.failed * before.runs >= before.failed * rate.runs {
            best = Some((candidate.schedule.clone(), rate));
            candidates = simpler(&candidate.schedule, usual);
        } else {
            needed += 1;
        }
    }
    best
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALWAYS: Rate = Rate { failed: 8, runs: 8 };

    fn parse(text: &str) -> Schedule {
        text.parse().unwrap()
    }

    /// Reduces a schedule that fails as long as it has all of the `needed` texts.
    fn reduced(text: &str, needed: &[&str]) -> Option<Schedule> {
        let usual = UsualParameters::from([("log".into(), "900".into()), ("batch".into(), "64".into())]);
        let measure = |Candidate { schedule, .. }: &Candidate| {
            let text = schedule.to_string();
            Some(Rate { failed: needed.iter().all(|part| text.contains(part)).into(), runs: 1 })
        };
        reduce(&parse(text), &usual, ALWAYS, measure).map(|(schedule, _)| schedule)
    }

    #[test]
    fn only_the_conditions_that_the_failure_needs_remain() {
        let text = "set action a=1s\nset action b=1s\nset mix keys=cas,large=50%,size=8kb,bursts=1s\n";
        assert_eq!(
            reduced(text, &["size=8kb", "b=1000ms"]),
            Some(parse("set action a=0ms\nset action b=1000ms\nset mix large=50%,size=8kb\n"))
        );
        assert_eq!(reduce(&parse(text), &UsualParameters::new(), ALWAYS, |_| None), None);
    }

    #[test]
    fn the_size_the_rate_and_the_parameters_become_the_usual_ones() {
        let text =
            "set vary all\nset nodes 5\nset rate 20\nset set log=9\nset set batch=1\nset set bin=old\n";
        assert_eq!(
            reduced(text, &["batch=1"]),
            Some(parse("set vary all\nset nodes 3\nset set log=900\nset set batch=1\nset set bin=old\n"))
        );
        assert_eq!(reduced(text, &["nodes 5", "rate 20", "log=9\n", "batch=1"]), None);
    }

    #[test]
    fn a_rate_stays_if_it_was_not_drawn_or_limits_the_data() {
        assert_eq!(reduced("set nodes 5\nset rate 20\n", &[]), None);
        assert_eq!(reduced("set vary all\nset rate 20\nset mix large=50%\n", &["large=50%"]), None);
    }
}
