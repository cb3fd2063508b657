//! Classifies a node's exits and the lines that report a crash: each is a clean stop, excused, accepted or a crash.

use std::os::unix::process::ExitStatusExt;
use std::process::{Child, ExitStatus};
use std::time::Duration;

use nix::sys::signal::Signal;
use ordeal_base::text::printable;
use ordeal_base::threads::Lock;
use ordeal_output::secrets;
use ordeal_system::{FatalSignal, injected_error};

use super::life::{Incarnation, Life};
use super::{ATTRIBUTION_WINDOW, ExitAllowance, Process, describe, excuse};
use crate::NodeState;
use crate::crash::{Crash, Source};

impl Process {
    pub(super) fn check_crash_patterns(&self, line: &str) {
        if self.system.is_corruption_line(line) {
            let mut life = self.life.locked();
            if std::mem::take(&mut life.has_intact_files) {
                let cause = format!(
                    "reports corruption, although no fault damaged its files: {}",
                    printable(&secrets::mask(line))
                );
                life.crashes.push(Crash::from_line(self.node, cause, Source::CorruptionLine));
            }
        }
        if self.is_unaccepted_crash_line(line) {
            let mut life = self.life.locked();
            let is_stopping = life.current.requested_signal == Some(Signal::SIGTERM);
            if !self.is_excused_by_fault(&life) && !is_stopping && life.current.crash.is_none() {
                let cause = format!("its log matches a crash pattern: {}", printable(&secrets::mask(line)));
                life.crash(self.node, &cause).source = Source::CrashLine;
            }
        }
        if let Some(signal) = FatalSignal::of_line(line).filter(|signal| !self.accepts(*signal)) {
            self.life.locked().crash(self.node, &format!("its log reports {signal}")).signal = Some(signal);
        }
    }

    fn is_unaccepted_crash_line(&self, line: &str) -> bool {
        self.system.is_crash_line(line) && !self.system.is_accepted_crash(line)
    }

    /// A fault that has ended explains nothing once the node has worked again, unless its last lines name that error.
    fn is_excused_by_fault(&self, life: &Life) -> bool {
        if !life.is_exit_allowed() {
            return false;
        }
        if self.tree.is_none() || !life.has_outlived_faults(self.hub.last_write_sent(self.node)) {
            return true;
        }
        injected_error::is_reported_in(&self.last_lines().join("\n"))
    }

    /// Returns whether the user has accepted the line that explains an exit.
    fn is_accepted_exit(&self, cause: &str) -> bool {
        let mut crash = Crash::new(self.node, cause.to_owned());
        crash.last_lines = self.log.locked().tail();
        crash.set_output(&self.output());
        crash.problem().output.iter().any(|line| self.system.is_accepted_crash(line))
    }

    pub(super) fn accepts(&self, signal: FatalSignal) -> bool {
        self.system.capabilities().accepted_signals.contains(&signal)
    }

    /// Reaps the children, or the one that a router had, and classifies the exit of the one at index `first`.
    pub(super) fn reap(&self, routed: Option<Child>, first: usize) {
        let mut life = self.life.locked();
        let mut children = Vec::from_iter(life.current.children.drain(..).chain(routed));
        let statuses: Vec<_> = children.iter_mut().map(|child| child.wait().ok()).collect();
        let status = statuses[first];
        let cause = status.map_or_else(|| "unknown exit status".to_owned(), describe);
        // These need the output without the marker, and what the hub knows of this start.
        let is_allowed = self.is_excused_by_fault(&life);
        let is_stopping = self.tree.is_some() && life.current.requested_signal == Some(Signal::SIGTERM);
        let has_crashed_at_stop =
            is_stopping && status.is_some_and(|status| self.has_crashed_at_stop(status));
        self.note(&format!("has ended: {cause}"));
        let was_starting = self.hub.is_starting(self.node);
        self.hub.exited(self.node);
        life.current.roots.clear();
        life.current.ended = status.or(Some(ExitStatus::from_raw(0)));
        let is_external = self.tree.is_some();
        let exited_on = |signal| status.is_some_and(|status| results_from(signal, status));
        let explains_exit = |signal| exited_on(signal) || (is_external && signal == Signal::SIGTERM);
        let is_requested = life.current.requested_signal.is_some_and(explains_exit);
        let may_abort = is_external || life.current.allowances_now().any(|it| it == ExitAllowance::Resources);
        let has_code = status.is_some_and(|status| status.code().is_some());
        let mut signals = statuses.iter().flatten().filter_map(|status| FatalSignal::of_status(*status));
        let signal = signals.find(|signal| !self.accepts(*signal));
        let is_excused = is_allowed && (has_code || may_abort) && life.current.crash.is_none();
        let is_clean_stop = is_requested && !has_crashed_at_stop;
        let is_accepted =
            !is_clean_stop && !is_excused && life.current.crash.is_none() && self.is_accepted_exit(&cause);
        if signal.is_none() && (is_clean_stop || is_excused || is_accepted) {
            if is_accepted {
                life.excused.push(format!("{} ({cause}, accepted)", self.node));
            } else if !is_clean_stop && life.current.has_met_fault() {
                life.excused.push(format!("{} ({cause}, after a disk or resource fault)", self.node));
            }
            life.current.failed_stop = !is_requested && !life.current.may_refuse && !life.corrupted;
            life.crashed_after.clear();
            life.exited_after = match life.current.started {
                Some(started) if life.current.failed_stop => started.elapsed(),
                _ => Duration::ZERO,
            };
            life.state = NodeState::Down;
        } else {
            let Incarnation { crash: logged, started, .. } = life.current;
            // A line from long ago does not explain this exit.
            let logged = logged.filter(|&at| life.crashes[at].at.elapsed() < ATTRIBUTION_WINDOW);
            life.current.crash = logged;
            let crash = life.crash(self.node, &cause);
            crash.is_clean = logged.is_none() && (exited_on(Signal::SIGTERM) || exited_on(Signal::SIGINT));
            (crash.signal, crash.last_lines) = (crash.signal.or(signal), self.log.locked().tail());
            crash.set_output(&self.log.locked().since_start());
            crash.was_starting = was_starting;
            if crash.source == Source::Exit {
                crash.cause.clone_from(&cause);
            }
            life.crashed_after.extend(started.map(|at| at.elapsed()));
            life.state = NodeState::Crashed { how: cause, stderr_tail: self.log.locked().tail() };
        }
        self.changed.notify_all();
    }

    fn has_crashed_at_stop(&self, status: ExitStatus) -> bool {
        let output = self.log.locked().since_stop();
        excuse::has_crashed_at_stop(status, &output, |line| self.system.is_crash_line(line))
    }
}

/// Returns whether `signal` explains `status`. A node that panics just before it is killed has still crashed.
fn results_from(signal: Signal, status: ExitStatus) -> bool {
    if signal == Signal::SIGKILL {
        return status.signal() == Some(Signal::SIGKILL as i32);
    }
    // Shells and the JVM report a handled signal as 128 plus its number.
    status.signal() == Some(signal as i32)
        || status.code().is_some_and(|code| code == 0 || code == 128 + signal as i32)
}
