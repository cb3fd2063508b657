//! Chooses the network backend and re-executes the harness in its own namespaces, without root or `unsafe`.
//!
//! ```text
//!   ordeal run …                      picks the backend, forwards signals, passes on the exit code
//!     └─ ordeal lab-exec enter       unshares user, network, mount, pid; maps itself to root; mounts private
//!          └─ ordeal lab-exec init   pid 1: fresh /proc, reaps orphans, forwards signals
//!               └─ ordeal run …      the same command line, inside
//!                    └─ nodes        each through `ordeal lab-exec --netns … --die-with-parent …`
//! ```
//!
//! Each process dies with its parent, and everything inside dies with pid 1. See [`super::exec`].

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};

use super::command::{CHOICE, OUTSIDE, SELF, sandbox_command, this_program};
pub use super::command::{Choice, is_inside};
use super::probe::Trial;
use super::signals::{Reap, SignalForwarder};
use crate::{ExistingLab, LabKind};

/// The value of `--net`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum NetChoice {
    /// The kernel backend if it works, and otherwise the proxy.
    #[default]
    Auto,
    /// Network namespaces and iptables, or an error.
    Kernel,
    /// A userspace proxy for every link.
    Proxy,
}

/// Chooses the backend by cutting a link in a throwaway network. Inside the sandbox, returns the outer
/// harness's choice.
///
/// # Errors
/// If the kernel backend was requested and does not work.
pub fn choose(want: NetChoice) -> anyhow::Result<Choice> {
    if is_inside() {
        let choice = std::env::var(CHOICE).context("the sandbox did not receive the choice of backend")?;
        return serde_json::from_str(&choice).context("the sandbox received an invalid choice of backend");
    }
    if want == NetChoice::Proxy {
        return Ok(proxy("requested with --net".to_owned()));
    }
    match probed() {
        Ok(choice) => Ok(choice),
        Err(reason) if want == NetChoice::Auto => {
            Ok(proxy(format!("the kernel backend does not work here: {reason}")))
        }
        Err(reason) => {
            bail!(
                "the kernel backend does not work here: {reason}\n\
                 hint: `ordeal doctor` shows what to change on this machine"
            )
        }
    }
}

fn proxy(reason: String) -> Choice {
    let impairment_unavailable = Some("the proxy backend forwards streams, not packets".to_owned());
    Choice { kind: LabKind::Proxy, why: reason, pids: false, impairment_obstacle: impairment_unavailable }
}

/// Probes the kernel backend once per process.
fn probed() -> Result<Choice, String> {
    static PROBED: OnceLock<Result<Choice, String>> = OnceLock::new();
    let attempt = || {
        let since = Instant::now();
        let (trial, refused) = try_kernel().map_err(|reason| format!("{reason:#}"))?;
        let reason = kernel_works(&trial, refused.as_ref(), since.elapsed());
        Ok(Choice {
            kind: LabKind::Kernel,
            why: reason,
            pids: refused.is_none(),
            impairment_obstacle: trial.impairment_obstacle,
        })
    };
    PROBED.get_or_init(attempt).clone()
}

fn kernel_works(trial: &Trial, refused: Option<&anyhow::Error>, took: Duration) -> String {
    let user = if nix::unistd::geteuid().is_root() { "as root" } else { "without root" };
    let rest = refused.map_or_else(String::new, |reason| format!("; no pid namespace: {reason:#}"));
    format!(
        "namespaces and {} work here {user}, proven on a cut link in {} ms{rest}",
        trial.firewall,
        took.as_millis()
    )
}

/// Probes with a pid namespace, then without. Also returns why the pid namespace was refused.
fn try_kernel() -> anyhow::Result<(Trial, Option<anyhow::Error>)> {
    match Trial::in_child(true) {
        Ok(trial) => Ok((trial.passed()?, None)),
        Err(refused) => match Trial::in_child(false) {
            Ok(trial) => Ok((trial.passed()?, Some(refused))),
            Err(_) => Err(refused),
        },
    }
}

/// Returns at once if this process is in the network of the process `pid`. Otherwise it executes its command line again
/// there, with a mount namespace of its own.
///
/// # Errors
/// If that network cannot be identified.
pub fn reexec_beside(pid: i32) -> anyhow::Result<()> {
    let network = |process: &str| {
        let path = format!("/proc/{process}/ns/net");
        std::fs::read_link(&path).with_context(|| format!("read {path}"))
    };
    let own = network("self")?;
    if own == network(&pid.to_string())? {
        return Ok(());
    }
    let mut command = this_program();
    command.args(["lab-exec", "join", "--parent", &pid.to_string(), "--"]).args(std::env::args_os().skip(1));
    command.env(OUTSIDE, own).env(CHOICE, serde_json::to_string(&ExistingLab::choice())?);
    Err(command.exec()).with_context(|| format!("start {SELF} lab-exec join"))
}

/// Reruns this command line inside the sandbox, forwards termination signals, and returns the exit code. The
/// child dies with the calling thread.
///
/// # Errors
/// If the child cannot be started.
pub fn reexec_inside(choice: &Choice) -> anyhow::Result<u8> {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    let mut command = sandbox_command(choice, &arguments)?;
    // In its own group, the inner harness receives Ctrl-C only once, from us.
    command.process_group(0);
    let mut forwarder = SignalForwarder::new()?;
    let child = command.spawn().with_context(|| format!("start {SELF} lab-exec enter"))?;
    forwarder.wait(&child, Reap::Child)
}
