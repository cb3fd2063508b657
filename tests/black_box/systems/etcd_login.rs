//! An etcd that requires a login.

use crate::support::example::Example;

const ENABLE_AUTHENTICATION: &str = r#"#!/bin/sh
post() { curl --silent --fail --output /dev/null --data "$2" "http://$address/v3/auth/$1" || exit; }
address=$1
post user/add '{"name": "root", "password": "correct-horse-battery"}'
post role/add '{"name": "root"}'
post user/grant '{"user": "root", "role": "root"}'
post enable '{}'
"#;

fn with_login(options: &str) -> Option<Example> {
    let example = Example::needing("etcd")?;
    example.run("system init etcd --from etcd").exits(0);
    example.write_program("etcd/enable", ENABLE_AUTHENTICATION);
    let setup = "[[setup]]\ncommand = ['{{ here }}/enable', '{{ ip }}:{{ ports.client }}']\n\n[ready]";
    example.edit("etcd/system.toml", "[ready]", setup);
    example.edit("etcd/system.toml", "enable-grpc-gateway", "bcrypt-cost: 4\nenable-grpc-gateway");
    example.edit("etcd/system.toml", "options = { ", &format!("options = {{ {options}, "));
    Some(example)
}

#[test]
#[ignore = "long"]
fn clients_watches_and_actions_log_in_again_after_a_restart_of_all_nodes() {
    let Some(example) = with_login("user = 'root', password = 'correct-horse-battery'") else { return };
    let steps = "action \"compact\" n1 writes 6 then kill n1 then kill n2 then kill n3 then return n1 then return n2 \
                 then return n3 writes 6 then action \"defragment\" n1 writes 6";
    example.write(
        "schedule",
        &format!("set nodes 3\nset faults kill\nset time 1s\n0 episode walk steps {steps} for 60\n"),
    );
    let summary = example.json("run --system etcd/system.toml --schedule schedule --set election_ms=300", 0);
    assert!(summary["coverage"]["states"]["defragmentation"]["seen"].as_u64() > Some(0), "{summary}");
    assert!(!example.read("ordeal-runs/latest/system.toml").contains("correct-horse"));
}

#[test]
fn a_user_without_a_password_is_refused() {
    let Some(example) = with_login("user = 'root'") else { return };
    example.run("run --system etcd/system.toml --dry-run").exits(3).reports_error("belong together");
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_wrong_password_is_named() {
        let Some(example) = with_login("user = 'root', password = 'wrong-horse-battery'") else { return };
        let output = example.run("system check etcd/system.toml").exits(13);
        assert!((output.stdout + &output.stderr).contains("cannot log in as root"));
    }
}
