//! The results directory of `ordeal nightly`, where a command expects a run.

use std::path::{Path, PathBuf};

use anyhow::bail;
use ordeal_report::repeat;
use ordeal_results::artifacts::{LATEST, RunsDir};

use super::outfile::write_atomically;
use super::output::{print, print_json};
use super::{CommandResult, Failure, input_error, set_up_error};
use ordeal_night::report::Report;
use ordeal_night::store::{FAILURES, PAGE, is_store};

/// Returns the results directory that a name stands for. `latest` stands for a `--store` that is one.
pub(super) fn find(name: &str, store: &Path) -> Option<PathBuf> {
    let dir = if name == LATEST { store } else { Path::new(name) };
    (is_store(dir) && RunsDir::at(store).find(name).is_err()).then(|| dir.to_owned())
}

/// Fails if the name stands for a results directory, and says where its runs are.
pub(super) fn refuse(name: &str, store: &Path) -> anyhow::Result<()> {
    let Some(dir) = find(name, store) else { return Ok(()) };
    let (runs, dir) = (dir.join(FAILURES), dir.display());
    bail!(
        "{dir} holds the results of nights, and is not one run\n\
         hint: `ordeal show {dir}` lists their failures; name one of the runs in {}",
        runs.display()
    )
}

/// Prints the newest night as it did at its end.
pub(super) fn show(dir: &Path, is_json: bool) -> CommandResult {
    let report = Report::read(dir).map_err(input_error)?;
    if is_json { print_json(&report, 0) } else { print(&report.text(), 0) }
}

/// Returns the path of the page, which is drawn if it is missing or `again` is set.
pub(super) fn page(dir: &Path, again: bool) -> Result<PathBuf, Failure> {
    let path = dir.join(PAGE);
    if again || !path.exists() {
        let report = Report::read(dir).map_err(input_error)?;
        write_atomically(&path, |part| std::fs::write(part, report.html()).map_err(set_up_error))?;
        // The directory may have been moved, and the pages to which this one links have paths too.
        report.write_own_page(dir).map_err(set_up_error)?;
        for run in RunsDir::at(&dir.join(FAILURES)).runs().unwrap_or_default() {
            repeat::relocate(run.path(), run.path()).map_err(set_up_error)?;
        }
    }
    Ok(path)
}
