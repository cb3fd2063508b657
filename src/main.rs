//! `ordeal`: parses the command line and dispatches to the crate that implements the command.

mod allocator;
mod completions;
mod development_build;
mod help;
#[cfg(feature = "mutants")]
mod mutants;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use ordeal_client::cli::KvArgs;
use ordeal_harness::HarnessCommand;
use ordeal_lab::sandbox::exec;
use ordeal_mapreduce::cli::MrArgs;
use ordeal_node::cli::NodeArgs;

/// A fault-injection harness for distributed systems, and a linearizable key-value store.
///
/// `ordeal run` starts a cluster of real processes on this machine, injects faults while clients read and
/// write, and checks the history. It needs no root, containers or configuration.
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
    Mr(Box<MrArgs>),
    /// Run one node of a cluster.
    Node(NodeArgs),
    /// Measure how many injected bugs `ordeal run` finds.
    #[cfg(feature = "mutants")]
    Mutants(mutants::MutantsArgs),
    /// Print a shell's completion script.
    Completions(completions::CompletionsArgs),
    /// Write the man pages.
    Man(completions::ManArgs),
}

const EXAMPLES: &str = "\
Examples:
  ordeal run --system etcd    # test etcd
  ordeal system init mydb     # begin to describe your own system
  ordeal run                  # test the built-in store for 30 s";

/// The exit code with which `git bisect run` gives up. It would take the 2 of a usage error for a bad commit.
const BISECT_ABORT: u8 = 128;

fn main() -> ExitCode {
    let first_word = std::env::args_os().nth(1).unwrap_or_default();
    // A node fits the allocator to its memory limit.
    if first_word != "node" {
        allocator::use_defaults();
    }
    // Every process that the harness starts passes through here, and building the parser takes milliseconds.
    if first_word == "lab-exec" {
        return exec::execute(std::env::args_os().skip(2)).into();
    }
    let cli = || help::arranged(Ordeal::command());
    let matches = match cli().try_get_matches() {
        Ok(matches) => matches,
        Err(error) if error.use_stderr() && is_bisection() => {
            let _ = error.print();
            return ExitCode::from(BISECT_ABORT);
        }
        Err(error) => error.exit(),
    };
    let command = Ordeal::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()).command;
    if let Err(error) = check_mutant() {
        eprintln!("error: {error}");
        return ExitCode::from(if is_bisection() { BISECT_ABORT } else { 2 });
    }
    development_build::print_note(&matches);
    match command {
        #[cfg(feature = "mutants")]
        Command::Mutants(args) => mutants::run(&args),
        Command::Harness(command) => command.execute(),
        Command::Kv(args) => ordeal_client::cli::run(args),
        Command::Mr(args) => ordeal_mapreduce::cli::run(*args),
        Command::Node(args) => ordeal_node::cli::run(args, allocator::HOOKS),
        Command::Completions(args) => completions::completions(&args, cli()),
        Command::Man(args) => completions::man(&args, cli()),
    }
}

/// Returns whether the command line is that of `replay --confidence`, even if it cannot be parsed.
fn is_bisection() -> bool {
    let mut words = std::env::args_os().skip(1);
    let is_replay = words.next().is_some_and(|word| word == "replay");
    is_replay && words.any(|word| word.as_encoded_bytes().starts_with(b"--confidence"))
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
