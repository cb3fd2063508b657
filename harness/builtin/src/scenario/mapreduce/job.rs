//! A MapReduce job under test: its processes, their links to the store, and the checks on its output.
//!
//! The coordinator and workers are `ordeal mr` subprocesses. Scripts steer their tasks through files that
//! [`HOOK`] reads, so that a fault hits a known state instead of depending on timing.
//!
//! Checked throughout: a visible output file never changes, and no process exits before `_SUCCESS` exists.
//! Checked at the end: the output has the lines of `mapper | sort | reducer`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::{self, File};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;
use ordeal_base::text::quote_tail;
use ordeal_client::wire::NodeId;
use ordeal_lab::sandbox::command::Launch;
use ordeal_lab::sandbox::exec::SELF;
use ordeal_lab::{Lab, Link, PROBE_TIMEOUT, ProxyLab, SILENCE};
use ordeal_output::exit::Cause;
use ordeal_plan::FaultKind;
use rand::RngExt;

use crate::scenario::context::Testbed;
use crate::scenario::{Halt, Step};

/// Runs before every mapper and reducer. It logs the worker's pid, runs the script for this attempt if there is
/// one, and blocks while the task is held.
const HOOK: &str = r#"
held() { while [ -e "hold-$1" ]; do sleep 0.05; done; }
task=$phase$mapreduce_task_partition
echo $PPID >> "started-$task"
script=./script-$task-$(wc -l < "started-$task")
if [ -e "$script" ]; then . "$script"; fi
held "$task"
"#;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The limit that the 6.5840 tests give their slowest job.
const WAIT_TIME_MAX: Duration = Duration::from_secs(120);
const WORKERS_MAX: u32 = 4;

/// The job's programs, size and flags.
#[derive(Clone, Copy)]
pub(super) struct Options {
    pub(super) mapper: &'static str,
    pub(super) reducer: &'static str,
    pub(super) maps: u32,
    pub(super) reducers: u32,
    pub(super) lease: &'static str,
    pub(super) backup_after: &'static str,
    /// Whether tasks kill their workers. Every worker but the first is then restarted.
    pub(super) crashes: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Coordinator,
    /// Numbered from 1.
    Worker(u32),
}

pub(super) struct Job<'s, 'a> {
    pub(super) testbed: &'s mut Testbed<'a>,
    /// How often a task has killed its worker.
    pub(super) crashes: u32,
    options: Options,
    dir: PathBuf,
    /// Has a link from each process to each node, in front of the cluster's own proxy.
    network: ProxyLab,
    processes: BTreeMap<Role, Process>,
    /// Each process's active fault and its number in the event log.
    faults: BTreeMap<Role, (FaultKind, usize)>,
    /// The output files as they were first seen.
    published: BTreeMap<String, Vec<u8>>,
}

struct Process {
    child: Child,
    /// Whether the job was already complete when it started.
    limit_missed: bool,
}

impl<'s, 'a> Job<'s, 'a> {
    /// Writes random input files, one per map task. No process runs yet.
    pub(super) fn new(testbed: &'s mut Testbed<'a>, options: Options) -> Step<Self> {
        testbed.one_leader()?;
        let dir = std::path::absolute(testbed.dir.join("mapreduce"))?;
        fs::create_dir_all(dir.join("input"))?;
        fs::write(dir.join("hook"), HOOK)?;
        for map in 0..options.maps {
            let word = |index| {
                let rarity = testbed.rng.random_range(1..500);
                format!("w{}{}", testbed.rng.random_range(0..rarity), if index % 8 == 0 { '\n' } else { ' ' })
            };
            fs::write(dir.join(format!("input/{map}.txt")), (1..=1_000).map(word).collect::<String>())?;
        }
        let roles = (1..=WORKERS_MAX).map(Role::Worker).chain([Role::Coordinator]);
        let network = ProxyLab::new(&roles.map(Role::node).chain(testbed.nodes()).collect::<Vec<_>>())?;
        for (node, address) in testbed.lab.members() {
            network.listening(node, address.parse()?);
        }
        let (processes, faults, published) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        Ok(Job { testbed, crashes: 0, options, dir, network, processes, faults, published })
    }

