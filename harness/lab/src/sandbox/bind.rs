//! Shows one directory in place of another, to the processes of the sandbox only.

use std::path::Path;

use anyhow::{Context, ensure};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use ordeal_base::threads::concurrently;

use super::command::is_inside;

/// Mounts the directory `source` over `target`, until the sandbox ends. Later mounts below `target` do not appear
/// below `source`.
pub fn cover(target: &Path, source: &Path) -> anyhow::Result<()> {
    ensure!(is_inside(), "a directory can only be mounted inside the harness's sandbox");
    mount(Some(source), target, None::<&str>, MsFlags::MS_BIND, None::<&str>)
        .with_context(|| format!("mount {} over {}", source.display(), target.display()))
}

/// Shows a directory without the disks and the roots that are mounted below it.
pub fn hide_mounts(dir: &Path) -> anyhow::Result<()> {
    cover(dir, dir)
}

/// Calls `work` on a thread that sees the real contents of a covered directory. So do its children.
pub fn uncovered<T: Send>(
    target: &Path,
    work: impl FnOnce() -> anyhow::Result<T> + Send,
) -> anyhow::Result<T> {
    let mut results = concurrently([work], |work| {
        unshare(CloneFlags::CLONE_NEWNS).context("create a mount namespace")?;
        umount2(target, MntFlags::MNT_DETACH).with_context(|| format!("unmount {}", target.display()))?;
        work()
    })?;
    Ok(results.remove(0))
}
