//! `ordeal logs`: the output of a run's nodes, merged with its faults and leader changes.

use std::io::{self, BufWriter, Write};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use ordeal_harness_core::internal::{Listing, LogFollower, NodeNames, histories, recorded};
use ordeal_history::display::printable;
use ordeal_history::{Budget, OpId};
use regex_lite::Regex;

use super::output::ignore_closed_pipe;
use super::{CommandResult, Failure, StoreArgs, input_error, set_up_error, time, usage_error};
use crate::artifacts::{LATEST, LogLine, RunDir, RunState, Store};
use crate::report::{call_text, result_text};
use crate::run::progress::say;

/// The characters of an operation's argument or result that are shown.
const VALUE_CHARS: usize = 60;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Flags of `ordeal logs`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ordeal logs latest
      print the logs of all nodes, with the faults and leader changes
  ordeal logs latest --around 21.7s --window 500ms --node n1,n3
      print those of two nodes from 21.45 s to 21.95 s
  ordeal logs latest --around 6761 --grep \"(?i)trunc|snapshot\"
      print the matching lines from 1 s before operation #6761 until 1 s after it
  ordeal logs --follow --node n1
      print the lines of a run in progress as they come, until it ends

Each line is `TIME  NODE  TEXT`, where TIME is when it arrived, on the clock of the history. Ordeal's own lines have \
`--` as their node. Logs of earlier releases have `?` as their time, and come last.

Exit codes: 0 printed, even if no line matched, 3 the run is missing or damaged, 2 a flag is wrong.")]
pub struct LogsArgs {
    /// The name or path of a run
    #[arg(value_name = "RUN", default_value = LATEST)]
    run: String,
    /// Print only these nodes, roles or services, and the faults; can be repeated
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    node: Vec<String>,
    /// Print only the lines around an operation, such as 57 or '#57', or a time, such as 12.55s
    #[arg(long, value_name = "OP|TIME", value_parser = parse_around)]
    around: Option<Around>,
    /// The length of the interval for --around, which is added to that of an operation
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = time::parse, requires = "around")]
    window: Duration,
    /// Print only the lines whose text matches this regular expression
    #[arg(long, value_name = "RE", allow_hyphen_values = true, value_parser = Regex::new)]
    grep: Option<Regex>,
    /// Keep printing new lines until the run ends
    #[arg(short, long, conflicts_with = "around")]
    follow: bool,
    /// Print one line of JSON for each line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    store: StoreArgs,
}

#[derive(Debug, Clone, Copy)]
enum Around {
    Operation(u64),
    Time(u64),
}

#[derive(serde::Serialize)]
struct JsonLine<'a> {
    version: u32,
    #[serde(flatten)]
    line: &'a LogLine,
    /// The user's name for the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
}

pub(super) fn execute(args: &LogsArgs) -> CommandResult {
    let run = Store::at(&args.store.store).find(&args.run).map_err(input_error)?;
    if run.events().exists() {
        run.read_events().map_err(input_error)?;
    }
    let names = run.names();
    // JSON keeps the numbers.
    let shown = if args.json { NodeNames::default() } else { names.clone() };
    let is_running = || matches!(run.state(), Ok(RunState::Running));
    let follows = args.follow && is_running();
    // A node has no log before it starts.
    while follows && chosen_nodes(&run, &names, &args.node).is_err() && is_running() && is_starting(&run) {
        std::thread::sleep(POLL_INTERVAL);
    }
    let nodes = chosen_nodes(&run, &names, &args.node).map_err(usage_error)?;
    let nodes = Vec::from_iter(nodes.iter().map(|node| shown.label_of(node)));
    let (added, interval) = match args.around {
        None => (Vec::new(), None),
        Some(Around::Time(at_ns)) => (Vec::new(), Some((at_ns, at_ns))),
        Some(Around::Operation(id)) => {
            let lines = operation_lines(&run, id)?;
            let bounds = lines[0].at_ns.zip(lines[lines.len() - 1].at_ns);
            (lines, bounds)
        }
    };
    if run.logged_nodes().is_empty() && !follows {
        say("warning: the run has no logs of nodes");
    } else if !run.has_log_times() && !follows {
        let effect =
            if interval.is_some() { "--around leaves them out" } else { "they come last, node by node" };
        say(&format!("warning: the logs of this run were recorded without times, so {effect}"));
    }
    if let Some(speed) = run.read_options().ok().map(|it| it.speed()).filter(|speed| speed.is_fast()) {
        say(&format!(
            "note: Ordeal's times are real; those that nodes print are on clocks {speed} times faster"
        ));
    }
    let half_ns = u64::try_from(args.window.as_nanos() / 2).unwrap_or(u64::MAX);
    let interval = interval.map(|(from, until)| from.saturating_sub(half_ns)..=until.saturating_add(half_ns));
    // The regular expression is far slower than a search for plain text.
    let plain = args.grep.as_ref().map(Regex::as_str).filter(|text| regex_lite::escape(text) == *text);
    let is_selected = |line: &LogLine| {
        line.node.as_ref().is_none_or(|node| nodes.is_empty() || nodes.iter().any(|it| **it == **node))
            && interval
                .as_ref()
                .is_none_or(|interval| line.at_ns.is_some_and(|at_ns| interval.contains(&at_ns)))
            && match (plain, &args.grep) {
                (Some(text), _) => line.text.contains(text),
                (None, pattern) => pattern.as_ref().is_none_or(|pattern| pattern.is_match(&line.text)),
            }
    };
    let mut out = BufWriter::new(io::stdout().lock());
    let mut write = |lines: &mut dyn Iterator<Item = LogLine>| {
        for line in lines.filter(is_selected) {
            if args.json {
                let name =
                    line.node.as_deref().filter(|_| !names.is_empty()).map(|node| names.label_of(node));
                let json = serde_json::to_string(&JsonLine { version: 1, line: &line, name })?;
                writeln!(out, "{}", printable(&json))?;
            } else {
                writeln!(out, "{line}")?;
            }
        }
        out.flush()
    };
    let written = match follows {
        true => follow(LogFollower::new(run.clone(), shown), is_running, write),
        false => write(&mut run.named_log_lines(added, &shown)),
    };
    ignore_closed_pipe(written).context("write the logs").map_err(set_up_error)?;
    Ok(ExitCode::SUCCESS)
}