    /// Starts the coordinator and `workers` workers.
    pub(super) fn start_all(&mut self, workers: u32) -> Step {
        (1..=workers).map(Role::Worker).chain([Role::Coordinator]).try_for_each(|role| self.start(role))
    }

    pub(super) fn start(&mut self, role: Role) -> Step {
        let Options { mapper, reducer, reducers, lease, backup_after, .. } = self.options;
        let mut command = Command::new(SELF);
        match role {
            Role::Worker(_) => command.args(["mr", "worker"]),
            Role::Coordinator => command.args(["mr", "coordinator", "--input=input"]).args([
                format!("--mapper=phase=m; . ./hook; {mapper}"),
                format!("--reducer=phase=r; . ./hook; {reducer}"),
                format!("--reducers={reducers}"),
                format!("--lease={lease}"),
                format!("--backup-after={backup_after}"),
            ]),
        };
        let routes = self.network.dial(role.node());
        for node in self.testbed.nodes() {
            command
                .args([format!("--endpoints={}", routes[&node]), format!("--dial={node}={}", routes[&node])]);
        }
        command.arg("--output=output").current_dir(&self.dir).env("LC_ALL", "C");
        let log = File::options().create(true).append(true).open(self.log(role))?;
        let mut command = Launch::default().wrap(&command);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).process_group(0);
        let child = command.spawn().with_context(|| format!("start {role}"))?;
        self.processes.insert(role, Process { child, limit_missed: self.is_complete() });
        Ok(())
    }

    /// Blocks attempts of a task, named like `m0` or `r2`, before their program starts.
    pub(super) fn hold(&self, task: &str) -> Step {
        Ok(fs::write(self.dir.join(format!("hold-{task}")), "")?)
    }

    pub(super) fn release(&self, task: &str) -> Step {
        Ok(fs::remove_file(self.dir.join(format!("hold-{task}")))?)
    }

    /// Makes a task's `attempt`, counted from 1, run a shell script first.
    pub(super) fn script(&self, task: &str, attempt: u32, script: &str) -> Step {
        Ok(fs::write(self.dir.join(format!("script-{task}-{attempt}")), script)?)
    }

    /// Returns the worker's pid for each attempt of a task so far.
    pub(super) fn attempts(&self, task: &str) -> Vec<String> {
        let log = fs::read_to_string(self.dir.join(format!("started-{task}"))).unwrap_or_default();
        log.lines().map(str::to_owned).collect()
    }

    /// Returns a counter of `ordeal mr status`, or 0 while the status is unavailable.
    pub(super) fn counter(&self, name: &str) -> u32 {
        let mut command = Command::new(SELF);
        command.args(["mr", "status", "--json", "--timeout=10s", "--output"]).arg(self.dir.join("output"));
        command.args(self.testbed.lab.members().values().map(|address| format!("--endpoints={address}")));
        let stdout = command.output().map(|output| output.stdout).unwrap_or_default();
        let status: serde_json::Value = serde_json::from_slice(&stdout).unwrap_or_default();
        status[name].as_u64().and_then(|count| count.try_into().ok()).unwrap_or(0)
    }

    /// Kills, pauses or partitions a process, unless it has exited.
    pub(super) fn inject(&mut self, role: Role, kind: FaultKind) -> Step {
        let asked_ns = (self.testbed.log.now_ns)();
        self.check()?;
        let Some(process) = self.processes.get_mut(&role) else { return Ok(()) };
        let proof = match kind {
            FaultKind::Kill => {
                process.child.kill()?;
                let proof = format!("pid {} is gone ({})", process.child.id(), process.child.wait()?);
                self.processes.remove(&role);
                proof
            }
            FaultKind::Pause => process.signal(Signal::SIGSTOP, WaitPidFlag::WSTOPPED)?,
            _ => self.set_partitioned(role, true)?,
        };
        let evidence = self.testbed.log.evidence(asked_ns, proof);
        let number = self.testbed.begin(kind, format!("{kind} {role}"), BTreeSet::new(), evidence)?;
        self.faults.insert(role, (kind, number));
        Ok(())
    }

    /// Restarts, resumes or reconnects a process.
    pub(super) fn recover(&mut self, role: Role) -> Step {
        let asked_ns = (self.testbed.log.now_ns)();
        let Some((kind, fault)) = self.faults.remove(&role) else { return Ok(()) };
        let proof = match kind {
            FaultKind::Kill => {
                self.start(role)?;
                format!("pid {} has started", self.processes[&role].child.id())
            }
            FaultKind::Pause => {
                let process = self.processes.get(&role).with_context(|| format!("{role} has exited"))?;
                process.signal(Signal::SIGCONT, WaitPidFlag::WCONTINUED)?
            }
            _ => self.set_partitioned(role, false)?,
        };
        Ok(self.testbed.log.undone(fault, vec![self.testbed.log.evidence(asked_ns, proof)])?)
    }

    /// Checks the invariants until `is_done` holds.
    pub(super) fn wait_for(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) -> Step {
        let since = Instant::now();
        loop {
            self.check()?;
            if is_done(self) {
                return Ok(());
            }
            if since.elapsed() >= WAIT_TIME_MAX {
                let message = format!("timed out after {} s waiting for {what}", WAIT_TIME_MAX.as_secs());
                return Err(Halt::Fails(Cause::Cluster, message));
            }
            self.testbed.pause(POLL_INTERVAL)?;
        }
    }

    pub(super) fn wait_for_start(&mut self, task: &str) -> Step {
        self.wait_for(&format!("task {task} to start"), |job| !job.attempts(task).is_empty())
    }

    /// Checks the invariants for a while.
    pub(super) fn observe(&mut self, time: Duration) -> Step {
        let since = Instant::now();
        self.wait_for("time to pass", |_| since.elapsed() >= time)
    }

    /// Waits until every process has exited, and compares the output with a sequential run's.
    pub(super) fn finish(&mut self) -> Step {
        self.wait_for("the job to end", |job| job.processes.is_empty())?;
        let Options { mapper, reducer, reducers, .. } = self.options;
        let names = (0..reducers).map(|partition| format!("part-{partition:05}"));
        if !self.published.keys().cloned().eq(names) {
            return Halt::violation(format!(
                "the job wrote {:?}, not {reducers} parts",
                self.published.keys()
            ));
        }
        let pipeline = format!(
            "for f in input/*; do export mapreduce_map_input_file=$f; ({mapper}) < $f; done | sort | {reducer}"
        );
        let mut shell = Command::new("/bin/sh");
        let expected = shell.args(["-c", &pipeline]).current_dir(&self.dir).env("LC_ALL", "C").output()?;
        if !expected.status.success() || expected.stdout.is_empty() {
            let stderr = quote_tail(&String::from_utf8_lossy(&expected.stderr));
            return Err(anyhow!("the sequential run failed{stderr}").into());
        }
        let actual: Vec<u8> = self.published.values().flatten().copied().collect();
        // For each line, its copies in the output minus those expected.
        let mut surplus: BTreeMap<&[u8], i64> = BTreeMap::new();
        for (text, sign) in [(&actual, 1), (&expected.stdout, -1)] {
            for line in text.split_inclusive(|&byte| byte == b'\n') {
                *surplus.entry(line).or_default() += sign;
            }
        }
        self.testbed.note("output lines compared", surplus.len() as f64, "lines");
        let Some((line, count)) = surplus.into_iter().find(|(_, count)| *count != 0) else { return Ok(()) };
        let (line, label) = (String::from_utf8_lossy(line), if count > 0 { "unexpected" } else { "missing" });
        Halt::violation(format!(
            "the job's output differs from `mapper | sort | reducer`: {line:?} is {label}"
        ))
    }

    fn check(&mut self) -> Step {
        for role in self.processes.keys().copied().collect::<Vec<_>>() {
            let process = self.processes.get_mut(&role).expect("listed above");
            let Some(status) = process.child.try_wait()? else { continue };
            // A coordinator that is restarted after the job's end must refuse the existing output.
            let has_refused = process.limit_missed && role == Role::Coordinator && status.code() == Some(2);
            self.processes.remove(&role);
            if self.options.crashes
                && role != Role::Coordinator
                && status.signal() == Some(Signal::SIGKILL as i32)
            {
                self.crashes += 1;
                if role != Role::Worker(1) {
                    self.start(role)?;
                }
            } else if !status.success() && !has_refused {
                let log = quote_tail(&String::from_utf8_lossy(&fs::read(self.log(role))?));
                return Err(Halt::Fails(
                    Cause::Cluster,
                    format!("{role} exited unexpectedly: {status}{log}"),
                ));
            } else if !self.is_complete() {
                return Halt::violation(format!("{role} exited before the job's output was complete"));
            }
        }
        self.check_output()
    }

    fn check_output(&mut self) -> Step {
        let is_complete = self.is_complete();
        let mut parts = BTreeMap::new();
        for entry in fs::read_dir(self.dir.join("output")).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if !name.starts_with('_') {
                parts.insert(name, fs::read(entry.path())?);
            }
        }
        if let Some((name, _)) = self.published.iter().find(|(name, bytes)| parts.get(*name) != Some(bytes)) {
            return Halt::violation(format!("the job's {name} changed after it became visible"));
        }
        if is_complete && parts.len() < self.options.reducers as usize {
            return Halt::violation("the job's _SUCCESS appeared before all of its parts");
        }
        self.published = parts;
        Ok(())
    }

    fn is_complete(&self) -> bool {
        self.dir.join("output/_SUCCESS").exists()
    }

    /// Cuts or restores the links from a process to all nodes, and returns the proof.
    fn set_partitioned(&self, role: Role, is_cut: bool) -> Step<String> {
        let links =
            |role: Role| self.testbed.nodes().into_iter().map(move |to| Link { from: role.node(), to });
        let others = self.faults.iter().filter(|(_, (kind, _))| *kind == FaultKind::Partition);
        let roles = others.map(|(&role, _)| role).chain(is_cut.then_some(role));
        self.network.cut(&roles.flat_map(links).collect())?;
        for link in links(role) {
            if self.network.probe(link, if is_cut { SILENCE } else { PROBE_TIMEOUT })? == is_cut {
                return Err(anyhow!("a probe from {role} to {} contradicts the fault", link.to).into());
            }
        }
        Ok(format!("probes to all nodes {}", if is_cut { "are lost" } else { "arrive" }))
    }

    fn log(&self, role: Role) -> PathBuf {
        self.dir.join(format!("{role}.log"))
    }
}

impl Process {
    /// Sends a signal, and waits until the kernel reports its `effect` or the process's exit.
    fn signal(&self, signal: Signal, effect: WaitPidFlag) -> Step<String> {
        let pid = Pid::from_raw(self.child.id().cast_signed());
        kill(pid, signal)?;
        let state = match waitid(Id::Pid(pid), effect | WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT)? {
            WaitStatus::Stopped(..) => "stopped",
            WaitStatus::Continued(_) => "continued",
            _ => "exited",
        };
        Ok(format!("pid {pid} has {state}"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

impl Role {
    /// The process's id in the proxy network, above those of the store's nodes.
    fn node(self) -> NodeId {
        match self {
            Role::Coordinator => NodeId(100),
            Role::Worker(number) => NodeId(100 + number),
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Role::Coordinator => write!(f, "coordinator"),
            Role::Worker(number) => write!(f, "worker-{number}"),
        }
    }
}
