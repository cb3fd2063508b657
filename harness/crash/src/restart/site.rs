//! Restarts a whole cluster on the disks that a power loss of all nodes would have left, and checks what it has kept.
//!
//! The copies run after the original has stopped, at its paths and addresses, because servers store both. Each
//! [`Site`] therefore has a mount namespace and a network of its own.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use ordeal_client::wire::NodeId;
use ordeal_cluster::ClusterConfig;
use ordeal_cluster::copy::ClusterCopy;
use ordeal_history::Call;
use ordeal_lab as lab;
use ordeal_lab::clocks::Speed;
use ordeal_lab::disk::image::Image;
use ordeal_lab::machine::{Confinement, Outside};
use ordeal_lab::{Lab, LabKind};
use ordeal_output::problem::Problem;
use ordeal_system::op::Op;
use ordeal_workload::recovery::{Driver, Script};

use super::history::{HISTORY, History};
use super::{Attempt, Nodes, Recovered, Replicas, Restart, oracle};

/// How long a node may take to answer a read itself, on top of twice its first start. Not every node does.
const REPLICA_TIME: Duration = Duration::from_secs(1);

/// The disks of all nodes after a crash.
#[derive(Default)]
pub struct ClusterState {
    pub time_ns: u64,
    pub images: Vec<(NodeId, Image)>,
    /// The nodes that start only once the others have had the chance to take a write.
    pub late: Vec<NodeId>,
    /// The node at which to read, if it answers reads.
    pub replica: Option<NodeId>,
    /// A key to read, besides a sample of the others.
    pub key: Option<String>,
}

/// The facts about a cluster that the restarts need, taken before it stops.
pub struct Remains {
    pub driver: Driver,
    pub config: ClusterConfig,
    pub speed: Speed,
    pub start_time: Duration,
    /// How long a part of the nodes gets to take a write, and how long all of them get.
    pub timeouts: (Duration, Duration),
    /// Present if the programs are confined.
    pub outside: Option<Outside>,
}

/// The cluster that is copied.
pub struct Original<'a> {
    remains: &'a Remains,
    history: Option<History>,
    give_up: &'a (dyn Fn() -> bool + Sync),
}

/// A place in which one copy after another runs.
pub struct Site<'a> {
    original: &'a Original<'a>,
    lab: Arc<dyn Lab>,
    /// Keeps what one copy writes elsewhere from the next.
    confinement: Option<Confinement>,
}

impl<'a> Original<'a> {
    pub fn new(
        remains: &'a Remains,
        history: &Path,
        give_up: &'a (dyn Fn() -> bool + Sync),
    ) -> anyhow::Result<Original<'a>> {
        let history =
            remains.driver.entry.is_key_value().then(|| History::read(history, true)).transpose()?;
        Ok(Original { remains, history, give_up })
    }

    /// Returns whether a history of its workload has a violation.
    pub fn is_invalid(&self, history: &Path) -> anyhow::Result<bool> {
        Ok(self.history.is_some() && oracle::check(&self.remains.driver, history, u64::MAX)?.is_anomaly())
    }

    /// Calls `work` on a thread to which the new directory `dir` appears in place of the original's. It keeps the
    /// logs and the history of the last restart.
    pub fn at_site<T: Send>(
        &self,
        dir: &Path,
        work: impl FnOnce(&Site<'_>) -> anyhow::Result<T> + Send,
    ) -> anyhow::Result<T> {
        fs::create_dir(dir).with_context(|| format!("create {}", dir.display()))?;
        let config = &self.remains.config;
        lab::apart(LabKind::Kernel, || {
            hide_behind(&config.dir, dir)?;
            let lab = lab::open(LabKind::Kernel, &[&config.nodes[..], &config.spares].concat())?;
            let run_dir = config.dir.parent().unwrap_or(&config.dir);
            let confinement =
                self.remains.outside.as_ref().map(|it| Confinement::new(it).with_own_dir(run_dir));
            work(&Site { original: self, lab, confinement: confinement.transpose()? })
        })
    }
}

