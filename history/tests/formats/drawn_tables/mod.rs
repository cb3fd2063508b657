//! Histories of correct and broken objects, saved with drawn names, words, clocks, orders of rows and numbers of files.
//! Each gets the verdict of brute force, either at once or with the assumptions that its refusal proposes.

mod objects;
mod style;

use ordeal_history::Verdict;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;

use self::objects::Model;
use self::style::Style;
use super::files::Files;

#[test]
fn a_drawn_table_gets_the_verdict_of_brute_force() {
    test_support::check_on_this_thread();
    let count: u64 = std::env::var("ORDEAL_TABLES").map_or(320, |count| count.parse().expect("a number"));
    let mut refused = 0;
    let mut invalid = 0;
    let mut wrong = Vec::new();
    for (seed, model) in (0..count).zip(Model::ALL.into_iter().cycle()) {
        let rng = &mut Pcg64::seed_from_u64(seed);
        let keys = rng.random_range(1..=2);
        let is_broken = rng.random();
        let tick = *[1, 10, 25].choose(rng).expect("a tick");
        let rows = model.simulate(rng, keys, is_broken, tick);
        let is_valid = model.is_linearizable(&rows);
        assert!(is_valid || is_broken, "seed {seed}: {rows:#?}");

        let style = Style::draw(rng, model, keys > 1);
        let texts = style.save(rng, &rows);
        let mut files = Files::of(&texts).model(model.flag());
        // No proposal takes an unusual column for a version.
        if model == Model::Versions {
            files = files.columns("version.get=seen_version");
        }
        let assumptions = files.settle();
        let verdict = if is_valid { Verdict::Valid } else { Verdict::Invalid };
        let found = files.check();
        if found != Ok(verdict) {
            wrong.push(format!(
                "seed {seed}, {model:?}, assuming {assumptions:?}: {found:?}\n{}",
                texts.join("\n")
            ));
        }
        refused += u64::from(assumptions.is_some());
        invalid += u64::from(!is_valid);
    }
    assert!(wrong.is_empty(), "{} are wrong:\n{}", wrong.len(), wrong.join("\n"));
    assert!((count / 10..count * 2 / 3).contains(&refused), "{refused} of {count} were refused");
    assert!(invalid > count / 10, "{invalid} of {count} were invalid");
}
