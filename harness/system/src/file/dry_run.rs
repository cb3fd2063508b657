//! Finds the mistakes in a system file's templates before anything starts.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ordeal_client::wire::NodeId;
use ordeal_lab::machine::Entry;

use super::template::{Hosts, MissingProgram};
use super::template_error::TemplateError;
use super::{ExternalSystem, PROBE_TIMEOUT, admin, expansion, hosts_of, jobs, states, version};
use crate::Place;

/// The size of the imaginary cluster on which templates are checked: the largest, so that any index is valid.
const SAMPLE_NODES: u32 = 15;

/// Renders the templates of all parts.
#[derive(Clone, Copy)]
pub(super) struct DryRun<'a> {
    pub(super) system: &'a ExternalSystem,
}

impl DryRun<'_> {
    /// Renders every template for a sample cluster, starts nothing, and returns the errors.
    pub(super) fn errors(&self) -> Vec<anyhow::Error> {
        expansion::as_one_file(|| self.render_all())
    }

    fn render_all(&self) -> Vec<anyhow::Error> {
        let file = &self.system.file;
        let mut errors = Vec::new();
        // Templates often treat the first node specially.
        let nodes = self
            .system
            .layout
            .nodes
            .keys()
            .copied()
            .take(self.system.layout.size().map_or(2, |_| usize::MAX));
        for node in nodes {
            let place = Place { joins: node != NodeId(1), ..sample_place(node) };
            self.dry_run_node(&place, &mut |key, error| {
                let table = self.system.layout.table(node);
                errors.extend(error.map(|error| table.in_context(self.locate(error, &table.role, key))));
            });
        }
        let mut note = |key: &'static str, error: Option<anyhow::Error>| {
            errors.extend(error.map(|error| self.locate(error, "", key)));
        };
        file.workload
            .keys()
            .for_each(|name| note("[workload]", self.system.definition().own_workload(name).err()));
        note(
            "version",
            file.version
                .as_ref()
                .and_then(|it| self.system.definition().scope().command(it, &BTreeMap::new()).err()),
        );
        note("`min_version`", version::min_version(self.system.definition()).err());
        note("[commands]", self.system.commands().host_commands().err());
        let hosts = hosts_of(&sample_place(NodeId(1))).expect("valid addresses");
        for value in file.commands.iter().flat_map(|it| it.env.values()) {
            note("[commands]", self.system.variables().scope_at(NodeId(1), &hosts).render(&value.0).err());
        }
        note("[jobs]", jobs::job_settings(self.system.definition()).err());
        note("`snapshot_lag`", self.system.definition().snapshot_lag().err());
        note("[states]", states::states(self.system.definition()).err());
        note("`durable_copies`", self.system.definition().durable_copies().err());
        note("`opt_in_faults`", self.system.definition().opt_in_faults().err());
        note("[defaults]", self.system.definition().defaults(None).err());
        errors
    }

    /// Names the key that an error is about, given as in a message, and points at the line under that key.
    fn locate(&self, mut error: anyhow::Error, role: &str, key: &'static str) -> anyhow::Error {
        if let Some(template) = error.downcast_mut::<TemplateError>() {
            template.narrow(&self.system.file.text, role, key.trim_matches(['[', ']', '`']));
        }
        error.context(key)
    }

    fn dry_run_node(&self, place: &Place, note: &mut dyn FnMut(&'static str, Option<anyhow::Error>)) {
        let (node, file, hosts) =
            (place.node, self.system.layout.file_of(place.node), hosts_of(place).expect("valid addresses"));
        let scope = self.system.variables().node_scope(place).expect("valid addresses");
        let starting = scope.clone().with("bootstrap", node == NodeId(1));
        for (table, programs, scope) in
            [("[[process]]", &file.process, &starting), ("[[init]]", &file.init, &scope)]
        {
            programs.iter().for_each(|it| {
                note(table, self.system.programs().process(place, scope, it, Entry::Main).err());
            });
        }
        let is_of_first_role =
            self.system.layout.group_of(node) == 1 && !self.system.layout.table(node).is_job;
        if is_of_first_role {
            for error in self.system.setup().dry_run_setup(scope.clone()) {
                note("[[setup]]", Some(error));
            }
        }
        note("`stop_signal`", self.system.programs().stop_signals(place).err());
        note("[files]", file.files.values().find_map(|text| scope.render(text).err()));
        note("`log_files`", self.system.programs().log_paths(place).err());
        if let Some(probe) = &file.ready {
            note("[ready]", probe.dry_run(&self.system.variables().scope_before_setup(node, &hosts)).err());
        }
        let scope = self.system.variables().scope_at(node, &hosts);
        let mut host_commands = file.hosts.iter().flat_map(|hosts| hosts.commands());
        note("[hosts]", host_commands.find_map(|argv| scope.words(argv).err()));
        note("[[after_start]]", admin::dry_run(&file.after_start, scope.clone()).err());
        let probes =
            [("[leader]", &file.leader), ("[applied]", &file.applied), ("[snapshots]", &file.snapshots)];
        for (table, probe) in probes {
            note(table, probe.as_ref().and_then(|probe| probe.dry_run(&scope).err()));
        }
        for steps in file.diagnostics.values() {
            // A run does not need their programs. It records that one is missing, and `system check` reports that.
            note("[diagnostics]", steps.dry_run(&scope).err().filter(|error| !error.is::<MissingProgram>()));
        }
        if is_of_first_role {
            file.actions.values().for_each(|steps| note("[actions]", steps.dry_run(&scope).err()));
            note(
                "[admin]",
                file.admin.dry_run(&self.system.variables().scope_about(NodeId(1), &hosts, node)).err(),
            );
        }
        if file.has_client() && self.system.layout.table(node).serves() {
            note(
                "[client]",
                self.system.clients().node_client(node, &hosts, PROBE_TIMEOUT, &Default::default()).err(),
            );
        }
    }
}

/// A node of an imaginary cluster, for checking templates.
pub(super) fn sample_place(node: NodeId) -> Place {
    let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).to_string();
    let members = (1..=SAMPLE_NODES).map(|id| (NodeId(id), listen.clone())).collect();
    Place { node, dir: "/data".into(), listen, members, joins: false, dial: BTreeMap::new() }
}

/// Returns whether these are the addresses of the imaginary cluster. No real node has a loopback address.
pub(super) fn is_sample(hosts: &Hosts) -> bool {
    hosts.values().all(IpAddr::is_loopback)
}
