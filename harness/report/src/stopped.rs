//! The state of the nodes when a run was stopped at its first violation.

use std::fmt::Write;

use ordeal_output::escape::Escaped;
use ordeal_results::artifacts::Stop;
use ordeal_results::verdict::SavedFile;

/// Writes the section, if the run was stopped.
pub(super) fn section(page: &mut String, stop: Option<&Stop>, files: &[SavedFile]) {
    let Some(stop) = stop else { return };
    let _ = writeln!(
        page,
        "<h2>Stopped at the first violation</h2>\n<p>{}. The full diagnostics of each node are in the directory \
         <code>stopped</code> of the run. Their last lines follow.</p>",
        Escaped(&stop.to_string())
    );
    for SavedFile { name, text } in files {
        // The status is short, so it is not folded.
        let open = if name == "status" { " open" } else { "" };
        let (name, text) = (Escaped(name), Escaped(text));
        let _ = writeln!(page, "<details{open}><summary>{name}</summary><pre>{text}</pre></details>");
    }
}
