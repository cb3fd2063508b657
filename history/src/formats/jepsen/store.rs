//! The directory that Jepsen keeps for a test: `store/<name>/<time>`.

use std::fs::File;
use std::path::{Path, PathBuf};

use crate::formats::edn::parser::Syntax;
use crate::formats::edn::stream::Forms;

/// Returns the best history file in the directory. Jepsen's binary files come last, and only yield an error
/// that names them.
pub(crate) fn history_in(directory: &Path) -> Option<PathBuf> {
    let names =
        ["history.edn", "history.edn.gz", "history.txt", "history.txt.gz", "test.jepsen", "test.fressian"];
    names.iter().map(|name| directory.join(name)).find(|file| file.is_file())
}

/// Describes Jepsen's own verdict, for comparison only.
pub(crate) fn recorded_verdict(directory: &Path) -> Option<String> {
    Some(format!("results.edn: Jepsen's own checkers said :valid? {}", jepsen_verdict(directory)?))
}

/// Returns the `:valid?` of the `results.edn` in the directory of a Jepsen test: `true`, `false` or `:unknown`.
#[must_use]
pub fn jepsen_verdict(directory: &Path) -> Option<String> {
    let file = File::open(directory.join("results.edn")).ok()?;
    let (results, _) = Forms::new(file, Syntax::Edn).next_form().ok()??;
    Some(results.get("valid?")).filter(|verdict| !verdict.is_nil()).map(ToString::to_string)
}
