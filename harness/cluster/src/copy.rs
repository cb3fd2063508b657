//! A second cluster on images of the disks of another, which has stopped.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::signal::Signal;
use ordeal_base::threads::concurrently;
use ordeal_client::wire::NodeId;
use ordeal_lab::Lab;
use ordeal_lab::clocks::Speed;
use ordeal_lab::disk::Disks;
use ordeal_lab::disk::image::Image;
use ordeal_system::System;

use crate::environment::Purpose;
use crate::liveness::Liveness;
use crate::processes::KILL_TIME_MAX;
use crate::supervisor::markers;
use crate::{Cluster, ClusterConfig, Crash, StartOptions};

/// Its nodes are killed when this is dropped, and their disks are discarded.
pub struct ClusterCopy(Cluster);

impl ClusterCopy {
    /// Mounts the images in the directory of `config`, with empty logs. No node is started. `start_time` is that of
    /// the original.
    pub fn mount(
        (config, speed): (&ClusterConfig, Speed),
        (lab, system): (Arc<dyn Lab>, Arc<dyn System>),
        images: &[(NodeId, Image)],
        start_time: Duration,
    ) -> anyhow::Result<ClusterCopy> {
        markers::store_set_up(&config.dir, true)?;
        for node in config.nodes.iter().chain(&config.spares) {
            let dir = config.dir.join(node.to_string());
            let _ = fs::remove_dir_all(&dir);
            fs::create_dir(&dir)?;
            markers::store_initialized(&config.dir, *node)?;
        }
        let config = ClusterConfig { disks: Disks::Plain, clocks: false, ..config.clone() };
        let options = StartOptions { speed, ..StartOptions::default() };
        let copy =
            ClusterCopy(Cluster::prepare(config, lab, system, Arc::new(|| 0), options, Purpose::Test)?);
        let cluster = &copy.0;
        cluster.supervisor().assume_booted(start_time);
        for (node, image) in images {
            let mut image = image.clone();
            for path in cluster.system().hosting().settings(*node).lock_files {
                image.remove(Path::new(&path));
            }
            cluster.disks().adopt(*node, image.mount(&cluster.data_dir(*node), false)?);
        }
        // The files hold times of the original's clocks, which must not go back.
        cluster.replace_clocks()?;
        Ok(copy)
    }

    /// Starts nodes, and waits for them as a restart does.
    pub fn start_nodes(&self, nodes: &[NodeId]) -> anyhow::Result<()> {
        concurrently(nodes, |&node| self.0.supervisor().start_node(node, false)).map(drop)
    }

    pub fn start_exited(&self) -> anyhow::Result<()> {
        for (node, process) in self.0.processes().all() {
            if process.liveness() == Liveness::Exited {
                self.0.supervisor().spawn(node, false)?;
            }
        }
        Ok(())
    }

    pub fn first_crash(&self) -> Option<Crash> {
        self.0.processes().crashes().into_iter().min_by_key(|crash| crash.at)
    }
}

impl Drop for ClusterCopy {
    fn drop(&mut self) {
        let _ = concurrently(self.0.processes().all(), |(node, process)| {
            process.end(Signal::SIGKILL, KILL_TIME_MAX);
            self.0.disks().find(node).map_or(Ok(()), |disk| disk.unmount())
        });
    }
}
