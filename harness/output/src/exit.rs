//! Exit codes and their precedence.

/// Starts the hint of an error.
const HINT: &str = "\nhint: ";

/// The reason for a non-zero exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Cause {
    /// The history is not linearizable, or the nodes violated a safety invariant.
    NotLinearizable,
    /// A node exited unexpectedly, or the cluster did not recover.
    Cluster,
    /// The user interrupted the run.
    Interrupted,
    /// Set-up or the injection of a fault failed.
    SetUp,
    /// A requirement (`--require-…`) was missed.
    Requirement,
    /// A fault kept clients waiting for longer than `--require` allows.
    Availability,
    /// An internal error: the final check contradicts the online checker.
    OwnBug,
    /// The verdict is unknown.
    Undecided,
    /// An input file is missing or damaged.
    BadInput,
    /// A flag is unknown or out of range.
    Usage,
}

impl Cause {
    /// All causes in order of precedence. Nothing masks a violation, not even an interrupt, and an interrupt
    /// explains why an injection failed.
    pub const BY_RANK: [Cause; 10] = [
        Cause::NotLinearizable,
        Cause::OwnBug,
        Cause::Cluster,
        Cause::Interrupted,
        Cause::SetUp,
        Cause::Requirement,
        Cause::Availability,
        Cause::Undecided,
        Cause::BadInput,
        Cause::Usage,
    ];

    /// Returns the cause that has this exit code.
    #[must_use]
    pub fn of_code(code: u8) -> Option<Cause> {
        Cause::BY_RANK.into_iter().find(|cause| cause.code() == code)
    }

    /// Returns its position in [`Cause::BY_RANK`].
    pub fn rank(self) -> usize {
        Cause::BY_RANK.iter().position(|cause| *cause == self).expect("every cause has a rank")
    }

    /// Returns the exit code.
    #[must_use]
    pub fn code(self) -> u8 {
        match self {
            Cause::NotLinearizable => 10,
            Cause::Undecided => 11,
            Cause::Cluster => 12,
            Cause::SetUp => 13,
            Cause::Requirement => 14,
            Cause::Availability => 15,
            Cause::OwnBug => 16,
            Cause::BadInput => 3,
            Cause::Usage => 2,
            Cause::Interrupted => 130,
        }
    }
}

/// Returns the exit code of the highest-ranking cause, or 0 if there is none.
#[must_use]
pub fn code_of(causes: &[Cause]) -> u8 {
    Cause::BY_RANK.into_iter().find(|cause| causes.contains(cause)).map_or(0, Cause::code)
}

/// The parts of an error that a user reads. Each of its causes may end with a hint on a line of its own.
pub struct Explanation {
    /// The error and its causes.
    pub description: String,
    pub hints: Vec<String>,
}

impl Explanation {
    pub fn of(error: &anyhow::Error) -> Explanation {
        let mut description = String::new();
        let mut hints = Vec::<String>::new();
        for cause in error.chain() {
            let text = cause.to_string();
            let (own, hint) = text.split_once(HINT).unwrap_or((&text, ""));
            // Some errors print their cause themselves.
            if !description.contains(own) {
                description =
                    if description.is_empty() { own.to_owned() } else { format!("{description}: {own}") };
            }
            if !hint.is_empty() && !hints.iter().any(|earlier| earlier.contains(hint)) {
                hints.push(hint.to_owned());
            }
        }
        Explanation { description, hints }
    }
}

/// Formats an error with its causes, and its hints on lines of their own.
#[must_use]
pub fn explain(error: &anyhow::Error) -> String {
    let Explanation { mut description, hints } = Explanation::of(error);
    for hint in hints {
        description += HINT;
        description += &hint;
    }
    description
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_ranking_cause_wins() {
        use Cause::{
            Availability, Cluster, Interrupted, NotLinearizable, OwnBug, Requirement, SetUp, Undecided,
        };
        let check = |causes: &[Cause], code: u8| {
            assert_eq!(code_of(causes), code, "{causes:?}");
            let reversed: Vec<Cause> = causes.iter().rev().copied().collect();
            assert_eq!(code_of(&reversed), code, "{reversed:?}");
        };
        check(&[], 0);
        check(&[NotLinearizable], 10);
        check(&[Undecided], 11);
        check(&[Cluster], 12);
        check(&[SetUp], 13);
        check(&[Requirement], 14);
        check(&[Availability], 15);
        check(&[OwnBug], 16);
        check(&[OwnBug, Cluster, Interrupted, SetUp], 16);
        check(&[OwnBug, NotLinearizable], 10);
        check(&[Interrupted], 130);
        check(&[Undecided, Requirement, SetUp, Cluster, NotLinearizable], 10);
        check(&[Undecided, Requirement, SetUp, Cluster], 12);
        check(&[Undecided, Requirement, SetUp], 13);
        check(&[Undecided, Requirement], 14);
        check(&[Undecided, Availability], 15);
        check(&[Availability, Requirement], 14);
        check(&[Availability, NotLinearizable], 10);
        check(&[Interrupted, NotLinearizable], 10);
        check(&[Interrupted, Cluster], 12);
        check(&[Interrupted, SetUp, Undecided], 130);
    }

    #[test]
    fn every_cause_has_a_rank_and_a_code_of_its_own() {
        let mut codes = Cause::BY_RANK.map(Cause::code);
        codes.sort_unstable();
        assert!(codes.windows(2).all(|pair| pair[0] < pair[1]), "{codes:?}");
    }
}
