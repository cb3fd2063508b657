//! `ordeal replay`: how often a run ends in the same way when its schedule is played again.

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
        play its schedule ten times, and tell how often it ends in the same way\n  \
    ordeal replay 2026-11-22T07-00-12-seed42 --times 50 --json\n      \
        more often, and the rate as one line of JSON\n\n\
    The same is what ends with the same exit code, or has it among its findings: for 10 any violation of linearizability,\n\
    for 12 any node that exited unexpectedly or a cluster that did not recover, and so on. Replays in which a fault could not be\n\
    carried out count for nothing. Each replay is a stored run.\n\n\
    Exit codes: as of runs, the most important one of all replays; 3 the run is missing or has no schedule.")]
pub struct ReplayArgs {
    /// Name of a run, or a path to it
    #[arg(value_name = "RUN", default_value = LATEST)]
    run: String,
    /// How often
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    times: u32,
    /// Network lab
    #[arg(long, value_enum, default_value_t = NetChoice::Auto)]
    net: NetChoice,
    /// The result as one line of JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    store: StoreArgs,
}

/// What came of all replays.
#[derive(Debug, Serialize)]
struct Outcome {
    version: u32,
    run: String,
    /// The exit code that is to come again.
    code: u8,
    same: u32,
    replays: u32,
    /// By 95 % confidence the true rate is between these.
    low: f64,
    high: f64,
    /// The exit code of each.
    codes: Vec<u8>,
    /// Their names.
    runs: Vec<String>,
}

pub(super) fn execute(args: &ReplayArgs) -> Done {
    // Before a lab is built for nothing.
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
        // `latest` stays what is replayed, to be shrunk or shown next.
        if let Err(error) = latest.iter().try_for_each(|run| store.point_latest(run)) {
            say(&error.to_string());
        }
        let summary = match summary {
            Ok(summary) => summary,
            Err(error) if summaries.is_empty() => return Err(Failure { cause: Cause::SetUp, error }),
            // What those before found is told all the same.
            Err(error) => {
                say(&format!("replay {number} of {}: {error:#}", args.times));
                broken = true;
                break;
            }
        };
        say(&format!("replay {number} of {}: {}", args.times, told(&summary)));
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
        return print(&format!("{} ended with exit code {code} again in {rate}\n", run.name()), exit);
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

/// One replay in a line.
fn told(summary: &Summary) -> String {
    let what = summary.findings.first().map_or(summary.sentence.as_str(), |first| first.what.as_str());
    format!("exit code {}, run {}: {what}", summary.exit, summary.run)
}
