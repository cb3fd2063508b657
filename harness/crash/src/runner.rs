//! Runs the program under test, whichever kind it is, and gives each worker thread a place of its own for that.

use std::fs;
use std::path::Path;
use std::sync::mpsc;

use ordeal_base::threads::alongside;
use ordeal_lab as lab;
use ordeal_lab::LabKind;
use ordeal_lab::disk::DiskModel;
use ordeal_lab::disk::image::Image;
use ordeal_output::interrupt::Interrupt;
use ordeal_output::problem::Problem;
use ordeal_output::progress::Screen;

use super::commands::CommandRunner;
use super::failing::FailingCall;
use super::node::Node;
use super::record::{self, Recording};
use super::recover::Recovery;
use super::{Config, Program};
use crate::restart::Restart;
use crate::restart::site::hide_behind;

pub(super) enum Runner<'a> {
    Server(Box<Node<'a>>),
    Commands(CommandRunner<'a>),
}

impl<'a> Runner<'a> {
    /// Prepares the directory `scratch`, in which the program runs.
    pub(super) fn new(
        config: &'a Config,
        scratch: &Path,
        interrupt: &Interrupt,
    ) -> anyhow::Result<Runner<'a>> {
        Ok(match &config.program {
            Program::Server(server) => {
                Runner::Server(Node::new(server, scratch, &config.outside, interrupt.clone())?.into())
            }
            Program::Commands(commands) => {
                Runner::Commands(CommandRunner::new(commands, scratch, &config.outside, interrupt.clone())?)
            }
        })
    }

    /// Returns the disk on which the recording begins. All of it is durable.
    pub(super) fn install(&self) -> anyhow::Result<Image> {
        match self {
            Runner::Server(node) => node.confinement.run(|| node.install()),
            Runner::Commands(commands) => commands.install(),
        }
    }

    /// Records the program into `dir`. Also returns the server's crash, if it had one.
    pub(super) fn record(
        &self,
        image: &Image,
        dir: &Path,
        failing: Option<FailingCall>,
        screen: &Screen,
    ) -> anyhow::Result<(Recording, Option<Problem>)> {
        match self {
            Runner::Server(node) => {
                node.confinement.run(|| record::record(node, image, dir, failing, screen))
            }
            Runner::Commands(commands) => Ok((commands.record(image, dir, failing, screen)?, None)),
        }
    }

    /// Checks an image. `name` distinguishes the files of this check from those that are still in use.
    pub(super) fn restart(
        &self,
        image: &Image,
        restart: Restart<'_>,
        name: &str,
    ) -> anyhow::Result<Recovery> {
        match self {
            Runner::Server(node) => node.confinement.run(|| node.restart(image, restart, name)),
            Runner::Commands(commands) => commands.check(image, restart, name),
        }
    }

    pub(super) fn without_lock_files(&self, image: Image) -> Image {
        match self {
            Runner::Server(node) => node.without_lock_files(image),
            Runner::Commands(_) => image,
        }
    }

    /// Calls `work` with this runner, and on `more` threads with runners that have the same paths and addresses.
    /// The flag is true on this thread. A thread that cannot be set up is left out.
    pub(super) fn in_parallel<T: Send>(
        &self,
        (config, scratch, interrupt): (&Config, &Path, &Interrupt),
        more: usize,
        work: impl Fn(&Runner<'_>, bool) -> anyhow::Result<T> + Sync,
    ) -> anyhow::Result<Vec<T>> {
        let (ready, all_ready) = mpsc::channel::<()>();
        let threads = Vec::from_iter((1..=more).map(|number| (number, ready.clone())));
        drop(ready);
        let worker = |(number, ready): (usize, mpsc::Sender<()>), _: &_| {
            let copy = scratch.with_extension(number.to_string());
            let result = lab::apart(LabKind::Kernel, || {
                let runner = isolate(scratch, &copy).and_then(|()| Runner::new(config, scratch, interrupt));
                drop(ready);
                runner.ok().map(|runner| work(&runner, false)).transpose()
            });
            let _ = fs::remove_dir_all(&copy);
            result
        };
        let (others, own) = alongside(threads, worker, || {
            // A new mount namespace would keep a disk alive that is mounted at that time.
            let _ = all_ready.recv();
            work(self, true)
        })?;
        Ok(others.into_iter().flatten().chain([own]).collect())
    }
}

/// Makes this thread and its children see a copy in place of `scratch`.
fn isolate(scratch: &Path, copy: &Path) -> anyhow::Result<()> {
    Image::read(scratch, DiskModel::Strict)?.write(copy)?;
    hide_behind(scratch, copy)
}
