//! `ordeal run`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use ordeal_history::Budget;

use super::output::{print, print_json};
use super::scenarios::{self, Bill};
use super::{Done, Failure, StoreArgs, time};
use crate::artifacts::Requirement;
use crate::exit::Cause;
use crate::lab::NetChoice;
use crate::plan::{
    Asked, FaultKind, FaultSet, Means, PlannedFault, Script, ScriptError, Settings, WorkloadKind,
    check_written, kinds, swarm,
};
use crate::report::text;
use crate::rng::fresh_seed;
use crate::run::progress::say;
use crate::run::{Ended, Order, execute as execute_run, means};

/// What a scenario says for itself.
const NOT_OF_SCENARIOS: [&str; 17] = [
    "nodes",
    "clients",
    "time",
    "workload",
    "faults",
    "schedule",
    "rate",
    "keys",
    "read_level",
    "groups",
    "shards",
    "op_timeout",
    "net",
    "require_ops",
    "require",
    "stop_at_violation",
    "pcap",
];

/// Flags of `ordeal run`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    ordeal run --seed 42\n      \
        five nodes, ten clients, thirty seconds of kills, pauses, partitions, changes of members and of leaders;\n      \
        the same plan every time\n  \
    ordeal run --workload cas --faults partition --time 1m --dry-run\n      \
        print what would happen, and start nothing\n  \
    ordeal run --schedule faults.txt\n      \
        play the faults of a file, as `--dry-run` prints them\n  \
    ordeal run --faults kill,partition --require \"recover<5s,kill.lost<30%\"\n      \
        fail with exit code 15 where a fault kept clients waiting for longer\n  \
    ordeal run --read-level stale --faults partition --stop-at-violation\n      \
        hold all nodes still at the first violation, and keep what they say\n  \
    ordeal run --scenario figure8-unreliable --scenario backup\n      \
        play scenarios of `ordeal catalog`, one after the other; `--scenario all` plays all of them\n\n\
    Exit codes: 0 valid, 10 not linearizable, 11 unknown, 12 a node exited unexpectedly or the cluster did not recover,\n\
    13 set-up or a fault failed, 14 a requirement was missed, 15 a fault kept clients waiting for longer than --require\n\
    allows, 16 a violation that the run was stopped for is none (a bug of Ordeal), 130 interrupted. Of several the first of 10,\n\
    16, 12, 130, 13, 14, 15, 11.")]
pub struct RunArgs {
    /// Play a scenario of `ordeal catalog`, or all, in place of a plan; can be repeated
    #[arg(long, value_name = "NAME", conflicts_with_all = NOT_OF_SCENARIOS)]
    scenario: Vec<String>,
    #[command(flatten)]
    asked: Asked,
    /// Faults: some of kill,pause,partition,members,transfer,packets,power,disk,clocks,resources,damage,move-shards,join-leave,kill-mover with
    /// commas, or all, or none, or swarm (some of them, as the seed has it); the last three need several groups, packets the kernel
    /// lab, power and disk /dev/fuse besides
    #[arg(long, value_name = "FAULTS", default_value = "all")]
    faults: FaultSet,
    /// Play the faults of this file, with its settings where no flag says otherwise; `--dry-run` prints such a file, and each run
    /// keeps its own as `schedule` in its directory (docs/testing.md, "Schedules")
    #[arg(long, value_name = "FILE", conflicts_with = "faults")]
    schedule: Option<PathBuf>,
    /// Network lab
    #[arg(long, value_enum, default_value_t = NetChoice::Auto)]
    net: NetChoice,
    /// How long judging may take
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = time::parse)]
    check_time: Duration,
    /// How much memory judging may take, in MiB
    #[arg(long, value_name = "MIB", default_value_t = 2_048)]
    check_memory: usize,
    /// Fail with exit code 14 unless so many operations were completed
    #[arg(long, value_name = "N")]
    require_ops: Option<usize>,
    /// Fail with exit code 15 unless every fault keeps this: FIGURE<LIMIT, of one kind of fault KIND.FIGURE<LIMIT; can be
    /// repeated. Figures (docs/testing.md, "Availability"): first (from its beginning to a success), gap (the longest without a
    /// success of a shard), lost (of the throughput, in %), recover (from its end to a success of every shard), normal (from its
    /// end to normal throughput). E.g. 'recover<5s', 'gap<800ms', 'kill.lost<30%'
    #[arg(long, value_name = "ASSERTION", value_delimiter = ',')]
    require: Vec<Requirement>,
    /// Judge while the run goes, and stop all nodes within 100 ms of the first violation; what they leave to be seen is kept in the
    /// directory `stopped` of the run, and the run ends. For the workload register
    #[arg(long)]
    stop_at_violation: bool,
    /// Record all packets between nodes and with clients: packets.pcap and packets.log in the directory of the run, the last 32 MiB of
    /// each at least, what is older in old.packets.*. In the kernel lab
    #[arg(long)]
    pcap: bool,
    /// Print the plan, and start nothing
    #[arg(long)]
    dry_run: bool,
    /// The result as one line of JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    store: StoreArgs,
}

