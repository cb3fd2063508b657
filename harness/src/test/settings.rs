//! The typed settings of a [`Test`]. Each sets a part of its request, and `ordeal run` has the defaults.

use std::fmt::{self, Display};
use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;
use ordeal_history::check::isolation::ConsistencyModel;
use ordeal_lab::NetChoice;
use ordeal_lab::clocks::Speed;
use ordeal_lab::disk::DiskModel;
use ordeal_plan::{FaultKind, FaultSelection, Goal, ReadLevel, Strategy};
use ordeal_results::artifacts::Requirement;
use ordeal_run::request::RunRequest;

use super::Test;

/// A workload that comes with Ordeal (docs/workloads.md).
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[non_exhaustive]
pub enum BuiltinWorkload {
    /// Appends, puts and compare-and-sets, and all features that the system declares.
    Mixed,
    /// Puts and gets.
    Register,
    /// Appends and gets.
    Append,
    /// Puts, gets and compare-and-sets.
    Cas,
    /// Transfers money between accounts, and reads all balances.
    Bank,
    /// Transactions that read and append to lists.
    ListAppend,
    /// Adds unique elements to sets, and reads them.
    Set,
    /// Appends messages to logs, and reads them from an offset.
    Log,
    /// Enqueues, dequeues and acknowledges messages.
    Queue,
    /// Acquires locks, and writes with their fencing tokens.
    Lock,
    /// Changes a key, and follows its changes from a revision.
    Watch,
    /// Creates and deletes keys, and lists them page by page.
    Listing,
    /// Transactions that read and overwrite registers.
    RwRegister,
    /// Adds to counters, and reads them.
    Counter,
    /// Takes unique ids from a sequence.
    Ids,
    /// Submits jobs, and checks that the workers run them.
    Jobs,
}

impl Display for BuiltinWorkload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().expect("no variant is skipped").get_name())
    }
}

/// The cluster and the workload.
impl Test {
    /// Sets a parameter of the system file, or a variable of the compose file.
    pub fn set(self, key: &str, value: &str) -> Test {
        self.with(|request| request.options.set.push(format!("{key}={value}")))
    }

    /// Sets the number of nodes.
    pub fn nodes(self, count: u32) -> Test {
        self.with(|request| request.options.nodes = Some(count))
    }

    /// Sets the network backend.
    pub fn net(self, backend: NetChoice) -> Test {
        self.with(|request| request.net = Some(backend))
    }

    /// Runs a built-in workload.
    pub fn builtin_workload(self, workload: BuiltinWorkload) -> Test {
        self.with(|request| request.options.workload = Some(workload.to_string().as_str().into()))
    }

    /// Sets the number of clients.
    pub fn clients(self, count: u32) -> Test {
        self.with(|request| request.options.clients = Some(count))
    }

    /// Sets the number of keys that are in use at once.
    pub fn keys(self, count: u32) -> Test {
        self.with(|request| request.options.keys = Some(count))
    }

    /// Sets the requests per second of all clients together.
    pub fn rate(self, per_second: u32) -> Test {
        self.with(|request| request.options.rate = Some(per_second))
    }

    /// Sets the consistency that reads ask for.
    pub fn read_level(self, level: ReadLevel) -> Test {
        self.with(|request| request.options.read_level = Some(level))
    }

    /// Sets how long an operation may take before its outcome is unknown.
    pub fn op_timeout(self, time: Duration) -> Test {
        self.with(|request| request.options.op_timeout = Some(time))
    }

    /// Sets the duration of the workload and the faults.
    pub fn time(self, time: Duration) -> Test {
        self.with_time(Some(time))
    }

    /// Runs until each episode has had a turn, instead of for a fixed time.
    pub fn auto_time(self) -> Test {
        self.with_time(None)
    }

    /// Ends the run at a goal, such as `"ops=500".parse()?`. It may be called for several. The time is then only a limit.
    pub fn until(self, goal: Goal) -> Test {
        self.with(|request| request.options.until.push(goal))
    }

    /// Sets the seed of every random choice.
    pub fn seed(self, seed: u64) -> Test {
        self.with(|request| request.options.seed = Some(seed))
    }

    /// Sets the directory where runs are kept.
    pub fn store(self, dir: impl AsRef<Path>) -> Test {
        self.arg(format!("--store={}", dir.as_ref().display()))
    }
}

/// The faults.
impl Test {
    /// Allows only these fault kinds. With none, the run has no faults.
    pub fn fault_kinds(self, kinds: impl IntoIterator<Item = FaultKind>) -> Test {
        self.with(|request| request.faults = Some(FaultSelection::of(kinds)))
    }

    /// Like [`Test::fault_kinds`], in the syntax of `--faults`, such as `kill,partition` or `swarm`.
    pub fn faults(self, kinds: &str) -> Test {
        self.arg(format!("--faults={kinds}"))
    }

    /// Runs the faults in a schedule file, instead of allowing kinds. The test's settings override the file's.
    pub fn schedule(self, file: impl AsRef<Path>) -> Test {
        self.with(|request| request.schedule = Some(file.as_ref().to_owned()))
    }

    /// Sets how faults and clients are chosen.
    pub fn strategy(self, strategy: Strategy) -> Test {
        self.with(|request| request.options.strategy = Some(strategy))
    }

    /// Sets the failover time, which is the unit of the waits in episodes. By default it is measured.
    pub fn failover(self, time: Duration) -> Test {
        self.with(|request| request.options.failover = Some(time))
    }

    /// Makes the nodes' clocks and timers run this many times faster. [`Test::time`] stays real time.
    pub fn speed(self, factor: u32) -> Test {
        match Speed::new(factor) {
            Some(speed) => self.with(|request| request.options.speed = Some(speed)),
            None => Test { error: Some(format!("the speed must be 1 to {}", Speed::MAX)), ..self },
        }
    }

    /// Sets what a power loss may do to unsynced data.
    pub fn disk_model(self, model: DiskModel) -> Test {
        self.with(|request| request.options.disk_model = Some(model))
    }
}

/// The checks.
impl Test {
    /// States the system's promise: a [`Consistency`](crate::Consistency), or for transactions an isolation level such
    /// as `"snapshot-isolation".parse::<ConsistencyModel>()?`. It may be called for several.
    pub fn consistency_model(self, model: impl Into<ConsistencyModel>) -> Test {
        self.with(|request| request.options.consistency_models.push(model.into()))
    }

    /// Switches the durability audit on or off.
    pub fn audit(self, is_on: bool) -> Test {
        self.with(|request| request.options.audit = Some(is_on))
    }

    /// Limits the time of the checker.
    pub fn check_time(self, time: Duration) -> Test {
        self.with(|request| request.check_time = Some(time))
    }

    /// Requires that this many operations complete.
    pub fn require_ops(self, count: usize) -> Test {
        self.with(|request| request.require_ops = Some(count))
    }

    /// Requires that every fault meets an availability limit, such as `"recover<5s".parse()?`. It may be called for
    /// several.
    pub fn require(self, limit: Requirement) -> Test {
        self.with(|request| request.require.push(limit))
    }
}

impl Test {
    pub(super) fn with(mut self, change: impl FnOnce(&mut RunRequest)) -> Test {
        change(&mut self.request);
        self
    }

    /// Without a time, the run lasts until each episode has had a turn.
    fn with_time(mut self, time: Option<Duration>) -> Test {
        self.request.options.time = time;
        self.request.options.auto_time = time.is_none();
        self
    }
}
