//! `ordeal run --cluster`: a local cluster as the deployment of a run.
//!
//! The run enters the cluster's network, and asks the cluster's operator for each fault. While it may inject any, it holds a
//! lock in the cluster's directory. The operator ends the run's faults once that lock is free, however the run has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use ordeal_base::latch::Latch;
use ordeal_base::threads::Lock;
use ordeal_builtin::adapter::certificates::Certificates;
use ordeal_builtin::adapter::spec::StoreAdapter;
use ordeal_client::wire::NodeId;
use ordeal_cluster::Action;
use ordeal_lab::Link;
use ordeal_lab::sandbox::command::this_program;
use ordeal_output::exit::Cause;
use ordeal_output::failure::Failure;
use ordeal_output::secrets::Foreign;
use ordeal_plan::{KindSet, NodeNames, Options};
use ordeal_results::artifacts::logs::LogFollower;
use ordeal_run::spec::{FileAdapter, RunningAdapter};
use ordeal_system::file::FILE_NAME;
use ordeal_system::running::{
    Addresses, Deployment, ForeignFault, NoEffect, NodeAction, Observer, Ping, Sighting, exec_here,
};

use super::TLS;
use super::control::{self, Observation, Request, Response};

const LOCK: &str = "faults.lock";
/// The operator takes the lock for a moment, to see whether it is free.
const LOCK_TIME_MAX: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

struct LocalDeployment {
    dir: PathBuf,
    addresses: Addresses,
    /// Present while the run may inject faults.
    lock: Mutex<Option<File>>,
    /// Present once it is attached.
    watch: Mutex<Option<Watch>>,
    thread: Mutex<Option<JoinHandle<()>>>,
    stop: Latch,
    failure: OnceLock<String>,
}

/// The events of the cluster since the run has attached.
struct Watch {
    observer: Observer,
    /// A moment, and the cluster's time at it.
    origin: (Instant, u64),
    /// The cluster's time at the last poll.
    polled_ms: u64,
    has_own_faults: bool,
    /// Each with the number and the time that identify it.
    faults: Vec<((usize, u64), ForeignFault)>,
    /// The number of each node's crashes that are known.
    crashes: BTreeMap<NodeId, usize>,
    logs: LogFollower,
}

/// Returns the adapter of the cluster that is up in `dir`. It has the cluster's own system file, unless the options name one.
pub fn adapter(dir: &Path, options: &mut Options) -> Result<RunningAdapter, Failure> {
    let set_up = Failure::of(Cause::SetUp);
    let deployment = Arc::new(LocalDeployment {
        dir: dir.to_owned(),
        addresses: observe(dir, u64::MAX).map_err(&set_up)?.addresses,
        lock: Mutex::default(),
        watch: Mutex::default(),
        thread: Mutex::default(),
        stop: Latch::new(),
        failure: OnceLock::new(),
    });
    let own = dir.join(FILE_NAME);
    let mismatch = |runs: &str| {
        let error = anyhow!("the cluster in {} runs {runs}\nhint: leave out --system", dir.display());
        Err(Failure { cause: Cause::Usage, error })
    };
    if !own.exists() {
        if options.system.is_some() {
            return mismatch("the built-in store");
        }
        if dir.join(TLS).exists() {
            let certificates = Certificates::open(&dir.join(TLS), &[]).map_err(&set_up)?;
            certificates.of_client().install().map_err(|error| set_up(error.into()))?;
        }
        return Ok(RunningAdapter::of_store(Arc::new(StoreAdapter), deployment));
    }
    let own = own.display().to_string();
    let runs = ordeal_system::ExternalSystem::load(&own, &[]).map_err(FileAdapter::failure)?.summary().name;
    let name = options.system.get_or_insert(own);
    let file = FileAdapter::load(name, &mut options.set, (None, None), None)?;
    if file.summary.name != runs || file.system.lists_nodes() {
        return mismatch(&runs);
    }
    Ok(RunningAdapter::of_file(file, deployment))
}

/// Returns whether a run that may inject faults into the cluster in `dir` is alive.
pub(super) fn has_run(dir: &Path) -> bool {
    File::open(dir.join(LOCK)).is_ok_and(|file| matches!(file.try_lock(), Err(TryLockError::WouldBlock)))
}

impl LocalDeployment {
    fn take_lock(&self) -> anyhow::Result<()> {
        let path = self.dir.join(LOCK);
        let file = File::create(&path).with_context(|| format!("create {}", path.display()))?;
        let since = Instant::now();
        while file.try_lock().is_err() {
            ensure!(
                since.elapsed() < LOCK_TIME_MAX,
                "another run injects faults into this cluster\nhint: wait for it, or leave out --faults"
            );
            thread::sleep(POLL_INTERVAL);
        }
        *self.lock.locked() = Some(file);
        // A run that has just died may have left some.
        self.change(&Request::EndFaults { of_run: true }).map(drop)
    }

    /// Sends a request that changes the cluster, and returns the evidence.
    fn change(&self, request: &Request) -> anyhow::Result<String> {
        match control::send(&self.dir, request)? {
            Response::Changed { evidence, .. } if evidence.is_empty() => {
                Ok("nothing was left to undo".to_owned())
            }
            Response::Changed { evidence, .. } => Ok(evidence.join("; ")),
            Response::NoEffect(reason) => bail!(NoEffect(reason)),
            Response::Refused(reason) | Response::Invalid(reason) => bail!(reason),
            other => bail!("the cluster has answered {other:?}"),
        }
    }