pub(super) fn execute(args: &RunArgs) -> Done {
    if !args.scenario.is_empty() {
        let bill = args.bill()?;
        return if args.dry_run { scenarios::rehearse(&bill) } else { scenarios::play(&bill) };
    }
    let order = args.order()?;
    if args.dry_run {
        let plan = order.plan();
        return if args.json { print_json(&plan, 0) } else { print(&format!("{plan}\n"), 0) };
    }
    match execute_run(&order).map_err(Failure::of(Cause::SetUp))? {
        Ended::Elsewhere(code) => Ok(ExitCode::from(code)),
        Ended::Here(summary) if args.json => print_json(&summary, summary.exit),
        Ended::Here(summary) => print(&text::result(&summary), summary.exit),
    }
}

impl RunArgs {
    pub(super) fn order(&self) -> Result<Order, Failure> {
        let script = self.schedule.as_deref().map(read_schedule).transpose()?;
        let (written, set) = script.map(|script| (script.faults, script.asked)).unzip();
        let written = written.map(|faults| self.in_time(faults));
        let asked = self.asked.clone().or(set.unwrap_or_default());
        say_when_longer(written.as_deref().unwrap_or_default(), &asked);
        let named = asked.settings(fresh_seed(), Vec::new());
        let of_kinds = match &written {
            Some(faults) => FaultSet::Named(kinds(faults)),
            None => self.faults.clone(),
        };
        let means = Means { replicas: named.replicas, ..means(named.nodes, named.groups, self.net) };
        let (faults, left_out): (Vec<FaultKind>, _) =
            of_kinds.resolve(&means).map_err(Failure::of(Cause::Usage))?;
        let mut settings = Settings { faults, ..named };
        let written = if of_kinds == FaultSet::Swarm { Some(swarm(&settings)) } else { written };
        if let Some(faults) = &written {
            settings.faults = kinds(faults);
        }
        settings.check().map_err(Failure::of(Cause::Usage))?;
        are_measured(&self.require, &settings.faults)?;
        if self.pcap && self.net == NetChoice::Proxy {
            let error = anyhow::anyhow!(
                "--pcap: the proxy lab sees no packets\nhint: leave out --pcap, or --net proxy"
            );
            return Err(Failure { cause: Cause::Usage, error });
        }
        if self.stop_at_violation && settings.workload != WorkloadKind::Register {
            let error = anyhow::anyhow!(
                "--stop-at-violation: workload {} cannot be judged while it goes\nhint: --workload register can",
                settings.workload
            );
            return Err(Failure { cause: Cause::Usage, error });
        }
        check_written(written.as_deref().unwrap_or_default(), &settings)
            .map_err(Failure::of(Cause::Usage))?;
        Ok(Order {
            settings,
            written,
            left_out,
            store: self.store.store.clone(),
            net: self.net,
            node_bin: node_bin(&asked)?,
            node_args: asked.node_args,
            budget: self.budget(),
            require_ops: self.require_ops,
            require: self.require.clone(),
            stop_at_violation: self.stop_at_violation,
            pcap: self.pcap,
        })
    }

