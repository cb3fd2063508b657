//! A machine whose programs are the host's. Nothing that it does changes a file of the host.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use anyhow::{Context, ensure};
use nix::mount::{MsFlags, mount};

use super::Machine;
use super::mounts::{Tree, change_root, isolate, mount_new, resolve_within};
use crate::is_inside;

/// The setting in `host.conf` without which glibc resolves a name to only the first of its lines in `hosts`.
pub(super) const ALL_ADDRESSES: &str = "multi on\n";
const HOSTS: &str = "/etc/hosts";
const HOST_CONF: &str = "/etc/host.conf";

/// Adds lines to the `/etc/hosts` of the sandbox, so that clients and nodes resolve the names. `file` holds the result.
pub fn publish_names(lines: &str, file: &Path) -> anyhow::Result<()> {
    ensure!(is_inside(), "names can only be added inside the harness's sandbox");
    let old = fs::read_to_string(HOSTS).context(HOSTS)?;
    if !old.starts_with(lines) {
        cover(HOSTS, file, &format!("{lines}{old}"))?;
    }
    // Only a file that exists can be covered.
    if let Some(old) = fs::read_to_string(HOST_CONF).ok().filter(|old| !old.ends_with(ALL_ADDRESSES)) {
        cover(HOST_CONF, &file.with_file_name("host.conf"), &format!("{old}\n{ALL_ADDRESSES}"))?;
    }
    Ok(())
}

/// Moves this process into the machine.
pub(crate) fn enter(machine: &Machine) -> anyhow::Result<()> {
    isolate(machine)?;
    for mount in &machine.mounts {
        let (tree, target) = (Tree::take(mount)?, resolve_within(Path::new("/"), &mount.target)?);
        if let Some(parent) = target.ancestors().find(|dir| dir.exists()).filter(|dir| *dir != target) {
            replace_dir(parent, &machine.disk, None)
                .with_context(|| format!("create {}", target.display()))?;
        }
        tree.attach()?;
    }
    Ok(())
}

/// Writes `text` to `file`, and mounts that on `target`.
fn cover(target: &str, file: &Path, text: &str) -> anyhow::Result<()> {
    fs::write(file, text).with_context(|| format!("write {}", file.display()))?;
    mount(Some(file), target, None::<&str>, MsFlags::MS_BIND, None::<&str>)
        .with_context(|| format!("replace {target}"))
}

/// Replaces a directory by one in memory that has the same entries, except `left_out`. To replace the root, it hides
/// the directory `spare` meanwhile.
pub(super) fn replace_dir(dir: &Path, spare: &Path, left_out: Option<&Path>) -> anyhow::Result<()> {
    let (mut trees, mut links) = (Vec::new(), Vec::new());
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        match fs::read_link(&path) {
            _ if left_out == Some(path.as_path()) => {}
            Ok(target) => links.push((target, path)),
            // An entry may vanish, or be closed to this user.
            Err(_) => trees.extend(Tree::of(&path, &path).ok()),
        }
    }
    if dir.parent().is_some() {
        mount_new("tmpfs", dir, "mode=1777")?;
    } else {
        mount_new("tmpfs", spare, "mode=755")?;
        change_root(spare)?;
    }
    links.into_iter().try_for_each(|(target, path)| symlink(target, path))?;
    trees.into_iter().try_for_each(Tree::attach)
}
