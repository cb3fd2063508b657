//! The harness's subcommands, such as `ordeal run`, `check` and `report`.
//!
//! Results go to stdout and everything else to stderr. An error is one line with a hint, and the exit code
//! gives its kind (see [`ordeal_output::exit`]).

mod catalog;
mod check;
mod compare;
mod convert;
mod crash_test;
mod doubt;
mod export;
mod input;
mod list;
mod logs;
mod maelstrom;
mod night;
mod nightly;
mod outfile;
mod output;
mod own_program;
mod regress;
mod replay;
mod report;
mod run;
mod scenarios;
mod serve;
mod show;
mod shrink;
mod stream;
mod system;
mod time;
mod watchdog;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use ordeal_output::exit::Cause;
use ordeal_output::failure::Failure;
use ordeal_output::progress::say;
use ordeal_run::request::RunRequest;
use ordeal_run::spec::FileAdapter;

use crate::doctor::{self, DoctorArgs};
use ordeal_local as local_cluster;
use ordeal_local::ClusterArgs;

/// The commands of the harness.
#[derive(Debug, Subcommand)]
pub enum HarnessCommand {
    /// Start a cluster, inject faults and check what its clients saw
    Run(Box<run::RunArgs>),
    /// Test unattended, group the failures and write one report
    Nightly(Box<nightly::NightlyArgs>),
    /// Test a node that was written for Maelstrom or Gossip Glomers
    Maelstrom(Box<maelstrom::MaelstromArgs>),
    /// Rerun a stored run and measure how often its result recurs
    Replay(replay::ReplayArgs),
    /// Reduce a failing run to the faults that it needs
    Shrink(shrink::ShrinkArgs),
    /// Replay known findings, and say which are present and which are gone
    Regress(regress::RegressArgs),
    /// List the scenarios for `ordeal run --scenario`
    Catalog(catalog::CatalogArgs),
    /// List the stored runs
    List(list::ListArgs),
    /// Show the result of a run, or the operations of a history
    Show(show::ShowArgs),
    /// Check histories for linearizability or transactional isolation
    Check(check::CheckArgs),
    /// Write a history in another format
    Convert(convert::ConvertArgs),
    /// Find or open a run's HTML report, or create one for a history
    Report(report::ReportArgs),
    /// Start a local cluster, and send it operations and faults by hand
    Cluster(ClusterArgs),
    /// List the presets, or write or check a system file
    System(system::SystemArgs),
    /// Show what this machine supports, and how to install the rest
    Doctor(DoctorArgs),
    /// Check a command or a server on the disk states that a crash can leave
    CrashTest(Box<crash_test::CrashTestArgs>),
    /// Print a run's logs, faults and leader changes on one clock
    Logs(logs::LogsArgs),
    /// Write a bug report that reproduces a failure on another machine
    Export(export::ExportArgs),
    /// Browse the results in a web browser, and follow runs in progress
    Serve(serve::ServeArgs),
    /// Compare two runs: settings, verdicts, errors, latency and logs
    Compare(compare::CompareArgs),
}

impl HarnessCommand {
    /// The headings that the help of several commands shares, in their order.
    pub const HELP_HEADINGS: &[&str] = &ordeal_plan::headings::ALL;

    /// Returns its request, if it is `ordeal run`.
    pub(crate) fn run_request(&mut self) -> Option<&mut RunRequest> {
        match self {
            HarnessCommand::Run(args) => Some(&mut args.request.0),
            _ => None,
        }
    }

    /// Runs the command and returns its exit code.
    pub fn execute(self) -> ExitCode {
        let result = match self {
            HarnessCommand::Run(args) => run::execute(&args),
            HarnessCommand::Nightly(args) => nightly::execute(&args),
            HarnessCommand::Maelstrom(args) => maelstrom::execute(&args),
            HarnessCommand::Replay(args) => replay::execute(&args),
            HarnessCommand::Shrink(args) => shrink::execute(&args),
            HarnessCommand::Regress(args) => regress::execute(&args),
            HarnessCommand::Catalog(args) => catalog::execute(&args),
            HarnessCommand::List(args) => list::execute(&args),
            HarnessCommand::Show(args) => show::execute(&args),
            HarnessCommand::Check(args) => check::execute(&args),
            HarnessCommand::Convert(args) => convert::execute(&args),
            HarnessCommand::Report(args) => report::execute(&args),
            HarnessCommand::Cluster(args) => {
                local_cluster::run(args).map(ExitCode::from).map_err(FileAdapter::failure)
            }
            HarnessCommand::System(args) => system::execute(&args),
            HarnessCommand::Doctor(args) => Ok(doctor::run(&args)),
            HarnessCommand::CrashTest(args) => crash_test::execute(&args),
            HarnessCommand::Logs(args) => logs::execute(&args),
            HarnessCommand::Export(args) => export::execute(&args),
            HarnessCommand::Serve(args) => serve::execute(&args),
            HarnessCommand::Compare(args) => compare::execute(&args),
        };
        result.unwrap_or_else(|failure| {
            say(&format!("error: {}", failure.explained()));
            ExitCode::from(failure.cause.code())
        })
    }
}

/// This and the next two give an error the exit code of its [`Cause`].
fn usage_error(error: impl Into<anyhow::Error>) -> Failure {
    Failure::of(Cause::Usage)(error)
}

fn input_error(error: impl Into<anyhow::Error>) -> Failure {
    Failure::of(Cause::BadInput)(doubt::with_command(error.into()))
}

fn set_up_error(error: impl Into<anyhow::Error>) -> Failure {
    Failure::of(Cause::SetUp)(error)
}

const DEFAULT_RUNS: &str = "ordeal-runs";

type CommandResult = Result<ExitCode, Failure>;

/// The `--store` flag.
#[derive(Debug, Clone, Args)]
pub(crate) struct StoreArgs {
    /// Directory where runs are kept
    #[arg(long, value_name = "DIR", env = "ORDEAL_STORE", default_value = DEFAULT_RUNS)]
    store: PathBuf,
}

#[cfg(test)]
mod tests;
