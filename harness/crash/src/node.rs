//! Runs the server on an image, and records what it does to it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use ordeal_cluster::single::{NODE, SingleNode};
use ordeal_lab as lab;
use ordeal_lab::disk::Disk;
use ordeal_lab::disk::image::Image;
use ordeal_lab::machine::{Confinement, Outside};
use ordeal_lab::{Lab, LabKind};
use ordeal_output::interrupt::Interrupt;
use ordeal_output::problem::Problem;
use ordeal_system::System;
use ordeal_workload::recovery::Driver;
use ordeal_workload::registry;

use super::Server;
use super::journal::{Journal, JournalWriter};

const FIRST_START_TIME_MAX: Duration = Duration::from_secs(20);

/// The place in which the server runs. Its paths and addresses are the same for every start, because a server
/// may store them.
pub(super) struct Node<'a> {
    pub(super) server: &'a Server,
    pub(super) driver: Driver,
    pub(super) interrupt: Interrupt,
    /// Whatever starts a program of the system must run in it.
    pub(super) confinement: Confinement,
    lab: Arc<dyn Lab>,
}

/// One start of the server. The fields are dropped in this order, so nothing uses the disk when it is unmounted.
pub(super) struct Life {
    pub(super) server: SingleNode,
    pub(super) disk: Disk,
    /// The journal, if this start is recorded, and the disk that it began with.
    recording: Option<(JournalWriter, Image)>,
}

impl<'a> Node<'a> {
    /// Sets up the network. All files go into `dir`, which is in the directory of the test.
    pub(super) fn new(
        server: &'a Server,
        dir: &Path,
        outside: &Outside,
        interrupt: Interrupt,
    ) -> anyhow::Result<Node<'a>> {
        let lab = lab::open(LabKind::Kernel, &[NODE]).context("set up the network")?;
        let Server { settings, options, system, .. } = server;
        let entry = registry::find(settings.workload.as_str(), &system.capabilities())?;
        anyhow::ensure!(
            !entry.is_jobs(),
            "jobs cannot be crash-tested\nhint: use `ordeal run --faults power`"
        );
        let driver = Driver {
            entry,
            settings: settings.clone(),
            options: options.clone(),
            system: Arc::clone(system),
            members: lab.members(),
            dir: dir.to_owned(),
        };
        let confinement = Confinement::new(outside).with_own_dir(dir.parent().unwrap_or(dir))?;
        Ok(Node { server, driver, interrupt, confinement, lab })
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

    /// Mounts an image. The server is not started yet. A first start has no `ready_timeout`, and slow syncs.
    pub(super) fn mount(
        &self,
        image: Image,
        journal: Option<JournalWriter>,
        ready_timeout: Option<Duration>,
    ) -> anyhow::Result<Life> {
        let server = self.prepare(ready_timeout.unwrap_or(FIRST_START_TIME_MAX))?;
        if let Some(reporting) = self.system().reporting() {
            reporting.reset_fixed_outlet(&self.driver.dir)?;
        }
        let image = self.without_lock_files(image);
        let disk = image.mount(&server.cluster.data_dir(NODE), ready_timeout.is_none())?;
        self.confinement.watch(&disk)?;
        server.use_disk(&disk);
        if let Some(sink) = journal.clone() {
            disk.record(Box::new(move |change, call, time| sink.append(change, call, time)));
        }
        Ok(Life { server, disk, recording: journal.map(|journal| (journal, image)) })
    }

    /// Returns the first of the server's own assertions that has failed since its disk was mounted.
    pub(super) fn failed_assertion(&self) -> Option<Problem> {
        Some(self.system().reporting()?.first_failure()?.problem())
    }

    pub(super) fn without_lock_files(&self, mut image: Image) -> Image {
        for path in self.system().hosting().settings(NODE).lock_files {
            image.remove(Path::new(&path));
        }
        image
    }

    fn prepare(&self, ready_timeout: Duration) -> anyhow::Result<SingleNode> {
        let Driver { dir, system, .. } = &self.driver;
        SingleNode::prepare(dir, Arc::clone(&self.lab), Arc::clone(system), ready_timeout)
    }
}

impl Life {
    /// Kills the server, unmounts the disk and ends the journal.
    pub(super) fn end(&mut self) -> anyhow::Result<Option<Journal>> {
        self.server.kill()?;
        self.disk.unmount()?;
        self.recording.take().map(|(journal, initial)| journal.finish(initial)).transpose()
    }
}
