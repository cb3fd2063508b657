//! The simulator's command line, including the libtest flags that `cargo test` passes to every target.

use std::ops::Range;

use clap::error::ErrorKind;
use clap::{ArgAction, CommandFactory, Parser};

/// Default simulated seconds per seed.
pub const SECONDS: u64 = 60;

/// Simulates whole clusters in virtual time. Without a seed or a script, runs the simulator's test cases.
#[derive(Debug, Clone, Parser)]
#[command(name = "cargo sim", bin_name = "cargo sim", args_override_self = true)]
pub struct Args {
    /// Run this seed
    #[arg(long, conflicts_with = "seeds")]
    pub seed: Option<u64>,
    /// Run this many consecutive seeds
    #[arg(long, value_name = "N")]
    pub seeds: Option<u64>,
    /// First seed of --seeds
    #[arg(long, value_name = "SEED", default_value_t = 0)]
    pub from: u64,
    /// Simulated seconds per seed, at least 2
    #[arg(long, default_value_t = SECONDS)]
    pub seconds: u64,
    /// Run a script, as printed by --shrink
    #[arg(long, value_name = "FILE")]
    pub script: Option<String>,
    /// Print every event to stderr
    #[arg(long)]
    pub trace: bool,
    /// Reduce a failing seed or script to a short script, printed to stdout
    #[arg(long)]
    pub shrink: bool,
    /// Simulations to run in parallel
    #[arg(long, alias = "test-threads", default_value_t = cores())]
    pub threads: usize,
    /// Stop at the first failing seed
    #[arg(long)]
    pub stop: bool,
    /// Run only the test cases whose names contain one of these
    pub filters: Vec<String>,
    #[arg(long, hide = true)]
    pub list: bool,
    #[arg(long, hide = true)]
    pub exact: bool,
    #[arg(long, hide = true)]
    pub skip: Vec<String>,
    #[arg(long, hide = true)]
    pub ignored: bool,
    #[arg(long = "quiet", short = 'q', hide = true, action = ArgAction::Count)]
    #[arg(aliases = ["nocapture", "no-capture", "show-output", "include-ignored"])]
    pub _libtest_flags: u8,
    #[arg(long = "format", short = 'Z', alias = "color", hide = true)]
    pub _libtest_options: Vec<String>,
}

impl Args {
    /// Parses the process's arguments and checks `ORDEAL_MUTANT`. Exits on a usage error.
    pub fn from_command_line() -> Args {
        let args = Args::parse();
        if let Err(message) = check_mutant() {
            Args::command().error(ErrorKind::InvalidValue, message).exit();
        }
        Args { seconds: args.seconds.max(2), threads: args.threads.clamp(1, 256), ..args }
    }

    /// The seeds to run, or `None` to run the test cases.
    pub fn seeds(&self) -> Option<Range<u64>> {
        let (first, count) =
            self.seed.map(|seed| (seed, 1)).or(self.seeds.map(|count| (self.from, count)))?;
        Some(first..first.saturating_add(count))
    }
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

fn check_mutant() -> Result<(), String> {
    let Some(name) = std::env::var_os("ORDEAL_MUTANT").filter(|name| !name.is_empty()) else { return Ok(()) };
    if !cfg!(feature = "mutants") {
        return Err("ORDEAL_MUTANT is set, but this build lacks `--features mutants`".to_owned());
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../src/mutants/catalog.txt");
    let catalog = std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
    let known = catalog.lines().filter_map(|line| line.split_once(" | ")).any(|(known, _)| name == known);
    if known { Ok(()) } else { Err(format!("ORDEAL_MUTANT: unknown mutant {name:?}")) }
}
