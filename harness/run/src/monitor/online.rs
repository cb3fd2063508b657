//! Checks the history while it is recorded, and freezes the nodes at the first violation.
//!
//! The recorder never waits: an online checker that falls behind is switched off with a warning. The final
//! check must confirm its finding, or the run is an internal error.

use std::sync::Arc;
use std::time::Duration;

use ordeal_base::latch::Latch;
use ordeal_base::threads::alongside;
use ordeal_cluster::Cluster;
use ordeal_history::check::online::{Finding, Online};
use ordeal_history::{Event as Seen, Tap};
use ordeal_plan::WorkloadName;
use ordeal_results::artifacts::{Event, Stop, StoreError};

use super::diagnostics;
use crate::state::RunState;

/// The most events that may be queued for the checker: half a second at the highest rate, about 10 MB.
const WAITING_MAX: usize = 1 << 16;
/// The polling interval: a twentieth of the time within which the nodes must be frozen.
const TURN: Duration = Duration::from_millis(5);

/// The online checker and its state.
pub(crate) struct OnlineChecker {
    tap: Arc<Tap>,
    online: Online,
    events: u64,
    /// The longest delay between an event and its check.
    lag_ns_max: u64,
}

/// The result of checking the queued events.
#[derive(Debug, PartialEq, Eq)]
enum PollResult {
    /// No violation.
    Fine,
    /// The first violation.
    Violation(Finding),
    /// The checker cannot keep up, with the reason.
    Lost(String),
}

impl OnlineChecker {
    /// Creates a checker for the events recorded from now on, if one was requested and it supports the
    /// workload. It requires unique values that only plain writes set.
    pub(crate) fn of_run(run: &RunState<'_>) -> Option<OnlineChecker> {
        let is_supported = run.spec.settings().workload == WorkloadName::REGISTER;
        (is_supported && run.spec.checks.stop_at_violation)
            .then(|| OnlineChecker::of(run.session.recorder.tap(WAITING_MAX)))
    }

    fn of(tap: Arc<Tap>) -> OnlineChecker {
        OnlineChecker { tap, online: Online::default(), events: 0, lag_ns_max: 0 }
    }

    fn poll(&mut self, now_ns: impl Fn() -> u64) -> PollResult {
        let events = match self.tap.take() {
            Ok(events) => events,
            Err(overflow) => return PollResult::Lost(overflow.to_string()),
        };
        for event in events {
            let (Seen::Invoke { time_ns, .. } | Seen::Return { time_ns, .. }) = event;
            let finding = self.online.push(&event);
            self.events += 1;
            self.lag_ns_max = self.lag_ns_max.max(now_ns().saturating_sub(time_ns));
            if let Some(finding) = finding {
                return PollResult::Violation(finding);
            }
        }
        PollResult::Fine
    }

    fn event(&self, at_ns: u64, lost: Option<String>) -> Event {
        Event::JudgedMeanwhile {
            at_ns,
            events: self.events,
            lag_ns_max: self.lag_ns_max,
            keys_left_out: self.online.left_out().len(),
            lost,
        }
    }
}

/// Runs an [`OnlineChecker`], and freezes the cluster at its finding.
pub(crate) struct Freezer<'a> {
    pub run: &'a RunState<'a>,
    pub cluster: &'a Cluster,
}

