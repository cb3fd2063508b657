//! Finds the mistakes in a system file's templates before anything starts.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

use super::{ExternalSystem, PROBE_TIMEOUT, hosts_of};
use crate::node_id::NodeId;
use crate::system::Place;

/// The size of the imaginary cluster on which templates are checked: the largest, so that any index is valid.
const SAMPLE_NODES: u32 = 15;

impl ExternalSystem {
    /// Renders every template for a sample cluster, starts nothing, and returns the errors.
    pub(super) fn dry_run(&self) -> Vec<anyhow::Error> {
        let file = &self.file;
        let mut errors = Vec::new();
        let mut note = |key: &'static str, error: Option<anyhow::Error>| {
            errors.extend(error.map(|error| error.context(key)));
        };
        // Templates often treat the first node specially.
        for node in [NodeId(1), NodeId(2)] {
            let (hosts, is_first) =
                (hosts_of(&sample_place(node)).expect("valid addresses"), node == NodeId(1));
            let scope = self.scope().at(node, &hosts).with("dir", "/data").with("joins", !is_first);
            let starting = scope.clone().with("bootstrap", is_first);
            let tables = [
                ("[[process]]", &file.process, &starting),
                ("[[init]]", &file.init, &scope),
                ("[[setup]]", &file.setup, &scope),
            ];
            for (table, programs, scope) in tables {
                programs.iter().for_each(|it| note(table, scope.command(&it.command, &it.env).err()));
            }
            file.files.values().for_each(|template| note("[files]", scope.render(template).err()));
            note("`log_files`", self.log_paths(&sample_place(node)).err());
            let scope = self.scope().at(node, &hosts);
            note("[ready]", file.ready.dry_run(&scope).err());
            for (table, probe) in
                [("[leader]", &file.leader), ("[applied]", &file.applied), ("[snapshots]", &file.snapshots)]
            {
                note(table, probe.as_ref().and_then(|probe| probe.dry_run(&scope).err()));
            }
            file.actions.values().for_each(|steps| note("[actions]", steps.dry_run(&scope).err()));
            note("[admin]", file.admin.dry_run(&scope.about(NodeId(3), &hosts, node)).err());
            let targets = self.hosts.get().unwrap_or(&hosts);
            note(
                "[client]",
                self.round_robin(targets, node, PROBE_TIMEOUT).err().filter(|_| file.has_client()),
            );
        }
        file.workload.keys().for_each(|name| note("[workload]", self.own_workload(name).err()));
        note(
            "version",
            file.version.as_ref().and_then(|it| self.scope().command(it, &BTreeMap::new()).err()),
        );
        note("`snapshot_lag`", self.snapshot_lag().err());
        note("`durable_copies`", self.durable_copies().err());
        note("[defaults]", self.defaults().err());
        errors
    }
}

/// A node of an imaginary cluster, for checking templates.
pub(super) fn sample_place(node: NodeId) -> Place {
    let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).to_string();
    let members = (1..=SAMPLE_NODES).map(|id| (NodeId(id), listen.clone())).collect();
    Place { node, dir: "/data".into(), listen, members, joins: false, dial: BTreeMap::new() }
}
