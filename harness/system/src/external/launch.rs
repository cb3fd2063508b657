//! Turns the programs of a system file into processes: on the host, on a machine of their own, or in an image.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, anyhow, ensure};
use nix::sys::signal::Signal;
use ordeal_base::node_id::NodeId;
use ordeal_lab::clocks::follows_exec;
use ordeal_lab::image::Image;
use ordeal_lab::machine::{Container, Entry, Machine, OUTPUT_DIR_VARIABLE, Stdin};
use ordeal_lab::sandbox::command::Launch;
use ordeal_output::exit::Explanation;
use ordeal_output::secrets::mask_error;

use super::dry_run::sample_place;
use super::file::{Argv, Program};
use super::probe_spec::Probe;
use super::template::Scope;
use super::{ExternalSystem, printable};
use crate::Place;
use crate::build::hash_files;
use crate::sdk::Outlet;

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

impl ExternalSystem {
    /// Fetches and unpacks the images. Only a process outside the sandbox can reach a registry.
    pub fn load_images(&self) -> anyhow::Result<()> {
        if self.images.get().is_none() {
            // Every start comes through here once, and a warning may explain why an image is not found.
            self.print_warnings();
            let mut images = BTreeMap::new();
            for reference in self.layout.nodes.values().filter_map(|node| node.image.as_ref()) {
                if !images.contains_key(reference) {
                    let pinned = self.file.digests.get(reference).map(String::as_str);
                    let image = Image::load(reference, &self.here, pinned).map_err(|error| {
                        let install =
                            self.file.install.as_ref().map(|it| format!("\nhint: {}", printable(it)));
                        let hint = if Explanation::of(&error).hints.is_empty() {
                            Some("\nhint: check `image`")
                        } else {
                            None
                        };
                        anyhow!(
                            "image {}: {error:#}{}",
                            printable(reference),
                            install.as_deref().or(hint).unwrap_or_default()
                        )
                    });
                    images.insert(reference.clone(), image.map_err(mask_error)?);
                }
            }
            self.images.get_or_init(|| images);
        }
        self.previous().map_or(Ok(()), ExternalSystem::load_images)
    }

    /// Returns the image of a node, once the images are loaded.
    pub fn image_of(&self, node: NodeId) -> Option<&Image> {
        self.images.get()?.get(self.layout.nodes.get(&node)?.image.as_ref()?)
    }

    /// Returns the id of each image, by its reference.
    pub(super) fn digests(&self) -> BTreeMap<String, String> {
        let images = self.images.get().into_iter().flatten();
        images.map(|(reference, image)| (reference.clone(), image.id.clone())).collect()
    }

    /// Describes the build: the version, the ids of the images, and a hash of the files that the nodes' commands name.
    pub fn build(&self) -> anyhow::Result<String> {
        let mut parts = vec![self.check_installed()?.to_owned()];
        parts.extend(self.file.version.is_some().then(|| self.image_ids()));
        let mut files = Vec::new();
        for (node, _) in self.layout.samples().filter(|(_, node)| node.image.is_none()) {
            for NodeProcess { command, .. } in self.node_processes(&sample_place(node), true)? {
                files.extend(command.get_args().chain([command.get_program()]).map(PathBuf::from));
            }
        }
        parts.extend(hash_files(files.into_iter().filter(|path| path.is_absolute())));
        parts.retain(|part| !part.is_empty());
        Ok(parts.join(", "))
    }

    pub(super) fn image_ids(&self) -> String {
        Vec::from_iter(self.digests().into_values().map(|id| id[.."sha256:".len() + 12].to_owned()))
            .join(", ")
    }

    /// Returns the data directory of a node or a job. `cluster` is the directory of the nodes.
    pub fn data_dir(&self, node: NodeId, cluster: &Path) -> PathBuf {
        match self.layout.table(node).is_job {
            true => cluster
                .join("jobs")
                .join(format!("{}-{}", self.layout.nodes[&node].names[0], node.0))
                .join("data"),
            false => cluster.join(node.to_string()).join("data"),
        }
    }

    /// Returns whether nodes have names and mounts of their own. Other files behave as in earlier releases.
    pub(super) fn has_machines(&self) -> bool {
        let file = &self.file;
        let keys = [&file.image, &file.hostname, &file.data_dir];
        !file.roles.is_empty() || !file.aliases.is_empty() || keys.iter().any(|key| key.is_some())
    }

