//! Decides whether the files on the command line are several histories, or the parts of one.

use std::path::Path;

use ordeal_history::formats::{Input, Relation};

use super::CheckArgs;
use crate::cli::input::{stream, warn};

/// The files of one history.
pub(super) struct Files<'a> {
    pub(super) first: &'a str,
    pub(super) others: Vec<String>,
    /// Whether it is the only history to check.
    pub(super) is_alone: bool,
}

/// Returns the histories to check. A process that `is_resumed` continues with files that are checked one by one.
pub(super) fn of(args: &CheckArgs, is_resumed: bool) -> Vec<Files<'_>> {
    let is_one = match &args.what[..] {
        [_] => true,
        _ if !args.history.with.is_empty() => true,
        _ if args.separately || is_resumed => false,
        _ => are_parts(args),
    };
    match args.what.split_first() {
        Some((first, others)) if is_one => {
            vec![Files { first, others: [others, &args.history.with].concat(), is_alone: true }]
        }
        _ => args.what.iter().map(|first| Files { first, others: Vec::new(), is_alone: false }).collect(),
    }
}

/// Examines the files, and tells the user if they are or may be one history.
fn are_parts(args: &CheckArgs) -> bool {
    let mut inputs = Vec::new();
    for path in args.what.iter().map(Path::new).filter(|path| path.is_file()) {
        let mut input = Input::new(path, None);
        args.history.apply(&mut input);
        inputs.push(input);
    }
    // A stream cannot be examined without using it up.
    let has_streams = args.what.iter().any(|name| stream(name).is_some());
    let relation = if has_streams { Relation::Doubtful } else { Relation::of(&inputs) };
    let warning = match relation {
        Relation::Separate => return false,
        Relation::Parts => {
            "the files have different clients, so they are checked as one history\n\
             hint: --separately checks them one by one"
        }
        Relation::Doubtful => {
            "the files are checked one by one, which hides anomalies if they are the logs of one history's clients\n\
             hint: `FILE --with FILE…` checks them together, and --separately confirms this"
        }
    };
    warn(&[warning.to_owned()]);
    relation == Relation::Parts
}
