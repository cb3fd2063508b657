//! The request for a crash test. Like a [`RunRequest`](ordeal_run::request::RunRequest), it is typed between the flags from
//! which it is parsed and those that it is written as.

use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use clap::{Args, Command};
use ordeal_crash::Fault;
use ordeal_history::check::isolation::ConsistencyModel;
use ordeal_output::secrets;
use ordeal_plan::headings::SYSTEM;
use ordeal_plan::{fields, flags};
use ordeal_run::request::{Guidance, parse_flags};

static COMMAND: LazyLock<Command> = LazyLock::new(|| CrashRequest::augment_args(Command::new("crash-test")));

// A doc comment would become the help of the command.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
#[command(group = clap::ArgGroup::new("checked").args(["run", "recheck"]))]
pub struct CrashRequest {
    /// A preset or a system file (see `ordeal system`) [default: the built-in store]
    #[arg(long, value_name = "NAME|FILE", help_heading = SYSTEM)]
    pub system: Option<String>,
    /// Set a parameter of the system file, or its disk model with disk=strict or disk=ext4; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = secrets::parse_flag, help_heading = SYSTEM)]
    pub set: Vec<String>,
    /// Test a cluster: a run with kills and power losses, after which all nodes restart on each crash state. The
    /// result is that of `ordeal run`
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(2..), help_heading = SYSTEM, conflicts_with_all = [
        "check", "run", "recheck", "faults", "skip_first_start", "states", "recovery_timeout", "operations",
    ])]
    pub nodes: Option<u32>,
    /// Shell command that prepares the simulated directory. Its results are durable
    #[arg(long, value_name = "CMD", value_parser = parse_command, requires = "run", help_heading = "Shell commands")]
    pub setup: Option<String>,
    /// Shell command to crash, in place of a server. Each line that it prints is an acknowledgement
    #[arg(long, value_name = "CMD", value_parser = parse_command, requires = "check", help_heading = "Shell commands")]
    pub run: Option<String>,
    /// Shell command that must succeed after each crash. It reads the acknowledgements on stdin
    #[arg(long, value_name = "CMD", value_parser = parse_command, requires = "checked", help_heading = "Shell commands", conflicts_with_all = [
        "system", "skip_first_start", "workload", "operations", "clients", "consistency_models", "node_bin", "node_args",
    ])]
    pub check: Option<String>,
    /// What happens to the disk, separated by commas
    #[arg(long, value_enum, value_delimiter = ',', default_value = "power")]
    pub faults: Vec<Fault>,
    /// Do not crash the server while it creates its files in an empty directory
    #[arg(long)]
    pub skip_first_start: bool,
    /// Seed of the workload, the server's settings and the states [default: random, and printed]
    #[arg(long, value_name = "S")]
    pub seed: Option<u64>,
    /// Check the image of one finding again, instead of recording
    #[arg(long, value_name = "DIR", conflicts_with_all = [
        "system", "faults", "seed", "time", "states", "workload", "operations", "clients",
    ])]
    pub recheck: Option<PathBuf>,
    /// Try states for this long [default: 30s, or no limit with --states]
    #[arg(long, value_name = "TIME", value_parser = positive_time, help_heading = "Budget")]
    pub time: Option<Duration>,
    /// Try at most this many states
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..), help_heading = "Budget")]
    pub states: Option<u64>,
    /// Stop at the first finding
    #[arg(long, help_heading = "Budget")]
    pub fail_fast: bool,
    /// How long a restarted server or a check may take [default: 10s, or up to ten times its first start]
    #[arg(long, value_name = "TIME", value_parser = positive_time, help_heading = "Budget")]
    pub recovery_timeout: Option<Duration>,
    /// Operations that clients send [default: the system file's, or mixed]
    #[arg(long, value_name = "NAME", help_heading = "Workload")]
    pub workload: Option<String>,
    /// Length of the workload. More operations reach more rotations and compactions, and slow down each check
    #[arg(long, value_name = "N", default_value_t = 1_000, help_heading = "Workload")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub operations: u64,
    /// Concurrent clients [default: the system file's, or 4]
    #[arg(long, value_name = "N", help_heading = "Workload")]
    pub clients: Option<u32>,
    /// The system's consistency model, as for `ordeal run`. Acknowledged writes must be durable under all of them
    #[arg(long, value_name = "MODELS", value_delimiter = ',', help_heading = "Workload")]
    pub consistency_models: Vec<ConsistencyModel>,
    /// Executable of the node [default: this one]
    #[arg(long, value_name = "PATH", help_heading = "Built-in store")]
    pub node_bin: Option<PathBuf>,
    /// An argument for the node; can be repeated
    #[arg(
        long = "node-arg",
        value_name = "ARG",
        allow_hyphen_values = true,
        value_parser = secrets::parse_flag,
        help_heading = "Built-in store"
    )]
    pub node_args: Vec<String>,
    #[arg(long, hide = true)]
    pub guidance: Option<Guidance>,
}

