//! Finds the files of a stored system in another checkout.
//!
//! A run stores its system's directory as an absolute path. A run that was downloaded from CI therefore names a directory
//! that this machine lacks, while the same files are in the checkout in which the user works.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use anyhow::{Context, bail};
use regex_lite::Regex;

/// A path below `{{ here }}`. The second group shows that a template or a pattern continues it.
static BELOW_HERE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"\{\{-?\s*here\s*-?\}\}/([^\s"'\\{*,:;]+)([{*])?"#).expect("valid"));

/// Returns the directory that stands for `here`, the stored directory of the system file with this `text`.
///
/// That is `here` itself if it exists. Otherwise it is the longest end of that path which exists below the working
/// directory, and has the files that `text` names.
///
/// # Errors
/// If no such directory has them.
pub fn relocate(here: &Path, text: &str) -> anyhow::Result<PathBuf> {
    if here.exists() {
        return Ok(here.to_owned());
    }
    let working_dir = std::env::current_dir().context("the current directory")?;
    relocate_below(&working_dir, here, text)
}

fn relocate_below(working_dir: &Path, here: &Path, text: &str) -> anyhow::Result<PathBuf> {
    let mut files = BTreeSet::new();
    for path in BELOW_HERE.captures_iter(text) {
        if path.get(2).is_none() {
            files.insert(path[1].to_owned());
        }
    }
    for ancestor in Vec::from_iter(here.ancestors()).into_iter().rev() {
        let end = here.strip_prefix(ancestor).expect("a path starts with its ancestors");
        let candidate: PathBuf = working_dir.join(end).components().collect();
        if candidate.is_dir() && files.iter().all(|file| candidate.join(file).exists()) {
            return Ok(candidate);
        }
    }
    bail!(
        "the system's directory {} does not exist\nhint: run this in the checkout that has its files: {}",
        here.display(),
        Vec::from_iter(files).join(", ")
    )
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_longest_end_of_the_path_that_has_the_files_stands_for_it() {
        let checkout = tempfile::tempdir().unwrap();
        let root = checkout.path();
        for file in ["tests/kv/server.py", "kv/server.py", "main.py"] {
            fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
            fs::write(root.join(file), "").unwrap();
        }
        let find = |here: &str, text: &str| relocate_below(root, Path::new(here), text);
        let server = r#"command = ["{{ here }}/server.py", "{{here}}/conf-{{ id }}"]"#;
        assert_eq!(find("/ci/app/tests/kv", server).unwrap(), root.join("tests/kv"));
        assert_eq!(find("/ci/kv", "'{{ here }}/main.py'").unwrap(), root);
        assert_eq!(find("/ci/app", "a preset names no files").unwrap(), root);
        let error = find("/ci/app/other", server).unwrap_err().to_string();
        assert!(error.contains("/ci/app/other") && error.ends_with("its files: server.py"), "{error}");
    }
}
