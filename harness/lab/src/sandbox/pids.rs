//! Runs a command in a pid namespace of its own, so that none of its processes outlives it.
//!
//! ```text
//!   lab-exec --first-pid N …           creates the namespace; at SIGTERM, kills it and waits until it is empty
//!     └─ lab-exec reap --first-pid N   pid 1: mounts /proc, reaps orphans, exits with the command
//!          └─ the command
//! ```
//!
//! Where the kernel refuses the namespace, only the command's process group is killed.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};

use anyhow::{Context, bail};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::prctl;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use super::command::this_program;
use super::signals::{Reap, SignalForwarder};

/// Runs a command whose pids begin at `first_pid`, and returns its exit code.
pub(crate) fn run(first_pid: u32, words: &[OsString]) -> anyhow::Result<u8> {
    let mut forwarder = SignalForwarder::new()?.stopping_with(Signal::SIGKILL);
    if unshare(CloneFlags::CLONE_NEWPID).is_err() {
        let child = spawn(words)?;
        let code = forwarder.wait(&child, Reap::Child);
        let _ = killpg(Pid::from_raw(child.id().cast_signed()), Signal::SIGKILL);
        return code;
    }
    let mut command = this_program();
    command.args(["lab-exec", "reap", "--first-pid", &first_pid.to_string(), "--"]).args(words);
    forwarder.wait(&command.spawn().context("start pid 1 of the command")?, Reap::Child)
}

/// The first process of the namespace.
pub(crate) fn init(first_pid: u32, words: &[OsString]) -> anyhow::Result<u8> {
    prctl::set_pdeathsig(Signal::SIGKILL)?;
    let mut forwarder = SignalForwarder::new()?;
    unshare(CloneFlags::CLONE_NEWNS).context("create a mount namespace")?;
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    // A container may refuse this. Few commands look at other processes, so they run with the outer /proc.
    let _ = mount(Some("proc"), "/proc", Some("proc"), flags, None::<&str>);
    // Not every kernel has the setting.
    let _ = std::fs::write("/proc/sys/kernel/ns_last_pid", first_pid.saturating_sub(1).to_string());
    crate::machine::protect_kernel_settings()?;
    forwarder.wait(&spawn(words)?, Reap::All)
}

/// In a group of its own, a `kill 0` of the command reaches nothing else.
fn spawn(words: &[OsString]) -> anyhow::Result<Child> {
    let [program, arguments @ ..] = words else { bail!("nothing to run") };
    Command::new(program)
        .args(arguments)
        .process_group(0)
        .spawn()
        .with_context(|| format!("start {}", program.display()))
}