    /// Returns the processes of a node, the main one first. `bootstrap` marks a cluster's first start.
    pub fn node_processes(&self, place: &Place, bootstrap: bool) -> anyhow::Result<Vec<NodeProcess>> {
        let (scope, default) = (self.node_scope(place)?.with("bootstrap", bootstrap), Program::default());
        let programs = self.file_of(place.node).process.iter();
        let programs = programs.chain(self.file_of(place.node).process.is_empty().then_some(&default));
        let entry = |index| if index == 0 { Entry::Main } else { Entry::Beside };
        let process = |(index, program)| self.process(place, &scope, program, entry(index));
        programs.enumerate().map(process).collect()
    }

    /// Like [`Self::node_processes`], for processes that are about to start.
    pub fn starting_processes(&self, place: &Place, bootstrap: bool) -> anyhow::Result<Vec<NodeProcess>> {
        let mut processes = self.explain_missing_value(self.node_processes(place, bootstrap))?;
        if let Ok(collector) = self.reporting.collector() {
            for process in &mut processes {
                if let Some(outlet) = collector.open(&place.node.to_string(), self.label(place.node), true)? {
                    process.report_to(&outlet, false);
                }
            }
        }
        processes.iter_mut().try_for_each(|process| self.provide_effects_file(place.node, process))?;
        Ok(processes)
    }

    /// Returns the stop signal of each of a node's processes. A container gets SIGTERM, and translates that itself.
    pub fn stop_signals(&self, place: &Place) -> anyhow::Result<Vec<Signal>> {
        let (file, scope) = (self.file_of(place.node), self.node_scope(place)?);
        let of =
            |program: &Program| signal(&scope.render(program.stop_signal.as_deref().unwrap_or_default())?);
        file.process.iter().filter(|_| file.image.is_none()).map(of).collect()
    }

    /// Returns a process that runs in the main container of a node.
    pub fn exec_process(&self, node: NodeId, words: &[String]) -> anyhow::Result<NodeProcess> {
        let place = self.place_of(node)?;
        let main = self.version_of(node).node_processes(&place, false)?.swap_remove(0);
        let mut machine = main.machine.context("the node runs no image")?;
        machine.container.iter_mut().for_each(|container| container.entry = Entry::Exec);
        Ok(NodeProcess { command: command_of(words)?, machine: Some(machine), non_root: false })
    }

    /// Gives a command the machine, the directory and the environment of a node that runs no image.
    pub fn beside_main(&self, place: &Place, mut command: Command) -> anyhow::Result<NodeProcess> {
        let main = self.node_processes(place, false)?.swap_remove(0);
        command.envs(main.command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        if let Some(dir) = main.command.get_current_dir() {
            command.current_dir(dir);
        }
        Ok(NodeProcess { command, ..main })
    }

    /// Returns the health check of a node's image as a probe.
    pub(super) fn health_check(&self, node: NodeId) -> Option<Probe> {
        let image = self.version_of(node).image_of(node)?;
        let words = match image.health_check.split_first()? {
            (kind, words) if kind == "CMD" => words.to_vec(),
            (kind, words) if kind == "CMD-SHELL" => [image.shell.clone(), vec![words.join(" ")]].concat(),
            _ => return None,
        };
        Some(Probe::of_health_check(Argv::literal(&words)?))
    }

    /// Returns why the clocks of a node cannot be changed, if they cannot: it starts its server with `exec`, which they
    /// do not survive on this machine.
    pub fn clock_obstacle(&self, node: NodeId) -> Option<String> {
        let script = || {
            let processes = self.node_processes(&sample_place(node), true).ok()?;
            let (program, mut magic) = (Path::new(processes[0].command.get_program()), [0; 2]);
            File::open(program).ok()?.read_exact(&mut magic).ok()?;
            (magic == *b"#!").then(|| format!("the script {}", program.display()))
        };
        let wrapper = self.file_of(node).image.as_ref().map(|_| "an image".to_owned()).or_else(script)?;
        (!follows_exec()).then(|| format!("this machine cannot follow {wrapper}"))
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
        let cluster = self.cluster_dir.get().map_or(&*disk, PathBuf::as_path);
        let mut machine = self.has_machines().then(|| Machine {
            hostname: node.names[0].clone(),
            disk: disk.clone(),
            mounts: self.mounts(place.node, cluster),
            container: None,
        });
        let (Some(own), Some(_)) = (&mut machine, &node.image) else {
            let mut command =
                scope.command(program.command.as_ref().context("`command` is missing")?, &program.env)?;
            command.current_dir(node.data_dir.as_ref().map_or(&*place.dir, Path::new));
            return Ok(NodeProcess { command, machine, non_root: file.non_root });
        };

        // Without the image, this only checks the templates.
        let image = self.image_of(place.node);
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
            may_finish: self.runs_commands() && file.ports.is_empty(),
            dir: disk.with_file_name("machine"),
            hosts: self.host_lines(&super::hosts_of(place)?),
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
