//! `ordeal mutants`: mutation testing of the harness (benches/README.md).
//!
//! This module belongs to the binary and starts runs as subprocesses, so the harness knows nothing of mutants.

mod catalog;
mod prove;
mod score;
mod table;

use std::ffi::OsStr;
use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::Mutex;

use anyhow::Result;
use clap::{Args, Subcommand};

use catalog::Mutant;

/// The environment variable that selects a mutant.
const VARIABLE: &str = "ORDEAL_MUTANT";

/// Version of the JSON output.
const JSON_VERSION: u32 = 1;

const EXIT_FAILED: u8 = 1;
const EXIT_SET_UP: u8 = 13;
const EXIT_REQUIREMENT: u8 = 14;

/// Arguments of `ordeal mutants`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ordeal mutants list\n  ordeal mutants score --jobs 2\n\n\
    To inject one mutant into any command, set ORDEAL_MUTANT to its name.")]
pub struct MutantsArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Print the catalogue
    #[command(after_help = "Examples:\n  ordeal mutants list elections\n  ordeal mutants list --json")]
    List {
        #[command(flatten)]
        selection: Selection,
        /// Print JSON, including flags and proofs
        #[arg(long)]
        json: bool,
    },
    /// Run `ordeal run` against each mutant and print the detection rates
    Score(score::ScoreArgs),
    /// Check that each mutant is a real bug: its proof passes without it and fails with it
    Prove(prove::ProveArgs),
}

#[derive(Debug, Args)]
struct Selection {
    /// Mutant names, prefixes such as 'wal-*', areas, `bugs`, `frozen` or `controls` [default: all]
    #[arg(value_name = "MUTANT", value_parser = catalog::pattern)]
    patterns: Vec<String>,
}

impl Selection {
    fn mutants(&self) -> Vec<Mutant> {
        catalog::select(&self.patterns)
    }
}

/// Whether the catalogue has a mutant of this name.
pub fn exists(name: &OsStr) -> bool {
    catalog::all().iter().any(|mutant| name == mutant.name)
}

/// Executes the command.
pub fn run(args: &MutantsArgs) -> ExitCode {
    let code = match &args.command {
        Command::List { selection, json } => list(&selection.mutants(), *json).map(|()| 0),
        Command::Score(args) => score::run(args),
        Command::Prove(args) => prove::run(args),
    };
    ExitCode::from(code.unwrap_or_else(|error| {
        progress(&format!("error: {error:#}"));
        EXIT_SET_UP
    }))
}

fn list(mutants: &[Mutant], json: bool) -> Result<()> {
    if json {
        return print(&serde_json::json!({ "version": JSON_VERSION, "mutants": mutants }).to_string());
    }
    let width = mutants.iter().map(|mutant| mutant.name.len()).max().unwrap_or(0);
    mutants.iter().try_for_each(|mutant| {
        print(&format!("{:width$}  {:11}  {}", mutant.name, mutant.area, mutant.description))
    })
}

/// Prints a line to stdout. A closed pipe is not an error.
fn print(line: &str) -> Result<()> {
    match writeln!(io::stdout(), "{line}") {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

fn progress(line: &str) {
    let _closed = writeln!(io::stderr(), "{line}");
}

/// Calls `work` for each task on `jobs` threads. After an error no further task starts.
fn in_parallel<T>(
    jobs: u16,
    tasks: impl Iterator<Item = T> + Send,
    work: impl Fn(T) -> Result<()> + Sync,
) -> Result<()> {
    let queue = Mutex::new(Some(tasks));
    let lock = || queue.lock().expect("no worker panicked");
    let worker =
        || std::iter::from_fn(|| lock().as_mut()?.next()).try_for_each(&work).inspect_err(|_| *lock() = None);
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(worker)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("no worker panicked"))
    })
}
