//! `ordeal cluster logs`: prints and follows the logs and the faults of a running or stopped cluster, on one clock.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use ordeal_client::local::LocalCluster;
use ordeal_client::wire::NodeId;
use ordeal_plan::node_names::NodeNames;
use ordeal_report::log_printer::LogPrinter;
use ordeal_results::artifacts::LogLine;
use ordeal_results::artifacts::logs::LogFollower;
use ordeal_system::file::FILE_NAME;
use ordeal_system::{ExternalSystem, System};
use regex_lite::Regex;

use super::{ClusterDir, control, detach, split};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The name under which the output of a detached cluster's own process appears.
const SUPERVISOR: &str = "cluster";

#[derive(Debug, Args)]
pub(super) struct LogsArgs {
    /// Nodes like n1, host names or roles [default: all, and the supervisor of a detached cluster]
    nodes: Vec<String>,
    /// Print only the last N lines of each log.
    #[arg(long, short = 'n', value_name = "N")]
    tail: Option<usize>,
    /// Print only the lines whose text matches this regular expression.
    #[arg(long, value_name = "RE", allow_hyphen_values = true, value_parser = Regex::new)]
    grep: Option<Regex>,
    /// Keep printing new lines until the cluster stops.
    #[arg(long, short)]
    follow: bool,
    /// Print one line of JSON for each line.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterDir,
}

pub(super) fn logs(args: &LogsArgs) -> anyhow::Result<()> {
    let dir = &args.cluster.dir;
    let entries = std::fs::read_dir(dir).map_err(|error| control::unreachable(dir, &error))?;
    let mut all: Vec<NodeId> =
        entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok()).collect();
    all.sort();
    ensure!(!all.is_empty() || dir.join(detach::LOG).exists() || is_running(dir), control::not_running(dir));
    let file = dir.join(FILE_NAME);
    let system =
        file.exists().then(|| ExternalSystem::load(&file.to_string_lossy(), &[])).and_then(Result::ok);
    let names = system.map(|system| NodeNames::of(&system.capabilities())).unwrap_or_default();
    // JSON keeps the numbers.
    let shown = if args.json { NodeNames::default() } else { names.clone() };
    let mut nodes = Vec::new();
    for name in &args.nodes {
        nodes.extend(split::named(name, &all, &names)?.into_iter().map(|node| shown.label(node)));
    }
    let printer =
        LogPrinter { nodes, grep: args.grep.clone(), is_json: args.json, names, ..LogPrinter::default() };
    match print(LogFollower::of_cluster(dir, shown), &printer, args) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        printed => printed.context("print the logs"),
    }
}

fn print(mut follower: LogFollower, printer: &LogPrinter, args: &LogsArgs) -> io::Result<()> {
    let dir = &args.cluster.dir;
    let mut tail = args.tail;
    let mut supervisor_lines = 0;
    loop {
        // Checked first, so that the last lines of a stopping cluster are still printed.
        let continues = args.follow && is_running(dir);
        let mut lines = supervisor_output(dir, supervisor_lines);
        supervisor_lines += lines.len();
        lines.extend(follower.poll());
        let mut lines = Vec::from_iter(printer.select(lines.into_iter()));
        if let Some(count) = tail.take() {
            keep_last(&mut lines, count);
        }
        printer.print(lines.into_iter())?;
        if !continues {
            return Ok(());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn is_running(dir: &Path) -> bool {
    LocalCluster::find(dir).is_ok_and(|found| found.is_some())
}

/// Returns the whole lines that a detached cluster has printed, after the first `skipped`. They have no times.
fn supervisor_output(dir: &Path, skipped: usize) -> Vec<LogLine> {
    let bytes = std::fs::read(dir.join(detach::LOG)).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let lines = (1..).zip(text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')));
    let line = |(number, text): (u64, &str)| LogLine {
        at_ns: None,
        node: Some(SUPERVISOR.into()),
        number,
        text: text.to_owned(),
    };
    lines.skip(skipped).map(line).collect()
}

/// Keeps the last `count` lines of each node, and the faults among them.
fn keep_last(lines: &mut Vec<LogLine>, count: usize) {
    let mut seen = BTreeMap::new();
    lines.reverse();
    lines.retain(|line| {
        let later: &mut usize = seen.entry(line.node.clone()).or_default();
        *later += 1;
        *later <= count
    });
    lines.reverse();
    let first_ns = lines.iter().filter(|line| line.node.is_some()).find_map(|line| line.at_ns);
    lines.retain(|line| line.node.is_some() || line.at_ns >= first_ns);
}
