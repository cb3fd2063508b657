//! `ordeal maelstrom test`: Maelstrom's command line, translated into the request for a run.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand, value_parser};
use ordeal_history::display::shell_word;
use ordeal_output::progress::say;
use ordeal_plan::maelstrom::{CLIENTS_MAX, NODES_MAX, Nemesis, Parameters, SYSTEM, node_name, number};
use ordeal_plan::{FaultKind, FaultSelection, FaultSupport, KEYS_MAX, Options, Strategy, WorkloadName};
use ordeal_results::artifacts::{Hint, Suggestion};
use ordeal_run::request::RunRequest;
use ordeal_system::maelstrom::check_executable;
use ordeal_workload::registry;

use super::run::{Output, execute_request};
use super::{CommandResult, Failure, StoreArgs, set_up_error, usage_error};

const EXAMPLES: &str = "Examples:
  ordeal maelstrom test -w echo --bin ./node --node-count 1 --time-limit 10
      the first challenge of Gossip Glomers
  ordeal maelstrom test -w lin-kv --bin ./node --rate 100 --nemesis partition
      a linearizable key-value store under partitions
  ordeal maelstrom test -w broadcast --bin ./node --nemesis loss,pause --strict
      faults and checks that Maelstrom does not have

A test is an ordinary run: `ordeal show`, `report`, `replay` and `shrink` take it. docs/maelstrom.md lists the \
differences from Maelstrom.

Exit codes: 0 valid, 10 invalid, 11 unknown, 12 a node exited, 13 a node did not start or broke the protocol, \
15 --availability was missed, 130 interrupted.";

/// Arguments of `ordeal maelstrom`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct MaelstromArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a workload against a node that was written for Maelstrom
    #[command(after_help = EXAMPLES, args_override_self = true)]
    Test(TestArgs),
}

#[derive(Debug, Args)]
struct TestArgs {
    /// Executable of the nodes
    #[arg(long, value_name = "FILE")]
    bin: PathBuf,
    /// Operations that clients send
    #[arg(short, long, value_name = "NAME", default_value = "lin-kv", value_parser = workloads())]
    workload: WorkloadName,
    /// Number of nodes, named from n0; overrides --nodes
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=i64::from(NODES_MAX)))]
    node_count: Option<u32>,
    /// File with the names of nodes, one per line; they precede those of --nodes
    #[arg(long, value_name = "FILE")]
    nodes_file: Option<PathBuf>,
    /// Number of clients; 2n means two for each node
    #[arg(long, value_name = "N", default_value = "1n", value_parser = concurrency)]
    concurrency: (u32, bool),
    /// Duration of the workload, in seconds
    #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = |text: &str| number(text, 1.0, 86_400.0))]
    time_limit: f64,
    /// Number of tests; stops after the first failure
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u64).range(1..))]
    test_count: u64,
    /// Isolation levels that transactions must satisfy, by Elle's names; other workloads ignore them [default: strict-serializable]
    #[arg(long, value_name = "MODELS", value_delimiter = ',')]
    consistency_models: Vec<String>,
    /// Active keys of a transactional or kafka workload [default: 10]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=i64::from(KEYS_MAX)))]
    key_count: Option<u32>,
    #[command(flatten)]
    parameters: Parameters,
    #[command(flatten)]
    _ignored: JepsenFlags,
    /// Seed of every random choice [default: random, and printed]
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    #[command(flatten, next_help_heading = "Output")]
    store: StoreArgs,
    #[command(flatten)]
    output: Output,
    /// Arguments for every node; put -- before any that start with a dash
    #[arg(value_name = "ARG", help_heading = "Arguments")]
    args: Vec<String>,
}

/// Flags that Maelstrom inherits from Jepsen. They have no effect on local nodes.
#[derive(Debug, Args)]
struct JepsenFlags {
    #[arg(long, hide = true)]
    username: Option<String>,
    #[arg(long, hide = true)]
    password: Option<String>,
    #[arg(long, hide = true)]
    ssh_private_key: Option<PathBuf>,
    #[arg(long, hide = true)]
    strict_host_key_checking: bool,
    #[arg(long, hide = true)]
    no_ssh: bool,
    #[arg(long, hide = true)]
    leave_db_running: bool,
    #[arg(long, hide = true)]
    logging_json: bool,
}

pub(super) fn execute(MaelstromArgs { command: Command::Test(args) }: &MaelstromArgs) -> CommandResult {
    let (flags, faults) = args.settings()?;
    for number in 0..args.test_count {
        let mut request = RunRequest { faults: Some(faults), ..RunRequest::of(flags.clone()) };
        request.options.seed = args.seed.map(|seed| seed.wrapping_add(number));
        let request = request.load(args.store.store.clone())?;
        let code = execute_request(request, &args.output, Some(&|suggestion| args.spell(suggestion)))?;
        if code != ExitCode::SUCCESS {
            return Ok(code);
        }
    }
    Ok(ExitCode::SUCCESS)
}

