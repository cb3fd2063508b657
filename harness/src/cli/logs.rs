//! `ordeal logs`: the output of the nodes of a run or a Jepsen test, merged with its faults and leader changes.

use std::io;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Args;
use ordeal_history::display::{Row, printable, shell_word, shortened};
use ordeal_history::{Budget, OpId};
use ordeal_output::progress::say;
use ordeal_plan::node_names::NodeNames;
use ordeal_report::listing::Listing;
use ordeal_report::log_printer::LogPrinter;
use ordeal_report::{call_text, result_text};
use ordeal_results::artifacts::jepsen::JepsenTest;
use ordeal_results::artifacts::logs::LogFollower;
use ordeal_results::artifacts::{LATEST, LogLine, RunDir, RunState};
use ordeal_results::verdict::histories;
use ordeal_results::verdict::workload::recorded;
use regex_lite::Regex;

use super::input::Recorded;
use super::output::ignore_closed_pipe;
use super::{CommandResult, Failure, StoreArgs, input_error, set_up_error, time, usage_error};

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
  ordeal logs store/latest --around 57
      print the logs of a Jepsen test, ordered by their own timestamps

Each line is `TIME  NODE  TEXT`, where TIME is when it arrived, on the clock of the history. Ordeal's own lines have \
`--` as their node. Logs of earlier releases have `?` as their time, and come last.

Exit codes: 0 printed, even if no line matched, 3 the run is missing or damaged, 2 a flag is wrong.")]
pub struct LogsArgs {
    /// The name or path of a run, or the directory of a Jepsen test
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

/// An operation in words.
struct Described {
    invoked_ns: u64,
    call: String,
    returned_ns: Option<u64>,
    result: String,
}

pub(super) fn execute(args: &LogsArgs) -> CommandResult {
    match Recorded::find(&args.run, &args.store.store).map_err(input_error)? {
        Recorded::Run(run) => print_run(args, &run),
        Recorded::Jepsen(test) => print_jepsen_test(args, &test),
    }
}

fn print_run(args: &LogsArgs, run: &RunDir) -> CommandResult {
    if run.events().exists() {
        run.read_events().map_err(input_error)?;
    }
    let names = run.names();
    // JSON keeps the numbers.
    let shown = if args.json { NodeNames::default() } else { names.clone() };
    let is_running = || matches!(run.state(), Ok(RunState::Running));
    let follows = args.follow && is_running();
    // A node has no log before it starts.
    while follows && chosen_nodes(run, &names, &args.node).is_err() && is_running() && is_starting(run) {
        std::thread::sleep(POLL_INTERVAL);
    }
    let nodes = chosen_nodes(run, &names, &args.node).map_err(usage_error)?;
    let nodes = Vec::from_iter(nodes.iter().map(|node| shown.label_of(node)));
    let added = match args.around {
        Some(Around::Operation(id)) => operation_lines(id, find_operation(run, id).map_err(input_error)?)?,
        Some(Around::Time(_)) | None => Vec::new(),
    };
    let printer = printer(args, nodes, &added, names);
    if let Some(shrunk) = run.shrunk_run() {
        let path = shell_word(&shrunk.summary.dir);
        say(&printable(&format!(
            "note: these are the logs of the original run; `ordeal logs {path}` has those of the shrunk run"
        )));
    }
    if run.logged_nodes().is_empty() && !follows {
        say("warning: the run has no logs of nodes");
    } else if !run.has_log_times() && !follows {
        let effect =
            if args.around.is_some() { "--around leaves them out" } else { "they come last, node by node" };
        say(&format!("warning: the logs of this run were recorded without times, so {effect}"));
    }
    if let Some(speed) = run.read_options().ok().map(|it| it.speed()).filter(|speed| speed.is_fast()) {
        say(&format!(
            "note: Ordeal's times are real; those that nodes print are on clocks {speed} times faster"
        ));
    }
    let written = match follows {
        true => follow(LogFollower::new(run.clone(), shown), is_running, &printer),
        false => printer.print(run.named_log_lines(added, &shown)),
    };
    finish(written)
}

fn print_jepsen_test(args: &LogsArgs, test: &JepsenTest) -> CommandResult {
    if args.follow {
        return Err(usage_error(anyhow!(
            "--follow: Jepsen collects the logs of its nodes only when a test ends\nhint: leave it out"
        )));
    }
    let history = test.history().map_err(input_error)?.unwrap_or_default();
    let logs = test.logs(&history);
    let logged = logs.nodes();
    if let Some(word) = args.node.iter().find(|word| !logged.contains(word)) {
        return Err(usage_error(no_such_node(word, &logged)));
    }
    let added = match args.around {
        Some(Around::Operation(id)) if !history.has_times && !history.timeline.rows.is_empty() => {
            return Err(usage_error(anyhow!(
                "--around {id}: the test has only history.txt, which has no times\nhint: name a time, such as 12.5s"
            )));
        }
        Some(Around::Operation(id)) => {
            operation_lines(id, history.timeline.rows.iter().find(|row| row.id == id).map(Described::of))?
        }
        Some(Around::Time(_)) | None => Vec::new(),
    };
    if logged.is_empty() {
        say("warning: the test has no logs, so only the faults of its history are shown");
    }
    for warning in &logs.warnings {
        say(&format!("warning: {}", printable(warning)));
    }
    finish(printer(args, args.node.clone(), &added, NodeNames::default()).print(logs.lines(added)))
}

fn finish(written: io::Result<()>) -> CommandResult {
    ignore_closed_pipe(written).context("write the logs").map_err(set_up_error)?;
    Ok(ExitCode::SUCCESS)
}

/// `operation` has the lines of the operation that `--around` names.
fn printer(args: &LogsArgs, nodes: Vec<String>, operation: &[LogLine], names: NodeNames) -> LogPrinter {
    let bounds = match args.around {
        Some(Around::Time(at_ns)) => Some((at_ns, at_ns)),
        _ => operation.first().zip(operation.last()).and_then(|(first, last)| first.at_ns.zip(last.at_ns)),
    };
    let half_ns = u64::try_from(args.window.as_nanos() / 2).unwrap_or(u64::MAX);
    let interval_ns =
        bounds.map(|(from, until)| from.saturating_sub(half_ns)..=until.saturating_add(half_ns));
    LogPrinter { nodes, interval_ns, grep: args.grep.clone(), is_json: args.json, names }
}

fn follow(mut follower: LogFollower, is_running: impl Fn() -> bool, printer: &LogPrinter) -> io::Result<()> {
    while is_running() {
        printer.print(follower.poll().into_iter())?;
        std::thread::sleep(POLL_INTERVAL);
    }
    printer.print(follower.poll().into_iter())
}

/// Whether the run has yet to record an operation.
fn is_starting(run: &RunDir) -> bool {
    Listing::of_run(run).is_ok_and(|listing| listing.entries().is_empty())
}

fn parse_around(text: &str) -> Result<Around, String> {
    match text.trim_prefix('#').parse() {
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
            return Err(no_such_node(word, &labels));
        }
    }
    Ok(chosen)
}

