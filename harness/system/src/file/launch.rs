//! Turns the programs of a system file into processes: on the host, on a machine of their own, or in an image.

use std::collections::BTreeMap;
use std::fs;
use std::fs::File;
use std::io::Read;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use nix::sys::signal::Signal;
use ordeal_client::wire::NodeId;
use ordeal_lab::clocks::follows_exec;
use ordeal_lab::machine::{Container, Entry, Machine, Mount, OUTPUT_DIR_VARIABLE, Stdin};
use ordeal_lab::sandbox::command::Launch;

use super::attachment::Attachment;
use super::captures::Captures;
use super::definition::Definition;
use super::dry_run::sample_place;
use super::images::Images;
use super::jobs::{CONTAINER_FILE, EFFECTS_VARIABLE, effects_dir, effects_file};
use super::probe_spec::Probe;
use super::roles::Layout;
use super::schema::{Argv, Program};
use super::template::Scope;
use super::variables::Variables;
use super::volumes::Volumes;
use super::{ExternalSystem, names};
use crate::Place;
use crate::sdk::{Outlet, Reporting};

/// SIGRTMIN to SIGRTMAX, as Docker numbers them.
const REAL_TIME_SIGNALS: std::ops::RangeInclusive<i32> = 34..=64;

/// A process of a node, and its surroundings.
#[derive(Debug)]
pub struct NodeProcess {
    pub command: Command,
    pub machine: Option<Machine>,
    pub non_root: bool,
}

impl NodeProcess {
    pub fn launch(&self) -> Launch<'_> {
        Launch { non_root: self.non_root, machine: self.machine.as_ref(), ..Launch::default() }
    }

    /// Returns a command that runs it in the harness's network.
    pub fn wrapped(&self) -> Command {
        self.launch().wrap(&self.command)
    }

    pub fn set_variable(&mut self, name: &str, value: &str) {
        match self.machine.as_mut().and_then(|machine| machine.container.as_mut()) {
            Some(container) => _ = container.env.insert(name.to_owned(), value.to_owned()),
            None => _ = self.command.env(name, value),
        }
    }

    /// Makes the Antithesis SDKs in it write to `outlet`.
    pub(super) fn report_to(&mut self, outlet: &Outlet, can_stop_faults: bool) {
        let variables = match self.machine.as_mut().filter(|machine| machine.container.is_some()) {
            Some(machine) => {
                let (inner, mounts) = outlet.in_container();
                machine.mounts.extend(mounts);
                inner.variables(can_stop_faults)
            }
            None => outlet.variables(can_stop_faults),
        };
        for (name, path) in variables {
            self.set_variable(name, &path.to_string_lossy());
        }
    }
}

/// Creates the processes of the nodes and jobs. It starts none.
#[derive(Clone, Copy)]
pub struct Programs<'a> {
    pub(super) layout: &'a Layout,
    pub(super) attachment: &'a Attachment,
    pub(super) reporting: &'a Reporting,
    pub(super) runs_commands: bool,
    /// Gives the version that a node runs during an upgrade.
    pub(super) system: &'a ExternalSystem,
    pub(super) definition: Definition<'a>,
    pub(super) images: Images<'a>,
    pub(super) captures: Captures<'a>,
    pub(super) variables: Variables<'a>,
    pub(super) volumes: Volumes<'a>,
}

