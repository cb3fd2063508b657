//! `ordeal catalog`.

use clap::Args;
use ordeal_builtin::scenario::{Scenario, catalog};
use serde::Serialize;

use super::CommandResult;
use super::output::{json_lines, print};

/// Flags of `ordeal catalog`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    ordeal catalog\n      \
        each scenario's name, duration, nodes, description and corresponding MIT 6.5840 tests\n  \
    ordeal catalog --json\n      \
        the same as one JSON object per line\n\n\
    `ordeal run --scenario NAME` runs one.")]
pub struct CatalogArgs {
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Row {
    version: u32,
    name: &'static str,
    what: &'static str,
    source: &'static str,
    seconds: u32,
    nodes: u32,
    node_args: &'static [&'static str],
    groups: u32,
    shards: u32,
}

impl From<&'static Scenario> for Row {
    fn from(scenario: &'static Scenario) -> Row {
        let Scenario { name, what, source, seconds, nodes, node_args, layout, script: _ } = *scenario;
        Row {
            version: 1,
            name,
            what,
            source,
            seconds,
            nodes,
            node_args,
            groups: layout.groups,
            shards: layout.shards,
        }
    }
}

pub(super) fn execute(args: &CatalogArgs) -> CommandResult {
    if args.json {
        return print(&json_lines(catalog().map(Row::from))?, 0);
    }
    print(&catalog().map(line).collect::<String>(), 0)
}

/// Formats a scenario for the catalogue and for `--dry-run`.
pub(super) fn line(scenario: &Scenario) -> String {
    let Scenario { name, what, source, seconds, nodes, .. } = scenario;
    let width = catalog().map(|scenario| scenario.name.len()).max().unwrap_or(0);
    let nodes = ordeal_history::display::counted(*nodes as usize, "node");
    format!("{name:<width$}  {seconds:>3} s  {nodes:<7}  {what} ({source})\n")
}
