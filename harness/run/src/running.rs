//! The parts of a run that only a cluster has which was already running: its opening lines, the faults that others inject
//! meanwhile, and the removal of its keys.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ordeal_base::latch::Latch;
use ordeal_base::text::printable;
use ordeal_base::threads::{Lock, alongside};
use ordeal_cluster::Cluster;
use ordeal_lab::{Choice, ExistingLab, Lab};
use ordeal_output::checks::Check;
use ordeal_output::progress::explain;
use ordeal_results::artifacts::fault_log::{FaultEntry, FaultLog};
use ordeal_results::artifacts::{Coverage, RunningCluster};
use ordeal_system::running::RunningSystem;
use ordeal_workload::{Clients, Part};

use crate::session::Session;
use crate::spec::TestSpec;
use crate::state::RunState;
use crate::transport::{Start, Transport};

/// The faults of others are numbered from here. No plan has that many.
const FOREIGN_FAULTS_FROM: usize = 1_000_000;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The clients of another transport, on a network that exists.
pub(crate) struct RunningTransport {
    pub system: Arc<RunningSystem>,
    pub inner: Box<dyn Transport>,
}

impl Transport for RunningTransport {
    fn introduce(&self, spec: &TestSpec, choice: &Choice, _faults: &str, run: String) -> Vec<String> {
        let faults = match self.system.only_watches() {
            true => "none, so the run only watches; name any with --faults".to_owned(),
            false => spec.kinds.to_string(),
        };
        let mut lines = self.inner.introduce(spec, choice, &faults, run);
        lines[0] = format!("faults: {faults}; keys begin with {}", self.system.key_prefix());
        lines.insert(0, printable(&format!("running cluster: {}", self.system.deployment().describe())));
        lines
    }

    fn open(&self, _: &TestSpec, _: &Session<'_>, _: &Choice) -> anyhow::Result<Arc<dyn Lab>> {
        Ok(Arc::new(ExistingLab(self.system.deployment().addresses().clone())))
    }

    fn start_clients(&self, part: Part, start: &Start<'_>) -> anyhow::Result<Box<dyn Clients>> {
        self.inner.start_clients(part, start)
    }

    fn await_service(&self, cluster: &Cluster, give_up: &dyn Fn() -> bool) -> anyhow::Result<()> {
        self.inner.await_service(cluster, give_up)
    }

    fn cover(&self, session: &Session<'_>, coverage: &mut Coverage) -> anyhow::Result<()> {
        self.inner.cover(session, coverage)
    }
}

/// Returns the record of a run that is about to begin.
pub(crate) fn record(system: &RunningSystem) -> RunningCluster {
    let mut not_due = Vec::new();
    if !system.deployment().sees_everything() {
        not_due.push(Check::Crashes);
    }
    if system.is_blind() {
        not_due.push(Check::Recovery);
    }
    not_due.push(Check::Durability);
    RunningCluster {
        hosts: system.deployment().describe(),
        key_prefix: system.key_prefix().to_owned(),
        has_removed_keys: false,
        only_watched: system.only_watches(),
        not_due,
    }
}

/// Runs `drive`. If the cluster was already running, it then leaves that as it was, whatever `drive` returns.
pub(crate) fn during(run: &RunState<'_>, drive: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let session = &run.session;
    let Some(system) = session.system.running() else { return drive() };
    let logged = Mutex::default();
    let follow = |(), ended: &Latch| {
        while !ended.wait(POLL_INTERVAL) {
            log_foreign_faults(session, system, &mut logged.locked())?;
        }
        Ok(())
    };
    let driven = alongside([()], follow, drive).map(drop);
    let detached = session.screen.waits.during("the hosts", || system.deployment().detach());
    let followed = log_foreign_faults(session, system, &mut logged.locked());
    let has_removed_keys = session.screen.waits.during("the removal of the run's keys", || {
        system.remove_keys().unwrap_or_else(|error| {
            session.screen.say(&format!("warning: {}", explain(&error.context("remove the run's keys"))));
            false
        })
    });
    if let Some(record) = &mut run.coverage.locked().running {
        record.has_removed_keys = has_removed_keys;
    }
    driven.and(detached).and(followed)
}

/// Logs the beginnings and ends that are new. `logged` says of each fault so far whether its end is logged.
fn log_foreign_faults(
    session: &Session<'_>,
    system: &RunningSystem,
    logged: &mut Vec<bool>,
) -> anyhow::Result<()> {
    for (position, fault) in system.deployment().foreign_faults().into_iter().enumerate() {
        let number = FOREIGN_FAULTS_FROM + position;
        if position == logged.len() {
            let at_ns = session.ns_of(fault.began);
            let log = FaultLog { events: &session.events, now_ns: &|| at_ns };
            let entry = FaultEntry { number, kind: fault.kind, name: fault.name };
            log.began(entry, fault.links, vec![log.evidence(at_ns, "verified by the local cluster")], None)?;
            logged.push(false);
        }
        if let Some(ended) = fault.ended
            && !logged[position]
        {
            let at_ns = session.ns_of(ended);
            let log = FaultLog { events: &session.events, now_ns: &|| at_ns };
            log.undone(number, vec![log.evidence(at_ns, "ended by the local cluster")])?;
            logged[position] = true;
        }
    }
    Ok(())
}
