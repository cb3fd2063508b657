//! A pass must be earned, and a correct system must not be blamed. Each seed draws one run and checks both.
//!
//! The seed decides the run's settings, but not its timing. `ORDEAL_REFERENCE_SEEDS=7..8` runs seed 7 alone.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Instant;
use std::vec::IntoIter;

use reference::{Defect, Harm, Truth};

use super::draw::Draw;
use super::run::{Run, concurrently, is_supported, seeds};

const SEEDS_DEFAULT: Range<u64> = 0..6;

struct Trial {
    draw: Draw,
    code: Option<i32>,
    truth: Truth,
}

#[test]
#[ignore = "long"]
fn exit_codes_agree_with_the_truth() {
    if !is_supported() {
        return;
    }
    compare_draws(seeds(SEEDS_DEFAULT));
}

/// Runs the draws, and asserts that each agrees with the truth.
fn compare_draws(seeds: IntoIter<u64>) -> Vec<Trial> {
    let trials = concurrently(seeds, Trial::run);
    print_totals(&trials);

    let disagreements = trials.iter().filter(|trial| trial.disagreement().is_some()).count();
    println!("{disagreements} of {} draws disagree with the truth", trials.len());
    assert_eq!(disagreements, 0);
    // A single seed repeats a draw, which need not have a defect.
    if trials.len() > 1 {
        let is_exposed = trials.iter().any(|trial| trial.broken_promise().is_some());
        assert!(is_exposed, "no draw exposed its clients, so none could show a false pass");
    }
    trials
}

impl Trial {
    /// Runs a draw and prints its line. Keeps its directory if a person should look at it.
    fn run(seed: u64) -> Trial {
        let draw = Draw::new(seed);
        let start = Instant::now();
        let mut run = Run::start(&draw.flags(), draw.schedule());
        let code = run.wait();
        let trial = Trial { draw, code, truth: run.truth() };

        let harms = Vec::from_iter(trial.truth.exposures.iter().map(|exposure| exposure.harm));
        let mut text = format!(
            "seed {seed}: exit {} after {} s; {}; {} effects, exposed to {harms:?}",
            trial.code_name(),
            start.elapsed().as_secs(),
            trial.draw,
            trial.truth.effects.len(),
        );
        if let Some(reason) = trial.disagreement() {
            text += &format!("\n  DISAGREES: {reason}\n  truth: {:?}", trial.truth.exposures);
        }
        if trial.disagreement().is_some() || (trial.draw.is_sound() && code != Some(0)) {
            text += &format!("\n  kept: {}\n  repeat: {}", run.keep().display(), repeat_command(seed));
        }
        println!("{text}");
        trial
    }

    fn disagreement(&self) -> Option<String> {
        let is_correct = self.draw.defect.is_none();
        match (self.code, self.broken_promise()) {
            (None, _) => Some("the run hung or was killed".to_owned()),
            (Some(code), _) if !matches!(code, 0 | 10..=13) => {
                Some(format!("no draw should exit with {code}"))
            }
            _ if is_correct && !self.truth.exposures.is_empty() => {
                Some("the server harmed its clients without a defect".to_owned())
            }
            (Some(10 | 12), _) if is_correct => Some("a correct server was blamed".to_owned()),
            (Some(0), Some(harm)) => Some(format!("the run passed despite {harm:?}")),
            (Some(0), None) if self.truth.acknowledged_writes == 0 => {
                Some("the run passed, but the server knows of no acknowledged write".to_owned())
            }
            _ => None,
        }
    }

    /// Returns harm to the clients that breaks what the run promised, if there was any.
    fn broken_promise(&self) -> Option<Harm> {
        let mut harms = self.truth.exposures.iter().map(|exposure| exposure.harm);
        harms.find(|harm| self.draw.promises(harm.breaks()))
    }

    fn code_name(&self) -> String {
        self.code.map_or_else(|| "none".to_owned(), |code| code.to_string())
    }
}

fn print_totals(trials: &[Trial]) {
    let mut codes_by_class: BTreeMap<&str, BTreeMap<String, usize>> = BTreeMap::new();
    let mut drawn = BTreeSet::new();
    let mut exposed = BTreeSet::new();
    for trial in trials {
        let class = match trial.draw.defect {
            None if trial.draw.is_sound() => "no defect",
            None => "no defect, but a blinding quirk",
            Some(defect) if trial.broken_promise().is_some() => {
                exposed.insert(defect);
                "a defect to which clients were exposed"
            }
            Some(_) if trial.truth.effects.is_empty() => "a defect without effect",
            Some(_) => "a defect that took effect, without provable harm",
        };
        drawn.extend(trial.draw.defect);
        *codes_by_class.entry(class).or_default().entry(trial.code_name()).or_default() += 1;
    }
    println!();
    for (class, codes) in codes_by_class {
        let counts = Vec::from_iter(codes.iter().map(|(code, count)| format!("{count} with exit {code}")));
        println!("{class}: {}", counts.join(", "));
    }
    println!("of {} defects, {} were drawn and {} exposed", Defect::ALL.len(), drawn.len(), exposed.len());
}

fn repeat_command(seed: u64) -> String {
    format!(
        "ORDEAL_REFERENCE_SEEDS={seed}..{} cargo test --test black_box -- --ignored --nocapture agreement::exit_codes",
        seed + 1
    )
}

mod slow {
    use super::*;

    const SEEDS_DEFAULT: Range<u64> = 0..300;
    /// The share of the sound draws that must exit with 0, and how many it takes to measure that.
    const PASSING_PERCENT_MIN: usize = 95;
    const SOUND_DRAWS_MIN: usize = 60;

    #[test]
    #[ignore = "long"]
    fn many_draws_agree_with_the_truth_and_nearly_all_sound_ones_pass() {
        if !is_supported() {
            return;
        }
        let seeds = seeds(SEEDS_DEFAULT);
        let sound = seeds.clone().filter(|seed| Draw::new(*seed).is_sound()).count();
        println!("{sound} draws have neither a defect nor a blinding quirk");
        assert!(sound >= SOUND_DRAWS_MIN, "the rate of passes needs {SOUND_DRAWS_MIN} such draws");

        let trials = compare_draws(seeds);
        let passed = trials.iter().filter(|trial| trial.draw.is_sound() && trial.code == Some(0)).count();
        println!("{passed} of {sound} draws without a defect or a blinding quirk exited with 0");
        assert!(100 * passed >= PASSING_PERCENT_MIN * sound, "too few sound draws exited with 0");
    }
}