impl Freezer<'_> {
    /// Runs `work` with the online checker in the background.
    ///
    /// # Errors
    /// If a finding could not be logged.
    pub(crate) fn during<T>(
        &self,
        checker: Option<OnlineChecker>,
        work: impl FnOnce() -> T,
    ) -> anyhow::Result<T> {
        let check = |checker, over: &Latch| Ok(self.check_online(checker, over)?);
        alongside(checker, check, || Ok(work())).map(|(_, done)| done)
    }

    fn check_online(&self, mut checker: OnlineChecker, over: &Latch) -> Result<(), StoreError> {
        let run = self.run;
        let lost = loop {
            // Events that were queued before the end are still checked.
            let is_over = over.wait(TURN);
            match checker.poll(|| run.session.now_ns()) {
                PollResult::Fine if is_over => break None,
                PollResult::Fine => {}
                PollResult::Violation(finding) => {
                    self.halt(&finding)?;
                    break None;
                }
                PollResult::Lost(reason) => {
                    run.session.screen.say(&format!(
                        "warning: online checking is off, so the run is checked only at its end: {reason}"
                    ));
                    break Some(reason);
                }
            }
        };
        checker.tap.close();
        run.session.events.write(&checker.event(run.session.now_ns(), lost))
    }

    /// Freezes all nodes, collects diagnostics, and stops the run.
    fn halt(&self, finding: &Finding) -> Result<(), StoreError> {
        let Self { run, cluster } = *self;
        let found_ns = run.session.now_ns();
        let _ = run.monitor.early_violation.set(finding.what.to_owned());
        let (stop, states) = cluster.processes().while_frozen(|states| {
            let frozen_ns = run.session.now_ns();
            let stop = Stop {
                op: finding.op.0,
                other: finding.other.map(|op| op.0),
                key: finding.key.to_string(),
                what: finding.what.to_owned(),
                returned_ns: finding.time_ns,
                found_ns,
                frozen_ns,
            };
            run.session.screen.say(&format!("violation found: {stop}"));
            diagnostics::logs(&run.session.dir, cluster);
            (stop, states.to_vec())
        });
        diagnostics::status(
            &run.session.dir,
            &states,
            &cluster.membership().views(),
            &cluster.system().capabilities(),
        );
        let noted = run.session.events.write(&Event::Stopped { stop });
        run.session.stop.set();
        noted
    }
}

#[cfg(test)]
mod tests {
    use ordeal_history::{Answer, Call, Claim, ClientId, Header, OpId, Outcome, Recorder, Value};

    use super::*;

    fn recorder(dir: &tempfile::TempDir) -> Recorder {
        Recorder::create(&dir.path().join("history.jsonl"), &Header::default()).unwrap()
    }

    fn record_call(recorder: &Recorder, call: Call, at_ns: u64, answer: Answer) -> OpId {
        let op = recorder.invoke_at(ClientId(1), "k", call, at_ns).unwrap();
        recorder.returned_at(op, Outcome::Ok(answer, Claim::default()), None, at_ns + 1).unwrap();
        op
    }

    #[test]
    fn the_first_violation_is_reported_with_its_operation() {
        let dir = tempfile::tempdir().unwrap();
        let recorder = recorder(&dir);
        let mut checker = OnlineChecker::of(recorder.tap(100));
        let value = |text: &str| Value::from(text);
        record_call(&recorder, Call::Write(value("a")), 10, Answer::Done);
        record_call(&recorder, Call::Write(value("b")), 20, Answer::Done);
        record_call(&recorder, Call::Read, 30, Answer::Value(Some(value("b"))));
        assert_eq!(checker.poll(|| 500), PollResult::Fine);
        assert_eq!((checker.events, checker.lag_ns_max), (6, 490));
        let stale = record_call(&recorder, Call::Read, 40, Answer::Value(Some(value("a"))));
        record_call(&recorder, Call::Read, 50, Answer::Value(Some(value("a"))));
        let PollResult::Violation(finding) = checker.poll(|| 500) else { panic!("a stale read") };
        assert_eq!((finding.op, finding.time_ns), (stale, 41));
        assert_eq!(checker.poll(|| 500), PollResult::Fine, "later events are not checked");
    }

    #[test]
    fn a_checker_that_falls_behind_reports_it_and_recording_continues() {
        let dir = tempfile::tempdir().unwrap();
        let recorder = recorder(&dir);
        let mut checker = OnlineChecker::of(recorder.tap(3));
        record_call(&recorder, Call::Read, 10, Answer::Value(None));
        record_call(&recorder, Call::Read, 20, Answer::Value(None));
        let PollResult::Lost(reason) = checker.poll(|| 500) else { panic!("four events are too many") };
        assert_eq!(reason, "more than 3 events waited");
        let Event::JudgedMeanwhile { events: 0, lost: Some(message), .. } = checker.event(7, Some(reason))
        else {
            panic!("the checker must report that it fell behind");
        };
        assert!(message.contains("3 events"));
    }
}
