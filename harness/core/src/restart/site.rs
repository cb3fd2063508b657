//! Restarts a whole cluster on the disks that a power loss of all nodes would have left, and checks what it has kept.
//!
//! The copies run after the original has stopped, at its paths and addresses, because servers store both. Each
//! [`Site`] therefore has a mount namespace and a network of its own.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use ordeal_history::{Call, Recorder};

use super::history::{HISTORY, History};
use super::oracle::{self, Outcome};
use super::problem::Problem;
use super::{RETRY_PAUSE_MAX, RETRY_PAUSE_MIN, reason};
use crate::cluster::ClusterConfig;
use crate::cluster::copy::ClusterCopy;
use crate::exit::Cause;
use crate::lab::clocks::Speed;
use crate::lab::disk::image::Image;
use crate::lab::{self, Lab, LabKind};
use crate::node_id::NodeId;
use crate::op::Op;
use crate::system::{printable, split_quote};
use crate::workload::recovery::{Driver, RecoveryClient};

/// A wrong answer counts only if it stays wrong for this many rounds of reads, since replicas may lag.
const READ_ROUNDS: u32 = 4;
const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// How long a node may take to answer a read itself, on top of twice its first start. Not every node does.
const REPLICA_TIME: Duration = Duration::from_secs(1);

/// The disks of all nodes after a crash.
pub(crate) struct ClusterState {
    pub(crate) time_ns: u64,
    pub(crate) images: Vec<(NodeId, Image)>,
    /// The nodes that start only once the others have had the chance to take a write.
    pub(crate) late: Vec<NodeId>,
    /// The node at which to read, if it answers reads.
    pub(crate) replica: Option<NodeId>,
    /// A key to read, besides a sample of the others.
    pub(crate) key: Option<String>,
}

/// The result of a restart.
pub(crate) enum Restarted {
    Valid,
    /// Nothing follows from it.
    Unknown,
    /// The cause, a description without names and numbers, and the details.
    Invalid(Cause, &'static str, String),
}

/// The cluster that is copied.
pub(crate) struct Original<'a> {
    driver: Driver,
    config: ClusterConfig,
    speed: Speed,
    history: Option<History>,
    start_time: Duration,
    /// How long a part of the nodes gets to take a write, and how long all of them get.
    timeouts: (Duration, Duration),
    give_up: &'a (dyn Fn() -> bool + Sync),
}

/// A place in which one copy after another runs.
pub(crate) struct Site<'a> {
    original: &'a Original<'a>,
    lab: Arc<dyn Lab>,
}

impl<'a> Original<'a> {
    pub(crate) fn new(
        (driver, history): (Driver, &Path),
        (config, speed, start_time): (ClusterConfig, Speed, Duration),
        timeouts: (Duration, Duration),
        give_up: &'a (dyn Fn() -> bool + Sync),
    ) -> anyhow::Result<Original<'a>> {
        let history = driver.entry.is_key_value().then(|| History::read(history, true)).transpose()?;
        Ok(Original { driver, config, speed, history, start_time, timeouts, give_up })
    }

    /// Returns whether a history of its workload has a violation.
    pub(crate) fn is_invalid(&self, history: &Path) -> anyhow::Result<bool> {
        Ok(self.history.is_some() && oracle::check(&self.driver, history, u64::MAX)?.is_invalid())
    }

    /// Calls `work` on a thread to which the new directory `dir` appears in place of the original's. It keeps the
    /// logs and the history of the last restart.
    pub(crate) fn at_site<T: Send>(
        &self,
        dir: &Path,
        work: impl FnOnce(&Site<'_>) -> anyhow::Result<T> + Send,
    ) -> anyhow::Result<T> {
        fs::create_dir(dir).with_context(|| format!("create {}", dir.display()))?;
        lab::apart(LabKind::Kernel, || {
            hide_behind(&self.config.dir, dir)?;
            let lab = lab::open(LabKind::Kernel, &[&self.config.nodes[..], &self.config.spares].concat())?;
            work(&Site { original: self, lab })
        })
    }
}

impl ClusterState {
    /// Writes the disks as plain files, into the directory of a site.
    pub(crate) fn write(&self, dir: &Path) -> std::io::Result<()> {
        self.images.iter().try_for_each(|(node, image)| {
            let data = dir.join(node.to_string()).join("data");
            let _ = fs::remove_dir(&data);
            image.write(&data)
        })
    }
}