    /// The faults of a schedule that begin in the time of a flag, none of them longer than it.
    fn in_time(&self, mut faults: Vec<PlannedFault>) -> Vec<PlannedFault> {
        let Some(time) = self.asked.time else { return faults };
        let time_ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let all = faults.len();
        faults.retain(|planned| planned.at_ms < time_ms);
        for planned in &mut faults {
            planned.for_ms = planned.for_ms.min(time_ms - planned.at_ms);
        }
        if faults.len() < all {
            say(&format!(
                "{} of {all} faults of the schedule come after --time, and are left out",
                all - faults.len()
            ));
        }
        faults
    }

    fn bill(&self) -> Result<Bill, Failure> {
        Ok(Bill {
            scenarios: scenarios::named(&self.scenario)?,
            seed: self.asked.seed.unwrap_or_else(fresh_seed),
            store: self.store.store.clone(),
            node_bin: node_bin(&self.asked)?,
            node_args: self.asked.node_args.clone(),
            budget: self.budget(),
            json: self.json,
        })
    }

    fn budget(&self) -> Budget {
        Budget { time: self.check_time, memory_bytes: self.check_memory.saturating_mul(1 << 20) }
    }
}

/// A recorded schedule may go on a little longer than its run was to take; one with a slip in a number, for hours.
fn say_when_longer(faults: &[PlannedFault], asked: &Asked) {
    let last_ms = faults.iter().map(PlannedFault::until_ms).max().unwrap_or(0);
    if let Some(time) = asked.time.filter(|time| Duration::from_millis(last_ms) > *time) {
        let last = Duration::from_millis(last_ms);
        say(&format!(
            "the faults of the schedule last for {last:.1?}, longer than the {time:.1?} that are set"
        ));
    }
}

fn node_bin(asked: &Asked) -> Result<PathBuf, Failure> {
    match &asked.node_bin {
        Some(path) => path.canonicalize().map_err(|error| Failure {
            cause: Cause::SetUp,
            error: anyhow::anyhow!("--node-bin {}: {error}\nhint: name an executable file", path.display()),
        }),
        None => std::env::current_exe().map_err(Failure::of(Cause::SetUp)),
    }
}

fn read_schedule(path: &Path) -> Result<Script, Failure> {
    let wrong = |what: String| Failure {
        cause: Cause::BadInput,
        error: anyhow::anyhow!("schedule {}: {what}", path.display()),
    };
    let hint = "hint: `ordeal run --dry-run` prints a schedule to begin with";
    let unread = |error: std::io::Error| wrong(format!("{error}\n{hint}"));
    // In the kernel lab this program starts itself once more, and reads it again: of a pipe nothing would be left.
    if !std::fs::metadata(path).map_err(unread)?.is_file() {
        let hint = "hint: write it to a file first, and name that: `--schedule faults.txt`";
        return Err(wrong(format!("it is no regular file, and is read more than once\n{hint}")));
    }
    let text = std::fs::read_to_string(path).map_err(unread)?;
    text.parse().map_err(|error: ScriptError| wrong(error.to_string()))
}

/// That each requirement is about a fault that the run has: what nothing is measured by holds always.
pub(super) fn are_measured(requirements: &[Requirement], faults: &[FaultKind]) -> Result<(), Failure> {
    let vain = requirements.iter().find(|requirement| !faults.iter().any(|kind| requirement.is_about(*kind)));
    let Some(vain) = vain else { return Ok(()) };
    let names: Vec<String> = faults.iter().map(FaultKind::to_string).collect();
    let has = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    let error = anyhow::anyhow!(
        "--require {vain}: the run has no such fault\nhint: its faults are {has}; --faults adds others"
    );
    Err(Failure { cause: Cause::Usage, error })
}
