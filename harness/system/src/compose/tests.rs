//! Translations of small compose files.

use std::fs;

use toml::{Table, Value};

use crate::{ExternalSystem, System};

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
    values.iter().map(|it| system.definition().scope().render(it.as_str().unwrap()).unwrap()).collect()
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
    assert_eq!((system.layout.size(), system.layout.jobs().len()), (Some(4), 1));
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
        ("deploy: {replicas: $ORDEAL_ABSENT}", "--set ORDEAL_ABSENT=VALUE"),
        ("cap_add: [NET_RAWW]", "unknown capability"),
        ("secrets: [key]", "lacks \"key\""),
        ("env_file: [{path: a, format: json}]", "unknown format"),
        ("healthcheck: {disable: perhaps}", "expected true or false"),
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
    let error = load("services: {a: {image: a, links: ['b:c']}, b: {image: b}, c: {image: c}}", &[], &[])
        .unwrap_err();
    assert!(error.contains("would name both"), "{error}");
    let error = load("services: {a: {image: a}, b: {image: b}}\nx-ordeal: {ports: {client: 1}}", &[], &[])
        .unwrap_err();
    assert!(error.contains("the roles are a, b"), "{error}");
    load("services: {a: {image: a, privileged: false, mem_limit: 1g, labels: [a]}}", &[], &[]).unwrap();
}

/// Returns the environment of the first service as `NAME=VALUE`, and then the names that it removes.
fn environment(text: &str, files: &[(&str, &str)], set: &[&str]) -> Vec<String> {
    let (system, table) = load(text, files, set).unwrap();
    let process = &table["role"][0]["process"][0];
    let values = process["env"].as_table().unwrap().iter();
    let values = values.map(|(name, value)| format!("{name}={}", rendered(&system, value)[0]));
    values.chain(process.get("unset_env").into_iter().flat_map(|names| rendered(&system, names))).collect()
}

#[test]
fn an_env_file_sees_the_variables_then_the_environment_then_earlier_files() {
    let text = "
services:
  a:
    image: a
    environment: [OWN=own, OUTER=own, GONE]
    env_file: [one.env, /dev/null, two.env, {path: raw.env, format: raw}, {path: no.env, required: '${NO:-false}'}]
";
    let files = [
        (".env", "OUTER=outer"),
        ("one.env", "EARLIER=one\nOWN=one\nGONE=one"),
        ("two.env", "SEEN=$OUTER $OWN $EARLIER\nexport\tSLASH='a\\\\'\nBELL=\"\\a\\0101\\q\""),
        ("raw.env", "RAW=\"$OWN\" # text\r\n"),
    ];
    let expected = [
        "BELL=\x07A\\q",
        "EARLIER=one",
        "OUTER=own",
        "OWN=own",
        "RAW=\"$OWN\" # text",
        "SEEN=outer own one",
        "SLASH=a\\\\",
        "GONE",
    ];
    assert_eq!(environment(text, &files, &[]), expected);
    let error = load(text, &[("one.env", "A='two\nlines'\n\nnot a pair")], &[]).unwrap_err();
    assert!(error.contains("one.env: line 4"), "{error}");
    let with_old_line_ends = files.map(|(name, text)| (name, text.replace("\r\n", "\n").replace('\n', "\r")));
    let with_old_line_ends = with_old_line_ends.each_ref().map(|(name, text)| (*name, text.as_str()));
    assert_eq!(environment(text, &with_old_line_ends, &[]), expected);
}

#[test]
fn the_project_name_is_a_variable_and_names_built_images() {
    let text = "name: ${BRAND:-My.Shop}\nservices: {web: {build: ., environment: [P=$COMPOSE_PROJECT_NAME]}}";
    for (set, name) in
        [(&[][..], "myshop"), (&["BRAND=b"], "b"), (&["BRAND=b", "COMPOSE_PROJECT_NAME=c"], "c")]
    {
        assert_eq!(environment(text, &[], set), [format!("P={name}")]);
        let (_, table) = load(text, &[], set).unwrap();
        assert_eq!(table["role"][0]["image"].as_str().unwrap(), format!("docker-daemon:{name}-web"));
    }
    let (system, _) =
        load("services: {w1: {build: w}, w2: {build: w}, x1: {build: a}, x2: {build: b}}", &[], &[]).unwrap();
    assert_eq!(system.layout.roles(), ["w", "x1", "x2"]);
}

