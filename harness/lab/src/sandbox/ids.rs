//! The one user id of a user namespace.

use anyhow::Context;
use nix::unistd::{Gid, Uid};

/// Gives a user and a group other numbers, in the user namespace that this process has just created.
pub(crate) fn map_ids((uid, gid): (u32, u32), (user, group): (Uid, Gid)) -> anyhow::Result<()> {
    std::fs::write("/proc/self/setgroups", "deny").context("write /proc/self/setgroups")?;
    std::fs::write("/proc/self/uid_map", format!("{uid} {user} 1")).context("write /proc/self/uid_map")?;
    std::fs::write("/proc/self/gid_map", format!("{gid} {group} 1")).context("write /proc/self/gid_map")
}
