//! Drives a session from a plan: workload and faults, then healing, recovery and final reads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use ordeal_history::{Call, Outcome, Recorder, Value};

use super::Run;
use super::monitor::invariants::have_converged;
use super::nemesis::schedule::heal;
use super::progress::explain;
use crate::artifacts::Event;
use crate::cluster::{Cluster, NodeState};
use crate::exit::Cause;
use crate::lab::router::Router;
use crate::lab::{self, Keep, Lab};
use crate::latch::Latch;
use crate::node_id::NodeId;
use crate::plan::{FaultKind, Settings, seconds};
use crate::rng::{Stream, derive};
use crate::system::{ClientSetup, NodeView, SystemClient};
use crate::verdict::RunStats;
use crate::workload::registry::Entry;
use crate::workload::{Clients, Load, Part};

/// How long the cluster may take to serve again after it is healed.
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(30);
/// How long idle replicas may take to catch up: 40 heartbeats, each of which carries the commit index.
const CONVERGENCE_TIME_MAX: Duration = Duration::from_secs(2);
/// The interval at which the nodes are polled.
const TICK: Duration = Duration::from_millis(100);
/// Ticks between status requests.
const TICKS_PER_VIEW: u32 = 5;
/// The timeout of one availability probe. It is short, so that recovery time is measured precisely.
const PROBE_TIME_MAX: Duration = Duration::from_millis(500);
/// The pause between probes.
const PROBE_PAUSE: Duration = Duration::from_millis(20);
/// Keys probed per group if there are several groups, so that every group is very likely reached.
const PROBES_PER_GROUP: u32 = 8;

