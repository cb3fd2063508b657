//! `ordeal compare`.

use anyhow::anyhow;
use clap::Args;
use ordeal_night::report::{NightComparison, NightName};
use ordeal_night::store::FAILURES;
use ordeal_report::compare::{Comparison, Side};
use ordeal_results::artifacts::LATEST;

use super::input::Recorded;
use super::output::{print, print_json};
use super::{CommandResult, Failure, StoreArgs, input_error, night, usage_error};

/// Flags of `ordeal compare`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ordeal compare 2026-11-22T07-00-12-seed42
      compare that run with the newest one
  ordeal compare before/latest after/latest --json
      compare two runs by their paths, with every row
  ordeal compare store/etcd/20240106T150018.000Z store/latest
      compare two tests of a Jepsen store
  ordeal compare ordeal-nightly
      compare the last two nights; with two directories, the newest night of each
  ordeal compare ordeal-nightly/pages/20261122T010000-123456.html
      compare that night with the newest one

`ordeal serve` shows the same as a page.

Exit codes: 0 compared, 3 a run or a night is missing, damaged or unfinished, 2 only one of the two is a night.")]
pub struct CompareArgs {
    /// The name or path of a run, the directory of a Jepsen test, the results of nights, or the page of one night
    #[arg(value_name = "A")]
    first: String,
    /// The run or the night to compare it with [default: the newest]
    #[arg(value_name = "B")]
    second: Option<String>,
    /// Print one line of JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    store: StoreArgs,
}

pub(super) fn execute(args: &CompareArgs) -> CommandResult {
    if let Some(nights) = nights(args)? {
        let comparison = NightComparison::of(&nights).map_err(input_error)?;
        return if args.json { print_json(&comparison, 0) } else { print(&comparison.layout().text(), 0) };
    }
    let second = args.second.as_deref().unwrap_or(LATEST);
    let read = |name: &str| match Recorded::find(name, &args.store.store)? {
        Recorded::Run(run) => Side::of_run(&run),
        Recorded::Jepsen(test) => Side::of_jepsen(&test),
    };
    let sides = [read(&args.first).map_err(input_error)?, read(second).map_err(input_error)?];
    let comparison = Comparison::between(sides);
    if args.json { print_json(&comparison, 0) } else { print(&comparison.layout().text(), 0) }
}

/// Returns the two nights that the arguments name, if they name any.
fn nights(args: &CompareArgs) -> Result<Option<[NightName; 2]>, Failure> {
    let find =
        |name: &str| NightName::of(&night::find(name, &args.store.store).unwrap_or_else(|| name.into()));
    match (find(&args.first), args.second.as_deref().map(find)) {
        (None, None | Some(None)) => Ok(None),
        (Some(first), None) => first.with_newest().map(Some).map_err(input_error),
        (Some(first), Some(Some(second))) => Ok(Some([first, second])),
        (Some(only), Some(None)) | (None, Some(Some(only))) => Err(usage_error(anyhow!(
            "a night can only be compared with another night\nhint: name two nights, or one of the runs in {}",
            only.dir.join(FAILURES).display()
        ))),
    }
}
