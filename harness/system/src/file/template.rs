//! Renders the templates of a system file into text and commands.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use ordeal_client::wire::NodeId;
use regex_lite::Regex;
use upon::{Engine, Value};

use super::engine::{engine, has_tags};
use super::expansion;
use super::schema::{Argument, Argv, Scalar, SystemFile};
use super::template_error::TemplateError;

/// Debian installs some servers outside an ordinary user's `PATH`.
const SYSTEM_PATH: [&str; 3] = ["/usr/local/sbin", "/usr/sbin", "/sbin"];

/// The IP address of each node.
pub(crate) type Hosts = BTreeMap<NodeId, IpAddr>;

/// A program that a system file names and this machine lacks.
#[derive(Debug, thiserror::Error)]
#[error("program {program:?} is not installed or not executable\nhint: {hint}")]
pub(crate) struct MissingProgram {
    program: String,
    hint: String,
}

/// The variables that a template can use.
#[derive(Clone)]
pub(crate) struct Scope<'a> {
    pub(crate) file: &'a SystemFile,
    here: &'a Path,
    variables: BTreeMap<String, Value>,
}

impl<'a> Scope<'a> {
    /// Creates a scope with the parameters, `ports` and `here`.
    pub(crate) fn new(file: &'a SystemFile, here: &'a Path) -> Scope<'a> {
        let parameters = file.parameters.iter().map(|(name, parameter)| {
            let text = &*parameter.value.replace("{{ here }}", &here.to_string_lossy());
            (name.clone(), text.parse().map_or_else(|_| text.into(), Value::Bool))
        });
        let ports = file.ports.iter().map(|(name, port)| (name.clone(), Value::Integer(port.get().into())));
        Scope { file, here, variables: parameters.collect() }
            .with("ports", Value::Map(ports.collect()))
            .with("here", here.display().to_string())
    }

    pub(crate) fn with(mut self, name: &str, value: impl Into<Value>) -> Scope<'a> {
        if !self.file.parameters.contains_key(name) {
            self.variables.insert(name.to_owned(), value.into());
        }
        self
    }

    /// Makes these fields empty in the scope's own node, and in those of `nodes` and `roles`.
    pub(crate) fn with_empty_node_fields(mut self, names: &BTreeSet<&str>) -> Scope<'a> {
        fn clear(value: &mut Value, empty: &BTreeMap<String, Value>) {
            match value {
                Value::List(nodes) => {
                    for node in nodes {
                        if let Value::Map(fields) = node {
                            fields.extend(empty.clone());
                        }
                    }
                }
                Value::Map(roles) => {
                    for nodes in roles.values_mut() {
                        clear(nodes, empty);
                    }
                }
                _ => {}
            }
        }
        let empty = BTreeMap::from_iter(names.iter().map(|name| ((*name).to_owned(), Value::from(""))));
        for value in self.variables.values_mut() {
            clear(value, &empty);
        }
        self.variables.extend(empty);
        self
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.variables.contains_key(name)
    }

    /// Returns the size of the cluster, or 0 if the scope is not that of a node.
    pub(crate) fn node_count(&self) -> usize {
        self.nodes().len()
    }

    pub(crate) fn render(&self, template: &str) -> anyhow::Result<String> {
        self.render_with(engine(), template)
    }

    /// Renders a regular expression, in which the values of variables match literally.
    pub(crate) fn pattern(&self, template: &str) -> anyhow::Result<Regex> {
        let mut engine = engine();
        engine.set_default_formatter(&|out, value| match value {
            Value::String(text) => Ok(out.write_str(&regex_lite::escape(text))?),
            _ => upon::fmt::default(out, value),
        });
        Regex::new(&self.render_with(engine, template)?).map_err(|error| {
            let hint = "hint: a backslash makes a character match itself";
            self.error_at(&[template], format!("invalid regular expression: {error}\n{hint}"))
        })
    }

    /// Renders a command that runs in an image. `[""]` has no words.
    pub(crate) fn words(&self, argv: &Argv) -> anyhow::Result<Vec<String>> {
        let first = Some(self.render(&argv.program)?).filter(|word| !word.is_empty());
        Ok(first.into_iter().chain(self.arguments(argv)?).collect())
    }

    /// An argument whose template renders to nothing is dropped.
    fn arguments(&self, argv: &Argv) -> anyhow::Result<Vec<String>> {
        let mut words = Vec::new();
        let mut add = |scope: &Scope<'_>, template: &String| {
            words
                .extend(Some(scope.render(template)?).filter(|word| !word.is_empty() || template.is_empty()));
            anyhow::Ok(())
        };
        for argument in &argv.args {
            match argument {
                Argument::One(template) => add(self, template)?,
                Argument::EachNode(templates) => {
                    ensure!(self.node_count() > 0, "`each_node` is not available here");
                    for node in self.nodes() {
                        let scope = self.clone().with("node", node.clone());
                        templates.iter().try_for_each(|template| add(&scope, template))?;
                    }
                }
            }
        }
        Ok(words)
    }

    /// Renders a command that runs on the host.
    pub(crate) fn command(&self, argv: &Argv, env: &BTreeMap<String, Scalar>) -> anyhow::Result<Command> {
        let words = self.arguments(argv)?;
        let env = env.iter().map(|(name, value)| Ok((name, self.render(&value.0)?)));
        let env = env.collect::<anyhow::Result<Vec<_>>>()?;
        let path = self.search_path()?;
        let mut command = Command::new(self.find(&self.render(&argv.program)?, &path)?);
        if !self.file.path.is_empty() {
            let is_listable = |dir: &&PathBuf| !dir.to_string_lossy().contains(':');
            command.env("PATH", std::env::join_paths(path.iter().filter(is_listable))?);
        }
        command.args(words).envs(env).current_dir(self.here);
        crate::python::provide_module(&mut command)?;
        Ok(command)
    }

    fn nodes(&self) -> &[Value] {
        match self.variables.get("nodes") {
            Some(Value::List(nodes)) => nodes,
            _ => &[],
        }
    }

    fn render_with(&self, engine: Engine<'_>, template: &str) -> anyhow::Result<String> {
        if !has_tags(template) {
            return Ok(template.to_owned());
        }
        let variables = Value::Map(self.variables.clone());
        expansion::render(engine, template, &variables).map_err(|error| match error {
            expansion::Error::Invalid(error) => self.explain(template, &error),
            expansion::Error::Limit(limit) => {
                let hint =
                    "hint: use fewer loops within loops, and let an [[init]] step generate a large file";
                let first_line = template.trim_start().lines().next().unwrap_or_default();
                self.error_at(&[first_line], format!("{limit}: {}\n{hint}", super::excerpt(template)))
            }
        })
    }

    /// Names the line of the file and the word that a template error is about.
    fn explain(&self, template: &str, error: &upon::Error) -> anyhow::Error {
        // The engine exposes the position only in its long form: a source line, and a line of carets below it.
        let long = format!("{error:#}");
        let mut quoted = long.lines().filter_map(|line| Some(line.split_once(" | ")?.1));
        let (source, carets) = (quoted.next().unwrap_or(template), quoted.next().unwrap_or_default());
        let marked = source.chars().zip(carets.chars()).filter(|(_, mark)| *mark == '^');
        let word = String::from_iter(marked.map(|(letter, _)| letter));
        let names = Vec::from_iter(self.variables.keys().map(String::as_str)).join(", ");
        let hint = match word.starts_with("}}") {
            true => "`}}` always ends a tag, so put a space between any other closing braces".to_owned(),
            false => {
                format!("the variables here are {names}; the filters are eq, at_least, add, mul and div")
            }
        };
        let message =
            format!("{error}: {} in {}\nhint: {hint}", super::excerpt(&word), super::excerpt(source));
        self.error_at(&[source.trim(), &word], message)
    }

    fn error_at(&self, texts: &[&str], message: String) -> anyhow::Error {
        TemplateError::new(&self.file.text, texts, message).into()
    }

    /// Returns the directories of `path`, then those of `PATH`.
    fn search_path(&self) -> anyhow::Result<Vec<PathBuf>> {
        let mut dirs = Vec::new();
        for dir in &self.file.path {
            dirs.extend(expand(&self.here.join(self.render(dir)?)));
        }
        dirs.extend(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()));
        dirs.extend(SYSTEM_PATH.map(PathBuf::from));
        Ok(dirs)
    }

    fn find(&self, program: &str, path: &[PathBuf]) -> anyhow::Result<PathBuf> {
        let dirs = if program.contains('/') { &[self.here.to_owned()] } else { path };
        let is_executable = |path: &PathBuf| {
            path.metadata().is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
        };
        let found = dirs.iter().map(|dir| dir.join(program)).find(is_executable).ok_or_else(|| {
            let hint = match &self.file.install {
                Some(install) => super::printable(install),
                None => format!("name a program on PATH, or a path relative to {}", self.here.display()),
            };
            MissingProgram { program: program.to_owned(), hint }
        })?;
        std::path::absolute(found).context("find the current directory")
    }
}

/// Expands one `*` component of a path, highest version first.
fn expand(pattern: &Path) -> Vec<PathBuf> {
    let Some((parent, rest)) = pattern.to_str().and_then(|text| text.split_once("/*/")) else {
        return vec![pattern.to_owned()];
    };
    let entries = std::fs::read_dir(parent).into_iter().flatten().flatten();
    let mut dirs: Vec<PathBuf> = entries.map(|entry| entry.path().join(rest)).collect();
    dirs.sort_by_cached_key(|dir| {
        let text = dir.to_string_lossy();
        let numbers = text.split(|c: char| !c.is_ascii_digit()).filter_map(|digits| digits.parse().ok());
        std::cmp::Reverse(numbers.collect::<Vec<u64>>())
    });
    dirs
}
