//! Finds the commands of a system, in the layout of Antithesis's test templates. `docs/commands.md` is the reference.
//!
//! A *template* is a directory of commands. Those of `[commands]` run on the host, and those of an image run in the
//! container of their node.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use ordeal_client::wire::NodeId;

use super::attachment::Attachment;
use super::definition::Definition;
use super::launch::Programs;
use super::printable;
use super::roles::Layout;
use super::schema::{Argv, SystemFile};
use super::variables::Variables;
use super::volumes::Volumes;
use crate::sdk::Outlet;

/// The name of the workload.
pub const WORKLOAD: &str = "commands";
/// The starts of the names of commands.
pub const COMMAND_PREFIXES: [(&str, Kind); 7] = [
    ("first_", Kind::First),
    ("parallel_driver_", Kind::Parallel),
    ("serial_driver_", Kind::Serial),
    ("singleton_driver_", Kind::Singleton),
    ("anytime_", Kind::Anytime),
    ("finally_", Kind::Finally),
    ("eventually_", Kind::Eventually),
];
pub const NO_CLIENT: &str =
    "commands cannot be sent to a client\nhint: test them with `ordeal run`, or name another --workload";
const IMAGE_DIR: &str = "/opt/antithesis/test/v1";
const TIMEOUT: Duration = Duration::from_secs(120);
const COMMANDS_MAX: usize = 1_000;

/// When a command runs, which the start of its name says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    First,
    Parallel,
    Serial,
    Singleton,
    Anytime,
    Finally,
    Eventually,
}

#[derive(Debug, Clone)]
pub struct TestCommand {
    pub name: String,
    pub kind: Kind,
    /// The node in whose container it runs, unless it runs on the host.
    pub node: Option<NodeId>,
    path: PathBuf,
}

/// The commands of each template.
pub(crate) type Templates = BTreeMap<String, Vec<TestCommand>>;

impl Kind {
    /// Returns whether such a command checks the system, rather than drives it.
    pub fn is_check(self) -> bool {
        matches!(self, Kind::Anytime | Kind::Finally | Kind::Eventually)
    }

    pub fn of(name: &str) -> Option<Kind> {
        COMMAND_PREFIXES.into_iter().find(|(prefix, _)| name.starts_with(prefix)).map(|(_, kind)| kind)
    }

    pub fn is_driver(self) -> bool {
        matches!(self, Kind::Parallel | Kind::Serial | Kind::Singleton)
    }

    pub fn runs_under_faults(self) -> bool {
        self.is_driver() || self == Kind::Anytime
    }
}

/// Finds the user's commands, and creates their processes.
#[derive(Clone, Copy)]
pub struct Commands<'a> {
    pub(super) file: &'a SystemFile,
    pub(super) layout: &'a Layout,
    pub(super) here: &'a Path,
    pub(super) attachment: &'a Attachment,
    pub(super) definition: Definition<'a>,
    pub(super) variables: Variables<'a>,
    pub(super) volumes: Volumes<'a>,
    pub(super) programs: Programs<'a>,
}

