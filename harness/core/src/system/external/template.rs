//! Renders the templates of a system file into text and commands.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, anyhow};
use upon::{Engine, Value};

use super::file::{Argv, Scalar, SystemFile};
use crate::node_id::NodeId;

/// The variables that the harness defines. Parameters cannot have these names.
pub(super) const VARIABLES: [&str; 9] =
    ["name", "id", "ip", "first", "nodes", "ports", "dir", "here", "timeout_ms"];

/// Debian installs some servers outside an ordinary user's `PATH`.
const SYSTEM_PATH: [&str; 3] = ["/usr/local/sbin", "/usr/sbin", "/sbin"];

/// The IP address of each node.
pub(super) type Hosts = BTreeMap<NodeId, IpAddr>;

/// A program that a system file names and this machine lacks.
#[derive(Debug, thiserror::Error)]
#[error("program {program:?} is not installed or not executable\nhint: {hint}")]
pub(super) struct MissingProgram {
    program: String,
    hint: String,
}

/// The variables that a template can use.
pub(super) struct Scope<'a> {
    pub(super) file: &'a SystemFile,
    here: &'a Path,
    variables: BTreeMap<String, Value>,
}

impl<'a> Scope<'a> {
    /// Creates a scope with the parameters, `ports` and `here`.
    pub(super) fn new(file: &'a SystemFile, here: &'a Path) -> Scope<'a> {
        let parameters = file.parameters.iter().map(|(name, parameter)| {
            let text = parameter.value.as_str();
            (name.clone(), text.parse().map_or_else(|_| text.into(), Value::Bool))
        });
        let ports = file.ports.iter().map(|(name, port)| (name.clone(), Value::Integer(port.get().into())));
        Scope { file, here, variables: parameters.collect() }
            .with("ports", Value::Map(ports.collect()))
            .with("here", here.display().to_string())
    }

    /// Adds the variables of `node`, and the list of all nodes.
    pub(super) fn at(mut self, node: NodeId, hosts: &Hosts) -> Scope<'a> {
        let describe = |(node, ip): (&NodeId, &IpAddr)| {
            BTreeMap::from([
                ("name".to_owned(), node.to_string().into()),
                ("id".to_owned(), Value::Integer(node.0.into())),
                ("ip".to_owned(), ip.to_string().into()),
                ("first".to_owned(), Value::Bool(node == &NodeId(1))),
            ])
        };
        self.variables.extend(hosts.get_key_value(&node).into_iter().flat_map(describe));
        self.with("nodes", Value::List(hosts.iter().map(describe).map(Value::Map).collect()))
    }

    pub(super) fn with(mut self, name: &str, value: impl Into<Value>) -> Scope<'a> {
        self.variables.insert(name.to_owned(), value.into());
        self
    }

    /// Returns the size of the cluster, or 0 if the scope is not that of a node.
    pub(super) fn node_count(&self) -> usize {
        match self.variables.get("nodes") {
            Some(Value::List(nodes)) => nodes.len(),
            _ => 0,
        }
    }

    pub(super) fn render(&self, template: &str) -> anyhow::Result<String> {
        // JSON bodies contain `}}`, which the engine would reject as an unmatched tag.
        if !template.contains("{{") && !template.contains("{%") {
            return Ok(template.to_owned());
        }
        let mut engine = Engine::new();
        engine.add_function("eq", |left: &Value, right: Value| match (left, &right) {
            // Parameters are text even where they were declared as numbers.
            (Value::String(text), Value::Integer(number)) => *text == number.to_string(),
            _ => *left == right,
        });
        let variables = Value::Map(self.variables.clone());
        let compiled = engine.compile(template);
        compiled.and_then(|compiled| compiled.render_from(&engine, &variables).to_string()).map_err(|error| {
            let names: Vec<&str> = self.variables.keys().map(String::as_str).collect();
            anyhow!("template {template:?}: {error}\nhint: the variables here are {}", names.join(", "))
        })
    }

    /// Renders a command. An argument whose template renders to nothing is dropped.
    pub(super) fn command(&self, argv: &Argv, env: &BTreeMap<String, Scalar>) -> anyhow::Result<Command> {
        let mut words = Vec::new();
        for template in &argv.0[1..] {
            words.extend(Some(self.render(template)?).filter(|word| !word.is_empty() || template.is_empty()));
        }
        let env = env.iter().map(|(name, value)| Ok((name, self.render(&value.0)?)));
        let env = env.collect::<anyhow::Result<Vec<_>>>()?;
        let mut command = Command::new(self.find(&self.render(&argv.0[0])?)?);
        command.args(words).envs(env).current_dir(self.here);
        Ok(command)
    }

    fn find(&self, program: &str) -> anyhow::Result<PathBuf> {
        let mut dirs = Vec::new();
        if program.contains('/') {
            dirs.push(self.here.to_owned());
        } else {
            for dir in &self.file.path {
                dirs.extend(expand(&self.here.join(self.render(dir)?)));
            }
            dirs.extend(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()));
            dirs.extend(SYSTEM_PATH.map(PathBuf::from));
        }
        let is_executable = |path: &PathBuf| {
            path.metadata().is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
        };
        let found = dirs.iter().map(|dir| dir.join(program)).find(is_executable).ok_or_else(|| {
            let hint = match &self.file.install {
                Some(install) if !program.contains('/') => super::printable(install),
                _ => format!("name a program on PATH, or a path relative to {}", self.here.display()),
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
