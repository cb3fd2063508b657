//! `ordeal system`: lists the presets, writes an example, and checks a system file.

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use ordeal_base::text::printable;
use ordeal_lab::{ExistingLab, NetChoice};
use ordeal_output::exit::Cause;
use ordeal_output::progress::Screen;
use ordeal_plan::Options;
use ordeal_run::request::RunRequest;
use ordeal_run::spec::FileAdapter;
use ordeal_system::file::{EXAMPLE, FILE_NAME, HTTP_EXAMPLE, PRESETS, SystemSummary};
use serde_json::json;

use super::output::{print, print_json};
use super::{CommandResult, Failure, set_up_error, usage_error};
use crate::preflight;
use ordeal_reproduce::replay::{Entry, enter};

const HTTP_SOURCE: &str = "http";

/// Arguments of `ordeal system`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ordeal system list\n  ordeal system init my-system")]
pub struct SystemArgs {
    #[command(subcommand)]
    command: SystemCommand,
}

#[derive(Debug, Subcommand)]
enum SystemCommand {
    /// List the presets with their workloads and parameters
    #[command(after_help = "Examples:\n  ordeal system list\n  ordeal system list etcd --json")]
    List {
        /// Describe only this preset or system file
        #[arg(value_name = "NAME|FILE")]
        system: Option<String>,
        /// Print one line of JSON
        #[arg(long)]
        json: bool,
    },
    /// Write a working example: a system file, and a server and client in Python
    #[command(
        after_help = "Examples:\n  ordeal system init my-system\n  ordeal system init my-api --from http\n  \
        ordeal system init my-etcd --from etcd"
    )]
    Init {
        /// Directory for the files; existing files are never overwritten
        dir: PathBuf,
        /// Write an example with an HTTP API, or a copy of a preset, instead
        #[arg(long, value_name = "NAME", value_parser = sources())]
        from: Option<String>,
    },
    /// Start a system without faults and check its file, probes, client and actions step by step
    #[command(after_help = "Examples:\n  ordeal system check system.toml\n  \
        ordeal system check etcd --set bin=./bin/etcd --workload lock\n\n\
        Exit codes: 0 all steps passed, 2 invalid --set or --workload, 3 invalid file, 13 a step failed.")]
    Check {
        /// A preset, a system file or a compose file
        #[arg(value_name = "NAME|FILE", required_unless_present = "compose")]
        system: Option<String>,
        /// A compose file, as for `ordeal run`
        #[arg(long, value_name = "FILE", conflicts_with = "system")]
        compose: Option<String>,
        /// Set a parameter of the system file, or a variable of the compose file; can be repeated
        #[arg(long, value_name = "KEY=VALUE")]
        set: Vec<String>,
        /// Try only this workload [default: all of the system's]
        #[arg(long, value_name = "NAME")]
        workload: Option<String>,
    },
}

pub(super) fn execute(args: &SystemArgs) -> CommandResult {
    match &args.command {
        SystemCommand::List { system, json } => list(system.as_deref(), *json),
        SystemCommand::Init { dir, from } => print(&init(dir, from.as_deref()).map_err(set_up_error)?, 0),
        SystemCommand::Check { system, compose, set, workload } => {
            let name = system.as_ref().or(compose.as_ref()).expect("clap requires one");
            let file = load(name, set)?;
            if file.system.lists_nodes() {
                return check_running(name, set, workload.as_deref());
            }
            if let Some(workload) = workload {
                file.check_supports(workload).map_err(usage_error)?;
            }
            check(&file, workload.as_deref()).map_err(set_up_error)
        }
    }
}

/// Loads a system file without drawing its parameters.
pub(super) fn load(name: &str, set: &[String]) -> Result<FileAdapter, Failure> {
    FileAdapter::load(name, &mut set.to_vec(), (None, None), None)
}

