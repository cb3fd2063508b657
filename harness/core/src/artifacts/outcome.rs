//! The one result of a run, from which its last line, exit code, report title and nightly groups follow.
//!
//! The history is only one of the things that a run checks, so its verdict is not the run's.

use std::fmt;

use serde::Serialize;

use super::{Finding, RunVerdict, Summary};
use crate::exit::Cause;
use crate::system::join_quote;

/// The result of a run: the `outcome` field of its JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RunOutcome {
    /// The exit code.
    pub exit: u8,
    /// A few words, such as `valid` or `cluster failure`.
    pub title: String,
    /// The most serious problem or, without one, what was checked.
    pub headline: String,
    /// The result of the history, unless that is the headline.
    pub history: Option<String>,
    /// The distinct problems, the most serious first.
    pub problems: Vec<Finding>,
}

impl Summary {
    /// Returns the result of the run as a whole.
    #[must_use]
    pub fn outcome(&self) -> RunOutcome {
        let mut problems = self.findings.clone();
        problems.sort_by_key(|it| Cause::of_code(it.code).map(Cause::rank));
        let cause = problems.first().and_then(|first| Cause::of_code(first.code));
        let (verdict, sentence) = (self.verdict_name(), self.history_sentence());
        let title = match cause {
            None | Some(Cause::NotLinearizable | Cause::Undecided) => None,
            Some(Cause::Cluster) => Some("cluster failure"),
            Some(Cause::OwnBug) => Some("internal error"),
            Some(Cause::Interrupted) => Some("interrupted"),
            Some(Cause::Requirement) => Some("requirement missed"),
            Some(Cause::Availability) => Some("availability limit exceeded"),
            Some(Cause::SetUp | Cause::BadInput | Cause::Usage) => Some("harness error"),
        };
        let exit = cause.map_or(0, Cause::code);
        let Some(title) = title else {
            return RunOutcome {
                exit,
                title: verdict,
                headline: sentence.to_owned(),
                history: None,
                problems,
            };
        };
        // That the history decides nothing is in its own row, and usually follows from the other problem.
        problems.retain(|it| it.code != Cause::Undecided.code());
        let history = match self.verdict {
            RunVerdict::NotJudged if self.operations.completed == 0 => {
                format!("{verdict}: too little was recorded to judge it")
            }
            RunVerdict::NotJudged => {
                format!("{verdict}: it shows no violation, but its checks are incomplete")
            }
            _ => format!("{verdict}: {sentence}"),
        };
        // The finding of a signal says no more than the title.
        let headline = match problems[0].what == title {
            true => "the run was stopped before its end".to_owned(),
            false => problems[0].what.clone(),
        };
        RunOutcome { exit, title: title.to_owned(), headline, history: Some(history), problems }
    }

    /// Returns the sentence without the verdict with which it may start.
    fn history_sentence(&self) -> &str {
        let verdict = self.verdict_name();
        let word = verdict.split(',').next().unwrap_or_default();
        match self.sentence.split_once(':') {
            Some((start, rest)) if start.eq_ignore_ascii_case(word) => rest.trim_start(),
            _ => &self.sentence,
        }
    }
}

impl RunOutcome {
    /// Returns the problems that the headline does not state.
    pub(crate) fn other_problems(&self) -> impl Iterator<Item = &Finding> {
        let headline = join_quote(&self.to_string()).to_lowercase();
        let rest = self.problems.iter().skip(self.history.is_some().into());
        rest.filter(move |it| {
            let text = join_quote(&it.what).to_lowercase();
            let untitled = text.split_once(": ").map_or(text.as_str(), |(_, rest)| rest);
            self.history.is_some() || it.code != self.exit || !headline.contains(untitled)
        })
    }
}

/// The last line of a run.
impl fmt::Display for RunOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.title, self.headline)
    }
}
