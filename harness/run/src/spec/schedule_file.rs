//! A schedule file, which is read in two steps: its settings choose the system, and its faults may use that system's names.

use std::path::{Path, PathBuf};

use anyhow::anyhow;
use ordeal_output::exit::Cause;
use ordeal_output::failure::Failure;
use ordeal_output::progress::say;
use ordeal_plan::run_setting::RunSetting;
use ordeal_plan::{Entry, NodeNames, Options, Schedule, shadowed_names};
use ordeal_system::Capabilities;

use crate::request::RunRequest;

/// A schedule whose settings have been parsed.
pub struct ScheduleFile {
    pub(super) options: Options,
    /// The settings that are no part of a plan.
    pub(crate) request: RunRequest,
    path: PathBuf,
    text: String,
}

impl ScheduleFile {
    /// Reads the file and its `set` lines.
    pub fn read(path: &Path) -> Result<ScheduleFile, Failure> {
        let hint = "hint: `ordeal run --dry-run` prints a schedule to start from";
        let read_error = |error: std::io::Error| invalid(path, &format!("{error}\n{hint}"));
        // With the kernel backend this program re-executes itself and reads the file again, which a pipe does not
        // allow.
        if !std::fs::metadata(path).map_err(read_error)?.is_file() {
            let hint = "hint: write it to a file first, and use `--schedule faults.txt`";
            return Err(invalid(
                path,
                &format!("not a regular file, but it must be read more than once\n{hint}"),
            ));
        }
        let text = ordeal_history::text::read(path).map_err(read_error)?;
        let Schedule { mut options, .. } =
            Schedule::read(&text, None).map_err(|error| invalid(path, &error.to_string()))?;
        // A file that is not in the working directory may be beside the schedule, as in an export.
        let next_to_schedule =
            |name: &Path| Some(path.with_file_name(name)).filter(|it| !name.exists() && it.exists());
        options.node_bin = options.node_bin.map(|name| next_to_schedule(&name).unwrap_or(name));
        if let Some(name) = options.system.as_mut().filter(|name| name.contains(['/', '.']))
            && let Some(found) = next_to_schedule(Path::new(name))
        {
            *name = found.display().to_string();
        }
        // They describe that file, and not the run that is made from it.
        options.finding = None;
        options.recurs = None;
        let mut request = RunRequest::default();
        for setting in &options.run_settings {
            let own = request_of(setting).map_err(|error| invalid(path, &format!("`{setting}`: {error}")))?;
            request = own.over(request);
        }
        Ok(ScheduleFile { options, request, path: path.to_owned(), text })
    }

    /// Parses the faults.
    pub(super) fn faults(&self, system: &Capabilities) -> Result<Vec<Entry>, Failure> {
        let entries = self.parse(system)?;
        // Warn once: inside the namespaces, the file is being read for the second time.
        if !ordeal_lab::is_inside() {
            let path = self.path.display();
            if entries.is_empty() {
                say(&format!("warning: schedule {path} has no faults, so none will be injected"));
            }
            for word in shadowed_names(&self.text, &NodeNames::of(system)) {
                say(&format!(
                    "warning: schedule {path}: `{word}` has its built-in meaning; write \"{word}\" in double quotes for the \
                     host or role of that name"
                ));
            }
        }
        Ok(entries)
    }

    /// Like [`ScheduleFile::faults`], without warnings.
    pub(super) fn parse(&self, system: &Capabilities) -> Result<Vec<Entry>, Failure> {
        match Schedule::read(&self.text, Some(system)) {
            Ok(parsed) => Ok(parsed.entries),
            Err(error) => Err(invalid(&self.path, &error.to_string())),
        }
    }
}

fn request_of(RunSetting { name, value }: &RunSetting) -> anyhow::Result<RunRequest> {
    let is_switch = ["pcap", "stop-at-violation"].contains(&name.as_str());
    match value.as_str() {
        "true" if is_switch => RunRequest::parse(&[format!("--{name}")]),
        "false" if is_switch => Ok(RunRequest::default()),
        _ if is_switch => Err(anyhow!("expected true or false")),
        _ => RunRequest::parse(&[format!("--{name}={value}")]),
    }
}

fn invalid(path: &Path, reason: &str) -> Failure {
    Failure { cause: Cause::BadInput, error: anyhow!("schedule {}: {reason}", path.display()) }
}
