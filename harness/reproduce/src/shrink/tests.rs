//! Tests that shrinking finds the necessary faults, using oracles with known answers.

use ordeal_base::rng::{Stream, generator};
use ordeal_base::units::millis;
use ordeal_plan::timing::repeated;
use ordeal_plan::{FaultKind, draw};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::*;

/// Each round of a schedule whose text has the `needed` parts, in their order, fails with some probability.
struct Bug {
    needed: Vec<String>,
    probability: f64,
    /// Whether a search only gets a hint of the failure, and a part that gives a false one.
    hints: Option<&'static str>,
    rng: Pcg64Mcg,
    left_ms: u64,
    played: Vec<String>,
    kept: Vec<Schedule>,
}

impl Bug {
    fn new(needed: &[&str]) -> Bug {
        Bug {
            needed: needed.iter().map(ToString::to_string).collect(),
            probability: 1.0,
            hints: None,
            rng: generator(0, Stream::Script),
            left_ms: 100_000_000,
            played: Vec::new(),
            kept: Vec::new(),
        }
    }

    fn is_in(&self, schedule: &Schedule) -> bool {
        let text = schedule.to_string().replace(" follower n", " n").replace(" leader n", " n");
        self.needed
            .iter()
            .try_fold(text.as_str(), |rest, part| Some(rest.split_once(part.as_str())?.1))
            .is_some()
    }

    fn shrink(&mut self, text: &str, suspects_s: &[u64], shown_s: Option<u64>) -> Option<Shrunk> {
        let schedule: Schedule = text.parse().unwrap();
        let timeline = Timeline {
            suspects_ms: suspects_s.iter().map(|second| second * 1_000).collect(),
            shown_ms: shown_s.map(|second| second * 1_000),
            ..Timeline::planned(&schedule)
        };
        let usual = UsualParameters::from([("log".into(), "900".into()), ("batch".into(), "64".into())]);
        shrink(&schedule, timeline, &usual, self)
    }
}

impl Oracle for Bug {
    fn play(&mut self, Play { schedule, purpose, .. }: Play<'_>) -> Option<Trial> {
        let text = schedule.to_string();
        assert_eq!(text.parse::<Schedule>().unwrap().entries, schedule.entries, "it can be stored");
        let time_ms = millis(schedule.options.time.unwrap());
        self.left_ms = self.left_ms.checked_sub(time_ms + 5_000)?;
        self.played.push(text.clone());
        let rounds = match schedule.options.repeat {
            Some(true) => repeated(&schedule.entries, time_ms).len() / schedule.entries.len(),
            _ => 1,
        };
        let fails = self.is_in(schedule) && (0..rounds).any(|_| self.rng.random_bool(self.probability));
        Some(match self.hints {
            Some(part) if purpose == Purpose::Search && (fails || text.contains(part)) => Trial::SeemsFailed,
            _ if fails => Trial::Failed,
            _ => Trial::Passed,
        })
    }

    fn keep(&mut self, best: &Schedule) {
        self.kept.push(best.clone());
    }
}

/// Returns the faults of a uniform run, and a bug that needs `count` of them.
fn timed_case(seed: u64, count: usize) -> (String, Bug) {
    let options = Options { seed: Some(seed), ..Options::default() };
    let kinds = FaultKind::families().filter(|kind| !kind.is_of_groups()).take(5).collect();
    let entries = draw(&options.settings_for(seed, kinds)).entries;
    let mut rng = generator(seed, Stream::Script);
    let mut positions = rand::seq::index::sample(&mut rng, entries.len(), count).into_vec();
    positions.sort_unstable();
    let needed = positions.into_iter().map(|position| format!(" {} for", entries[position].item));
    let needed = needed.map(|text| text.replace(" follower n", " n").replace(" leader n", " n")).collect();
    (Schedule { options, entries }.to_string(), Bug { needed, rng, ..Bug::new(&[]) })
}

/// A walk of 100 s. The disk of n2 is full at 40 s, and its power fails at 70 s.
fn long_walk() -> String {
    let filler = "pause leader n1 wait 200% writes 20 then return n1 writes 5";
    let steps = [
        &[filler; 4].join(" then "),
        "degrade n2 disk it full writes 3 then cut n3 wait 100% writes 30 fill then return n3 then lead n3 then return n1",
        "restart n3 then power leader n2 wait 50% then return n2 then kill n3 then return n3 then stop n1 then return n1",
    ];
    format!("set time 100s\nset failover 1s\n0 episode walk steps {} seed 7 for 100", steps.join(" then "))
}

