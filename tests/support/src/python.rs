//! Starts Python without the script of a version manager, which takes longer than the interpreter itself.

use std::env;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

/// Returns a `PATH` on which `python3` is the interpreter itself, if it is a shim such as pyenv's on ours.
#[must_use]
pub fn path_without_python_shim() -> &'static OsStr {
    static PATH: LazyLock<OsString> = LazyLock::new(|| {
        let mut directories = Vec::from_iter(env::split_paths(&env::var_os("PATH").unwrap_or_default()));
        if let Some(at) = directories.iter().position(|directory| directory.join("python3").is_file())
            && directories[at].ends_with("shims")
            && let Some(directory) = interpreter_directory()
        {
            directories.insert(at, directory);
        }
        env::join_paths(directories).expect("the directories of a path")
    });
    &PATH
}

fn interpreter_directory() -> Option<PathBuf> {
    let output = Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output().ok()?;
    let executable = PathBuf::from(String::from_utf8(output.stdout).ok()?.trim_end());
    executable.parent().map(PathBuf::from)
}