impl ClusterState {
    /// Writes the disks as plain files, into the directory of a site.
    pub fn write(&self, dir: &Path) -> std::io::Result<()> {
        self.images.iter().try_for_each(|(node, image)| {
            let data = dir.join(node.to_string()).join("data");
            let _ = fs::remove_dir(&data);
            image.write(&data)
        })
    }
}

impl Site<'_> {
    /// Restarts the cluster, and reads a sample of its keys.
    pub fn restart(&self, state: &ClusterState) -> anyhow::Result<Recovered> {
        self.trial(|| self.restart_and_read(state))
    }

    fn restart_and_read(&self, state: &ClusterState) -> anyhow::Result<Recovered> {
        let Original { remains, history, give_up } = self.original;
        let Remains { driver, config, start_time, timeouts, .. } = remains;
        let sample = history.as_ref().and_then(|history| history.sample(state.time_ns, state.key.as_deref()));
        let (history, keys) = sample.unwrap_or_else(|| (History::of_output(Vec::new(), &[]), Vec::new()));
        let script = Script {
            reads: keys.iter().map(|key| Op::of_call(key, Call::Read)).collect(),
            writes: Vec::new(),
        };
        let replicas = Replicas {
            early: config.nodes.iter().copied().filter(|node| !state.late.contains(node)).collect(),
            late: state.late.clone(),
            quorum_timeout: timeouts.0,
            reader: state.replica.filter(|node| driver.members.contains_key(node)),
            reader_timeout: REPLICA_TIME + 2 * *start_time,
        };
        let restart = Restart {
            replicas: Some(&replicas),
            ..Restart::new(&history, &script, state.time_ns, timeouts.1)
        };
        let history_path = &config.dir.join(HISTORY);
        let nodes = &self.mount(&state.images)?;
        let origin = History::origin(state.time_ns)?;
        let recovered = Attempt { restart, nodes, driver, history_path, origin, give_up }.run()?;
        if give_up() {
            return Ok(Recovered::Unknown("interrupted".to_owned()));
        }
        if recovered.is_anomaly() {
            let before = history_path.with_extension("before");
            history.cut(state.time_ns, &before, Instant::now())?.sync()?;
            let was_invalid = self.original.is_invalid(&before)?;
            fs::remove_file(before)?;
            if was_invalid {
                return Ok(Recovered::Unknown("the run's own check reports the anomaly".to_owned()));
            }
        }
        Ok(recovered)
    }

    /// Starts one node without its peers, and returns whether it stays up for as long again as its start took. That is
    /// far cheaper than a restart, but proves nothing, since a node may need its peers.
    pub fn starts_alone(&self, node: NodeId, image: Image) -> anyhow::Result<bool> {
        self.trial(|| {
            let copy = self.mount(&[(node, image)])?;
            let since = Instant::now();
            if copy.start(&[node]).is_err() {
                return Ok(false);
            }
            std::thread::sleep(since.elapsed().min(self.original.remains.start_time));
            Ok(copy.crash().is_none())
        })
    }

    fn trial<T: Send>(&self, work: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
        match &self.confinement {
            Some(confinement) => confinement.run(work),
            None => work(),
        }
    }

    fn mount(&self, images: &[(NodeId, Image)]) -> anyhow::Result<ClusterCopy> {
        let Remains { driver, config, speed, start_time, .. } = self.original.remains;
        let (lab, system) = (Arc::clone(&self.lab), Arc::clone(&driver.system));
        ClusterCopy::mount((config, *speed), (lab, system), images, *start_time)
    }
}

impl Nodes for ClusterCopy {
    fn start(&self, nodes: &[NodeId]) -> anyhow::Result<()> {
        self.start_nodes(nodes)
    }

    fn crash(&self) -> Option<Problem> {
        self.first_crash().map(|crash| crash.problem())
    }

    fn restart_exited(&self) -> anyhow::Result<()> {
        self.start_exited()
    }
}

/// Makes this thread and its children see the directory `other` in place of `dir`.
pub(crate) fn hide_behind(dir: &Path, other: &Path) -> anyhow::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWIPC).context("create namespaces")?;
    mount(Some(other), dir, None::<&str>, MsFlags::MS_BIND, None::<&str>).context("mount the copy")
}
