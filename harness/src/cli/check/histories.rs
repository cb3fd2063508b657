//! Decides whether the files on the command line are several histories, or the parts of one.

use std::path::Path;

use anyhow::anyhow;
use ordeal_history::formats::{Input, Relation};

use super::CheckArgs;
use crate::cli::input::{stream, warn};
use crate::cli::{Failure, doubt, input_error};

/// The files of one history.
pub(super) struct Files<'a> {
    pub(super) first: &'a str,
    pub(super) others: Vec<String>,
    /// Whether it is the only history to check.
    pub(super) is_alone: bool,
}

/// Returns the histories to check. A process that `is_resumed` continues with files that are checked one by one.
pub(super) fn of(args: &CheckArgs, is_resumed: bool) -> Result<Vec<Files<'_>>, Failure> {
    let is_one = match &args.what[..] {
        [_] => true,
        _ if !args.history.with.is_empty() => true,
        _ if args.separately || is_resumed => false,
        _ => are_parts(args)?,
    };
    Ok(match args.what.split_first() {
        Some((first, others)) if is_one => {
            vec![Files { first, others: [others, &args.history.with].concat(), is_alone: true }]
        }
        _ => args.what.iter().map(|first| Files { first, others: Vec::new(), is_alone: false }).collect(),
    })
}

/// Examines the files. If they may or may not be one history, the user has to say which.
fn are_parts(args: &CheckArgs) -> Result<bool, Failure> {
    let mut inputs = Vec::new();
    for path in args.what.iter().map(Path::new).filter(|path| path.is_file()) {
        let mut input = Input::new(path, None);
        args.history.apply(&mut input);
        inputs.push(input);
    }
    // A stream cannot be examined without using it up.
    let has_streams = args.what.iter().any(|name| stream(name).is_some());
    let relation = if has_streams { Relation::Doubtful } else { Relation::of(&inputs) };
    match relation {
        Relation::Separate => Ok(false),
        Relation::Parts => {
            warn(&["the files have different clients, so they are checked as one history\n\
                    hint: --separately checks them one by one"
                .to_owned()]);
            Ok(true)
        }
        Relation::Doubtful => Err(input_error(anyhow!(
            "no verdict, because the files may be the logs of one history's clients, or histories of their own\n\
             hint: if they are one history, run: {}\n\
             hint: otherwise run: {}",
            doubt::joining(&args.what),
            doubt::extended(&["--separately"])
        ))),
    }
}