impl Commands<'_> {
    /// Returns whether the file or a loaded image has any command.
    pub fn has_commands(&self) -> bool {
        self.definition.has_host_commands()
            || self.layout.nodes.keys().any(|&node| self.has_commands_in(node))
    }

    /// Returns how long a command may take while there are no faults.
    pub fn command_timeout(&self) -> Duration {
        self.file.commands.as_ref().and_then(|it| it.timeout).map_or(TIMEOUT, |timeout| timeout.0)
    }

    /// Returns the code with which a command under faults reports a request that has merely failed.
    pub fn harmless_exit_code(&self) -> Option<i32> {
        self.file.commands.as_ref()?.harmless_exit_code
    }

    /// Returns the templates from which a run draws one. Each has a command that runs under faults.
    pub fn templates(&self) -> anyhow::Result<Templates> {
        let mut templates = self.all_templates()?;
        let names = Vec::from_iter(templates.keys().cloned()).join(", ");
        templates.retain(|_, commands| can_run(commands));
        ensure!(
            !templates.is_empty(),
            "the template {names} has no driver and no anytime_ command\n\
             hint: add a command whose name starts with parallel_driver_, serial_driver_, singleton_driver_ or anytime_"
        );
        Ok(templates)
    }

    /// Returns the names of the templates that no run draws, because nothing in them runs under faults.
    pub fn idle_templates(&self) -> Vec<String> {
        let mut templates = self.all_templates().unwrap_or_default();
        templates.retain(|_, commands| !can_run(commands));
        templates.into_keys().collect()
    }

    /// Returns the executables beside the commands whose names have no known prefix.
    pub fn misnamed(&self, commands: &[TestCommand]) -> BTreeSet<String> {
        let dirs = BTreeSet::from_iter(commands.iter().filter_map(|it| Some((it.node, it.path.parent()?))));
        let files = dirs.into_iter().flat_map(|(node, dir)| {
            let is_executable = move |name: &String| {
                let file = self.locate(node, &dir.join(name)).and_then(|path| path.metadata().ok());
                file.is_some_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
            };
            self.entries(node, dir).into_iter().filter(is_executable)
        });
        files.filter(|name| Kind::of(name).is_none() && !name.starts_with("helper_")).collect()
    }

    /// Returns whether a command can enter the container of a node, which takes a moment after the node's start.
    pub fn can_enter(&self, node: NodeId) -> bool {
        let dir = self
            .attachment
            .cluster_dir
            .get()
            .map(|cluster| self.layout.data_dir(node, cluster).with_file_name("machine"));
        dir.is_some_and(|dir| ordeal_lab::machine::is_running(&dir))
    }

    /// Returns the process of a command. On the host it runs in `dir`.
    pub fn command_process(
        &self,
        command: &TestCommand,
        dir: &Path,
        (outlet, can_stop_faults): (&Outlet, bool),
    ) -> anyhow::Result<Command> {
        let words = [command.path.to_string_lossy().into_owned()];
        let scope = self.variables.scope_at(command.node.unwrap_or(NodeId(1)), self.attachment.hosts()?);
        let env = self.file.commands.as_ref().map(|it| it.env.clone()).unwrap_or_default();
        let Some(node) = command.node else {
            let mut command = scope.command(&Argv::literal(&words).expect("there is a word"), &env)?;
            command.current_dir(dir).envs(outlet.variables(can_stop_faults));
            return Ok(command);
        };
        let mut process = self.programs.exec_process(node, &words)?;
        for (name, value) in &env {
            process.set_variable(name, &scope.render(&value.0)?);
        }
        process.report_to(outlet, can_stop_faults);
        Ok(process.wrapped())
    }

    pub(super) fn has_commands_in(&self, node: NodeId) -> bool {
        !self.find_in(Some(node), Path::new(IMAGE_DIR)).is_empty()
    }

    /// Returns the commands in the directory of `[commands]`, which is a template or has templates.
    pub(super) fn host_commands(&self) -> anyhow::Result<Vec<TestCommand>> {
        let Some(dir) = self.file.commands.as_ref().and_then(|it| it.dir.as_ref()) else {
            return Ok(Vec::new());
        };
        let dir = self.here.join(self.definition.scope().render(dir)?);
        let dir = dir.canonicalize().with_context(|| {
            format!("the directory {}\nhint: check `dir` in [commands]", printable(&dir.to_string_lossy()))
        })?;
        let found = Some(self.commands_in(None, &dir)).filter(|it| !it.is_empty());
        let found = found.unwrap_or_else(|| self.find_in(None, &dir));
        let prefixes = COMMAND_PREFIXES.map(|(prefix, _)| prefix).join(", ");
        ensure!(
            !found.is_empty(),
            "{} has no commands\nhint: their names start with {prefixes}",
            printable(&dir.to_string_lossy())
        );
        Ok(found)
    }

    /// Returns where the harness finds a file of a node's first start, or of the host.
    pub(super) fn locate(&self, node: Option<NodeId>, path: &Path) -> Option<PathBuf> {
        node.map_or(Some(path.to_owned()), |node| self.volumes.initial_file(node, path))
    }

    fn all_templates(&self) -> anyhow::Result<Templates> {
        let (mut found, mut templates) = (self.host_commands()?, Templates::new());
        // Without roles, only the first node is certain to exist.
        let nodes = self.layout.nodes.keys().take(self.layout.size().unwrap_or(1) as usize);
        found.extend(nodes.flat_map(|&node| self.find_in(Some(node), Path::new(IMAGE_DIR))));
        ensure!(
            !found.is_empty(),
            "{} has no client, and no image has commands in {IMAGE_DIR}\n\
             hint: add [commands], or `client`, `workloads` and a port named `client`; in a compose file, to `x-ordeal`",
            self.file.name
        );
        ensure!(found.len() <= COMMANDS_MAX, "there are over {COMMANDS_MAX} commands\nhint: remove some");
        for command in found {
            let file = self.locate(command.node, &command.path).and_then(|path| path.metadata().ok());
            ensure!(
                file.is_some_and(|file| file.permissions().mode() & 0o111 != 0),
                "the command {} is not executable\nhint: run `chmod +x` on it, or rename it",
                printable(&command.path.to_string_lossy())
            );
            let name = command.path.parent().and_then(Path::file_name).unwrap_or_default();
            templates.entry(printable(&name.to_string_lossy())).or_default().push(command);
        }
        if let Some(name) = &self.file.template {
            let names = Vec::from_iter(templates.keys().cloned()).join(", ");
            templates.retain(|other, _| other == name);
            ensure!(!templates.is_empty(), "there is no template {name:?}\nhint: the templates are {names}");
        }
        Ok(templates)
    }

    /// Returns the commands of the templates in `dir`, which is on a node or on the host.
    fn find_in(&self, node: Option<NodeId>, dir: &Path) -> Vec<TestCommand> {
        self.entries(node, dir).into_iter().flat_map(|name| self.commands_in(node, &dir.join(name))).collect()
    }

    fn commands_in(&self, node: Option<NodeId>, dir: &Path) -> Vec<TestCommand> {
        let command = |name: String| {
            let (kind, path) = (Kind::of(&name)?, dir.join(&name));
            let is_dir = self.locate(node, &path).is_some_and(|path| path.is_dir());
            // An editor's backup keeps the mode of the original.
            (!is_dir && !name.ends_with('~')).then(|| TestCommand {
                name: printable(&name),
                kind,
                node,
                path,
            })
        };
        self.entries(node, dir).into_iter().filter_map(command).collect()
    }

    fn entries(&self, node: Option<NodeId>, dir: &Path) -> BTreeSet<String> {
        let own =
            self.locate(node, dir).and_then(|dir| fs::read_dir(dir).ok()).into_iter().flatten().flatten();
        let mounted = node.into_iter().flat_map(|node| self.volumes.mount_points_in(node, dir));
        own.map(|entry| entry.file_name()).chain(mounted).filter_map(|name| name.into_string().ok()).collect()
    }
}

fn can_run(template: &[TestCommand]) -> bool {
    template.iter().any(|command| command.kind.runs_under_faults())
}
