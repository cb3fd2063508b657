//! Drives a session of Maelstrom nodes: the workload and the faults, then healing, recovery and final reads.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Run;
use crate::cluster::Cluster;
use crate::lab::router::Router;
use crate::lab::{Keep, Lab};
use crate::plan::maelstrom::Parameters;
use crate::workload::Clients;
use crate::workload::maelstrom::MaelstromClients;

/// The interval at which the recovery time is checked for a reason to end.
const TICK: Duration = Duration::from_millis(20);

impl Run<'_> {
    pub(super) fn perform_routed(&self, router: &Arc<Router>) -> anyhow::Result<()> {
        let (session, parameters) = (&self.session, Parameters::of(self.options)?);
        router.keep(&Keep { dir: session.dir.path().to_owned(), origin: session.origin, pcap: false })?;
        let aliases = router.nodes().iter().filter(|(id, name)| id.to_string() != *name);
        let aliases = Vec::from_iter(aliases.map(|(id, name)| format!("{name} is {id}")));
        if !aliases.is_empty() {
            session.screen.say(&format!("in faults and file names, {}", aliases.join(", ")));
        }
        let result =
            session.with_cluster(Arc::clone(router) as Arc<dyn Lab>, |it| self.drive_routed(it, &parameters));
        let written = router.counts().and_then(|counts| Ok(session.dir.write_network_counts(&counts)?));
        result.and(written)
    }

    fn drive_routed(&self, cluster: &Cluster, parameters: &Parameters) -> anyhow::Result<()> {
        let (session, settings) = (&self.session, &self.order.settings);
        let is_over =
            || session.interrupt.asked() || session.check_clients().is_err() || session.has_findings();
        session.phase("clients")?;
        let clients = MaelstromClients::start(settings, parameters, &session.system, &session.recorder)?;
        let watched = self.faults_until_over(cluster, &clients);
        let counts = clients.tally().counts();
        let driver = clients.stop(&is_over);
        self.heal(cluster)?;
        let (driver, _) = (driver?, watched?);
        session.check_clients()?;
        if self.options.is_aimed() {
            session.report_error(self.require_progress(counts));
        }
        if !settings.workload.has_final_reads() {
            return Ok(());
        }
        let until = Instant::now() + parameters.recovery_time();
        while Instant::now() < until && !is_over() && !session.report_crashes(cluster) {
            session.screen.progress(|| "waiting for recovery before the final reads".to_owned());
            std::thread::sleep(TICK);
        }
        session.phase("final reads")?;
        driver.finish(&is_over)
    }
}
