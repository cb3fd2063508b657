//! `ordeal compare`.

use clap::Args;
use ordeal_report::compare::{Comparison, Side};
use ordeal_results::artifacts::LATEST;

use super::input::Recorded;
use super::output::{print, print_json};
use super::{CommandResult, StoreArgs, input_error};

/// Flags of `ordeal compare`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ordeal compare 2026-11-22T07-00-12-seed42
      compare that run with the newest one
  ordeal compare before/latest after/latest --json
      compare two runs by their paths, with every row
  ordeal compare store/etcd/20240106T150018.000Z store/latest
      compare two tests of a Jepsen store

`ordeal serve` shows the same as a page.

Exit codes: 0 compared, 3 a run is missing, damaged or unfinished.")]
pub struct CompareArgs {
    /// The name or path of a run, or the directory of a Jepsen test
    #[arg(value_name = "A")]
    first: String,
    /// The run to compare it with
    #[arg(value_name = "B", default_value = LATEST)]
    second: String,
    /// Print one line of JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    store: StoreArgs,
}

pub(super) fn execute(args: &CompareArgs) -> CommandResult {
    let read = |name: &str| match Recorded::find(name, &args.store.store)? {
        Recorded::Run(run) => Side::of_run(&run),
        Recorded::Jepsen(test) => Side::of_jepsen(&test),
    };
    let sides = [read(&args.first).map_err(input_error)?, read(&args.second).map_err(input_error)?];
    let comparison = Comparison::between(sides);
    if args.json { print_json(&comparison, 0) } else { print(&comparison.text(), 0) }
}
