//! Derives what a system file declares to the rest of the harness: its capabilities, its roles and its summary.

use std::collections::BTreeMap;
use std::time::Duration;

use ordeal_base::text::printable;
use ordeal_client::wire::NodeId;
use ordeal_output::secrets::mask;
use serde::Serialize;

use super::clients::Clients;
use super::commands::Commands;
use super::definition::Definition;
use super::dry_run::DryRun;
use super::launch::Programs;
use super::roles::Layout;
use super::schema;
use super::schema::{Builtin, SystemFile};
use super::volumes::Volumes;
use crate::faults::FaultKind;
use crate::faults::allowed::{AllowedFaults, Equipment};
use crate::{Capabilities, Feature, NodeRole};

/// Leaders often wait to hand over to peers that are stopping too.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The declarations of a system file, as `ordeal system list --json` prints them.
#[derive(Debug, Serialize)]
pub struct SystemSummary {
    pub name: String,
    pub description: String,
    /// The first is the default.
    pub workloads: Vec<String>,
    pub features: Vec<Feature>,
    /// The fault kinds that it is meant to survive.
    pub faults: Vec<String>,
    /// Those that a run has only if it names them.
    pub opt_in_faults: Vec<String>,
    /// Arguments of `ordeal run` with which the run must find a violation. Empty if there is no canary.
    pub canary: Vec<String>,
    pub min_nodes: Option<u32>,
    pub max_nodes: Option<u32>,
    /// The largest cluster that a run may choose by itself. A server whose default is one node may not form clusters.
    #[serde(skip)]
    pub drawn_nodes_max: Option<u32>,
    /// The values from which each run draws a parameter.
    pub vary: BTreeMap<String, Vec<String>>,
    /// Those that it draws from instead at a speed above 1.
    pub vary_fast: BTreeMap<String, Vec<String>>,
    pub actions: Vec<String>,
    pub states: Vec<String>,
    /// Whether its log shows that a node has installed a snapshot.
    pub installs_snapshots: bool,
    /// Whether its data is of no use without the values that its steps capture.
    #[serde(skip)]
    pub captures_values: bool,
    /// Each parameter's value, or its choices with the current one first.
    pub parameters: toml::Table,
    /// One line for each role, with its nodes.
    pub roles: Vec<String>,
    /// Why the system cannot run on this machine.
    pub missing: Option<String>,
}

/// Combines the answers of the other parts.
#[derive(Clone, Copy)]
pub(super) struct Declarations<'a> {
    pub(super) file: &'a SystemFile,
    pub(super) layout: &'a Layout,
    pub(super) runs_commands: bool,
    pub(super) has_upgrade: bool,
    pub(super) definition: Definition<'a>,
    pub(super) volumes: Volumes<'a>,
    pub(super) programs: Programs<'a>,
    pub(super) clients: Clients<'a>,
    pub(super) commands: Commands<'a>,
    pub(super) dry_run: DryRun<'a>,
}

