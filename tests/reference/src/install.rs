//! Builds the server, and puts it into a test's directory.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use serde_json::Value;

const PROGRAM: &str = "reference-server";

static EXECUTABLE: LazyLock<PathBuf> = LazyLock::new(build);

/// Writes the server's `system.toml` into `dir`, and links the program beside it.
pub fn install(dir: &Path) {
    fs::write(dir.join("system.toml"), include_str!("../system.toml")).expect("the system file");
    symlink(&*EXECUTABLE, dir.join(PROGRAM)).expect("a link to the server");
}

/// Cargo builds only the programs of a test's own package, so the test has to ask for this one.
fn build() -> PathBuf {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let output = Command::new(env!("CARGO"))
        .args([
            "build",
            "--locked",
            "--offline",
            "--message-format=json-render-diagnostics",
            "--bin",
            PROGRAM,
        ])
        .current_dir(workspace)
        .output()
        .expect("cargo starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        let message: Value = serde_json::from_str(line).expect("a message of cargo");
        if let Some(path) = message["executable"].as_str() {
            return path.into();
        }
    }
    panic!("cargo named no executable");
}
