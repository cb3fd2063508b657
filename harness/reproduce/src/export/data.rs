//! Copies the files of the nodes that have failed into an export. A maintainer often needs nothing else.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use ordeal_lab::directory::copy_tree;
use ordeal_output::secrets;
use ordeal_results::artifacts::withheld::{Withheld, files_below};
use ordeal_results::artifacts::{RunDir, RunResult};

use super::bundle::redacted;
use super::redact::Redactor;

/// The directory of those files in an export.
const DIR: &str = "data";
/// The most that is copied from one directory. An export is meant to be attached to a bug report.
const BYTES_MAX: u64 = 256 << 20;

/// Copies the data into `out`, from the first of the runs that still has any. Returns the paragraph that describes it, and
/// adds a note for whatever is left out.
pub(super) fn write(
    runs: &[&RunResult],
    out: &Path,
    redactor: &Redactor,
    notes: &mut Vec<String>,
) -> anyhow::Result<Option<String>> {
    let found = runs.iter().map(|run| (run, sources(run))).find(|(_, sources)| !sources.is_empty());
    let Some((run, sources)) = found else { return Ok(None) };
    let mut copied = Vec::new();
    for (name, source) in sources {
        let shown = Path::new(DIR).join(&name);
        let sizes =
            files_below(&source).into_iter().filter_map(|file| source.join(file).symlink_metadata().ok());
        if sizes.map(|metadata| metadata.len()).sum::<u64>() > BYTES_MAX {
            notes.push(format!(
                "{} was left out, because it has over {} MiB.",
                shown.display(),
                BYTES_MAX >> 20
            ));
            continue;
        }
        fs::create_dir_all(out.join(DIR))?;
        copy_tree(&source, &out.join(&shown))?;
        clean(out, &shown, redactor, notes)?;
        let withheld = Withheld::read(run.dir.path()).map(|withheld| withheld.files).unwrap_or_default();
        for file in withheld
            .iter()
            .filter_map(|file| Some(run.dir.path().join(file).strip_prefix(&source).ok()?.to_owned()))
        {
            notes.push(format!("{} was left out, because it has a secret.", shown.join(file).display()));
        }
        copied.push(format!("`{}`", shown.display()));
    }
    if copied.is_empty() {
        return Ok(None);
    }
    let origin = if run.dir == runs[0].dir { "that run" } else { "the original run" };
    Ok(Some(format!(
        "The files of each node that failed, as {origin} left them, are in {}. Binary files are unchanged, so they may \
         contain paths of the machine.",
        copied.join(", ")
    )))
}

/// Returns the data directory of each node with a problem, and the disks on which the audit has found one.
fn sources(run: &RunResult) -> Vec<(String, PathBuf)> {
    let nodes = BTreeSet::from_iter(
        run.problems.iter().filter(|problem| problem.is_bug()).filter_map(|problem| problem.node),
    );
    let data_dir = |node: String| {
        let dir = run.dir.nodes().join(&node).join("data");
        (node, dir)
    };
    let mut sources = Vec::from_iter(nodes.iter().map(ToString::to_string).map(data_dir));
    sources.push((RunDir::CRASH_STATE.to_owned(), run.dir.path().join(RunDir::CRASH_STATE)));
    sources.retain(|(_, dir)| !files_below(dir).is_empty());
    sources
}

/// Takes secrets, private paths and sockets out of a copy.
fn clean(out: &Path, shown: &Path, redactor: &Redactor, notes: &mut Vec<String>) -> anyhow::Result<()> {
    for entry in fs::read_dir(out.join(shown))? {
        let entry = entry?;
        let kind = entry.file_type()?;
        let shown = shown.join(entry.file_name());
        if kind.is_dir() {
            clean(out, &shown, redactor, notes)?;
            continue;
        }
        // A link may name a private path, and few archives take a socket.
        if !kind.is_file() {
            fs::remove_file(entry.path())?;
            continue;
        }
        let bytes = fs::read(entry.path())?;
        let masked = secrets::mask_bytes(&bytes);
        if str::from_utf8(&bytes).is_ok() {
            let text = redacted(&masked, &shown, redactor, notes);
            if text != bytes {
                fs::remove_file(entry.path())?;
                fs::write(entry.path(), text)?;
            }
        } else if *masked != *bytes {
            fs::remove_file(entry.path())?;
            notes.push(format!("{} was left out, because it has a secret.", shown.display()));
        }
    }
    Ok(())
}