fn no_such_node(word: &str, logged: &[String]) -> anyhow::Error {
    let nodes = if logged.is_empty() { "none".to_owned() } else { printable(&logged.join(", ")) };
    anyhow!("--node {word:?}: no such node\nhint: the nodes with a log are {nodes}")
}

/// Finds an operation in the history that decided the verdict.
fn find_operation(run: &RunDir, id: u64) -> anyhow::Result<Option<Described>> {
    let blamed = run.read_workload()?.and_then(|record| record.result).map_or(0, |result| result.history);
    let history = histories::of_run(run, &Budget::default())?.swap_remove(blamed);
    if blamed == 0 && history.record.key_value {
        return Ok(recorded(run)?.0.operation(OpId(id)).map(|op| Described {
            invoked_ns: op.invoked_ns,
            call: format!("{} on {}: {}", op.client, op.key, call_text(op, VALUE_CHARS)),
            returned_ns: op.returned.as_ref().map(|it| it.0),
            result: result_text(op, VALUE_CHARS),
        }));
    }
    Ok(history.rows()?.iter().find(|row| row.id == id).map(Described::of))
}

impl Described {
    fn of(row: &Row) -> Described {
        Described {
            invoked_ns: row.invoked_ns,
            call: format!("c{}: {} {}", row.client, row.function, shortened(&row.argument, VALUE_CHARS)),
            returned_ns: row.returned_ns,
            result: format!("{:?} {}", row.status, shortened(&row.result, VALUE_CHARS)),
        }
    }
}

/// Returns the invocation and any completion of an operation.
fn operation_lines(id: u64, operation: Option<Described>) -> Result<Vec<LogLine>, Failure> {
    let Some(Described { invoked_ns, call, returned_ns, result }) = operation else {
        return Err(usage_error(anyhow!(
            "--around {id}: the run has no operation #{id}\nhint: a time needs its unit, as in {id}s"
        )));
    };
    let completion = returned_ns.map(|at_ns| LogLine::new(at_ns, format!("#{id} completed: {result}")));
    Ok([LogLine::new(invoked_ns, format!("#{id} invoked by {call}"))].into_iter().chain(completion).collect())
}