fn follow(
    mut follower: LogFollower,
    is_running: impl Fn() -> bool,
    mut write: impl FnMut(&mut dyn Iterator<Item = LogLine>) -> io::Result<()>,
) -> io::Result<()> {
    while is_running() {
        write(&mut follower.poll().into_iter())?;
        std::thread::sleep(POLL_INTERVAL);
    }
    write(&mut follower.poll().into_iter())
}

/// Whether the run has yet to record an operation.
fn is_starting(run: &RunDir) -> bool {
    Listing::of_run(run).is_ok_and(|listing| listing.entries().is_empty())
}

fn parse_around(text: &str) -> Result<Around, String> {
    match text.strip_prefix('#').unwrap_or(text).parse() {
        Ok(id) => Ok(Around::Operation(id)),
        Err(_) => time::moment(text)
            .map(Around::Time)
            .map_err(|_| "expected the id of an operation, such as 57, or a time, such as 12.55s".to_owned()),
    }
}

/// Returns the logs that `--node` asks for. As in a schedule, a number wins over a name that is not in double quotes.
fn chosen_nodes(run: &RunDir, names: &NodeNames, requested: &[String]) -> anyhow::Result<Vec<String>> {
    let (logged, mut chosen) = (run.logged_nodes(), Vec::new());
    for word in requested {
        let number = if word.parse::<u32>().is_ok() { format!("n{word}") } else { word.clone() };
        if logged.contains(&number) {
            chosen.push(number);
        } else if let Some(nodes) = names.find(word.trim_matches('"')) {
            chosen.extend(nodes.iter().map(ToString::to_string));
        } else {
            let labels = Vec::from_iter(logged.iter().map(|node| names.label_of(node)));
            let nodes = if logged.is_empty() { "none".to_owned() } else { printable(&labels.join(", ")) };
            bail!("--node {word:?}: no such node\nhint: the nodes with a log are {nodes}");
        }
    }
    Ok(chosen)
}

/// Returns the invocation and any completion of an operation, in the history that decided the verdict.
fn operation_lines(run: &RunDir, id: u64) -> Result<Vec<LogLine>, Failure> {
    let find = || {
        let blamed = run.read_workload()?.and_then(|record| record.result).map_or(0, |result| result.history);
        let history = histories::of_run(run, &Budget::default())?.swap_remove(blamed);
        if blamed == 0 && history.record.key_value {
            return Ok(recorded(run)?.0.operation(OpId(id)).map(|op| {
                let call = format!("{} on {}: {}", op.client, op.key, call_text(op, VALUE_CHARS));
                (op.invoked_ns, call, op.returned.as_ref().map(|it| it.0), result_text(op, VALUE_CHARS))
            }));
        }
        let shorten = |text: &str| ordeal_history::display::shortened(text, VALUE_CHARS);
        anyhow::Ok(history.rows()?.into_iter().find(|row| row.id == id).map(|row| {
            let call = format!("c{}: {} {}", row.client, row.function, shorten(&row.argument));
            (row.invoked_ns, call, row.returned_ns, format!("{:?} {}", row.status, shorten(&row.result)))
        }))
    };
    let Some((invoked_ns, call, returned_ns, result)) = find().map_err(input_error)? else {
        return Err(usage_error(anyhow!(
            "--around {id}: the run has no operation #{id}\nhint: a time needs its unit, as in {id}s"
        )));
    };
    let completion = returned_ns.map(|at_ns| LogLine::new(at_ns, format!("#{id} completed: {result}")));
    Ok([LogLine::new(invoked_ns, format!("#{id} invoked by {call}"))].into_iter().chain(completion).collect())
}