    fn poll(&self) -> anyhow::Result<()> {
        let Some(since_ms) = self.watch.locked().as_ref().map(|watch| watch.polled_ms) else { return Ok(()) };
        // The operator may be busy for seconds, during which the run must be able to read the watch.
        let observation = observe(&self.dir, since_ms)?;
        ensure!(observation.addresses == self.addresses, "the cluster has got other nodes");
        if let Some(watch) = &mut *self.watch.locked() {
            watch.take(observation);
        }
        Ok(())
    }
}

impl Watch {
    fn take(&mut self, observation: Observation) {
        self.polled_ms = self.polled_ms.max(observation.now_ms);
        for line in self.logs.poll() {
            if let Some(node) = line.node.as_ref().and_then(|name| name.parse().ok()) {
                (self.observer)(node, Sighting::Line(format!("{}\n", line.text).as_bytes()));
            }
        }
        for (node, causes) in &observation.crashes {
            let known = self.crashes.entry(*node).or_default();
            for cause in causes.iter().skip(*known) {
                (self.observer)(*node, Sighting::Crash(cause));
            }
            *known = causes.len().max(*known);
        }
        let (origin, origin_ms) = self.origin;
        let moment = |ms: u64| origin + Duration::from_millis(ms.saturating_sub(origin_ms));
        for fault in observation.faults.into_iter().filter(|fault| !(fault.is_of_run && self.has_own_faults))
        {
            let id = (fault.number, fault.began_ms);
            let ended = fault.ended_ms.map(moment);
            if let Some((_, known)) = self.faults.iter_mut().find(|(other, _)| *other == id) {
                known.ended = known.ended.or(ended);
                continue;
            }
            let name =
                format!("{} ({})", fault.name, if fault.is_of_run { "by another run" } else { "by hand" });
            let began = moment(fault.began_ms);
            self.faults.push((id, ForeignFault { kind: fault.kind, name, links: fault.links, began, ended }));
        }
    }
}

impl Deployment for LocalDeployment {
    fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    fn describe(&self) -> String {
        let nodes = Vec::from_iter(self.addresses.keys().map(ToString::to_string)).join(", ");
        format!("{nodes} on this machine, in {}", self.dir.display())
    }

    fn sees_everything(&self) -> bool {
        true
    }

    fn captured_dir(&self) -> Option<&Path> {
        Some(&self.dir)
    }

    fn enter(&self) -> anyhow::Result<()> {
        ordeal_lab::reexec_beside(control::pid(&self.dir)?).context("enter the network of the cluster")
    }

    fn attach(self: Arc<Self>, kinds: KindSet, observer: Observer) -> anyhow::Result<()> {
        let has_own_faults = !kinds.is_empty();
        if has_own_faults {
            self.take_lock()?;
        }
        let mut logs = LogFollower::of_cluster(&self.dir, NodeNames::default());
        logs.poll();
        let first = observe(&self.dir, u64::MAX)?;
        let mut watch = Watch {
            observer,
            origin: (Instant::now(), first.now_ms),
            polled_ms: first.now_ms,
            has_own_faults,
            faults: Vec::new(),
            crashes: first.crashes.iter().map(|(node, causes)| (*node, causes.len())).collect(),
            logs,
        };
        watch.take(first);
        *self.watch.locked() = Some(watch);
        let this = Arc::clone(&self);
        let follow = move || {
            while !this.stop.wait(POLL_INTERVAL) {
                if let Err(error) = this.poll() {
                    this.failure.get_or_init(|| format!("{error:#}"));
                    return;
                }
            }
        };
        *self.thread.locked() = Some(thread::Builder::new().name("cluster".to_owned()).spawn(follow)?);
        Ok(())
    }

    fn act(&self, node: NodeId, action: NodeAction, _ping: Ping<'_>) -> anyhow::Result<String> {
        self.change(&Request::Act(match action {
            NodeAction::Kill => Action::Kill { node },
            NodeAction::Start => Action::Start { node },
            NodeAction::Pause => Action::Pause { node },
            NodeAction::Resume => Action::Resume { node },
        }))
    }

    fn cut(&self, links: &BTreeSet<Link>) -> anyhow::Result<String> {
        self.change(&Request::Act(Action::Cut { links: links.clone() }))
    }

    fn exec(&self, node: NodeId, words: &[String], timeout: Duration) -> anyhow::Result<(i32, Foreign)> {
        let mut command = this_program();
        command.args(["cluster", "exec", "--dir"]).arg(&self.dir).arg(node.to_string()).arg("--").args(words);
        exec_here(command, timeout)
    }

    fn foreign_faults(&self) -> Vec<ForeignFault> {
        self.watch.locked().iter().flat_map(|watch| &watch.faults).map(|(_, fault)| fault.clone()).collect()
    }

    fn end_foreign_faults(&self) -> anyhow::Result<()> {
        self.change(&Request::EndFaults { of_run: false })?;
        self.poll()
    }

    fn failure(&self) -> Option<String> {
        self.failure.get().cloned()
    }

    fn detach(&self) -> anyhow::Result<()> {
        self.stop.set();
        if let Some(thread) = self.thread.locked().take() {
            thread.join().map_err(|_| anyhow!("a thread of the harness panicked; see its message above"))?;
            if self.failure.get().is_none() {
                self.poll()?;
            }
        }
        match self.lock.locked().take() {
            Some(_lock) if self.failure.get().is_none() => {
                self.change(&Request::EndFaults { of_run: true }).map(drop)
            }
            _ => Ok(()),
        }
    }
}

fn observe(dir: &Path, since_ms: u64) -> anyhow::Result<Observation> {
    match control::send(dir, &Request::Observe { since_ms })? {
        Response::Observed(observation) => Ok(observation),
        Response::Refused(reason) => {
            bail!(
                "the cluster refuses a run: {reason}\nhint: if an older Ordeal has started it, start it again"
            )
        }
        other => bail!("the cluster has answered {other:?}"),
    }
}
