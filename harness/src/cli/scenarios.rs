//! `ordeal run --scenario`: runs scenarios in sequence and combines their exit codes.

use std::fmt::Write;
use std::path::PathBuf;
use std::sync::Arc;

use ordeal_base::latch::Latch;
use ordeal_base::rng::{Stream, derive};
use ordeal_builtin::adapter::{OrdealOptions, OrdealSystem};
use ordeal_builtin::scenario::{Scenario, ScenarioContext, catalog, find, perform};
use ordeal_client::wire::ClusterId;
use ordeal_history::Budget;
use ordeal_output::exit::Cause;
use ordeal_output::interrupt::Interrupt;
use ordeal_output::progress::Screen;
use ordeal_plan::seconds;
use ordeal_report::text;
use ordeal_results::artifacts::Summary;

use super::catalog::line;
use super::output::{json_lines, print};
use super::{CommandResult, Failure, set_up_error, usage_error};
use ordeal_reproduce::child::most_severe;

/// The name that selects every scenario.
const ALL: &str = "all";

/// The scenarios to run, and their settings.
pub(super) struct ScenarioOptions {
    pub(super) scenarios: Vec<&'static Scenario>,
    pub(super) seed: u64,
    pub(super) store: PathBuf,
    pub(super) node_bin: PathBuf,
    pub(super) node_args: Vec<String>,
    pub(super) budget: Budget,
    pub(super) json: bool,
}

/// Resolves scenario names.
pub(super) fn named(names: &[String]) -> Result<Vec<&'static Scenario>, Failure> {
    let mut found = Vec::new();
    for name in names {
        match find(name) {
            Some(scenario) => found.push(scenario),
            None if name == ALL => found.extend(catalog()),
            None => {
                let error =
                    anyhow::anyhow!("no scenario is named `{name}`\nhint: `ordeal catalog` lists them");
                return Err(usage_error(error));
            }
        }
    }
    Ok(found)
}

/// Prints the scenarios for `--dry-run`.
pub(super) fn dry_run(options: &ScenarioOptions) -> CommandResult {
    print(&options.scenarios.iter().map(|scenario| line(scenario)).collect::<String>(), 0)
}

/// Runs each scenario in its own run directory, and exits with the most severe code.
pub(super) fn run(options: &ScenarioOptions) -> CommandResult {
    let stop = Arc::new(Latch::new());
    let interrupt = Interrupt::watch(Arc::clone(&stop)).map_err(set_up_error)?;
    let screen = Screen::new();
    let (mut results, mut set_up_errors) = (Vec::new(), 0);
    for scenario in &options.scenarios {
        if stop.is_set() {
            break;
        }
        screen.say(&format!("scenario {}: {}", scenario.name, scenario.what));
        let context = ScenarioContext {
            seed: options.seed,
            store: &options.store,
            system: Arc::new(system(options, scenario)),
            budget: options.budget,
            interrupt: &interrupt,
            stop: &stop,
            screen: &screen,
        };
        match perform(scenario, &context) {
            Ok(result) => {
                screen.say(&outcome(&result.summary));
                results.push(result);
            }
            Err(error) if options.scenarios.len() == 1 => return Err(set_up_error(error)),
            // The other scenarios still run and are reported.
            Err(error) => {
                screen.say(&format!("  {}: exit code {}: {error:#}", scenario.name, Cause::SetUp.code()));
                set_up_errors += 1;
            }
        }
    }
    screen.clear();
    let summaries: Vec<Summary> = results.iter().map(|result| result.summary.clone()).collect();
    let mut exits: Vec<u8> = summaries.iter().map(|summary| summary.exit).collect();
    exits.extend(std::iter::repeat_n(Cause::SetUp.code(), set_up_errors));
    let skipped = options.scenarios.len() - exits.len();
    let exit = worst(&exits, skipped);
    if options.json {
        return print(&json_lines(&summaries)?, exit);
    }
    match &results[..] {
        [one] if options.scenarios.len() == 1 => print(&text::result(one), exit),
        _ => print(&(table(&summaries) + &total(&exits, skipped)), exit),
    }
}

fn system(options: &ScenarioOptions, scenario: &Scenario) -> OrdealSystem {
    let seed = derive(options.seed, Stream::Script);
    let own = scenario.node_args.iter().map(|&arg| arg.to_owned());
    OrdealSystem::new(OrdealOptions {
        exe: options.node_bin.clone(),
        cluster: ClusterId(derive(options.seed, Stream::Cluster)),
        node_args: ["--seed".to_owned(), seed.to_string()]
            .into_iter()
            .chain(own)
            .chain(options.node_args.iter().cloned())
            .collect(),
        groups: scenario.layout.groups,
        replicas: scenario.layout.replicas,
        shards: scenario.layout.shards,
    })
}

/// Returns the most severe exit code. A skipped scenario implies an interrupt, which the last summary misses
/// if it arrived during the final check.
fn worst(exits: &[u8], skipped: usize) -> u8 {
    let interrupted = (skipped > 0).then_some(Cause::Interrupted.code());
    most_severe(&[exits, interrupted.as_slice()].concat())
}

/// The summary line after several scenarios.
fn total(exits: &[u8], skipped: usize) -> String {
    let failed = exits.iter().filter(|exit| **exit != 0).count();
    let rest = match skipped {
        0 => String::new(),
        _ => format!(", {skipped} skipped: interrupted"),
    };
    format!("{} scenarios, {failed} failed{rest}\n", exits.len())
}

fn outcome(summary: &Summary) -> String {
    let name = summary.scenario.as_deref().unwrap_or_default();
    match summary.findings.first() {
        None => format!("  {name}: {}, {}", summary.verdict, seconds(summary.clients_ms)),
        Some(first) => format!("  {name}: exit code {}: {}", summary.exit, first.what),
    }
}

fn table(summaries: &[Summary]) -> String {
    let names = summaries.iter().filter_map(|summary| summary.scenario.as_deref());
    let width = names.map(str::len).max().unwrap_or(0);
    let mut text = String::new();
    for summary in summaries {
        let name = summary.scenario.as_deref().unwrap_or_default();
        let finding = summary.findings.first().map(|first| format!("  {}", first.what)).unwrap_or_default();
        let _ = writeln!(
            text,
            "{name:<width$}  {:>10}  {:>7} operations  {:>3}  {}{finding}",
            seconds(summary.clients_ms),
            summary.operations.completed,
            summary.exit,
            summary.verdict,
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_scenarios_are_reported() {
        let check = |exits: &[u8], skipped: usize, exit: u8, line: &str| {
            assert_eq!((worst(exits, skipped), &*total(exits, skipped)), (exit, line));
        };
        check(&[0, 0], 0, 0, "2 scenarios, 0 failed\n");
        check(&[0, 0], 3, 130, "2 scenarios, 0 failed, 3 skipped: interrupted\n");
        check(&[], 1, 130, "0 scenarios, 0 failed, 1 skipped: interrupted\n");
        check(&[0, 14, 13], 1, 130, "3 scenarios, 2 failed, 1 skipped: interrupted\n");
        check(&[12, 0], 1, 12, "2 scenarios, 1 failed, 1 skipped: interrupted\n");
    }
}