#[test]
fn the_suspects_of_a_walk_are_tried_first_and_alone() {
    let mut bug = Bug::new(&["n2 disk it full", "power n2"]);
    let shrunk = bug.shrink(&long_walk(), &[41, 71], Some(76)).unwrap();
    let expected = "episode walk steps degrade follower n2 disk it full wait 100% writes 30 then return n2 writes 10 \
                    then power n2 wait 50% then return n2 seed 7";
    assert!(bug.played[0].contains(expected), "{}", bug.played[0]);
    assert!(bug.played.iter().all(|text| !text.contains("kill n3")), "that came after the failure");
    let summary = shrunk.to_string();
    assert!(
        summary.starts_with("2 of 11 faults are needed\n  without `degrade n2 disk it full`, 0 of"),
        "{summary}"
    );
    assert!(shrunk.runs <= 8 && shrunk.rate == Rate { failed: 4, runs: 4 }, "{summary}");
    assert!(shrunk.schedule.to_string().contains("wait 25%"), "{}", shrunk.schedule);
}

#[test]
fn earlier_faults_on_the_same_node_come_before_those_on_others() {
    let mut bug = Bug::new(&["n2 disk it full", "power n2"]);
    let shrunk = bug.shrink(&long_walk(), &[71], Some(76)).unwrap();
    assert_eq!(fault_count(&shrunk.schedule.entries), 2);
    let first_failure = bug.played.iter().position(|text| bug.is_in(&text.parse().unwrap())).unwrap();
    assert!(first_failure <= 2 && !bug.played[first_failure].contains("pause"), "{:#?}", bug.played);
}

#[test]
fn a_failure_with_wrong_suspects_is_found_in_the_whole() {
    let text = "set time 30s\n0 episode walk steps kill n1 then return n1 then cut n3 for 9\n\
                9 episode partition seed 4 for 3\n12 episode walk steps lead n2 then pause n2 then return n2 for 9\n\
                21 episode figure-8 for 9";
    let shrunk =
        Bug::new(&["kill n1", "partition seed 4", "pause n2"]).shrink(text, &[22], Some(29)).unwrap();
    let names = Vec::from_iter(shrunk.without.iter().map(|(name, _)| name.as_str()));
    assert_eq!(names, ["kill n1", "episode partition seed 4", "pause n2"]);
}

#[test]
fn walks_are_joined_so_that_a_name_means_one_node() {
    let text =
        "0 episode walk steps remove n3 then cut leader n1 for 5\n5 episode walk steps kill leader n1 for 5";
    let shrunk = Bug::new(&["remove n3", "cut n1", "kill n1"]).shrink(text, &[], None).unwrap();
    let expected =
        "remove n3 then cut leader n1 then return n1 writes 10 then return n3 writes 10 then kill n1 seed";
    assert!(shrunk.schedule.to_string().contains(expected), "{}", shrunk.schedule);
}

#[test]
fn the_wait_for_a_stuck_node_is_not_part_of_the_shrunk_run() {
    let text = "set time 70s\n0 episode partition seed 1 for 8\n8 episode crash-leader seed 2 for 57";
    let shrunk = Bug::new(&["crash-leader"]).shrink(text, &[9], Some(65)).unwrap();
    assert_eq!(shrunk.schedule.options.time.map(millis), Some(4_000));
}

#[test]
fn a_deterministic_failure_shrinks_to_exactly_its_timed_faults() {
    for (seed, count) in (0..24).zip([1, 2, 3, 4].into_iter().cycle()) {
        let (text, mut bug) = timed_case(seed, count);
        let shrunk = bug.shrink(&text, &[], None).expect("it fails");
        assert_eq!(shrunk.schedule.entries.len(), count, "seed {seed}: {}", shrunk.schedule);
        assert!(bug.is_in(&shrunk.schedule), "seed {seed}: {}", shrunk.schedule);
        assert!(shrunk.schedule.options.clients <= Some(5), "seed {seed}: {}", shrunk.schedule);
        assert!(shrunk.without.iter().all(|(_, rate)| rate.failed == 0 && rate.runs > 0), "{shrunk}");
        assert_eq!(bug.kept.last(), Some(&shrunk.schedule));
    }
}

