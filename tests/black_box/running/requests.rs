//! The requests for a running cluster that are planned or refused without contacting it.

use crate::support::example::Example;

/// Returns a directory with the first file of the manual, on addresses that nothing is sent to.
fn documented() -> Example {
    let page =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/running-clusters.md")).unwrap();
    let example = Example::empty();
    for (name, block) in ["system.toml", "pods.toml"].into_iter().zip(page.split("```toml\n").skip(1)) {
        let mut text = block.split("```").next().unwrap().to_owned();
        for number in 0..4 {
            let address = format!("127.0.0.{}", number + 1);
            text = text.replace(&format!("db{number}.example.com"), &address);
            text = text.replace(&format!("etcd-{number}.etcd"), &address);
        }
        example.write(name, &text);
    }
    example.write_program("bin/kubectl", "#!/bin/sh\nexit 1\n");
    example.write_program("bin/ssh", "#!/bin/sh\nexit 1\n");
    for name in ["system.toml", "pods.toml"] {
        example.edit(name, "preset", "path = ['bin']\npreset");
    }
    example
}

#[test]
fn the_files_of_the_manual_get_only_the_faults_that_are_named() {
    let example = documented();
    assert!(example.read("system.toml").lines().count() <= 15);
    for file in ["system.toml", "pods.toml"] {
        let plan = |flags: &str| example.json(format!("run --system {file} --dry-run {flags}").trim(), 0);
        assert_eq!(plan("")["faults"], serde_json::json!([]));
        let plan = plan("--faults kill,pause,partition");
        assert_eq!(plan["settings"]["faults"], serde_json::json!(["kill", "pause", "partition"]));
        assert!(!plan["faults"].to_string().contains("action-"), "{plan}");
    }
}

#[test]
fn whatever_needs_nodes_of_its_own_is_refused() {
    let example = documented();
    example.write("schedule", "1 kill n1 for 1\n");
    for (line, code, cause) in [
        ("run --system system.toml --faults all", 2, "only the kinds that you name"),
        ("run --system system.toml --schedule schedule", 2, "it lacks kill"),
        ("run --system system.toml --nodes 5", 2, "has 3"),
        ("run --system system.toml --keep-up", 2, "stays up anyway"),
        ("run --system system.toml --set fsync=off", 2, "unknown parameter"),
        ("run --cluster", 13, "no cluster runs"),
        ("crash-test --system system.toml", 3, "nodes that Ordeal starts"),
        ("cluster up --system system.toml", 13, "cannot start"),
        ("nightly --system system.toml --jobs 2", 2, "one run at a time"),
        ("nightly --system etcd --faults kill", 2, "already running"),
    ] {
        example.run(line).exits(code).reports_error(cause);
    }
    let failed = example.run("run --system system.toml --faults kill").exits(13);
    assert!(
        failed.stderr.starts_with("running cluster: n1 at 127.0.0.2:2379 through `ssh "),
        "{}",
        failed.stderr
    );
    failed.stderr_has("must not ask for a password");
}
