//! Translations of small compose files.

use std::fs;

use toml::{Table, Value};

use crate::system::{ExternalSystem, System};

/// Loads a compose file that has these neighbours, and returns the system file that a run would store.
fn load(text: &str, files: &[(&str, &str)], set: &[&str]) -> Result<(ExternalSystem, Table), String> {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in files.iter().chain(&[("compose.yaml", text)]) {
        fs::write(dir.path().join(name), text).unwrap();
    }
    let set = Vec::from_iter(set.iter().map(ToString::to_string));
    let system =
        ExternalSystem::load(dir.path().to_str().unwrap(), &set).map_err(|error| format!("{error:#}"))?;
    let table = system.file.stored.parse().unwrap();
    Ok((system, table))
}

/// Renders a template, or a list of them.
fn rendered(system: &ExternalSystem, value: &Value) -> Vec<String> {
    let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    values.iter().map(|it| system.scope().render(it.as_str().unwrap()).unwrap()).collect()
}

#[test]
fn numbered_services_form_a_role_and_those_with_clients_come_first() {
    let text = r#"
x-db: &db {image: db, restart: always, depends_on: {init: {condition: service_completed_successfully}}}
services:
  app: {image: app, deploy: {replicas: 2}, depends_on: [db-1], x-ordeal: {faults: []}}
  db-1: {<<: *db, hostname: first}
  db-2: *db
  debug: {image: tools, profiles: [debug], privileged: true}
  init: {image: db}
x-ordeal:
  workloads: [register]
  client: {builtin: etcd}
  roles: {db: {ports: {client: 2379}}}
"#;
    let (system, _) = load(text, &[], &[]).unwrap();
    let roles = system.capabilities().roles;
    let facts = Vec::from_iter(roles.iter().map(|it| (&*it.name, it.hostnames.join(" "), it.serves_clients)));
    assert_eq!(facts, [("db", "first db-2".to_owned(), true), ("app", "app-1 app-2".to_owned(), false)]);
    assert_eq!(
        (roles[1].allows("kill"), roles[0].allows("kill"), roles[0].allows("clocks")),
        (false, true, false)
    );
    assert_eq!((system.layout.size(), system.jobs().len()), (Some(4), 1));
}

#[test]
fn variables_and_commands_are_read_as_docker_reads_them_and_stay_text() {
    let text = r#"
services:
  a:
    image: ${IMAGE:-none}:${TAG?}
    command: run --name "two words" '{{ x }}"\n' a#1 $$HOME
    env_file: [one.env, {path: absent.env, required: false}]
    environment: {BOTH: own, FLAG: no, MODE: 0755, PASSED:, ABSENT:, NESTED: "${EMPTY:-${TAG:+{x}}}|${EMPTY-b}|$UNSET|5$"}
"#;
    let files = [
        (".env", "\u{feff}# comment\r\nIMAGE=file\r\nexport TAG='1'\r\nEMPTY=\r\nPASSED = yes # comment\r\n"),
        ("one.env", "BOTH=file\nQUOTED=\"a\\n$TAG \\$\"\nRAW='$TAG\n}}{%'\n"),
    ];
    let (system, table) = load(text, &files, &["IMAGE=set"]).unwrap();
    let (role, process) = (&table["role"][0], &table["role"][0]["process"][0]);
    assert_eq!(rendered(&system, &role["image"]), ["set:1"]);
    assert_eq!(
        rendered(&system, &process["command"]),
        ["run", "--name", "two words", r#"{{ x }}"\n"#, "a#1", "$HOME"]
    );
    let env = process["env"]
        .as_table()
        .unwrap()
        .iter()
        .map(|(name, it)| format!("{name}={}", rendered(&system, it)[0]));
    let expected = [
        "BOTH=own",
        "FLAG=no",
        "MODE=0755",
        "NESTED={x}|||5$",
        "PASSED=yes",
        "QUOTED=a\n1 $",
        "RAW=$TAG\n}}{%",
    ];
    assert_eq!(Vec::from_iter(env), expected);
    assert!(system.summary().description.ends_with("unset, and so empty: UNSET"));
    assert!(load(text, &files, &["IMGE=set"]).unwrap_err().contains("unknown parameter"));
}

#[test]
fn a_key_that_cannot_be_kept_is_refused_by_name() {
    for (keys, expected) in [
        ("privileged: true", "services.a: privileged: this key cannot be kept"),
        ("network_mode: host", "network_mode: this key cannot be kept"),
        ("cap_add: [IPC_LOCK, NET_ADMIN]", "NET_ADMIN"),
        ("enviroment: {A: 1}", "enviroment: unknown key"),
        ("volumes: ['/var/run/docker.sock:/s']", "no Docker daemon"),
        ("volumes: ['data:/data']", "lacks \"data\""),
        ("volumes: ['./data:../data']", "not an absolute path"),
        ("networks: {net: {ipv4_address: 10.0.0.2}}", "ipv4_address"),
        ("sysctls: {kernel.shmmax: 1}", "kernel.shmmax"),
        ("extends: b", "docker compose config"),
        ("depends_on: [b]", "no active service \"b\""),
        ("depends_on: [a]", "in a circle"),
        ("scale: 16", "`count` must be 0 to 15"),
        ("command: '${A'", "services.a.command: `${` is not closed"),
        ("command: '${ORDEAL_ABSENT:?why}'", "--set ORDEAL_ABSENT=VALUE"),
        ("healthcheck: {test: [curl]}", "healthcheck: test"),
        ("x-ordeal: {port: 1}", "unknown field `port`"),
        ("image: b", "line 2"),
    ] {
        let error = load(&format!("services:\n  a: {{image: a, {keys}}}"), &[], &[]).unwrap_err();
        assert!(error.contains(expected) && error.contains("hint: "), "{keys}: {error}");
    }
    let error = load("services: {app: {build: ./my app}}", &[], &[]).unwrap_err();
    assert!(error.contains("docker build --tag app './my app'"), "{error}");
    let error = load("services: {a: {image: a}, b: {image: b}}\nx-ordeal: {ports: {client: 1}}", &[], &[])
        .unwrap_err();
    assert!(error.contains("the roles are a, b"), "{error}");
    load("services: {a: {image: a, privileged: false, mem_limit: 1g, labels: [a]}}", &[], &[]).unwrap();
}
