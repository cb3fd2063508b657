//! `ordeal list`.

use std::path::Path;

use clap::Args;
use ordeal_base::text::one_line;
use ordeal_base::units::millis;
use ordeal_crash::{CRASH_TESTS, StoredTest};
use ordeal_history::display::shortened;
use ordeal_output::progress::say;
use ordeal_plan::seconds;
use ordeal_results::artifacts::{RunDir, RunState, RunsDir};
use serde::Serialize;

use super::output::{json_lines, print};
use super::{CommandResult, StoreArgs, input_error};
use ordeal_night::record::Record;
use ordeal_night::store::{self as nightly, FAILURES};

/// A crash test has its command in place of a workload.
const WORKLOAD_CHARS_MAX: usize = 24;

/// Flags of `ordeal list`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    ordeal list\n      \
        list the runs and crash tests in ./ordeal-runs, oldest first\n  \
    ordeal list --store /tmp/runs --json\n      \
        list another directory, as one JSON object per line")]
pub struct ListArgs {
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    store: StoreArgs,
}

#[derive(Serialize)]
struct Row {
    version: u32,
    /// `run` or `crash-test`.
    kind: &'static str,
    run: String,
    workload: String,
    time: String,
    completed: Option<usize>,
    exit: Option<u8>,
    verdict: String,
}

pub(super) fn execute(args: &ListArgs) -> CommandResult {
    let runs = RunsDir::at(&args.store.store).runs().map_err(input_error)?;
    let tests = StoredTest::all(&args.store.store);
    let tests = tests.iter().map(|test| crash_test_row(test, CRASH_TESTS));
    let mut rows = Vec::from_iter(runs.iter().map(|run| row(run, args.json)).chain(tests));
    if nightly::is_store(&args.store.store) {
        rows.extend(kept_rows(&args.store.store, args.json));
    }
    if rows.is_empty() {
        say(&format!("no runs in {}\nhint: `ordeal run` makes one", args.store.store.display()));
    }
    // A name begins with its time.
    rows.sort_by_cached_key(|row| row.run.rsplit('/').next().map(str::to_owned));
    if args.json {
        return print(&json_lines(&rows)?, 0);
    }
    let cells = |row: Row| {
        let completed = row.completed.map_or("-".to_owned(), |completed| completed.to_string());
        let exit = row.exit.map_or("-".to_owned(), |exit| exit.to_string());
        [row.run, row.workload, row.time, completed, exit, row.verdict]
    };
    let mut table = vec![["run", "workload", "time", "completed", "exit", "verdict"].map(str::to_owned)];
    table.extend(rows.into_iter().map(cells));
    print(&ordeal_client::table::align(&table, 2..5), 0)
}

/// Lists the runs and crash tests that nights have kept in their results directory.
fn kept_rows(store: &Path, is_json: bool) -> Vec<Row> {
    let dir = store.join(FAILURES);
    let records = nightly::read_records(store).unwrap_or_default();
    let runs = RunsDir::at(&dir).runs().unwrap_or_default();
    let runs = runs.iter().map(|run| {
        let mut row = Row { run: format!("{FAILURES}/{}", run.name()), ..row(run, is_json) };
        if !is_json && records.iter().flat_map(Record::canary_ids).any(|id| *id == run.name()) {
            row.verdict = format!("canary, meant to fail: {}", row.verdict);
        }
        row
    });
    let tests =
        std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| StoredTest::at(&entry.path()));
    runs.chain(tests.filter(StoredTest::has_result).map(|test| crash_test_row(&test, FAILURES))).collect()
}

fn crash_test_row(test: &StoredTest, parent: &str) -> Row {
    let summary = test.summary().ok();
    let workload = summary.as_ref().map_or("-", |summary| &summary.workload);
    Row {
        version: 1,
        kind: "crash-test",
        run: format!("{parent}/{}", test.name()),
        workload: one_line(&shortened(workload, WORKLOAD_CHARS_MAX)),
        time: summary
            .as_ref()
            .map_or("-".to_owned(), |summary| seconds(millis(summary.time()).next_multiple_of(100))),
        completed: None,
        exit: summary.as_ref().map(|summary| summary.exit),
        verdict: summary
            .map_or_else(|| test.unfinished().unwrap_or("damaged").to_owned(), |summary| summary.headline()),
    }
}

/// A damaged run is listed as damaged, so that it does not hide the others.
fn row(run: &RunDir, is_json: bool) -> Row {
    let plan = run.read_plan().ok();
    let settings = plan.as_ref().map(|plan| &plan.settings);
    let scenario = plan.as_ref().and_then(|plan| plan.scenario.clone());
    let workload = scenario.or_else(|| settings.map(|settings| settings.workload.to_string()));
    let (verdict, completed, exit) = match run.state() {
        Ok(RunState::Running) => ("running".to_owned(), None, None),
        Ok(RunState::Interrupted) => ("interrupted, no verdict".to_owned(), None, None),
        Ok(RunState::Judged(result)) => {
            let completed = result.summary.operations.completed;
            // JSON keeps the numbers of the nodes.
            let outcome = if is_json { result.outcome() } else { result.named().outcome() };
            let verdict = match outcome.history {
                Some(_) => outcome.to_string().lines().next().unwrap_or_default().to_owned(),
                None => outcome.title,
            };
            (verdict, Some(completed), Some(outcome.exit))
        }
        Err(_) => ("damaged".to_owned(), None, None),
    };
    Row {
        version: 1,
        kind: "run",
        run: run.name(),
        workload: workload.unwrap_or("-".to_owned()),
        time: settings.map_or("-".to_owned(), |settings| seconds(settings.time_ms)),
        completed,
        exit,
        verdict,
    }
}