#[test]
fn an_intermittent_failure_shrinks_to_nearly_its_faults() {
    let mut minimal = 0;
    for seed in 0..40 {
        let (text, mut bug) = timed_case(seed, 2);
        bug.probability = 0.6;
        minimal +=
            u32::from(bug.shrink(&text, &[], None).is_some_and(|shrunk| shrunk.schedule.entries.len() <= 3));
    }
    assert!(minimal >= 38, "{minimal} of 40 are right");
}

#[test]
fn a_rare_failure_gets_a_schedule_that_repeats_its_episode() {
    let lines =
        String::from_iter((0..15).map(|at| format!("{} episode partition seed {at} for 2\n", 2 * at)));
    let mut useful = 0;
    for seed in 0..40 {
        let mut bug =
            Bug { probability: 0.25, rng: generator(seed, Stream::Script), ..Bug::new(&["seed 9 "]) };
        if let Some(Shrunk { schedule, rate, .. }) = bug.shrink(&lines, &[19], Some(19)) {
            useful += u32::from(schedule.entries.len() == 1 && 2 * rate.failed >= rate.runs);
        }
    }
    assert!(useful >= 34, "{useful} of 40");
}

#[test]
fn only_the_conditions_that_the_failure_needs_remain() {
    let text = "set vary all\nset nodes 5\nset rate 20\nset audit true\nset set log=9\nset set batch=1\nset set bin=old\n\
                set action a=1s\nset mix bursts=1s\n0 episode walk with load=reads steps kill leader n5 for 3";
    let shrunk = Bug::new(&["batch=1\n", "kill"]).shrink(text, &[], None).unwrap().schedule.to_string();
    for kept in
        ["nodes 3", "log=900", "batch=1\n", "bin=old", "a=0ms", "mix even", "walk steps kill leader n1"]
    {
        assert!(shrunk.contains(kept), "{kept}: {shrunk}");
    }
    assert!(!shrunk.contains("set rate") && !shrunk.contains("set audit"), "{shrunk}");
}

#[test]
fn a_schedule_that_only_seems_to_fail_is_given_up() {
    let mut bug = Bug { hints: Some("pause n2"), ..Bug::new(&["kill n1", "pause n2"]) };
    let shrunk = bug.shrink("1 kill n1 for 1\n3 pause n2 for 1", &[1, 3], None).unwrap();
    assert_eq!((shrunk.schedule.entries.len(), shrunk.rate), (2, Rate { failed: 4, runs: 4 }), "{shrunk}");
}

#[test]
fn every_saved_schedule_fails_whatever_the_budget() {
    for budget_s in (100..1_500).step_by(110) {
        let (text, mut bug) = timed_case(7, 2);
        bug.left_ms = budget_s * 1_000;
        let shrunk = bug.shrink(&text, &[], None);
        assert!(shrunk.is_some() || budget_s < 400, "{budget_s} s");
        assert_eq!(shrunk.map(|shrunk| shrunk.schedule).as_ref(), bug.kept.last());
        assert!(bug.kept.iter().all(|kept| bug.is_in(kept)), "after {budget_s} s");
    }
}

#[test]
fn an_unreproducible_failure_is_not_shrunk() {
    let mut bug = Bug::new(&["never"]);
    assert_eq!(bug.shrink("set time 3s\n1 kill n1 for 1", &[], None), None);
    assert_eq!(bug.played.len(), 20);
}

#[test]
fn a_failure_without_faults_says_so_whatever_the_budget() {
    let first_line = |left_ms| {
        let shrunk = Bug { left_ms, ..Bug::new(&[]) }.shrink("set time 3s\n1 kill n1 for 1", &[], None);
        shrunk.unwrap().to_string().lines().next().unwrap().to_owned()
    };
    assert_eq!(first_line(1_000_000), "no fault is needed");
    assert_eq!(first_line(17_000), "no fault is needed; the budget ran out before the run was fully reduced");
}