fn list(only: Option<&str>, as_json: bool) -> CommandResult {
    let names = only.map_or_else(|| PRESETS.map(|(name, _)| name).to_vec(), |name| vec![name]);
    let mut systems = Vec::new();
    for name in names {
        let file = load(name, &[])?;
        file.system.definition().print_warnings();
        systems.push(file.summary.masked());
    }
    if as_json {
        return print_json(&json!({"version": 1, "systems": systems}), 0);
    }
    print(&systems.iter().map(describe).collect::<Vec<_>>().join("\n"), 0)
}

fn describe(system: &SystemSummary) -> String {
    let mut text = format!("{:<12} {}\n", system.name, system.description);
    let mut row = |label: &str, value: &str| _ = writeln!(text, "  {label:<10} {}", printable(value));
    row("workloads", &system.workloads.join(", "));
    system.roles.iter().for_each(|role| row("role", role));
    for (name, declared) in &system.parameters {
        let values = declared.as_array().map_or(std::slice::from_ref(declared), Vec::as_slice);
        let values: Vec<&str> = values.iter().filter_map(toml::Value::as_str).collect();
        row("--set", &format!("{name}={}", values.join("|")));
    }
    system.vary.iter().for_each(|(name, values)| row("varies", &format!("{name}: {}", values.join(", "))));
    for (name, values) in &system.vary_fast {
        row("if fast", &format!("{name}: {}", values.join(", ")));
    }
    if !system.actions.is_empty() {
        row("actions", &system.actions.join(", "));
    }
    if !system.states.is_empty() {
        row("states", &system.states.join(", "));
    }
    if let Some(missing) = &system.missing {
        row("missing", &missing.replace('\n', "; "));
    }
    text
}

/// Returns the values of `init --from`.
fn sources() -> Vec<&'static str> {
    [HTTP_SOURCE].into_iter().chain(PRESETS.map(|(name, _)| name)).collect()
}

fn init(dir: &Path, source: Option<&str>) -> anyhow::Result<String> {
    let files = match PRESETS.into_iter().find(|(name, _)| Some(*name) == source) {
        Some((_, text)) => vec![(FILE_NAME, text)],
        None if source == Some(HTTP_SOURCE) => HTTP_EXAMPLE.to_vec(),
        None => EXAMPLE.to_vec(),
    };
    for path in files.iter().map(|(name, _)| dir.join(name)) {
        ensure!(path.symlink_metadata().is_err(), "{} exists\nhint: name another directory", path.display());
    }
    let mut report = String::new();
    for (name, text) in files {
        let path = dir.join(name);
        fs::create_dir_all(dir)
            .and_then(|()| fs::write(&path, text))
            .with_context(|| format!("write {}\nhint: name a writable directory", path.display()))?;
        writeln!(report, "wrote {}", path.display())?;
    }
    let file = dir.join(FILE_NAME).display().to_string();
    let file = ordeal_history::display::shell_word(&file);
    Ok(format!("{report}next: ordeal system check {file} && ordeal run --system {file}\n"))
}

/// Watches a running cluster for a moment. Only a run with faults can try the commands of its hosts.
fn check_running(name: &str, set: &[String], workload: Option<&str>) -> CommandResult {
    let store = tempfile::tempdir().map_err(set_up_error)?;
    let options = Options {
        system: Some(name.to_owned()),
        set: set.to_vec(),
        workload: workload.map(Into::into),
        time: Some(Duration::from_secs(2)),
        ..Options::default()
    };
    let spec = super::run::resolve(RunRequest::of(options).load(store.path().to_owned())?)?;
    let result = spec.run(ExistingLab::choice(), &Screen::new()).map_err(set_up_error)?;
    let exit = if result.summary.exit == 0 { 0 } else { Cause::SetUp.code() };
    print(&format!("{}\n", printable(&result.outcome().to_string())), exit)
}

fn check(file: &FileAdapter, workload: Option<&str>) -> anyhow::Result<ExitCode> {
    file.system.definition().check_network(NetChoice::Auto)?;
    file.system.load_images()?;
    if let Entry::Elsewhere(code) = enter(NetChoice::Kernel)? {
        return Ok(code.into());
    }
    preflight::check(file, workload, &|step, found| _ = print(&format!("ok  {step:<12} {found}\n"), 0))?;
    Ok(ExitCode::SUCCESS)
}
