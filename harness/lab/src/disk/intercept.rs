//! Brings `sync`, `syncfs` and `sync_file_range` to a simulated disk, through [seccomp](crate::seccomp). The
//! kernel does not pass them to FUSE.
//!
//! Where the kernel or a container refuses the filter, these calls have no effect, and the result says so.
//! `sync_file_range` also needs Linux 5.14.

use std::ffi::OsStr;
use std::sync::Arc;

use anyhow::Context;
use nix::libc;
use ordeal_base::threads::Lock;

use super::call::Change;
use super::device::Device;
use super::mount::SOURCE;
use super::outside::{self, Reported};
use crate::seccomp::{self, Answer, Condition, Handler, Listener, Notification, Rule};

const FS_IOC_FIEMAP: u32 = 0xC020_660B;
const RANGE_MODES: u32 = (libc::FALLOC_FL_COLLAPSE_RANGE | libc::FALLOC_FL_INSERT_RANGE).cast_unsigned();
const RANGE_FLAGS: u32 =
    libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;

/// Returns the rules for the syncs, for the calls that ext4 supports and FUSE refuses, and for the `reported` calls of
/// [`outside`].
pub(crate) fn rules(reported: Option<Reported>) -> Vec<Rule> {
    let is_fiemap = Condition::OneOf { argument: 1, mask: u32::MAX, values: &[FS_IOC_FIEMAP] };
    let mut rules = vec![
        Rule { number: libc::SYS_sync, conditions: vec![] },
        Rule { number: libc::SYS_syncfs, conditions: vec![] },
        Rule { number: libc::SYS_sync_file_range, conditions: vec![Condition::AnyBit(3, RANGE_FLAGS)] },
        Rule { number: libc::SYS_fallocate, conditions: vec![Condition::AnyBit(1, RANGE_MODES)] },
        Rule { number: libc::SYS_ioctl, conditions: vec![is_fiemap] },
    ];
    rules.extend(reported.into_iter().flat_map(outside::rules));
    rules
}

/// Sends the calls of this process to the disk with this socket, if the kernel allows that.
pub(crate) fn attach(name: &OsStr, reported: Option<Reported>) -> anyhow::Result<()> {
    let socket = seccomp::connect(name).context("connect to the simulated disk")?;
    let rules = rules(reported);
    Listener::install(&rules).map_or(Ok(()), |listener| listener.send(&socket).context("pass on the filter"))
}

impl Handler for Device {
    fn handle(&self, listener: &Arc<Listener>, call: Notification) {
        if let Some(answer) = self.note_attempt(&call) {
            return listener.answer(&call, answer);
        }
        let descriptor = (call.number != libc::SYS_sync).then_some(call.arguments[0]);
        let unsupported = |name| {
            self.state.locked().unsupported.insert(name);
            Answer::Continue
        };
        let answer = match call.number {
            _ if descriptor.is_some_and(|it| is_simulated(call.thread, it) != Some(true)) => Answer::Continue,
            libc::SYS_fallocate => unsupported("fallocate with COLLAPSE_RANGE or INSERT_RANGE"),
            libc::SYS_ioctl => unsupported("the ioctl FIEMAP"),
            libc::SYS_sync_file_range => {
                let ino = info(call.thread, call.arguments[0], "ino").and_then(|it| it.parse().ok());
                for change in ino.into_iter().flat_map(|ino| range_changes(ino, call.arguments[3])) {
                    // The kernel reports any error.
                    let _ = self.state.locked().apply(&change);
                }
                Answer::Continue
            }
            _ => {
                self.write_back();
                let result = self.change(call.thread, &Change::SyncAll).map(drop);
                // `sync` reports no errors.
                Answer::Return(descriptor.map_or(Ok(()), |_| result))
            }
        };
        listener.answer(&call, answer);
    }

    fn note_unfiltered(&self) {
        self.state.locked().misses_syncs = true;
    }
}

/// Returns the steps of a `sync_file_range` with these flags.
fn range_changes(ino: u64, flags: u64) -> impl Iterator<Item = Change> {
    let steps = [
        (libc::SYNC_FILE_RANGE_WAIT_BEFORE, Change::AwaitFlush { ino }),
        (libc::SYNC_FILE_RANGE_WRITE, Change::Flush { ino }),
        (libc::SYNC_FILE_RANGE_WAIT_AFTER, Change::AwaitFlush { ino }),
    ];
    steps.into_iter().filter(move |(flag, _)| flags & u64::from(*flag) != 0).map(|(_, change)| change)
}

/// Returns whether a descriptor of a thread is on a simulated disk. Asking the file itself could block.
fn is_simulated(thread: u32, descriptor: u64) -> Option<bool> {
    let (id, mounts) = (info(thread, descriptor, "mnt_id")?, read(thread, "mountinfo")?);
    let mount = mounts.lines().find(|line| line.split(' ').next() == Some(&id))?;
    Some(mount.contains(&format!(" - fuse {SOURCE} ")))
}

/// Returns a field of a descriptor's `fdinfo`.
fn info(thread: u32, descriptor: u64, field: &str) -> Option<String> {
    let info = read(thread, &format!("fdinfo/{descriptor}"))?;
    Some(info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))?.trim().to_owned())
}

fn read(thread: u32, name: &str) -> Option<String> {
    Some(String::from_utf8_lossy_owned(std::fs::read(format!("/proc/{thread}/{name}")).ok()?))
}