impl Site<'_> {
    pub(crate) fn restart(&self, state: &ClusterState) -> anyhow::Result<Restarted> {
        let Original { driver, config, speed, start_time, .. } = self.original;
        let parts = (Arc::clone(&self.lab), Arc::clone(&driver.system));
        let copy = ClusterCopy::mount((config, *speed), parts, &state.images, *start_time)?;
        let restarted = self.start_and_read(&copy, state)?;
        Ok(match (copy.crash(), restarted) {
            _ if (self.original.give_up)() => Restarted::Unknown,
            (_, lost @ Restarted::Invalid(Cause::NotLinearizable, ..)) => lost,
            (Some(crash), _) => {
                let description = crash.describe();
                let (exit, output) = split_quote(&description);
                Restarted::Invalid(
                    Cause::Cluster,
                    "a node cannot restart",
                    [&[&*exit], &output[..]].concat().join("\n"),
                )
            }
            (None, restarted) => restarted,
        })
    }

    /// Starts one node without its peers, and returns whether it stays up for as long again as its start took. That is
    /// far cheaper than a restart, but proves nothing, since a node may need its peers.
    pub(crate) fn starts_alone(&self, node: NodeId, image: Image) -> anyhow::Result<bool> {
        let Original { driver, config, speed, start_time, .. } = self.original;
        let parts = (Arc::clone(&self.lab), Arc::clone(&driver.system));
        let (copy, since) =
            (ClusterCopy::mount((config, *speed), parts, &[(node, image)], *start_time)?, Instant::now());
        if copy.start(&[node]).is_err() {
            return Ok(false);
        }
        std::thread::sleep(since.elapsed().min(*start_time));
        Ok(copy.crash().is_none())
    }

    fn start_and_read(&self, copy: &ClusterCopy, state: &ClusterState) -> anyhow::Result<Restarted> {
        let Original { config, history, timeouts, .. } = self.original;
        let down = |reason: &str| {
            Restarted::Invalid(Cause::Cluster, "the cluster does not serve again", printable(reason))
        };
        let unrecorded = History::create(&self.history_path(), true, Instant::now())?;
        let mut prober = self.connect(Arc::new(unrecorded), 0, None)?;
        let early = Vec::from_iter(config.nodes.iter().copied().filter(|node| !state.late.contains(node)));
        let mut started = copy.start(&early);
        if started.is_ok() && !state.late.is_empty() {
            let _ = self.retry(copy, timeouts.0, || Ok(reason(prober.probe())))?;
            started = copy.start(&state.late);
        }
        if let Err(error) = started {
            return Ok(down(&format!("{error:#}")));
        }
        if let Err(reason) = self.retry(copy, timeouts.1, || Ok(reason(prober.probe())))? {
            return Ok(down(&format!("no write succeeded within {} s: {reason}", timeouts.1.as_secs())));
        }
        let Some((history, keys)) =
            history.as_ref().and_then(|it| it.sample(state.time_ns, state.key.as_deref()))
        else {
            return Ok(Restarted::Valid);
        };
        let mut found = None;
        for round in 0..READ_ROUNDS {
            std::thread::sleep(ROUND_PAUSE * round.min(1));
            match self.read(copy, state, (&history, &keys))? {
                Outcome::Valid => return Ok(Restarted::Valid),
                Outcome::Refused | Outcome::Unknown(_) => return Ok(Restarted::Unknown),
                Outcome::Invalid(problem) => found = Some(problem),
            }
            // The run's own check reports an anomaly from before the crash.
            let path = self.history_path().with_extension("before");
            history.cut(state.time_ns, &path, Instant::now())?.sync()?;
            let was_invalid = self.original.is_invalid(&path)?;
            fs::remove_file(path)?;
            if was_invalid {
                return Ok(Restarted::Unknown);
            }
        }
        let describe =
            |Problem { cause, description, .. }| Restarted::Invalid(cause, "a value is lost", description);
        Ok(found.map_or(Restarted::Unknown, describe))
    }

    /// Reads the keys, and checks that against the history up to the crash.
    fn read(
        &self,
        copy: &ClusterCopy,
        state: &ClusterState,
        (history, keys): (&History, &[Arc<str>]),
    ) -> anyhow::Result<Outcome> {
        let Original { driver, start_time, timeouts, .. } = self.original;
        let recorder =
            Arc::new(history.cut(state.time_ns, &self.history_path(), History::origin(state.time_ns)?)?);
        let (final_from_ns, mut unread) = (recorder.now_ns(), keys);
        let replica = state.replica.filter(|node| driver.members.contains_key(node));
        let replica = replica.map(|node| (Some(node), REPLICA_TIME + 2 * *start_time));
        // Each unknown outcome takes a client name.
        for (first_name, (node, timeout)) in
            (0..).step_by(1 << 20).zip(replica.into_iter().chain([(None, timeouts.1)]))
        {
            let mut client = self.connect(Arc::clone(&recorder), history.free_process + first_name, node)?;
            while let [key, rest @ ..] = unread
                && self
                    .retry(copy, timeout, || client.perform(&Op::of_call(key, Call::Read), true).map(reason))?
                    .is_ok()
            {
                unread = rest;
            }
        }
        recorder.sync()?;
        if unread.is_empty() {
            oracle::check(driver, &self.history_path(), final_from_ns)
        } else {
            Ok(Outcome::Refused)
        }
    }

    fn connect(
        &self,
        recorder: Arc<Recorder>,
        name: u64,
        replica: Option<NodeId>,
    ) -> anyhow::Result<RecoveryClient> {
        self.original.driver.connect(recorder, (name, replica), self.original.timeouts.1)
    }

    /// Repeats a request until it succeeds, a node exits, or the time is up.
    fn retry(
        &self,
        copy: &ClusterCopy,
        timeout: Duration,
        mut request: impl FnMut() -> anyhow::Result<Result<(), String>>,
    ) -> anyhow::Result<Result<(), String>> {
        let since = Instant::now();
        loop {
            let result = request()?;
            if result.is_ok()
                || since.elapsed() >= timeout
                || copy.crash().is_some()
                || (self.original.give_up)()
            {
                return Ok(result);
            }
            std::thread::sleep((since.elapsed() / 10).clamp(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX));
            copy.restart_exited()?;
        }
    }

    fn history_path(&self) -> PathBuf {
        self.original.config.dir.join(HISTORY)
    }
}

/// Makes this thread and its children see the directory `other` in place of `dir`.
pub(crate) fn hide_behind(dir: &Path, other: &Path) -> anyhow::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWIPC).context("create namespaces")?;
    mount(Some(other), dir, None::<&str>, MsFlags::MS_BIND, None::<&str>).context("mount the copy")
}
