//! Lets the cluster of a failing run outlive the run, with the very processes that failed.
//!
//! A run's directory must be final and free of secrets when the run ends, and may then be deleted. So the nodes have their
//! files in another directory, which the sandbox also shows in place of the run's `nodes`, for whoever reads the run meanwhile.
//! At the end, the files are copied to the real `nodes`, and the run is concluded there.
//!
//! The verdict usually comes after the nodes have stopped. Here the history is also checked before that, and only a cluster
//! without a known bug is stopped. A run that passes has therefore had all the usual checks.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Instant;

use anyhow::Context;
use ordeal_base::threads::Lock;
use ordeal_cluster::Cluster;
use ordeal_history::Budget;
use ordeal_lab::directory::copy_tree;
use ordeal_lab::sandbox::bind;
use ordeal_output::exit::Cause;
use ordeal_output::progress::explain;
use ordeal_results::artifacts::{RunDir, RunResult};
use ordeal_results::verdict::preview::shows_bug;

use super::session::Session;

/// A run that has ended.
pub struct Finished {
    pub result: RunResult,
    /// Present if it was asked for, and the run has found a bug before its nodes were stopped.
    pub kept: Option<KeptCluster>,
}

/// A cluster that is still up. Dropping it stops the nodes.
pub struct KeptCluster {
    pub cluster: Cluster,
    /// The zero of the cluster's clock.
    pub origin: Instant,
}

/// The part of a session that keeps its cluster.
pub(crate) struct KeepUp {
    /// Where the nodes' files really are.
    pub(crate) dir: PathBuf,
    budget: Budget,
    cluster: Mutex<Option<Cluster>>,
}

impl KeepUp {
    /// Diverts the files of a run's nodes to the empty directory `dir`.
    pub(crate) fn begin(run: &RunDir, dir: &Path, budget: &Budget) -> anyhow::Result<KeepUp> {
        fs::create_dir_all(run.nodes()).with_context(|| format!("create {}", run.nodes().display()))?;
        bind::cover(&run.nodes(), dir)?;
        Ok(KeepUp { dir: std::path::absolute(dir)?, budget: *budget, cluster: Mutex::default() })
    }

    /// Returns whether the run has found a bug by the time that its nodes would be stopped.
    pub(crate) fn is_due(&self, session: &Session<'_>) -> bool {
        if session.interrupt.is_requested() {
            return false;
        }
        let collector = session.system.reporting().and_then(|reporting| reporting.collector().ok());
        if session.has_problem(Cause::NotLinearizable)
            || session.has_problem(Cause::Cluster)
            || collector.is_some_and(|collector| collector.has_failure())
        {
            return true;
        }
        let _wait = session.screen.waits.begin("the checker, before the nodes are stopped");
        // The final check meets any error again, and reports it.
        session.recorder.sync().is_ok() && shows_bug(&session.dir, &self.budget).unwrap_or(false)
    }

    pub(crate) fn keep(&self, cluster: Cluster) {
        cluster.lab().stop_recording();
        *self.cluster.locked() = Some(cluster);
    }

    pub(crate) fn has_cluster(&self) -> bool {
        self.cluster.locked().is_some()
    }

    /// Gives the run a copy of the nodes' files, and calls `conclude` where it sees only that copy.
    pub(crate) fn finish(
        &self,
        session: &Session<'_>,
        conclude: impl FnOnce() -> anyhow::Result<RunResult> + Send,
    ) -> anyhow::Result<Finished> {
        let cluster = self.cluster.locked().take();
        let result = bind::uncovered(&session.dir.nodes(), || {
            let copy = || self.copy_files(&session.dir, cluster.as_ref());
            // A node may remove a file while it is copied. That must not change the verdict.
            if let Err(error) = session.screen.waits.during("the copy of the nodes' files", copy) {
                session
                    .screen
                    .say(&format!("warning: the run lacks some of the nodes' files: {}", explain(&error)));
            }
            conclude()
        })?;
        let kept = match cluster {
            Some(cluster) if result.is_bug() => Some(KeptCluster { cluster, origin: session.origin }),
            _ => None,
        };
        Ok(Finished { result, kept })
    }

    /// The nodes are not paused for this, because an election could cure them.
    fn copy_files(&self, run: &RunDir, running: Option<&Cluster>) -> anyhow::Result<()> {
        let usual_mode = run.nodes().metadata()?.permissions();
        bind::hide_mounts(&self.dir)?;
        let copied = copy_tree(&self.dir.join("."), &run.nodes());
        fs::set_permissions(run.nodes(), usual_mode)?;
        let Some(cluster) = running else { return copied };
        // A simulated disk is in memory while it is mounted.
        for node in cluster.all_nodes() {
            if let Some(image) = cluster.disks().image(node) {
                let data = run.nodes().join(cluster.data_dir(node).strip_prefix(&self.dir)?);
                fs::remove_dir_all(&data)
                    .and_then(|()| image.write(&data))
                    .with_context(|| format!("write {}", data.display()))?;
            }
        }
        copied
    }
}
