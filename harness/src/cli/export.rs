//! `ordeal export`: a bug report of a failing run or crash test, with the files that reproduce it.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
use ordeal_base::text::printable;
use ordeal_history::display::shell_word;
use ordeal_output::exit::Cause;
use ordeal_output::progress::say;
use ordeal_results::artifacts::{LATEST, RunDir, RunResult, RunState, RunsDir};

use super::output::print;
use super::{CommandResult, Failure, StoreArgs, input_error, set_up_error, usage_error};
use ordeal_reproduce::export::{CrashExport, RunExport, SCHEDULE, SetUp, Written};
use ordeal_reproduce::replay::applicable;

/// Flags of `ordeal export`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ordeal export latest -o lost-write
      write README.md, the script `reproduce`, the system's files, the logs, a failed node's data and report.html
  ordeal export ordeal-runs/crash-tests/latest/failure-1 -o torn-log
      export a finding of a crash test, with its disk image
  ordeal export latest -o lost-write --include lib
      also copy a directory that the system file does not name

The system is started once from a copy of the export, to check that it is complete. A running cluster is left alone.

Run `ordeal shrink` or `ordeal replay` first: the export then describes the shrunk run, and states the rate at which \
it fails. Secrets, private files, home directories and the values of your environment variables are left out, and README.md says what a \
reader must supply.

Exit codes: 0 written, 3 the run is missing, damaged or did not fail, 2 the directory is not empty, 13 it cannot be \
written, or the system starts from the original files but not from the export.")]
pub struct ExportArgs {
    /// The name or path of a run, a crash test, or one of its findings
    #[arg(value_name = "RUN", default_value = LATEST)]
    run: String,
    /// The directory to create
    #[arg(short, long, value_name = "DIR")]
    output: PathBuf,
    /// Also copy this file or directory; can be repeated
    #[arg(long, value_name = "PATH")]
    include: Vec<PathBuf>,
    #[command(flatten)]
    store: StoreArgs,
}

pub(super) fn execute(args: &ExportArgs) -> CommandResult {
    let store = &args.store.store;
    match RunsDir::at(store).find(&args.run) {
        Ok(run) => export_run(&run, args),
        Err(no_run) => {
            let found = CrashExport::find(store, &args.run).and_then(|found| Ok(found.ok_or(no_run)?));
            let export = found.map_err(input_error)?;
            write_atomically(&args.output, |dir| export.write(dir, &args.include))
        }
    }
}

fn export_run(run: &RunDir, args: &ExportArgs) -> CommandResult {
    let result = failed(run).map_err(input_error)?;
    let required_ops =
        result.summary.require_ops.map(|count| format!(" --require-ops {count}")).unwrap_or_default();
    let export = RunExport::of(run, result).map_err(input_error)?;
    let required = run.read_requirements().map_err(input_error)?;
    let command = super::shrink::command(SCHEDULE, applicable(&required, &export.schedule)) + &required_ops;
    if export.rate.is_none() {
        let name = shell_word(&run.path().display().to_string());
        say(&format!(
            "warning: the reproduction rate is unknown\nhint: `ordeal replay {name}` measures it, and so does `shrink`"
        ));
    }
    write_atomically(&args.output, |dir| export.write(dir, &command, &args.include))
}

fn write_atomically(out: &Path, write: impl FnOnce(&Path) -> anyhow::Result<Written>) -> CommandResult {
    if out.symlink_metadata().is_ok() && !fs::read_dir(out).is_ok_and(|mut entries| entries.next().is_none())
    {
        return Err(usage_error(anyhow!(
            "{} already exists and is not an empty directory\nhint: name another with -o",
            out.display()
        )));
    }
    // An export that cannot be written leaves nothing behind.
    let context = || format!("write {}", out.display());
    let part = create_staging_dir(out).with_context(context).map_err(set_up_error)?;
    let Written { notes, set_up } = write(part.path()).map_err(|error| {
        let is_output = error.chain().count() == 1 && error.is::<std::io::Error>();
        Failure { cause: if is_output { Cause::SetUp } else { Cause::BadInput }, error }
    })?;
    publish(part.path(), out).with_context(context).map_err(set_up_error)?;
    notes.iter().for_each(|note| say(&printable(&format!("note: {note}"))));
    let explain = |headline: &str, error: anyhow::Error| {
        format!("{headline}: {error:#}").lines().for_each(|line| say(&printable(line)));
    };
    match set_up {
        SetUp::Works | SetUp::OfRunningCluster => {}
        SetUp::Unchecked(error) => {
            explain("warning: the export is not checked, because its system does not start here", error);
        }
        SetUp::Broken(error) => {
            explain("error: the system does not start from the export", error);
            say(&printable(&format!(
                "hint: repair the files in {}, or export again with --include for those that are missing",
                out.display()
            )));
            return Ok(Cause::SetUp.code().into());
        }
    }
    print(&format!("{}\n", out.join("README.md").display()), 0)
}

fn failed(run: &RunDir) -> anyhow::Result<RunResult> {
    let (name, hint) = (run.name(), "hint: `ordeal list` shows the runs that failed");
    let RunState::Judged(result) = run.state()? else { bail!("run {name} has no verdict\n{hint}") };
    ensure!(result.summary.exit != 0, "run {name} did not fail\n{hint}");
    if let Some(scenario) = &result.summary.scenario {
        let seed = result.summary.settings.seed;
        bail!(
            "run {name} has no schedule\nhint: `ordeal run --scenario {scenario} --seed {seed}` runs it again"
        );
    }
    Ok(*result)
}

/// Creates a temporary directory on the file system of `out`.
fn create_staging_dir(out: &Path) -> std::io::Result<tempfile::TempDir> {
    let parent = if out.is_dir() { out.to_owned() } else { std::path::absolute(out)?.with_file_name("") };
    fs::create_dir_all(&parent)?;
    let mode = PermissionsExt::from_mode(0o777);
    tempfile::Builder::new().prefix(".export").permissions(mode).tempdir_in(parent)
}

/// An existing directory is filled and not replaced, because it may be the working directory.
fn publish(part: &Path, out: &Path) -> std::io::Result<()> {
    if !out.is_dir() {
        return fs::rename(part, out);
    }
    fs::read_dir(part)?
        .try_for_each(|entry| entry.and_then(|it| fs::rename(it.path(), out.join(it.file_name()))))
}
