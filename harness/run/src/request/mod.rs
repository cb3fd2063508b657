//! The request for a run.
//!
//! The flags of `ordeal run`, a Rust test, a night's profile and a replay all become a [`RunRequest`]. Commands build and
//! inspect only that. It is text in two places: [`RunFlags`] parses it, and [`RunRequest::flags`] writes it for a child
//! process or a user.

mod flags;
mod guidance;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use ordeal_history::Budget;
use ordeal_lab::NetChoice;
use ordeal_output::failure::Failure;
use ordeal_plan::headings::STORE;
use ordeal_plan::{FaultSelection, KindSet, Options};
use ordeal_results::artifacts::require::Requirement;

pub use self::flags::{RunFlags, parse_flags, parse_mebibytes};
pub use self::guidance::{AfterFailure, Guidance, SkippedReplays};
use crate::spec::{Checks, Environment, LoadedRequest, ScheduleFile};

// A doc comment would become the help of the command. Anything may be absent, so that requests can be layered.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub struct RunRequest {
    #[command(flatten)]
    pub options: Options,
    #[arg(long, value_name = "FAULTS", allow_hyphen_values = true, help = faults_help())]
    pub faults: Option<FaultSelection>,
    /// Run the faults in this file. Flags override its settings. --dry-run prints a schedule, and every run
    /// stores one. A cluster that is already running also needs their kinds in --faults
    #[arg(long, value_name = "FILE")]
    pub schedule: Option<PathBuf>,
    /// Run a scenario from `ordeal catalog`, or all; can be repeated
    #[arg(long, value_name = "NAME", conflicts_with_all = flags::scenario_conflicts(), help_heading = STORE)]
    pub scenario: Vec<String>,
    /// Network backend [default: auto]
    #[arg(long, value_enum)]
    pub net: Option<NetChoice>,
    /// Time limit of the checker [default: 60s]
    #[arg(long, value_name = "TIME", value_parser = ordeal_client::duration::parse, help_heading = "Checking")]
    pub check_time: Option<Duration>,
    /// Memory limit of the checker, in MiB or with a unit [default: 2048]
    #[arg(long, value_name = "MIB", value_parser = parse_mebibytes, help_heading = "Checking")]
    pub check_memory: Option<usize>,
    /// Exit with code 14 if fewer than N operations complete
    #[arg(long, value_name = "N", help_heading = "Checking")]
    pub require_ops: Option<usize>,
    /// Exit with code 15 unless every fault meets METRIC<LIMIT or KIND.METRIC<LIMIT, e.g. 'recover<5s' or
    /// 'kill.lost<30%'; can be repeated. Metrics: first (from the fault's start to a success), gap (longest
    /// time without a success on a shard), lost (share of throughput), recover (from its end to a success on
    /// every shard), normal (from its end to normal throughput)
    #[arg(long, value_name = "ASSERTION", value_delimiter = ',', help_heading = "Checking")]
    pub require: Vec<Requirement>,
    /// Check online, freeze all nodes within 100 ms of the first violation, save their state in the run's
    /// `stopped` directory and end the run. Uses the register workload
    #[arg(long, help_heading = "Checking")]
    pub stop_at_violation: bool,
    /// Capture at least the last 32 MiB of packets in packets.pcap and packets.log. Needs the kernel network
    #[arg(long, help_heading = "Output")]
    pub pcap: bool,
    #[arg(long, hide = true)]
    pub guidance: Option<Guidance>,
}

impl RunRequest {
    /// Returns the request that has only these settings.
    pub fn of(options: Options) -> RunRequest {
        RunRequest { options, ..RunRequest::default() }
    }

    /// Fills what is absent from the request below. Requirements are joined.
    #[must_use]
    pub fn over(self, below: RunRequest) -> RunRequest {
        // A schedule, a list of kinds and a scenario are three ways to choose the faults.
        let has_faults = self.schedule.is_some() || self.faults.is_some() || !self.scenario.is_empty();
        let RunRequest { faults, schedule, scenario, .. } = if has_faults { &self } else { &below }.clone();
        let mut require = below.require;
        require.retain(|requirement| !self.require.contains(requirement));
        require.extend(self.require);
        RunRequest {
            options: self.options.over(below.options),
            faults,
            schedule,
            scenario,
            net: self.net.or(below.net),
            check_time: self.check_time.or(below.check_time),
            check_memory: self.check_memory.or(below.check_memory),
            require_ops: self.require_ops.or(below.require_ops),
            require,
            stop_at_violation: self.stop_at_violation || below.stop_at_violation,
            pcap: self.pcap || below.pcap,
            guidance: self.guidance.or(below.guidance),
        }
    }

    /// Returns the part that affects a run's result although a stored schedule may lack it: the checks and the network backend.
    #[must_use]
    pub fn unscheduled(&self) -> RunRequest {
        RunRequest {
            net: self.net,
            check_time: self.check_time,
            check_memory: self.check_memory,
            require_ops: self.require_ops,
            require: self.require.clone(),
            ..RunRequest::default()
        }
    }

    /// Returns the limits of the checker.
    pub fn budget(&self) -> Budget {
        let default = Budget::default();
        Budget {
            time: self.check_time.unwrap_or(default.time),
            memory_bytes: self.check_memory.map_or(default.memory_bytes, |mib| mib.saturating_mul(1 << 20)),
        }
    }

    /// Reads its schedule and fills in the defaults that depend on no system. `store` is the directory of runs.
    pub fn load(&self, store: PathBuf) -> Result<LoadedRequest, Failure> {
        let schedule = self.schedule.as_deref().map(ScheduleFile::read).transpose()?;
        let written = schedule.as_ref().map(|file| file.request.clone()).unwrap_or_default();
        let all = self.clone().over(written);
        Ok(LoadedRequest {
            flags: self.options.clone(),
            schedule,
            faults: self.faults.unwrap_or(FaultSelection::ALL),
            named_faults: self.faults,
            checks: Checks {
                budget: all.budget(),
                require_ops: all.require_ops,
                require: all.require,
                stop_at_violation: all.stop_at_violation,
            },
            environment: Environment { store, net: all.net.unwrap_or_default(), pcap: all.pcap },
            guidance: all.guidance.unwrap_or_default(),
        })
    }
}

fn faults_help() -> String {
    format!(
        "Fault kinds: all, none, or a list such as kill,partition. A minus sign leaves a kind out, as in all,-power. \
         swarm lets the seed choose. The kinds are {}. Some include others, and `all` lacks stalls and rollback: \
         docs/faults.md has the table. `ordeal doctor` shows what this machine supports [default: all; none for a cluster that is already running]",
        KindSet::all()
    )
}