impl Default for CrashRequest {
    fn default() -> CrashRequest {
        CrashRequest::parse(&[]).expect("no flag is required")
    }
}

impl CrashRequest {
    /// Parses the flags that a user has written in a file.
    pub fn parse(flags: &[String]) -> anyhow::Result<CrashRequest> {
        parse_flags(COMMAND.clone(), flags)
    }

    /// Returns the flags that ask for it. They have its secrets, unless it is masked.
    pub fn flags(&self) -> Vec<String> {
        let CrashRequest {
            system,
            set,
            nodes,
            setup,
            run,
            check,
            faults,
            skip_first_start,
            seed,
            recheck,
            time,
            states,
            fail_fast,
            recovery_timeout,
            workload,
            operations,
            clients,
            consistency_models,
            node_bin,
            node_args,
            guidance,
        } = self;
        let fields = fields![
            system,
            set,
            nodes,
            setup,
            run,
            check,
            faults,
            skip_first_start,
            seed,
            recheck,
            time,
            states,
            fail_fast,
            recovery_timeout,
            workload,
            operations,
            clients,
            consistency_models,
            node_bin,
            node_args,
            guidance
        ];
        flags::write(&COMMAND, fields)
    }

    /// Returns the same request with placeholders for its secrets.
    pub fn masked(mut self) -> CrashRequest {
        for assignment in &mut self.set {
            *assignment = secrets::mask_assignment(assignment);
        }
        let commands = [&mut self.setup, &mut self.run, &mut self.check].into_iter().flatten();
        for text in commands.chain(&mut self.node_args) {
            *text = secrets::mask_setting(text);
        }
        self
    }
}

/// Restores the placeholders of a shell command, whose secrets are marked once its directory is known.
fn parse_command(text: &str) -> Result<String, !> {
    Ok(secrets::restore(text).into_owned())
}

fn positive_time(text: &str) -> Result<Duration, String> {
    const TIME_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);
    let time = ordeal_client::duration::parse(text)?;
    let is_valid = (Duration::from_millis(1)..=TIME_MAX).contains(&time);
    is_valid.then_some(time).ok_or_else(|| "expected a time from 1ms to a year".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flag_is_written_as_it_was_parsed() {
        let lines = [
            "--system=redis --set=a=1 --faults=full,sync-error --skip-first-start --seed=1 --time=5s --states=9 --fail-fast \
             --recovery-timeout=1500ms --workload=set --operations=7 --clients=2 --consistency-models=durable --node-bin=n \
             --node-arg=--x",
            "--setup=a --run=b --check=c",
            "--nodes=3",
            "--recheck=image",
            "",
        ];
        for line in lines {
            let flags = Vec::from_iter(line.split_whitespace().map(str::to_owned));
            assert_eq!(CrashRequest::parse(&flags).unwrap().flags(), flags);
        }
        let guided = CrashRequest { guidance: Some(Guidance::default()), ..CrashRequest::default() };
        assert_eq!(CrashRequest::parse(&guided.flags()).unwrap(), guided);
    }
}
