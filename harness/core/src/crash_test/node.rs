//! Runs the server on an image, and records what it does to it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;

use super::Config;
use super::journal::{Journal, JournalWriter};
use crate::cluster::lifecycle::lifecycle_of;
use crate::cluster::single::{NODE, SingleNode};
use crate::lab::disk::image::Image;
use crate::lab::disk::write_back::WriteBack;
use crate::lab::disk::{Disk, self_test};
use crate::lab::{self, Lab, LabKind};
use crate::run::interrupt::Interrupt;
use crate::system::{System, printable};
use crate::workload::recovery::Driver;
use crate::workload::registry;

const FIRST_START_TIME_MAX: Duration = Duration::from_secs(20);
const OUTPUT_LINES_MAX: usize = 8;

/// The place in which the server runs. Its paths and addresses are the same for every start, because a server
/// may store them.
pub(super) struct Node {
    pub(super) driver: Driver,
    pub(super) interrupt: Interrupt,
    lab: Arc<dyn Lab>,
}

/// One start of the server. The fields are dropped in this order, so nothing uses the disk when it is unmounted.
pub(super) struct Life {
    pub(super) server: SingleNode,
    pub(super) write_back: Option<WriteBack>,
    pub(super) disk: Disk,
    pub(super) journal: JournalWriter,
    initial: Image,
}

impl Node {
    /// Sets up the network, and tests the simulated disk. All files go into `dir`.
    pub(super) fn new(config: &Config, dir: &Path, interrupt: Interrupt) -> anyhow::Result<Node> {
        self_test::prove(&dir.join("self-test"))?;
        let lab = lab::open(LabKind::Kernel, &[NODE]).context("set up the network")?;
        let Config { settings, options, system, .. } = config;
        let driver = Driver {
            entry: registry::find(&options.workload_name(settings), &system.capabilities())?,
            settings: settings.clone(),
            options: options.clone(),
            system: Arc::clone(system),
            members: lab.members(),
            dir: dir.to_owned(),
        };
        Ok(Node { driver, interrupt, lab })
    }

    pub(super) fn system(&self) -> &dyn System {
        &*self.driver.system
    }

    /// Returns the path of a scratch file.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.driver.dir.join(name)
    }

    /// Returns the disk before the first start. The system's files and the results of its init steps are durable.
    pub(super) fn install(&self) -> anyhow::Result<Image> {
        let dir = self.prepare(FIRST_START_TIME_MAX)?.cluster.data_dir(NODE);
        Image::read(&dir, self.system().capabilities().disk_model)
            .with_context(|| format!("read {}", dir.display()))
    }

    /// Mounts an image. The server is not started yet.
    pub(super) fn mount(
        &self,
        image: Image,
        (journal, origin): (&Path, Instant),
        ready_timeout: Option<Duration>,
    ) -> anyhow::Result<Life> {
        let server = self.prepare(ready_timeout.unwrap_or(FIRST_START_TIME_MAX))?;
        let image = self.without_lock_files(image);
        let journal = JournalWriter::create(journal, origin)?;
        let sink = journal.clone();
        let sink = Box::new(move |change: &_, call: &_| sink.append(change, call, false));
        let disk = image.mount(&server.cluster.data_dir(NODE), sink)?;
        Ok(Life { server, write_back: None, disk, journal, initial: image })
    }

    pub(super) fn without_lock_files(&self, mut image: Image) -> Image {
        let lock_files = lifecycle_of(self.system()).lock_files();
        lock_files.iter().for_each(|path| image.remove(Path::new(path)));
        image
    }

    fn prepare(&self, ready_timeout: Duration) -> anyhow::Result<SingleNode> {
        let Driver { dir, system, .. } = &self.driver;
        SingleNode::prepare(dir, Arc::clone(&self.lab), Arc::clone(system), ready_timeout)
    }
}

impl Life {
    /// Returns the server's last lines of output, which are safe for a terminal.
    pub(super) fn last_output(&self) -> Vec<String> {
        let output = self.server.output();
        let lines = output.lines().filter(|line| !line.trim().is_empty() && !line.starts_with("--- n1 "));
        let mut lines = Vec::from_iter(lines.rev().take(OUTPUT_LINES_MAX).map(printable));
        lines.reverse();
        lines
    }

    /// Ends the journal, kills the server and unmounts the disk.
    pub(super) fn end(mut self) -> anyhow::Result<Journal> {
        let journal = self.journal.finish(self.initial.clone());
        self.server.kill()?;
        self.write_back = None;
        self.disk.unmount()?;
        journal
    }
}