impl TestArgs {
    /// Returns this command's words for a setting of a run.
    fn spell(&self, suggestion: &Suggestion) -> String {
        match suggestion {
            Suggestion::AutoTime => format!("--time-limit {}", self.time_limit * Hint::AUTO_FACTOR as f64),
            Suggestion::Time(Some(seconds)) => format!("--time-limit {seconds}"),
            Suggestion::Time(None) => "--time-limit".to_owned(),
            Suggestion::Faults => "--nemesis".to_owned(),
            Suggestion::Flag { name, value } => {
                format!("`ordeal run --schedule RUN/schedule --{name} {}`", value.as_deref().unwrap_or("..."))
            }
        }
    }

    /// Returns the settings without the seed, and the fault kinds.
    fn settings(&self) -> Result<(Options, FaultSelection), Failure> {
        let mut parameters = self.parameters.clone();
        if self.node_count.is_some() {
            parameters.nodes.clear();
        } else if let Some(path) = &self.nodes_file {
            parameters.nodes.splice(..0, read_nodes(path).map_err(usage_error)?);
        } else if parameters.nodes.is_empty() {
            parameters.nodes = (1..=5).map(|id| format!("n{id}")).collect();
        }
        let nodes = self.node_count.unwrap_or(u32::try_from(parameters.nodes.len()).unwrap_or(u32::MAX));
        let first = parameters.nodes.first().map_or("n0", String::as_str);
        let bin = check_executable(&self.bin).and_then(|()| {
            self.bin.to_str().context("the path is not UTF-8\nhint: rename the file, or link to it")
        });
        let bin = bin.with_context(|| format!("start {first}")).map_err(set_up_error)?;
        let (count, is_per_node) = self.concurrency;
        let clients = if is_per_node { count.saturating_mul(nodes) } else { count };
        if clients > CLIENTS_MAX {
            let error = anyhow!("--concurrency gives {clients} clients\nhint: the limit is {CLIENTS_MAX}");
            return Err(usage_error(error));
        }
        // A positive whole rate is a setting of the run, which `--rate` can override in a replay of the schedule.
        let rate = parameters.rate.take_if(|rate| *rate > 0.0 && rate.fract() == 0.0);
        let mut options = Options {
            node_bin: Some(bin.into()),
            node_args: self.args.clone(),
            workload: Some(self.workload.clone()),
            nodes: Some(nodes),
            clients: Some(clients),
            time: Some(Duration::from_secs_f64((self.time_limit * 1e3).round() / 1e3)),
            rate: rate.and_then(|rate| rate.to_string().parse().ok()),
            keys: self.key_count,
            ..Options::default()
        };
        let is_aimed = parameters.nemesis.contains(&Nemesis::Episodes);
        options.strategy = Some(if is_aimed { Strategy::Aimed } else { Strategy::Uniform });
        (options.system, options.set) = (Some(SYSTEM.to_owned()), parameters.assignments());
        for model in self.consistency_models.iter().filter(|_| self.workload.has_isolation_levels()) {
            let read = Options::read("consistency-models", model.trim()).map_err(anyhow::Error::msg);
            options.consistency_models.extend(read.map_err(usage_error)?.consistency_models);
        }
        Ok((options, faults(&parameters.nemesis, nodes)))
    }
}

/// Reads the names in a `--nodes-file`.
fn read_nodes(path: &Path) -> anyhow::Result<Vec<String>> {
    const HINT: &str = "hint: --nodes-file takes a file with one name on each line";
    let file = shell_word(&path.to_string_lossy());
    let text = ordeal_history::text::read(path).map_err(|error| anyhow!("read {file}: {error}\n{HINT}"))?;
    let lines = (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty());
    let names = lines
        .map(|(number, line)| {
            node_name(line).map_err(|error| anyhow!("line {number} of {file}: {error}\n{HINT}"))
        })
        .collect::<anyhow::Result<Vec<_>>>()?;
    ensure!(!names.is_empty(), "{file} names no nodes\n{HINT}");
    Ok(names)
}

fn faults(nemesis: &[Nemesis], nodes: u32) -> FaultSelection {
    let mut kinds = BTreeSet::from_iter(nemesis.iter().filter_map(|it| it.kind()));
    if kinds.is_empty() && !nemesis.is_empty() {
        kinds.extend([FaultKind::Partition, FaultKind::Packets, FaultKind::Pause]);
    }
    // Maelstrom accepts partitions of one node.
    kinds.retain(|kind| {
        let reason = FaultSupport::of(nodes, 1).obstacle(*kind, true);
        reason.inspect(|reason| say(&format!("warning: no {kind} faults: {reason}"))).is_none()
    });
    FaultSelection::of(kinds)
}

pub(super) fn workloads() -> impl TypedValueParser<Value = WorkloadName> {
    let values =
        registry::of_maelstrom().iter().map(|builtin| PossibleValue::new(builtin.name).help(builtin.about));
    PossibleValuesParser::new(values).map(|name| WorkloadName::from(name.as_str()))
}

/// Parses `12` or `2n`. Returns the number, and whether it is per node.
fn concurrency(text: &str) -> Result<(u32, bool), String> {
    let digits = text.trim_suffix('n');
    let count = digits.parse().ok().filter(|count| *count > 0);
    Ok((count.ok_or("expected a positive number like 10, or one per node like 2n")?, digits != text))
}
