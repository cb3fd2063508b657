//! Collects the assertions of a run's processes while they run, and reports those that failed.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use ordeal_base::latch::Latch;
use ordeal_base::threads::Lock;
use ordeal_history::display::moment;
use ordeal_output::problem::Problem;
use ordeal_results::artifacts::Coverage;
use ordeal_system::sdk::Collector;
use ordeal_system::{Assertion, AssertionFailure};

use crate::session::Session;
use crate::state::RunState;

const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// The failures that become findings. The coverage lists all.
const FINDINGS_MAX: usize = 20;

/// Collects the assertions of a run.
pub(crate) struct AssertionWatch<'a> {
    session: &'a Session<'a>,
    coverage: &'a Mutex<Coverage>,
    collector: &'a OnceLock<Arc<Collector>>,
}

impl<'a> AssertionWatch<'a> {
    pub(super) fn of(run: &'a RunState<'a>) -> Self {
        AssertionWatch { session: &run.session, coverage: &run.coverage, collector: &run.collector }
    }

    /// Runs `body`, which starts and stops the cluster.
    pub(super) fn during(&self, body: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
        let session = &self.session;
        let Some(reporting) = session.system.reporting() else { return body() };
        let is_over = Latch::new();
        let collector = Arc::clone(reporting.collect_assertions(&session.nodes_dir(), session.origin)?);
        let collector = self.collector.get_or_init(|| collector);
        let result = std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.wait(POLL_INTERVAL) {
                    collector.poll();
                }
            });
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(body));
            is_over.set();
            result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        });
        let assertions = collector.close();
        for (assertion, failure) in assertions.failures().into_iter().take(FINDINGS_MAX) {
            session.report(failed_assertion(assertion, failure));
        }
        self.coverage.locked().assertions = assertions;
        result
    }
}

/// Returns the problem of an assertion, with the details of its failure.
pub(super) fn failed_assertion(assertion: &Assertion, failure: &AssertionFailure) -> Problem {
    let AssertionFailure { at_ns, source, details } = failure;
    let details = if details.is_empty() || details == "{}" { String::new() } else { format!("{details}, ") };
    let problem = Problem { at_ns: Some(*at_ns), ..assertion.problem() };
    problem.quoting(&format!("{details}in {source} at {}", moment(*at_ns)))
}
