//! Probes the kernel backend by building a two-node network in a child process and cutting a link.

use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Context, bail};
use ordeal_client::wire::NodeId;
use serde::{Deserialize, Serialize};

use super::command::{Choice, is_inside, sandbox_command};
use super::step_kind::StepKind;
use crate::net::impairment::Impairment;
use crate::net::kernel::{KernelLab, tool};
use crate::{Lab, LabKind, Link, PROBE_TIMEOUT};

/// The timeout of the probe: 20 times its usual duration.
const TRIAL_TIME_MAX: Duration = Duration::from_secs(10);

/// The result of the probe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    /// The steps in order, up to the first failure.
    pub steps: Vec<Step>,
    /// The program that cuts links, by name.
    pub firewall: String,
    /// Why packet faults are unavailable, if they are.
    pub impairment_obstacle: Option<String>,
}

/// One step of the probe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// Its name.
    pub what: String,
    /// Why it failed, if it did.
    pub failed: Option<String>,
}

impl Trial {
    /// Runs the probe in a child process with new namespaces.
    ///
    /// # Errors
    /// If the child cannot create them.
    pub fn in_child(pids: bool) -> anyhow::Result<Trial> {
        let choice =
            Choice { kind: LabKind::Kernel, why: "a trial".to_owned(), pids, impairment_obstacle: None };
        let mut command = sandbox_command(&choice, &["lab-exec".into(), "trial".into()])?;
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = command.spawn().context("start a child for the trial")?;
        let pid = nix::unistd::Pid::from_raw(i32::try_from(child.id())?);
        let (done, ended) = mpsc::channel::<()>();
        let watchdog = std::thread::spawn(move || {
            if ended.recv_timeout(TRIAL_TIME_MAX) == Err(mpsc::RecvTimeoutError::Timeout) {
                // Not reaped yet: `done` is dropped only after that.
                let _ = nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGKILL);
            }
        });
        let output = child.wait_with_output();
        drop(done);
        let _ = watchdog.join();
        let output = output.context("wait for the trial")?;
        match serde_json::from_slice(&output.stdout) {
            Ok(trial) => Ok(trial),
            Err(_) if output.status.success() => bail!("the trial printed no result"),
            Err(_) => {
                let stderr = String::from_utf8_lossy(&output.stderr);
                let last = stderr.lines().rev().find(|line| !line.trim().is_empty()).map(str::to_owned);
                let last = last.unwrap_or_else(|| format!("the trial ended with {}", output.status));
                bail!("{}", last.trim_start_matches("ordeal lab-exec: "))
            }
        }
    }

    /// Returns the result if every step passed.
    ///
    /// # Errors
    /// With the first failed step.
    pub fn passed(self) -> anyhow::Result<Trial> {
        match self.steps.iter().find_map(|step| step.failed.as_ref().map(|reason| (&step.what, reason))) {
            None => Ok(self),
            Some((description, reason)) => bail!("{description}: {reason}"),
        }
    }

    /// Runs the probe in this process, which must be inside the sandbox, and prints the result as JSON.
    pub(crate) fn print() -> anyhow::Result<u8> {
        anyhow::ensure!(is_inside(), "the probe must run inside the sandbox: use `lab-exec enter`");
        let mut out = std::io::stdout();
        serde_json::to_writer(&mut out, &Trial::in_this_process())?;
        writeln!(out)?;
        Ok(0)
    }

    fn in_this_process() -> Trial {
        let mut trial = Trial { steps: Vec::new(), firewall: String::new(), impairment_obstacle: None };
        let ip = |arguments: &str| {
            let mut command = Command::new(tool::find("ip")?);
            command.args(arguments.split(' '));
            tool::run(command, "")
        };
        for kind in StepKind::ALL {
            let (description, result) = match kind {
                StepKind::FindIp => ("program ip", tool::find("ip").map(drop)),
                StepKind::Veth => ("veth", ip("link add trial0 type veth peer name trial1")),
                StepKind::Bridge => ("bridge", ip("link add trial2 type bridge")),
                StepKind::Partition => ("cut and heal a link", trial.try_network_faults()),
            };
            let failed = result.as_ref().err().map(|error| format!("{error:#}"));
            trial.steps.push(Step { what: description.to_owned(), failed });
            if result.is_err() {
                break;
            }
        }
        trial
    }

    fn try_network_faults(&mut self) -> anyhow::Result<()> {
        let lab = cut_and_heal()?;
        lab.firewall().clone_into(&mut self.firewall);
        self.impairment_obstacle = try_impairment(&lab).err().map(|error| format!("{error:#}"));
        Ok(())
    }
}

/// Builds a two-node network, cuts a link and heals it.
fn cut_and_heal() -> anyhow::Result<KernelLab> {
    let (one, two) = (NodeId(1), NodeId(2));
    let lab = KernelLab::new(&[one, two])?;
    let cut = [Link { from: one, to: two }].into();
    lab.cut(&cut)?;
    let arrived = lab.survey(&cut, PROBE_TIMEOUT)?;
    anyhow::ensure!(arrived == [Link { from: two, to: one }].into(), "of both links, {arrived:?} answered");
    lab.cut(&[].into())?;
    anyhow::ensure!(lab.survey(&[].into(), PROBE_TIMEOUT)?.len() == 2, "the healed link stays silent");
    Ok(lab)
}

/// Checks both means of packet faults: a delay needs NFQUEUE, and a corruption also needs a raw socket.
fn try_impairment(lab: &KernelLab) -> anyhow::Result<()> {
    let links = [Link { from: NodeId(1), to: NodeId(2) }].into();
    let impairment = Impairment { delay_us: 5_000, corrupt_per_mille: 300, ..Impairment::default() };
    lab.impair_alike(&links, &impairment, 0)?;
    lab.prove_impairment(&links, &impairment).map(drop)
}
