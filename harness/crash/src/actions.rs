//! Chooses the moments of a recording at which the system's maintenance actions begin.

use ordeal_base::rng::{Stream, generator};
use rand::RngExt;

/// The workload is divided into this many parts, and each action begins once in each. Some bugs need a second turn, such
/// as a checkpoint that repeats a failed sync.
const ROUNDS: u64 = 3;

/// Returns each action with the number of operations after which it begins, in that order. In one round they all
/// begin together, so that they overlap.
pub(super) fn draw(names: &[String], operations: u64, seed: u64) -> Vec<(u64, &str)> {
    let mut rng = generator(seed, Stream::Episodes);
    // The first and the last operations meet no action.
    let length = (operations / (ROUNDS + 1)).max(1);
    let shared_round = rng.random_range(0..ROUNDS);
    let mut due = Vec::new();
    for round in 0..ROUNDS {
        let start = length / 2 + round * length;
        let shared = rng.random_range(start..start + length);
        for name in names {
            let own = rng.random_range(start..start + length);
            due.push((if round == shared_round { shared } else { own }, name.as_str()));
        }
    }
    due.sort_unstable();
    due
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_action_has_three_turns_of_which_one_overlaps_the_others() {
        let names = ["compact".to_owned(), "defragment".to_owned()];
        for seed in 0..20 {
            let due = draw(&names, 400, seed);
            assert_eq!(due.iter().filter(|(_, name)| *name == "compact").count(), 3);
            assert!(due.iter().all(|(operations, _)| (50..350).contains(operations)), "{due:?}");
            assert!(due.windows(2).any(|pair| pair[0].0 == pair[1].0 && pair[0].1 != pair[1].1), "{due:?}");
        }
        assert_ne!(draw(&names, 400, 1), draw(&names, 400, 2));
        assert_eq!(draw(&names, 1, 1).len(), 6);
    }
}
