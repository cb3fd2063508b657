//! A second cluster on images of the disks of another, which has stopped.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::signal::Signal;
use ordeal_base::node_id::NodeId;
use ordeal_base::threads::concurrently;
use ordeal_lab::Lab;
use ordeal_lab::clocks::Speed;
use ordeal_lab::disk::Disks;
use ordeal_lab::disk::image::Image;
use ordeal_system::System;

use super::external::MARKER;
use super::running::KILL_TIME_MAX;
use super::{Cluster, ClusterConfig, Crash};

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
        fs::write(config.dir.join(MARKER), "")?;
        for node in config.nodes.iter().chain(&config.spares) {
            let dir = config.dir.join(node.to_string());
            let _ = fs::remove_dir_all(&dir);
            fs::create_dir(&dir)?;
            fs::write(dir.join(MARKER), "")?;
        }
        let config = ClusterConfig { disks: Disks::Plain, clocks: false, ..config.clone() };
        let mut copy = ClusterCopy(Cluster::prepare((config, speed), lab, system, Arc::new(|| 0))?);
        copy.0.start_time = start_time;
        for (node, image) in images {
            let mut image = image.clone();
            copy.0.lifecycle().lock_files(*node).iter().for_each(|path| image.remove(Path::new(path)));
            let disk = image.mount(&copy.0.data_dir(*node), false)?;
            copy.0.slots.entry(*node).and_modify(|slot| slot.disk = Some(disk));
        }
        // The files hold times of the original's clocks, which must not go back.
        copy.0.replace_clocks(&copy.0.all_nodes())?;
        Ok(copy)
    }

    /// Starts nodes, and waits for them as a restart does.
    pub fn start_nodes(&self, nodes: &[NodeId]) -> anyhow::Result<()> {
        concurrently(nodes, |&node| self.0.start_node(node, false)).map(drop)
    }

    pub fn start_exited(&self) -> anyhow::Result<()> {
        let mut exited = self.0.slots.iter().filter(|(_, slot)| slot.process.has_failed_late());
        exited.try_for_each(|(&node, _)| self.0.spawn_node(node, false).map(drop))
    }

    pub fn first_crash(&self) -> Option<Crash> {
        self.0.crashes().into_iter().min_by_key(|crash| crash.at)
    }
}

impl Drop for ClusterCopy {
    fn drop(&mut self) {
        let _ = concurrently(self.0.slots.values(), |slot| {
            slot.process.end(Signal::SIGKILL, KILL_TIME_MAX);
            slot.disk.iter().try_for_each(|disk| disk.unmount())
        });
    }
}
