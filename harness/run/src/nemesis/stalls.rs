//! Function stalls, which are a condition of a run and not an episode: they go on during all other faults, and end with
//! the last of them.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::time::Duration;

use anyhow::{Context, anyhow};
use ordeal_base::latch::Latch;
use ordeal_base::rng::{Stream, derive, generator};
use ordeal_base::text::printable;
use ordeal_base::threads::{Lock, SetOnDrop};
use ordeal_base::units::nanos;
use ordeal_client::wire::NodeId;
use ordeal_cluster::Cluster;
use ordeal_lab::stalls::{Budget, Findings, Staller, Tables};
use ordeal_plan::FaultKind;
use ordeal_results::artifacts::{Stall, StallCounts};

use crate::state::RunState;

/// The interval at which new processes are found.
const TICK: Duration = Duration::from_millis(100);
/// The longest stall, in failover times. Most of the races that stalls have shown needed a timeout to pass.
const LONGEST_FAILOVERS: u32 = 3;
/// The same on the nodes' clocks, while no failover time is known.
const LONGEST_DEFAULT: Duration = Duration::from_millis(500);
/// A node that starts must not miss its deadline, so no stall takes more than this part of it.
const START_TIMEOUT_DIVISOR: u32 = 8;

/// Writes `stalls.jsonl`, and keeps the totals.
struct Log {
    file: File,
    counts: StallCounts,
    total_ns: u64,
    functions: BTreeSet<String>,
    findings: Findings,
}

/// Stalls the threads of a cluster.
pub(crate) struct FunctionStalls<'a> {
    pub run: &'a RunState<'a>,
    pub cluster: &'a Cluster,
}

impl FunctionStalls<'_> {
    /// Runs `faults`, and meanwhile stalls threads if the run asks for that.
    pub(crate) fn during<T>(&self, faults: impl FnOnce() -> T) -> T {
        let Some(budget) = self.cluster.stalls().budget() else { return faults() };
        let (ready, over) = (Latch::new(), Latch::new());
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let _ready = SetOnDrop(&ready);
                self.run.session.report_error(self.stall(budget, &ready, &over).context("stall threads"));
            });
            let _over = SetOnDrop(&over);
            // Reading a large program takes seconds, which must not count as the run's time.
            self.cluster
                .supervisor()
                .waits()
                .during("the tables of the nodes' functions", || while !ready.wait(TICK) {});
            faults()
        })
    }

    /// Sets `ready` once the processes that run already have been inspected.
    fn stall(&self, budget: &Budget, ready: &Latch, over: &Latch) -> anyhow::Result<()> {
        let Self { run, cluster } = *self;
        let path = run.session.dir.stalls();
        let file = File::create(&path).with_context(|| format!("create {}", path.display()))?;
        let (counts, total_ns, functions, findings) = Default::default();
        let mut log = Log { file, counts, total_ns, functions, findings };
        let tables = Tables::new(&run.spec.options.stall_at);
        let nodes = cluster
            .all_nodes()
            .into_iter()
            .filter(|node| cluster.role_of(*node).kinds().contains(FaultKind::Stalls));
        let stallers = Vec::from_iter(
            nodes.map(|node| (node, Staller::new(cluster.stalls().tracer(node), &tables, budget))),
        );
        let seed = derive(run.spec.settings().seed, Stream::Faults);
        let result = std::thread::scope(|scope| {
            let tracers = Vec::from_iter(
                stallers
                    .iter()
                    .map(|(node, it)| scope.spawn(|| it.trace(generator(seed, Stream::Lane(node.0))))),
            );
            let mut rng = generator(seed, Stream::Settings);
            let mut result = Ok(());
            // This only notes the processes.
            for (node, staller) in &stallers {
                staller.update(&cluster.processes().own_pids(*node), &mut rng, &mut log.findings);
            }
            while result.is_ok() && !over.is_set() && !tracers.iter().any(|tracer| tracer.is_finished()) {
                let _calm = run.wants_quiet().then(|| budget.calm());
                budget.set_longest(self.longest_stall());
                let said = log.findings.refusals.clone();
                for (node, staller) in &stallers {
                    staller.update(&cluster.processes().own_pids(*node), &mut rng, &mut log.findings);
                }
                for reason in log.findings.refusals.difference(&said) {
                    run.session.screen.say(&format!("note: no stalls in {}", printable(reason)));
                }
                ready.set();
                over.wait(TICK);
                result = self.write_stalls(&stallers, &mut log);
            }
            stallers.iter().for_each(|(_, staller)| staller.stop());
            for tracer in tracers {
                result = result.and(tracer.join().unwrap_or_else(|_| Err(anyhow!("a thread has panicked"))));
            }
            result.and(self.write_stalls(&stallers, &mut log))
        });
        run.coverage.locked().stalls = Some(StallCounts {
            functions: log.functions.len(),
            total_ms: log.total_ns / 1_000_000,
            python_processes: log.findings.python_processes.len(),
            refused: log.findings.refusals.iter().map(|reason| printable(reason)).collect(),
            unmatched: tables.unmatched().iter().map(|pattern| printable(pattern)).collect(),
            ..log.counts
        });
        result
    }

    fn longest_stall(&self) -> Duration {
        let measured = self.run.coverage.locked().failover_ms.map(Duration::from_millis);
        let options = &self.run.spec.options;
        let longest = options.real_failover().or(measured).map(|time| time.saturating_mul(LONGEST_FAILOVERS));
        let limit = self.run.session.system.capabilities().start_timeout / START_TIMEOUT_DIVISOR;
        longest.unwrap_or_else(|| options.speed().to_real(LONGEST_DEFAULT)).min(limit)
    }

    fn write_stalls(&self, stallers: &[(NodeId, Staller<'_>)], log: &mut Log) -> anyhow::Result<()> {
        let mut lines = String::new();
        for (node, staller) in stallers {
            for held in staller.take_log() {
                let at_ns = nanos(held.since.saturating_duration_since(self.run.session.origin));
                let until_ns = at_ns + nanos(held.length);
                let stall = Stall {
                    at_ns,
                    until_ns,
                    node: node.to_string(),
                    thread: held.thread,
                    function: held.function,
                };
                lines += &(serde_json::to_string(&stall)? + "\n");
                log.counts.count += 1;
                log.counts.longest_ms = log.counts.longest_ms.max(stall.length_ns() / 1_000_000);
                log.total_ns += stall.length_ns();
                log.functions.insert(stall.function);
            }
        }
        log.file.write_all(lines.as_bytes()).context("write stalls.jsonl")
    }
}
