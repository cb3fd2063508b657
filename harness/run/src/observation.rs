//! Connects a run to the events of its cluster: loads the memory, and stores what was seen and struck.

use std::collections::BTreeSet;
use std::sync::Arc;

use ordeal_base::threads::Lock;
use ordeal_cluster::Cluster;
use ordeal_cluster::observe::memory::{Class, Memories, Memory};
use ordeal_cluster::observe::{Hit, Kind, Pattern};
use ordeal_lab::LabKind;
use ordeal_lab::disk::DiskModel;
use ordeal_lab::disk::call::Side;
use ordeal_lab::net::kernel::connections::{ConnectionWatch, Transition};
use ordeal_plan::FaultKind;
use ordeal_results::artifacts::{Coverage, Event, EventCount};

use super::nemesis::trigger::TRIGGER_NOT_FIRED;
use crate::fault_table::fault_table;
use crate::state::RunState;

/// Observes the cluster of a run.
pub(crate) struct Observation<'a> {
    pub run: &'a RunState<'a>,
    pub cluster: &'a Cluster,
    pub lab: LabKind,
}

impl Observation<'_> {
    /// Runs `drive`, and afterwards stores the events whatever it returned.
    pub(super) fn during(&self, drive: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
        let Self { run, cluster, .. } = *self;
        // The name without the version, so that the memory outlasts an upgrade.
        let name = run.session.system.name();
        let name = name.split(" (").next().unwrap_or_default();
        if let Some(path) = &run.spec.options.memory {
            cluster.hub().remember(Memories::read(path)?.systems.remove(name).unwrap_or_default());
        }
        if let Some(model) = run.spec.options.disk_model {
            for disk in cluster.disks().all() {
                disk.set_model(model);
            }
        }
        cluster.hub().forget_writers();
        cluster.network().observe_traffic();
        let connections = self.watch_connections()?;
        let result = drive();
        drop(connections);
        cluster.network().observe_traffic();

        let own = cluster.hub().with_own(|own| own.clone());
        let stored = self
            .cover(&own)
            .and_then(|()| Ok(run.session.dir.write_observations(&cluster.hub().take_journal())?));
        let remembered = run.spec.options.memory.iter().try_for_each(|path| {
            Memories::update(path, |memories| memories.systems.entry(name.to_owned()).or_default().add(&own))
        });
        result.and(stored).and(remembered)
    }

    fn watch_connections(&self) -> anyhow::Result<Option<ConnectionWatch>> {
        let cluster = self.cluster;
        if self.lab != LabKind::Kernel || cluster.nodes().len() < 2 || self.run.spec.entries.is_empty() {
            return Ok(None);
        }
        let hub = Arc::clone(cluster.hub());
        let report = move |Transition { node, port, is_open }| {
            hub.event(node, if is_open { Kind::Connect } else { Kind::Disconnect }, &port.to_string());
        };
        ConnectionWatch::start(cluster.network().listeners()?, report).map(Some)
    }

    fn cover(&self, own: &Memory) -> anyhow::Result<()> {
        let Self { run, cluster, .. } = *self;
        let events = run.session.dir.read_events()?;
        let mut coverage = run.coverage.locked();
        coverage.by_role = fault_table(run, cluster);
        for (name, class) in own.events.iter().chain(&own.templates) {
            let mut patterns = Pattern::of_class(name);
            patterns.extend(struck_unsynced(&patterns, class));
            for pattern in patterns {
                let list = match pattern.kind {
                    Kind::Call(..) | Kind::Send | Kind::Receive => &mut coverage.crash_points,
                    Kind::Log => &mut coverage.log_templates,
                    _ => continue,
                };
                let struck = times_struck(class, pattern.kind);
                list.push(EventCount { event: pattern.to_string(), seen: Class::times_seen(class), struck });
            }
            if let Some(files) = name.strip_prefix("damage ") {
                coverage.damaged_files.insert(files.to_owned(), class.times_struck(""));
            }
        }
        self.note_missed_faults(&events, &mut coverage);
        for node in cluster.nodes().iter().filter(|&&node| cluster.supervisor().has_outlasted_grace(node)) {
            run.session.screen.say(&format!(
                "note: {node} did not exit within its grace period, and was killed; \
                 see `stop_signal` and `stop_grace_period`"
            ));
        }
        let refused = BTreeSet::from_iter(cluster.disks().all().flat_map(|disk| disk.unsupported()));
        let missed = cluster
            .disks()
            .all()
            .any(|disk| disk.misses_syncs())
            .then_some("sync and syncfs on this machine");
        for call in refused.into_iter().chain(missed) {
            run.session.screen.say(&format!(
                "note: the simulated disk does not support {call}; a failure may be due to that"
            ));
        }
        if events.iter().any(|event| matches!(event, Event::FaultBegan { kind: FaultKind::Power, .. })) {
            coverage.disk_model = Some(if cluster.disks().all().any(|disk| disk.has_lost_beyond_ext4()) {
                DiskModel::Strict
            } else {
                DiskModel::Ext4
            });
        }
        Ok(())
    }

    /// Lists the timed faults that did not happen. A drawn one may be skipped, but a written one is the point of its test.
    fn note_missed_faults(&self, events: &[Event], coverage: &mut Coverage) {
        for event in events {
            let Event::FaultMissed { fault: number, reason, .. } = event else { continue };
            let Some(entry) = self.run.spec.entries.get(*number) else { continue };
            let Some(fault) = entry.fault() else { continue };
            if let Some(trigger) = &entry.trigger
                && reason == TRIGGER_NOT_FIRED
            {
                coverage.unfired_triggers.push(trigger.to_string().trim_end_matches(':').to_owned());
            } else if self.run.spec.is_written {
                coverage.skipped_faults.push(format!("{fault} ({reason})"));
            }
        }
        for fault in &self.run.spec.late_faults {
            coverage.skipped_faults.push(format!("{fault} (it starts after --time)"));
        }
    }
}

/// Returns the point at which the call of a class was unsynced, if that had a fault. Most calls never are.
fn struck_unsynced(patterns: &[Pattern], class: &Class) -> Option<Pattern> {
    let Pattern { kind: Kind::Call(_, call), text } = patterns.first()? else { return None };
    let kind = Kind::Call(Side::Unsynced, *call);
    if times_struck(class, kind) > 0 { Some(Pattern { kind, text: text.clone() }) } else { None }
}

fn times_struck(class: &Class, kind: Kind) -> u64 {
    [false, true].map(|is_starting| class.times_struck(&Hit::moment(kind, is_starting))).iter().sum()
}
