//! `ordeal`: one binary for the cluster and for its ordeal. This file only finds the room that a command belongs to.

#[cfg(feature = "mutants")]
mod mutants;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use mimalloc::MiMalloc;
use ordeal_client::cli::KvArgs;
use ordeal_harness::cli::HarnessCommand;
use ordeal_harness::lab::exec::LabExecArgs;
use ordeal_mapreduce::cli::MrArgs;
use ordeal_node::cli::NodeArgs;

/// A node takes and gives back a dozen small pieces of memory for each put (docs/performance.md).
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// A linearizable key-value cluster, and the ordeal it must survive.
///
/// `ordeal run` starts a cluster of real processes on this machine, kills, pauses and partitions it and changes its members
/// while clients write, and judges what they saw. No root, no containers, nothing to configure.
#[derive(Debug, Parser)]
#[command(name = "ordeal", version, propagate_version = true, arg_required_else_help = true)]
#[command(after_help = EXAMPLES)]
struct Ordeal {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(flatten)]
    Harness(HarnessCommand),
    /// Read and write keys of a cluster.
    Kv(KvArgs),
    /// Run a MapReduce job.
    Mr(MrArgs),
    /// Run one node of a cluster.
    Node(NodeArgs),
    /// Measure how many injected bugs `ordeal run` finds.
    #[cfg(feature = "mutants")]
    Mutants(mutants::MutantsArgs),
    /// Enter a namespace, then become another program (what the harness starts its children with).
    #[command(hide = true)]
    LabExec(LabExecArgs),
}

const EXAMPLES: &str = "\
Examples:
  ordeal run                              # 30 s, all faults, a verdict
  ordeal run --workload append --seed 7   # the same plan again and again
  ordeal doctor                           # what this machine can do
  ordeal cluster up                       # a cluster by hand";

fn main() -> ExitCode {
    let matches = with_whole_paragraphs(Ordeal::command()).get_matches();
    let command = Ordeal::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()).command;
    if let Err(error) = check_mutant() {
        eprintln!("error: {error}");
        return ExitCode::from(2);
    }
    match command {
        #[cfg(feature = "mutants")]
        Command::Mutants(args) => mutants::run(&args),
        Command::Harness(command) => command.execute(),
        Command::Kv(args) => ordeal_client::cli::run(args),
        Command::Mr(args) => ordeal_mapreduce::cli::run(args),
        Command::Node(args) => ordeal_node::cli::run(args),
        Command::LabExec(args) => ordeal_harness::lab::exec::run(args),
    }
}

/// Rejects an `ORDEAL_MUTANT` that would have no effect, because the run would then pass for a missed bug.
fn check_mutant() -> Result<(), String> {
    match std::env::var_os("ORDEAL_MUTANT").filter(|name| !name.is_empty()) {
        None => Ok(()),
        #[cfg(feature = "mutants")]
        Some(name) if mutants::exists(&name) => Ok(()),
        Some(name) if cfg!(feature = "mutants") => Err(format!(
            "ORDEAL_MUTANT: unknown mutant {name:?}\nhint: unset it and run `ordeal mutants list`"
        )),
        Some(_) => Err("ORDEAL_MUTANT is set, but this build has no mutants\n\
                        hint: unset it, or build with `--features mutants`"
            .to_owned()),
    }
}

/// What follows the flags in a help is broken into lines as the terminal is wide, and not as the source is.
fn with_whole_paragraphs(command: clap::Command) -> clap::Command {
    let command = match command.get_after_help().map(|help| joined(&help.to_string())) {
        Some(help) => command.after_help(help),
        None => command,
    };
    command.mut_subcommands(with_whole_paragraphs)
}

/// The lines of each paragraph in one. Those that are indented stay: commands, and tables.
fn joined(help: &str) -> String {
    let mut text = String::new();
    let mut is_prose = false;
    for line in help.lines() {
        let goes_on = is_prose && !line.is_empty() && !line.starts_with(' ');
        if !text.is_empty() {
            text.push(if goes_on { ' ' } else { '\n' });
        }
        text += line;
        is_prose = !line.is_empty() && !line.starts_with(' ');
    }
    text
}
