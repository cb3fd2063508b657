//! Commands, hints and saved endpoints reach the cluster that they name, and a restart keeps its settings.

use std::path::Path;
use std::process::Command;

use super::Detached;
use crate::{CommandOutput, ORDEAL, execute, processes_of};

const ONE_NODE: [&str; 2] = ["--nodes", "1"];

/// Runs a script that has `ordeal` on its path, after saving the variables of `saved`.
fn shell(saved: &Detached, script: &str) -> CommandOutput {
    let bin = Path::new(ORDEAL).parent().unwrap().display();
    let script =
        format!("PATH={bin}:$PATH; eval \"$(ordeal cluster env --dir {:?})\"; {script}", saved.dir());
    execute(Command::new("sh").args(["-c", &script]).env_remove("ORDEAL_CLUSTER").current_dir(&saved.cwd))
}

#[test]
fn saved_variables_do_not_divert_commands_that_name_another_cluster() {
    let (first, second) = (Detached::up(&ONE_NODE), Detached { cwd: tempfile::tempdir().unwrap() });
    let dir = second.dir();
    let up =
        shell(&first, &format!("ordeal cluster up --detach --nodes 1 --groups 2 --dir {dir:?}")).exits(0);
    let hint = |output: &CommandOutput, prefix: &str| {
        output.stderr.lines().find_map(|line| line.strip_prefix(prefix)).unwrap().to_owned()
    };
    shell(&first, &hint(&up, "hint: try: ")).exits(0);
    second.kv(&["get", "greeting"]).exits(0);

    let conflict = format!("ORDEAL_CLUSTER={dir:?} ordeal kv put greeting hello");
    shell(&first, &conflict).exits(2).reports_error("another cluster");
    let conflict = format!("ORDEAL_CLUSTER={dir:?} ordeal mr status --output counts");
    shell(&first, &conflict).exits(2).reports_error("another cluster");
    first.kv(&["get", "greeting"]).exits(1);
    let switched =
        format!("export ORDEAL_CLUSTER=ordeal-cluster; eval \"$(ordeal cluster env --dir {dir:?})\"");
    shell(&first, &format!("{switched}; ordeal kv get greeting")).exits(0);

    second.kv(&["groups", "leave", "g1"]).exits(0);
    let refused = second.kv(&["groups", "join", "g1=n1"]).exits(5);
    shell(&first, &hint(&refused, "hint: name it without nodes: ")).exits(0);
    second.kv(&["groups", "leave", "g2"]).exits(0);
}

#[test]
fn a_copied_cluster_does_not_take_over_the_addresses_of_its_original() {
    let (original, copy) = (Detached::up(&ONE_NODE), Detached { cwd: tempfile::tempdir().unwrap() });
    let names = ["ORDEAL_ENDPOINTS", "ORDEAL_HTTP"];
    let saved = names.map(|name| original.variable(name));
    original.run(&["cluster", "down"]).exits(0);
    execute(Command::new("cp").arg("-a").arg(original.dir()).arg(copy.dir())).exits(0);
    copy.start(&[]);
    for (name, saved) in names.into_iter().zip(saved) {
        assert_ne!(copy.variable(name), saved);
    }
}

#[test]
fn node_arguments_are_remembered_until_others_are_given() {
    let cluster = Detached::up(&["--nodes=1", "--net=proxy", "--node-arg=--quota-bytes=99999999"]);
    let has_quota_after = |flags: &[&str]| {
        cluster.run(&["cluster", "down"]).exits(0);
        cluster.run(&["cluster", "up", "-d", "--net=proxy", "--node-arg=--no-such-flag"]).exits(13);
        cluster.start(&[&["--net=proxy"], flags].concat());
        processes_of(&cluster.dir()).iter().any(|(_, line)| line.contains("--quota-bytes=99999999"))
    };
    assert!(has_quota_after(&[]));
    assert!(!has_quota_after(&["--node-arg="]));
    assert!(!has_quota_after(&[]));
}
