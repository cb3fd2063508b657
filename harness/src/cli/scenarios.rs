//! `ordeal run --scenario …`: several scenarios one after the other, and one exit code for all.

use std::fmt::Write;
use std::path::PathBuf;
use std::sync::Arc;

use ordeal_client::wire::ClusterId;
use ordeal_history::Budget;

use super::catalog::line;
use super::output::{print, print_json};
use super::{Done, Failure};
use crate::artifacts::Summary;
use crate::exit::Cause;
use crate::latch::Latch;
use crate::plan::seconds;
use crate::report::text;
use crate::rng::{Stream, derive};
use crate::run::interrupt::Interrupt;
use crate::run::progress::Screen;
use crate::scenario::{Commission, Scenario, catalog, find, perform};
use crate::system::{OrdealOptions, OrdealSystem};

/// The name that stands for all of them.
const ALL: &str = "all";

/// What scenarios are played with.
pub(super) struct Bill {
    pub(super) scenarios: Vec<&'static Scenario>,
    pub(super) seed: u64,
    pub(super) store: PathBuf,
    pub(super) node_bin: PathBuf,
    pub(super) node_args: Vec<String>,
    pub(super) budget: Budget,
    pub(super) json: bool,
}

/// The scenarios of these names.
pub(super) fn named(names: &[String]) -> Result<Vec<&'static Scenario>, Failure> {
    let mut found = Vec::new();
    for name in names {
        match find(name) {
            Some(scenario) => found.push(scenario),
            None if name == ALL => found.extend(catalog()),
            None => {
                let error =
                    anyhow::anyhow!("no scenario is named `{name}`\nhint: `ordeal catalog` lists them");
                return Err(Failure { cause: Cause::Usage, error });
            }
        }
    }
    Ok(found)
}

/// What would be played.
pub(super) fn rehearse(bill: &Bill) -> Done {
    print(&bill.scenarios.iter().map(|scenario| line(scenario)).collect::<String>(), 0)
}

/// Plays them. Each is a run of its own; the exit code is that of the worst, or says that some were not played.
pub(super) fn play(bill: &Bill) -> Done {
    let stop = Arc::new(Latch::new());
    let interrupt = Interrupt::watch(Arc::clone(&stop)).map_err(Failure::of(Cause::SetUp))?;
    let screen = Screen::new();
    let (mut summaries, mut broken) = (Vec::new(), 0);
    for scenario in &bill.scenarios {
        if stop.is_set() {
            break;
        }
        screen.say(&format!("scenario {}: {}", scenario.name, scenario.what));
        let commission = Commission {
            seed: bill.seed,
            store: &bill.store,
            system: Arc::new(system(bill, scenario)),
            budget: bill.budget,
            interrupt: &interrupt,
            stop: &stop,
            screen: &screen,
        };
        match perform(scenario, &commission) {
            Ok(summary) => {
                screen.say(&outcome(&summary));
                summaries.push(summary);
            }
            Err(error) if bill.scenarios.len() == 1 => return Err(Failure { cause: Cause::SetUp, error }),
            // What the others found, or will find, is told all the same.
            Err(error) => {
                screen.say(&format!("  {}: exit code {}: {error:#}", scenario.name, Cause::SetUp.code()));
                broken += 1;
            }
        }
    }
    screen.clear();
    let mut exits: Vec<u8> = summaries.iter().map(|of| of.exit).collect();
    exits.extend(std::iter::repeat_n(Cause::SetUp.code(), broken));
    let unplayed = bill.scenarios.len() - exits.len();
    let exit = worst(&exits, unplayed);
    if bill.json {
        for summary in &summaries {
            print_json(summary, exit)?;
        }
        return print("", exit);
    }
    match &summaries[..] {
        [one] if bill.scenarios.len() == 1 => print(&text::result(one), exit),
        several => print(&(table(several) + &total(&exits, unplayed)), exit),
    }
}

fn system(bill: &Bill, scenario: &Scenario) -> OrdealSystem {
    let seed = derive(bill.seed, Stream::Script);
    let own = scenario.node_args.iter().map(|&arg| arg.to_owned());
    OrdealSystem::new(OrdealOptions {
        exe: bill.node_bin.clone(),
        cluster: ClusterId(derive(bill.seed, Stream::Cluster)),
        node_args: ["--seed".to_owned(), seed.to_string()]
            .into_iter()
            .chain(own)
            .chain(bill.node_args.iter().cloned())
            .collect(),
        groups: scenario.layout.groups,
        replicas: scenario.layout.replicas,
        shards: scenario.layout.shards,
    })
}

/// Exit codes by rank, as of several causes of one run. Some are not played only when the user interrupts, perhaps while the last one is
/// judged, which then knows nothing of it.
fn worst(exits: &[u8], unplayed: usize) -> u8 {
    let holds =
        |cause: &Cause| exits.contains(&cause.code()) || (*cause == Cause::Interrupted && unplayed > 0);
    Cause::BY_RANK.into_iter().find(holds).map_or(0, Cause::code)
}

/// The last line of several.
fn total(exits: &[u8], unplayed: usize) -> String {
    let failed = exits.iter().filter(|exit| **exit != 0).count();
    let rest = match unplayed {
        0 => String::new(),
        _ => format!(", {unplayed} not played: interrupted"),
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
    let width =
        summaries.iter().map(|of| of.scenario.as_deref().unwrap_or_default().len()).max().unwrap_or(0);
    let mut text = String::new();
    for of in summaries {
        let name = of.scenario.as_deref().unwrap_or_default();
        let finding = of.findings.first().map(|first| format!("  {}", first.what)).unwrap_or_default();
        let _ = writeln!(
            text,
            "{name:<width$}  {:>10}  {:>7} operations  {:>3}  {}{finding}",
            seconds(of.clients_ms),
            of.operations.completed,
            of.exit,
            of.verdict,
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scenarios_that_were_not_played_are_told() {
        let check = |exits: &[u8], unplayed: usize, exit: u8, line: &str| {
            assert_eq!((worst(exits, unplayed), &*total(exits, unplayed)), (exit, line));
        };
        check(&[0, 0], 0, 0, "2 scenarios, 0 failed\n");
        check(&[0, 0], 3, 130, "2 scenarios, 0 failed, 3 not played: interrupted\n");
        check(&[], 1, 130, "0 scenarios, 0 failed, 1 not played: interrupted\n");
        check(&[0, 14, 13], 1, 130, "3 scenarios, 2 failed, 1 not played: interrupted\n");
        check(&[12, 0], 1, 12, "2 scenarios, 1 failed, 1 not played: interrupted\n");
    }
}