impl Run<'_> {
    /// Starts the cluster, runs clients and faults, heals, reads every key, and stops.
    pub(super) fn perform(&self, stats: &mut RunStats) -> anyhow::Result<()> {
        if let Some(router) = self.session.system.router() {
            return self.perform_routed(router, stats);
        }
        let settings = &self.config.settings;
        let nodes: Vec<NodeId> = settings.node_ids().into_iter().chain(self.session.spare()).collect();
        let lab = lab::open(self.choice.kind, &nodes).context("set up the network")?;
        let pcap = self.config.pcap || self.session.plan.counts_messages();
        if pcap || settings.faults.contains(&FaultKind::Packets) {
            lab.keep(&Keep { dir: self.session.dir.path().to_owned(), origin: self.session.origin, pcap })?;
        }
        self.session.with_cluster(lab, |cluster| {
            let result = self.observed(cluster, || self.drive(cluster, stats));
            self.coverage().snapshots_installed = super::monitor::snapshots_installed(cluster);
            self.monitor
                .violations()
                .into_iter()
                .for_each(|description| self.session.report(Cause::NotLinearizable, description));
            result
        })
    }

    /// The same on the system's own router, which also counts messages.
    fn perform_routed(&self, router: &Arc<Router>, stats: &mut RunStats) -> anyhow::Result<()> {
        let session = &self.session;
        router.keep(&Keep { dir: session.dir.path().to_owned(), origin: session.origin, pcap: false })?;
        let aliases = router.nodes().iter().filter(|(id, name)| id.to_string() != *name);
        let aliases = Vec::from_iter(aliases.map(|(id, name)| format!("{name} is {id}")));
        if !aliases.is_empty() {
            session.screen.say(&format!("in faults and file names, {}", aliases.join(", ")));
        }
        let result = session.with_cluster(Arc::clone(router) as Arc<dyn Lab>, |cluster| {
            self.observed(cluster, || self.drive(cluster, stats))
        });
        let written = router.counts().and_then(|counts| Ok(session.dir.write_network_counts(&counts)?));
        result.and(written)
    }

    /// Final reads of an untouched cluster would pass, so a run that tested nothing must not be called valid.
    pub(super) fn require_progress(
        &self,
        (completed, failed, unknown): (u64, u64, u64),
    ) -> anyhow::Result<()> {
        let session = &self.session;
        if session.has_findings() || session.interrupt.is_requested() {
            return Ok(());
        }
        let is_effect = |event: &Event| matches!(event, Event::FaultBegan { .. } | Event::Stopped { .. });
        let sent = completed + failed + unknown;
        if is_starved(completed, sent, self.options.is_aimed()) {
            session.report(
                Cause::Undecided,
                format!("only {completed} of {sent} operations completed; try a longer --op-timeout"),
            );
        } else if crate::plan::has_episodes(&session.plan.faults)
            && !session.dir.read_events()?.iter().any(is_effect)
        {
            session.report(
                Cause::Undecided,
                "no episode could inject a fault; check the leader probe, or try a longer --time",
            );
        }
        Ok(())
    }

    pub(super) fn time(&self) -> Duration {
        Duration::from_millis(self.config.settings.time_ms)
    }

    fn drive(&self, cluster: &Cluster, stats: &mut RunStats) -> anyhow::Result<()> {
        match self.wait_until_served(cluster, || self.session.interrupt.is_requested())? {
            Some(_) => self.clients_and_faults(cluster, stats),
            None if self.session.interrupt.is_requested() => Ok(()),
            None => bail!("the cluster does not serve within {} s", RECOVERY_TIME_MAX.as_secs()),
        }
    }

    fn clients_and_faults(&self, cluster: &Cluster, stats: &mut RunStats) -> anyhow::Result<()> {
        let session = &self.session;
        // Created before the first operation, because it must see every write.
        let checker = self.online_checker();
        let parts = self.parts(cluster)?;
        self.poll_status(cluster);
        session.phase("clients")?;
        let load = Box::new(Load::start(parts)?);
        let watched = self.with_online_checker(cluster, checker, || self.faults_until_over(cluster, &*load));
        let probes = session.system.capabilities().takes_probe_writes;
        // A signal to the harness may have stopped the nodes too, and they will not return. Without probes,
        // nothing shows that the cluster has recovered from a finding.
        let is_over = || match probes {
            true => session.interrupt.is_requested() && !cluster.crashed().is_empty(),
            false => {
                session.interrupt.is_requested() || session.check_clients().is_err() || session.has_findings()
            }
        };
        // Clients are stopped and the cluster is healed even after an error.
        let tally = Arc::clone(load.tally());
        let stopped = load.stop(&is_over);
        if stopped.is_ok() && session.check_clients().is_ok() && (probes || self.options.is_aimed()) {
            session.report_error(self.require_progress(tally.counts()));
        }
        self.heal(cluster)?;
        let (stopped, pending) = (stopped?, watched??);
        session.check_clients()?;
        if !stopped.has_final_reads() {
            return Ok(());
        }
        // That a node did not restart has been reported, and waiting would not bring it back.
        let has_lost_node =
            || cluster.states().values().any(|state| matches!(state, NodeState::Crashed { .. }));
        match self.wait_until_served(cluster, || is_over() || has_lost_node())? {
            Some(took) if probes => {
                let took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
                stats.recovery_ms = Some(took_ms);
                session.events.write(&Event::Recovered { at_ns: session.now_ns(), took_ms })?;
            }
            Some(_) => self.pause_for_recovery(cluster, &is_over),
            None if is_over() || has_lost_node() => return Ok(()),
            None => {
                let limit = RECOVERY_TIME_MAX.as_secs();
                session.report(Cause::Cluster, format!("the cluster did not serve again within {limit} s"));
                return Ok(());
            }
        }
        self.restore_members(cluster, pending)?;
        session.phase("final reads")?;
        stats.keys_unread = stopped.finish(&|| is_over() || session.check_clients().is_err())?;
        if is_over() || session.check_clients().is_err() {
            return Ok(());
        }
        if stats.keys_unread > 0 {
            let unread = stats.keys_unread;
            session.report(Cause::Cluster, format!("{unread} keys could not be read at the end"));
        }
        self.compare_replicas(cluster);
        Ok(())
    }

    /// Creates the generators. A workload that runs beside the first gets a few clients and its own history.
    fn parts(&self, cluster: &Cluster) -> anyhow::Result<Vec<Part>> {
        let session = &self.session;
        let part = |(at, entry): (usize, &Entry)| {
            let (mut settings, mut recorder) = (self.config.settings.clone(), Arc::clone(&session.recorder));
            if at > 0 {
                let path = session.dir.companion_history(entry.workload().name());
                settings = Part::companion_settings(&settings);
                recorder = Arc::new(Recorder::create_empty(&path, session.origin)?);
            }
            let files = (recorder, &*session.dir.nodes());
            Part::new(entry.clone(), (&settings, self.options), &session.system, cluster.members(), files)
        };
        self.workloads.iter().enumerate().map(part).collect()
    }

    /// Gives a system whose recovery cannot be probed the time that it has declared.
    fn pause_for_recovery(&self, cluster: &Cluster, is_over: &dyn Fn() -> bool) {
        let until = Instant::now() + self.session.system.capabilities().recovery_time;
        while Instant::now() < until && !is_over() && !self.session.report_crashes(cluster) {
            self.session.screen.progress(|| "waiting for recovery before the final reads".to_owned());
            std::thread::sleep(PROBE_PAUSE);
        }
    }

    /// Undoes every fault that is still active.
    pub(super) fn heal(&self, cluster: &Cluster) -> anyhow::Result<()> {
        self.session.phase("heal")?;
        cluster.clear_disk_faults();
        for (cause, failed) in heal(cluster, &self.session.events, &|| self.session.now_ns())? {
            self.session.report(cause, format!("could not be undone: {failed}"));
        }
        Ok(())
    }

    /// Fetches the status of each node and passes it to the invariant monitor.
    fn poll_status(&self, cluster: &Cluster) -> BTreeMap<NodeId, NodeView> {
        let views = cluster.views();
        views.values().for_each(|view| self.monitor.observe(&self.session, view));
        views
    }

    /// Polls until all replicas can be compared. One that still lags afterwards is slow, not incorrect.
    fn compare_replicas(&self, cluster: &Cluster) {
        let since = Instant::now();
        loop {
            let views = self.poll_status(cluster);
            // A system need not report any status.
            let is_done = views.is_empty() || have_converged(&views, cluster.nodes());
            if is_done || since.elapsed() >= CONVERGENCE_TIME_MAX {
                return;
            }
            std::thread::sleep(PROBE_PAUSE);
        }
    }

    /// Waits until the time and the faults are over, or until a crash, an error or an interrupt ends the run
    /// early.
    pub(super) fn watch(
        &self,
        cluster: &Cluster,
        clients: &dyn Clients,
        start: Instant,
        faults_over: &Latch,
    ) -> anyhow::Result<()> {
        for tick in 0u32.. {
            let stopped = self.session.stop.wait(TICK);
            if stopped && self.session.interrupt.is_requested() {
                self.session.events.write(&Event::Interrupted { at_ns: self.session.now_ns() })?;
            }
            // A late schedule runs to its end, with the clients still active.
            let over = start.elapsed() >= self.time() && faults_over.is_set();
            if stopped || over {
                return Ok(());
            }
            if self.session.report_crashes(cluster)
                || clients.failed()
                || self.session.check_clients().is_err()
            {
                return Ok(());
            }
            if let Err(error) = cluster.start_late() {
                self.session.report(Cause::Cluster, explain(&error));
                return Ok(());
            }
            if tick % TICKS_PER_VIEW == 0 {
                self.poll_status(cluster);
            }
            self.session.screen.progress(|| progress_line(start.elapsed(), self.time(), clients));
        }
        Ok(())
    }

    /// Returns the time until every node is up and every probe succeeds, or `None` on a timeout or interrupt.
    fn wait_until_served(
        &self,
        cluster: &Cluster,
        give_up: impl Fn() -> bool,
    ) -> anyhow::Result<Option<Duration>> {
        let Settings { seed, groups, .. } = self.config.settings;
        let setup = ClientSetup {
            members: cluster.members(),
            dial: cluster.lab().members(),
            read_level: ordeal_client::wire::ReadLevel::Linearizable,
            prefer: NodeId(1),
            seed: derive(seed, Stream::Retries(u32::MAX)),
            deadline: PROBE_TIME_MAX,
        };
        let system = &self.session.system;
        let mut client =
            system.capabilities().takes_probe_writes.then(|| system.client(setup)).transpose()?;
        let probes = if groups == 1 { 1 } else { groups * PROBES_PER_GROUP };
        let since = Instant::now();
        while since.elapsed() < RECOVERY_TIME_MAX && !give_up() {
            cluster.start_late()?;
            let serves =
                |client: &mut Box<dyn SystemClient>| (0..probes).all(|it| is_served(&mut **client, it));
            if cluster.is_up() && client.as_mut().is_none_or(serves) {
                return Ok(Some(since.elapsed()));
            }
            std::thread::sleep(PROBE_PAUSE);
        }
        Ok(None)
    }
}

/// Probes write their own keys, which are not in the history.
fn is_served(client: &mut dyn SystemClient, number: u32) -> bool {
    let call = Call::Write(Value::from("probe"));
    matches!(client.call(&format!("probe-{number}"), &call), (Outcome::Ok(..), _))
}

fn progress_line(elapsed: Duration, time: Duration, clients: &dyn Clients) -> String {
    let (ok, failed, unknown) = clients.tally().counts();
    let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let (elapsed, time) = (seconds(ms(elapsed) / 100 * 100), seconds(ms(time)));
    format!("{elapsed} of {time}: {ok} operations completed, {failed} failed, {unknown} unknown")
}

/// Episodes keep the cluster serving most of the time, so under 2% of completions means that it never worked.
/// A timed schedule may keep it down on purpose.
fn is_starved(completed: u64, sent: u64, is_aimed: bool) -> bool {
    completed == 0 || (is_aimed && completed * 50 < sent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_needs_some_completions() {
        assert!(is_starved(0, 1_284, false) && is_starved(18, 1_940, true));
        assert!(!is_starved(18, 1_940, false) && !is_starved(200, 1_940, true));
    }
}
