//! The version of Rust stands in the workspace's manifest, and every other mention agrees with it.

use std::fs;
use std::path::Path;

use regex_lite::Regex;

use super::root;

const REQUIRED: &str = env!("CARGO_PKG_RUST_VERSION");
/// Manuals, manifests and recipes. Source code names only the versions that programs under test were built with.
const EXTENSIONS: [&str; 6] = ["md", "toml", "yml", "yaml", "sh", "sbatch"];
const GENERATED_DIRS: [&str; 5] = ["target", ".git", "node_modules", "ordeal-runs", "ordeal-nightly"];

#[test]
fn every_mention_of_rust_has_the_required_version() {
    let mut found = Vec::new();
    collect(&root(), &mut found);
    for file in
        ["README.md", "docs/machines.md", ".ci/run", ".github/workflows/ci.yml", "findings/Cargo.toml"]
    {
        assert!(found.iter().any(|(path, _)| root().join(file) == Path::new(path)), "{file} is not seen");
    }
    found.retain(|(_, version)| version != REQUIRED);
    assert!(found.is_empty(), "Cargo.toml requires Rust {REQUIRED}: {found:#?}");
}

#[test]
fn each_way_to_name_a_version_is_seen() {
    for template in [
        "You need Rust\nVERSION.",
        "FROM rust:VERSION-bookworm",
        "rust-version = \"VERSION\"",
        "rust-toolchain: VERSION",
        "rustup toolchain install VERSION.0",
        "cargo +VERSION build",
    ] {
        assert_eq!(mentions(&template.replace("VERSION", "1.95")), ["1.95"], "{template}");
    }
}

fn mentions(text: &str) -> Vec<String> {
    let before = r"\brustc?[ :\n=]|rust-version|toolchain:|rustup [a-z ]+|cargo \+";
    let mention = Regex::new(&format!(r#"(?i)(?:{before})[ ="']*(1\.\d+)"#)).unwrap();
    mention.captures_iter(text).map(|found| found[1].to_owned()).collect()
}

/// Adds the path and the version of each mention below `dir`.
fn collect(dir: &Path, found: &mut Vec<(String, String)>) {
    for entry in fs::read_dir(dir).unwrap() {
        let entry = entry.unwrap();
        let path = entry.path();
        if entry.file_type().unwrap().is_dir() {
            let is_generated =
                GENERATED_DIRS.iter().any(|name| path.ends_with(name)) || path.join("pyvenv.cfg").exists();
            if !is_generated {
                collect(&path, found);
            }
        } else if dir == root().join(".ci")
            || EXTENSIONS.iter().any(|it| path.extension() == Some(it.as_ref()))
        {
            let text = String::from_utf8_lossy_owned(fs::read(&path).unwrap());
            for version in mentions(&text) {
                found.push((path.display().to_string(), version));
            }
        }
    }
}