#[test]
fn a_command_ends_at_its_first_unquoted_operator() {
    for (line, words, dropped) in [
        ("a --port 1 > log 2>&1", &["a", "--port", "1"][..], "> log 2>&1"),
        ("a 2>&1", &["a"], "2>&1"),
        ("a b2>c", &["a", "b2"], ">c"),
        ("a && b", &["a"], "&& b"),
        ("a;b", &["a"], ";b"),
        (r#"sh -c "a | b" 'c;d' e\&f "" #g"#, &["sh", "-c", "a | b", "c;d", "e&f", "", "#g"], ""),
        (r#""a\.b\"\n" 'a\.b'"#, &["a.b\"\n", r"a\.b"], ""),
        ("a $(b 'c' | d) `e f`", &["a", "$(b 'c' | d)", "`e f`"], ""),
    ] {
        let split = super::words::split(line).unwrap();
        assert_eq!(
            (split.words, split.dropped),
            (Vec::from_iter(words.iter().map(ToString::to_string)), dropped)
        );
    }
    for line in ["a 'b", "a \"b", "a \\", "a $(b"] {
        assert!(super::words::split(line).is_err(), "{line}");
    }
}

#[test]
fn ordinary_forms_are_accepted_and_keep_their_meaning() {
    let aliases = "*short, ".repeat(150);
    let text = format!(
        "
x-short: &short 5s
services:
  app:
    image: app
    command: [{aliases}]
    hostname: ${{OWN_NAME:-}}
    container_name: ''
    privileged: ${{PRIVILEGED:-no}}
    read_only: false
    cap_add: [cap_net_raw, MKNOD]
    links: ['db:database']
    depends_on: {{spare: {{condition: service_healthy}}, absent: {{required: '${{NEEDED:-false}}'}}}}
  db: {{image: db, profiles: [second]}}
  spare: {{image: spare, deploy: {{replicas: 0}}}}
"
    );
    let (system, table) = load(&text, &[], &["COMPOSE_PROFILES=first, second"]).unwrap();
    let names = Vec::from_iter(system.layout.nodes.values().map(|node| &node.names));
    assert_eq!((names.len(), names[0][0].as_str()), (2, "app"));
    assert!(names[1].contains(&"database".to_owned()), "{names:?}");
    assert_eq!(Vec::from_iter(table["role"][0]["after"].as_table().unwrap().keys()), ["db"]);
    assert_eq!(system.summary().description, "a compose file; capabilities not added: MKNOD, NET_RAW");
}

#[test]
fn a_file_that_was_saved_on_windows_loads_like_a_clean_one() {
    let dir = tempfile::tempdir().unwrap();
    let redis = include_str!("../file/presets/redis.toml");
    let compose = "services:\n  db:\n    image: ${IMAGE}\n    command: |\n      serve\n      forever\n";
    let projects = [vec![("system.toml", redis)], vec![("compose.yaml", compose), (".env", "IMAGE=db\n")]];
    for files in projects {
        let load = |encode: &dyn Fn(&str) -> Vec<u8>| {
            for (name, text) in &files {
                std::fs::write(dir.path().join(name), encode(text)).unwrap();
            }
            let system = ExternalSystem::load(dir.path().join(files[0].0).to_str().unwrap(), &[]);
            system.map(|system| system.file.stored).map_err(|error| format!("{error:#}"))
        };
        let windows = |text: &str| format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let clean = load(&|text| text.into()).unwrap();
        assert_eq!(load(&|text| windows(text).into()).unwrap(), clean);
        let utf16 = load(&|text| windows(text).encode_utf16().flat_map(u16::to_le_bytes).collect());
        assert_eq!(utf16.unwrap(), clean);
        let latin1 = load(&|text| [text.as_bytes(), b"# caf\xe9"].concat()).unwrap_err();
        assert!(latin1.contains("must be encoded as UTF-8"), "{latin1}");
    }
}