impl Programs<'_> {
    /// Returns why the clocks of a node cannot be changed, if they cannot: it starts its server with `exec`, which they
    /// do not survive on this machine.
    pub fn clock_obstacle(&self, node: NodeId) -> Option<String> {
        let script = || {
            let processes = self.node_processes(&sample_place(node), true).ok()?;
            let (program, mut magic) = (Path::new(processes[0].command.get_program()), [0; 2]);
            File::open(program).ok()?.read_exact(&mut magic).ok()?;
            (magic == *b"#!").then(|| format!("the script {}", program.display()))
        };
        let wrapper =
            self.layout.file_of(node).image.as_ref().map(|_| "an image".to_owned()).or_else(script)?;
        (!follows_exec()).then(|| format!("this machine cannot follow {wrapper}"))
    }

    /// Returns the processes of a node, the main one first. `bootstrap` marks a cluster's first start.
    pub(super) fn node_processes(&self, place: &Place, bootstrap: bool) -> anyhow::Result<Vec<NodeProcess>> {
        let (scope, default) =
            (self.variables.node_scope(place)?.with("bootstrap", bootstrap), Program::default());
        let programs = self.layout.file_of(place.node).process.iter();
        let programs = programs.chain(self.layout.file_of(place.node).process.is_empty().then_some(&default));
        let entry = |index| if index == 0 { Entry::Main } else { Entry::Beside };
        let process = |(index, program)| self.process(place, &scope, program, entry(index));
        programs.enumerate().map(process).collect()
    }

    /// Like [`Self::node_processes`], for processes that are about to start.
    pub(super) fn starting_processes(
        &self,
        place: &Place,
        bootstrap: bool,
    ) -> anyhow::Result<Vec<NodeProcess>> {
        let mut processes = self.captures.explain_missing_value(self.node_processes(place, bootstrap))?;
        for process in &mut processes {
            if let Some(outlet) =
                self.reporting.outlet(&place.node.to_string(), self.layout.label(place.node))?
            {
                process.report_to(&outlet, false);
            }
        }
        processes.iter_mut().try_for_each(|process| self.provide_effects_file(place.node, process))?;
        Ok(processes)
    }

    /// Returns the stop signal of each of a node's processes. A container gets SIGTERM, and translates that itself.
    pub(super) fn stop_signals(&self, place: &Place) -> anyhow::Result<Vec<Signal>> {
        let (file, scope) = (self.layout.file_of(place.node), self.variables.node_scope(place)?);
        let of =
            |program: &Program| signal(&scope.render(program.stop_signal.as_deref().unwrap_or_default())?);
        file.process.iter().filter(|_| file.image.is_none()).map(of).collect()
    }

    /// Returns a process with the files, the directory and the environment of a node's main one.
    pub(super) fn beside(&self, place: &Place, words: &[String]) -> anyhow::Result<NodeProcess> {
        if self.images.image_of(place.node).is_some() {
            return self.exec_process(place.node, words);
        }
        self.beside_main(place, command_of(words)?)
    }

    /// Returns a process that runs in the main container of a node.
    pub(super) fn exec_process(&self, node: NodeId, words: &[String]) -> anyhow::Result<NodeProcess> {
        let place = self.place_of(node)?;
        let main = self.system.version_of(node).programs().node_processes(&place, false)?.swap_remove(0);
        let mut machine = main.machine.context("the node runs no image")?;
        machine.container.iter_mut().for_each(|container| container.entry = Entry::Exec);
        Ok(NodeProcess { command: command_of(words)?, machine: Some(machine), non_root: false })
    }

    /// Gives a command the machine, the directory and the environment of a node that runs no image.
    pub(super) fn beside_main(&self, place: &Place, mut command: Command) -> anyhow::Result<NodeProcess> {
        let running = self.system.version_of(place.node).programs();
        let main = running.node_processes(place, false)?.swap_remove(0);
        command.envs(main.command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        if let Some(dir) = main.command.get_current_dir() {
            command.current_dir(dir);
        }
        Ok(NodeProcess { command, ..main })
    }

    /// Returns the health check of a node's image as a probe.
    pub(super) fn health_check(&self, node: NodeId) -> Option<Probe> {
        let image = self.system.version_of(node).images().image_of(node)?;
        let words = match image.health_check.split_first()? {
            (kind, words) if kind == "CMD" => words.to_vec(),
            (kind, words) if kind == "CMD-SHELL" => [image.shell.clone(), vec![words.join(" ")]].concat(),
            _ => return None,
        };
        Some(Probe::of_health_check(Argv::literal(&words)?))
    }

    pub(super) fn process(
        &self,
        place: &Place,
        scope: &Scope<'_>,
        program: &Program,
        entry: Entry,
    ) -> anyhow::Result<NodeProcess> {
        let (node, file) =
            (self.layout.nodes.get(&place.node).context("the system has no such node")?, scope.file);
        let disk = std::path::absolute(&place.dir)?;
        let cluster = self.attachment.cluster_dir.get().map_or(&*disk, PathBuf::as_path);
        let mut machine = self.definition.has_machines().then(|| Machine {
            hostname: node.names[0].clone(),
            disk: disk.clone(),
            mounts: self.volumes.mounts(place.node, cluster),
            container: None,
        });
        let (Some(own), Some(_)) = (&mut machine, &node.image) else {
            let mut command =
                scope.command(program.command.as_ref().context("`command` is missing")?, &program.env)?;
            command.current_dir(node.data_dir.as_ref().map_or(&*place.dir, Path::new));
            return Ok(NodeProcess { command, machine, non_root: file.non_root });
        };

        // Without the image, this only checks the templates.
        let image = self.images.image_of(place.node);
        let config = image.map(|image| image.config.clone()).unwrap_or_default();
        let words = |argv: &Option<Argv>| argv.as_ref().map(|argv| scope.words(argv)).transpose();
        // As in Docker, an empty setting leaves that of the image in force.
        let setting = |own: &Option<String>, default: &Option<String>| {
            let own = own.as_ref().map(|template| scope.render(template)).transpose()?;
            anyhow::Ok(own.filter(|text| !text.is_empty()).or(default.clone()).unwrap_or_default())
        };
        let (entrypoint, command) = (words(&program.entrypoint)?, words(&program.command)?);
        // As in Docker, another entry point does not get the image's command.
        let command = command.or(config.cmd.filter(|_| entrypoint.is_none()));
        let words = [entrypoint.or(config.entrypoint), command].map(Option::unwrap_or_default).concat();
        let pairs = config.env.iter().flatten().filter_map(|pair| pair.split_once('='));
        let mut env = BTreeMap::from_iter(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
        env.retain(|name, _| !program.unset_env.contains(name));
        for (name, value) in &program.env {
            env.insert(name.clone(), scope.render(&value.0)?);
        }
        // Entry points rely on it, even where nothing reads it.
        env.entry(OUTPUT_DIR_VARIABLE.to_owned()).or_insert("/dev/shm".to_owned());
        own.container = Some(Container {
            may_finish: self.runs_commands && file.ports.is_empty(),
            dir: disk.with_file_name("machine"),
            hosts: names::host_lines(self.layout, &super::hosts_of(place)?),
            env,
            user: setting(&program.user, &config.user)?,
            working_dir: Path::new("/").join(setting(&program.working_dir, &config.working_dir)?),
            stop_signal: signal(&setting(&program.stop_signal, &config.stop_signal)?)? as i32,
            stdin: match (program.tty, program.stdin_open) {
                (true, _) => Stdin::Terminal,
                (false, true) => Stdin::Pipe,
                (false, false) => Stdin::Empty,
            },
            sysctls: file.sysctls.iter().map(|(name, value)| (name.clone(), value.0.clone())).collect(),
            entry,
        });
        let command = if image.is_some() { command_of(&words)? } else { Command::new("") };
        Ok(NodeProcess { command, machine, non_root: false })
    }

    /// Returns the place of a node or a job in the attached cluster, as at its first start.
    pub(super) fn place_of(&self, node: NodeId) -> anyhow::Result<Place> {
        let (hosts, cluster) = (
            self.attachment.hosts()?,
            self.attachment.cluster_dir.get().context("the cluster has not started")?,
        );
        let address = |ip: IpAddr| SocketAddr::new(ip, 0).to_string();
        Ok(Place {
            node,
            dir: self.layout.data_dir(node, cluster),
            listen: address(self.layout.ip_of(node, hosts).context("the node is not in this cluster")?),
            members: hosts.iter().map(|(node, ip)| (*node, address(*ip))).collect(),
            joins: false,
            dial: Default::default(),
        })
    }

    /// Returns the absolute paths of a node's `log_files`, as the harness sees them.
    pub(super) fn log_paths(&self, place: &Place) -> anyhow::Result<Vec<PathBuf>> {
        let path = |template: &String| {
            let (path, node) =
                (self.variables.node_scope(place)?.render(template)?, &self.layout.nodes[&place.node]);
            let dir = path.rsplit_once('/').map_or("", |(dir, _)| dir);
            ensure!(
                !dir.contains('*') && Path::new(&path).file_name().is_some() && !path.ends_with('/'),
                "{template:?} does not name files\nhint: only the last part of a path may contain `*`"
            );
            let mut tops = node.data_dir.as_deref().into_iter().chain(node.image.as_ref().map(|_| "/"));
            let on_disk = tops.find_map(|top| Path::new(&path).strip_prefix(top).ok());
            Ok(std::path::absolute(place.dir.join(on_disk.unwrap_or(Path::new(&path))))?)
        };
        self.layout.file_of(place.node).log_files.iter().map(path).collect()
    }

    /// Gives a process that is about to start the file of its node. That does not depend on the run's workload,
    /// because the workers rely on the variable.
    fn provide_effects_file(&self, node: NodeId, process: &mut NodeProcess) -> anyhow::Result<()> {
        let Some(cluster) = self.attachment.cluster_dir.get().filter(|_| self.definition.takes_jobs()) else {
            return Ok(());
        };
        let mut path = effects_file(cluster, node);
        fs::create_dir_all(effects_dir(cluster))
            .and_then(|()| File::options().create(true).append(true).open(&path))
            .with_context(|| format!("create {}", path.display()))?;
        if let Some(machine) = process.machine.as_mut().filter(|machine| machine.container.is_some()) {
            machine.mounts.push(Mount {
                source: Some(path),
                target: CONTAINER_FILE.into(),
                is_read_only: false,
            });
            path = CONTAINER_FILE.into();
        }
        process.set_variable(EFFECTS_VARIABLE, &path.to_string_lossy());
        Ok(())
    }
}

fn command_of(words: &[String]) -> anyhow::Result<Command> {
    ensure!(!words.is_empty(), "the image has no command\nhint: give its process a `command`");
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]);
    Ok(command)
}

/// Parses a name, with or without `SIG`, or a number. The default is SIGTERM. That also stands in for a real-time
/// signal, which images declare for an init system, and which `nix` cannot send.
fn signal(text: &str) -> anyhow::Result<Signal> {
    let name = format!("SIG{}", text.to_uppercase().trim_start_matches("SIG"));
    let parsed = match text.parse::<i32>() {
        _ if text.is_empty() || is_real_time(&name) => Ok(Signal::SIGTERM),
        Ok(number) if REAL_TIME_SIGNALS.contains(&number) => Ok(Signal::SIGTERM),
        Ok(number) => Signal::try_from(number),
        Err(_) => name.parse(),
    };
    parsed.ok().with_context(|| {
        format!("unknown stop signal {text:?}\nhint: set `stop_signal`, such as \"SIGTERM\"")
    })
}

fn is_real_time(name: &str) -> bool {
    let offset = name.strip_prefix("SIGRTMIN+").or_else(|| name.strip_prefix("SIGRTMAX-"));
    matches!(name, "SIGRTMIN" | "SIGRTMAX")
        || offset.is_some_and(|offset| matches!(offset.parse(), Ok(1..=15_u8)))
}
