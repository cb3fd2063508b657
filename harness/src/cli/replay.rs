//! `ordeal replay`: reruns a stored schedule and measures how often its result reproduces.

use std::process::ExitCode;

use clap::Args;
use serde::Serialize;

use super::output::{print, print_json};
use super::{Done, Failure, StoreArgs};
use crate::artifacts::{LATEST, Store, Summary};
use crate::exit::{Cause, code_of};
use crate::lab::NetChoice;
use crate::run::progress::say;
use crate::run::replay::{Again, Entry, enter_for, has};
use crate::shrink::Rate;

/// Flags of `ordeal replay`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    ordeal replay latest\n      \
        run its schedule ten times and report how often the result reproduces\n  \
    ordeal replay 2026-11-22T07-00-12-seed42 --times 50 --json\n      \
        run it 50 times and print the rate as one line of JSON\n\n\
    A replay reproduces the result if the original exit code is its own or among its findings: for 10 any \
    consistency violation, for 12 any unexpected node exit or failure to recover, and so on. Replays in which \
    a fault could not be injected are not counted. Each replay is stored as a run.\n\n\
    Exit codes: the most severe one of all replays (see `ordeal run --help`); 3 the run is missing or has no \
    schedule.")]
pub struct ReplayArgs {
    /// The name or path of a run
    #[arg(value_name = "RUN", default_value = LATEST)]
    run: String,
    /// Number of replays
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    times: u32,
    /// Network backend
    #[arg(long, value_enum, default_value_t = NetChoice::Auto)]
    net: NetChoice,
    /// Print the result as one line of JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    store: StoreArgs,
}

/// The result of all replays, as JSON.
#[derive(Debug, Serialize)]
struct Outcome {
    version: u32,
    run: String,
    /// The exit code to reproduce.
    code: u8,
    same: u32,
    replays: u32,
    /// The 95 % confidence interval of the reproduction rate.
    low: f64,
    high: f64,
    /// The exit code of each replay.
    codes: Vec<u8>,
    /// The name of each replay.
    runs: Vec<String>,
}

pub(super) fn execute(args: &ReplayArgs) -> Done {
    // Fail on a missing run before setting up the network.
    let run = Store::at(&args.store.store).find(&args.run).map_err(Failure::of(Cause::BadInput))?;
    // `Again::of` reports a damaged schedule.
    let options = run.read_options().unwrap_or_default();
    let choice = match enter_for(&options, args.net).map_err(Failure::of(Cause::SetUp))? {
        Entry::Elsewhere(code) => return Ok(ExitCode::from(code)),
        Entry::Here(choice) => choice,
    };
    let again = Again::of(&run, choice).map_err(Failure::of(Cause::BadInput))?;
    let store = Store::at(&args.store.store);
    let latest = store.latest();
    let (mut rate, mut summaries, mut broken) = (Rate::default(), Vec::new(), false);
    for number in 1..=args.times {
        let summary = again.play(&again.script, args.store.store.clone());
        // Keep `latest` pointing at the original run, which the user may shrink or show next.
        if let Err(error) = latest.iter().try_for_each(|run| store.point_latest(run)) {
            say(&error.to_string());
        }
        let summary = match summary {
            Ok(summary) => summary,
            Err(error) if summaries.is_empty() => return Err(Failure { cause: Cause::SetUp, error }),
            // Still report the earlier replays.
            Err(error) => {
                say(&format!("replay {number} of {}: {error:#}", args.times));
                broken = true;
                break;
            }
        };
        say(&format!("replay {number} of {}: {}", args.times, describe(&summary)));
        let is_over = has(&summary, Cause::Interrupted.code());
        let is_same = again.is_same(&summary);
        if is_same || !(is_over || again.says_nothing(&summary)) {
            rate.note(is_same);
        }
        summaries.push(summary);
        if is_over {
            break;
        }
    }
    let codes = summaries.iter().map(|summary| summary.exit);
    let codes: Vec<u8> = codes.chain(broken.then_some(Cause::SetUp.code())).collect();
    let causes: Vec<Cause> =
        Cause::BY_RANK.into_iter().filter(|cause| codes.contains(&cause.code())).collect();
    let exit = code_of(&causes);
    if !args.json {
        let code = again.code;
        return print(&format!("{}: exit code {code} reproduced in {rate}\n", run.name()), exit);
    }
    let (low, high) = rate.interval();
    let outcome = Outcome {
        version: 1,
        run: run.name(),
        code: again.code,
        same: rate.failed,
        replays: rate.plays,
        low,
        high,
        codes,
        runs: summaries.into_iter().map(|summary| summary.run).collect(),
    };
    print_json(&outcome, exit)
}

/// Describes one replay in a line.
fn describe(summary: &Summary) -> String {
    let what = summary.findings.first().map_or(summary.sentence.as_str(), |first| first.what.as_str());
    format!("exit code {}, run {}: {what}", summary.exit, summary.run)
}
