//! Rules of the build: `cargo test` reuses what `cargo run` has compiled, and optimizes no library a second time.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::Value;

use super::root;

/// Cargo compiles a crate again if its features differ, and then everything that depends on it.
#[test]
fn the_tests_add_no_feature_to_a_dependency_of_the_binary() {
    let of_binary = crates_with_features(&["--edges=normal,build"]);
    assert!(of_binary.iter().any(|line| line.starts_with("memchr ")), "{of_binary:#?}");
    let of_tests = crates_with_features(&["--edges=normal,build,dev"]);
    let rebuilt = Vec::from_iter(of_binary.difference(&of_tests));
    assert!(
        rebuilt.is_empty(),
        "`cargo test` would compile these again: {rebuilt:#?}\n\
         hint: `cargo tree -e features -i CRATE` shows the added feature; name it in [workspace.dependencies]"
    );

    let with_feature = crates_with_features(&["--edges=normal,build,dev", "--features=mutants"]);
    assert!(!of_binary.is_subset(&with_feature), "an added feature must be seen");
}

/// Unit tests compile their library again, at the level of its package.
#[test]
fn no_optimized_library_builds_its_own_unit_tests() {
    let manifest = include_str!("../../Cargo.toml");
    let (_, optimized) = manifest.split_once("[profile.dev.package]").expect("the development profile");
    let metadata: Value =
        serde_json::from_str(&cargo(&["metadata", "--no-deps", "--format-version=1"])).unwrap();
    let mut libraries = 0;
    for package in metadata["packages"].as_array().unwrap() {
        let name = package["name"].as_str().unwrap();
        if !optimized.contains(&format!("\n{name} = {{ opt-level")) {
            continue;
        }
        for target in package["targets"].as_array().unwrap() {
            if target["kind"][0] == "lib" {
                assert_eq!(
                    target["test"], false,
                    "{name}: move its unit tests to a package such as node/tests"
                );
                libraries += 1;
            }
        }
    }
    assert!(libraries > 0, "the optimized libraries must be seen");
}

/// The harness sees no more of a node than any client does.
#[test]
fn the_harness_links_neither_the_node_nor_its_log() {
    let crates = crates_with_features(&["--package=ordeal-harness", "--edges=normal,build,dev"]);
    let has = |name: &str| crates.iter().any(|line| line.starts_with(&format!("ordeal-{name} ")));
    assert!(has("client") && has("lab") && !has("node") && !has("wal"), "{crates:#?}");
}

/// Returns a line for each crate of a build, with its version and its features.
fn crates_with_features(flags: &[&str]) -> BTreeSet<String> {
    let tree = cargo(&[&["tree", "--prefix=none", "--format={p} [{f}]"], flags].concat());
    tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

fn cargo(args: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO"));
    command.args(args).args(["--locked", "--offline", "--color=never"]).current_dir(root());
    let output = command.output().expect("cargo starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("UTF-8")
}