impl Declarations<'_> {
    pub(super) fn summary(&self) -> SystemSummary {
        let texts = |table: &BTreeMap<String, Vec<schema::Scalar>>| {
            table
                .iter()
                .map(|(name, it)| (name.clone(), it.iter().map(|it| it.0.clone()).collect()))
                .collect()
        };
        let file = self.file;
        let opt_in = self.definition.opt_in_faults().unwrap_or_default();
        let (opt_in_faults, faults) = self
            .definition
            .faults()
            .into_iter()
            .partition(|name| FaultKind::find(name).is_some_and(|kind| opt_in.contains(&kind.family())));
        let max_nodes = self.layout.size().or(file.max_nodes);
        let is_single = self.definition.defaults(None).is_ok_and(|defaults| defaults["nodes"] == "1");
        SystemSummary {
            name: file.name.clone(),
            description: printable(&mask(&file.description)),
            workloads: self.definition.workloads(),
            features: file.features.clone(),
            faults,
            opt_in_faults,
            canary: file.canary.clone(),
            min_nodes: self.layout.size().or(file.min_nodes),
            max_nodes,
            drawn_nodes_max: if is_single { Some(1) } else { max_nodes },
            vary: texts(&file.vary),
            vary_fast: texts(&file.vary_fast),
            actions: file.actions.keys().cloned().collect(),
            installs_snapshots: file.snapshot_installed.is_some(),
            captures_values: file.setup.iter().any(|step| !step.captured_names().is_empty())
                || !self.layout.node_value_names().is_empty(),
            states: file.states.keys().cloned().collect(),
            parameters: file.parameters.iter().map(|(name, it)| (name.clone(), it.declaration())).collect(),
            roles: self
                .roles()
                .iter()
                .filter(|role| !role.name.is_empty())
                .map(ToString::to_string)
                .collect(),
            missing: self
                .dry_run
                .errors()
                .first()
                .map(|error| mask(&error.root_cause().to_string()).into_owned()),
        }
    }

    pub(super) fn capabilities(&self) -> Capabilities {
        let (file, roles) = (self.file, self.roles());
        Capabilities {
            features: file.features.clone(),
            guarded_transactions: matches!(file.client.builtin, Some(Builtin::Etcd)),
            takes_probe_writes: self.clients.takes_probe_writes(),
            takes_probe_reads: self.clients.takes_probe_reads(),
            recovers: true,
            start_timeout: self.definition.start_timeout(),
            recovery_timeout: self.file.recovery_timeout.map(|timeout| timeout.0),
            accepted_signals: file.accepted_signals.clone(),
            repairs_damage: file.repairs_damage,
            // Loading the file has checked it.
            snapshot_lag: self.definition.snapshot_lag().unwrap_or(0),
            recovery_time: Duration::ZERO,
            forks: true,
            non_root: file.non_root,
            disk_model: file.disk,
            tolerates_power_loss: self.definition.faults().iter().any(|fault| fault == "power"),
            durable_copies: self.definition.durable_copies().unwrap_or(None),
            tolerates_torn_sectors: file.tolerates_torn_sectors,
            tolerates_corrupt_packets: file.tolerates_corrupt_packets,
            allows_clock_drift: file.tolerates_clock_drift,
            polls_clock: false,
            survives_descriptor_limit: false,
            detects_corruption: false,
            quarantines_copies: false,
            stop_timeout: STOP_TIMEOUT,
            reports_leader: self.layout.tables.iter().any(|table| table.file.leader.is_some()),
            reports_applied: self.layout.tables.iter().any(|table| table.file.applied.is_some()),
            fails_over: match self.layout.size() {
                Some(_) => roles.iter().any(|role| role.fails_over && role.nodes.len() >= 3),
                None => file.fails_over.unwrap_or(true) && (file.leader.is_some() || !self.runs_commands),
            },
            declares_failover: self.layout.tables.iter().any(|table| table.file.fails_over == Some(true)),
            admits_spares: false,
            creates_groups: false,
            runs_commands: self.runs_commands,
            actions: file.actions.keys().cloned().collect(),
            host_names: self.layout.host_names(),
            process_counts: self.layout.process_counts(),
            copy_obstacle: self.copy_obstacle(&roles).map(str::to_owned),
            roles,
        }
    }

    /// Returns the roles, or nothing for a file that has no roles, no image and no commands.
    pub(super) fn roles(&self) -> Vec<NodeRole> {
        let has_commands = self.runs_commands;
        let role = |name: &str| {
            let nodes = Vec::from_iter(self.layout.members(name).filter(|_| !name.is_empty()));
            let samples = Vec::from_iter(
                self.layout.samples().map(|it| it.0).filter(|it| self.layout.table(*it).role == name),
            );
            let (table, mut faults) =
                (self.layout.table(samples[0]), self.layout.file_of(samples[0]).faults());
            if has_commands
                && !table.has_own_faults
                && samples.iter().any(|&node| self.commands.has_commands_in(node))
            {
                faults = AllowedFaults::default();
            }
            // Ordeal does not know to which node a command talks.
            let serves_clients = table.serves() && !has_commands;
            let has_disk = samples.iter().any(|&node| self.volumes.has_disk(node));
            let has_clocks = samples.iter().all(|&node| self.programs.clock_obstacle(node).is_none());
            let equipment = Equipment { has_disk, has_clocks, has_admin_api: samples[0] == NodeId(1) };
            let reports_leader = table.file.leader.is_some();
            NodeRole {
                name: name.to_owned(),
                hostnames: nodes.iter().map(|node| self.layout.nodes[node].names[0].clone()).collect(),
                nodes,

                serves_clients,
                serves_commands: has_commands && self.definition.has_host_commands(),
                // Nothing would show the failover of any other role.
                fails_over: table.file.fails_over.unwrap_or(true) && (serves_clients || reports_leader),
                reports_leader,
                processes: samples
                    .iter()
                    .map(|&node| self.layout.file_of(node).process.len().max(1))
                    .min()
                    .unwrap_or(1),
                has_disk,
                ..faults.to_role(&equipment)
            }
        };
        let is_plain = self.layout.size().is_none()
            && self.file.image.is_none()
            && !has_commands
            && self.file.faults().has_only_whole_families();
        self.layout.roles().into_iter().filter(|_| !is_plain).map(role).collect()
    }

    /// Returns why the nodes could not start on copies of their disks, if they could not.
    fn copy_obstacle(&self, roles: &[NodeRole]) -> Option<&'static str> {
        let is_shared = |node| !self.layout.table(node).is_job && self.volumes.writes_shared_volume(node);
        let obstacles = [
            (self.has_upgrade, "the nodes change their version"),
            (self.layout.samples().any(|(node, _)| is_shared(node)), "nodes share a volume"),
            (!roles.is_empty() && roles.iter().all(|role| !role.has_disk), "no node has a volume"),
        ];
        obstacles.into_iter().find(|(applies, _)| *applies).map(|(_, reason)| reason)
    }
}
