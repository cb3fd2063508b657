//! A network namespace that lives as long as we hold it open.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use nix::sched::{CloneFlags, setns, unshare};

/// A network namespace. It exists until this handle and every process and socket in it are gone.
#[derive(Debug)]
pub(crate) struct Namespace {
    file: File,
}

impl Namespace {
    /// Creates a namespace with only a loopback device, which is down.
    pub(crate) fn new() -> anyhow::Result<Namespace> {
        let file = in_thread(|| {
            unshare(CloneFlags::CLONE_NEWNET).context("unshare a network namespace")?;
            File::open("/proc/thread-self/ns/net").context("open /proc/thread-self/ns/net")
        })??;
        Ok(Namespace { file })
    }

    /// Opens an existing namespace by its [path](Namespace::path).
    pub(crate) fn open(path: &Path) -> anyhow::Result<Namespace> {
        Ok(Namespace { file: File::open(path).context("open a node's network namespace")? })
    }

    /// Returns a path by which child processes can open the namespace.
    pub(crate) fn path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/{}/fd/{}", std::process::id(), self.file.as_raw_fd()))
    }

    /// Runs `work` inside the namespace. Sockets that it opens and processes that it starts stay there.
    pub(crate) fn within<T: Send>(
        &self,
        work: impl FnOnce() -> anyhow::Result<T> + Send,
    ) -> anyhow::Result<T> {
        in_thread(|| {
            setns(&self.file, CloneFlags::CLONE_NEWNET).context("enter a node's network namespace")?;
            work()
        })?
    }
}

/// Runs `work` in a new thread. Namespaces are per thread, so the caller's namespace is unaffected.
fn in_thread<T: Send>(work: impl FnOnce() -> T + Send) -> anyhow::Result<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("netns".to_owned()).spawn_scoped(scope, work)?;
        thread.join().map_err(|_| anyhow!("a thread in a network namespace panicked"))
    })
}
