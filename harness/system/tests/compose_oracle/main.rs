//! Compares Ordeal's reading of generated compose projects with that of `docker-compose config`, which must be on the
//! `PATH`. `.ci/slow compose` installs it and runs this test.
//!
//! Both readings are reduced to the same facts about each service. A project that Docker refuses is not compared, because
//! Ordeal accepts some of those. `ORDEAL_COMPOSE_SEEDS` is the number of projects.

mod generate;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};
use std::process::Command;

use ordeal_system::ExternalSystem;
use serde_json::{Map, Value, json};

use self::generate::Project;

const SEEDS: u64 = 600;

#[test]
fn generated_projects_are_read_as_docker_reads_them() {
    let seeds = std::env::var("ORDEAL_COMPOSE_SEEDS").map_or(SEEDS, |count| count.parse().expect("a number"));
    let mut compared = 0;
    let mut merged = 0;
    let mut failures = Vec::new();
    for seed in 0..seeds {
        let root = tempfile::tempdir().unwrap();
        let project = generate::project(seed, &root.path().canonicalize().unwrap());
        let Some(expected) = docker_facts(&project) else { continue };
        compared += 1;
        merged += u64::from(project.is_merged);
        let problems = match ordeal_facts(&project) {
            Ok(found) => differences("", &expected, &found),
            Err(error) => vec![format!("Ordeal refuses it: {error:#}")],
        };
        if !problems.is_empty() {
            failures.push(format!("seed {seed}, in {}:\n  {}", root.keep().display(), problems.join("\n  ")));
        }
    }
    println!("Docker accepts {compared} of {seeds} projects, of which {merged} have several files");
    assert!(failures.is_empty(), "{} projects differ:\n{}", failures.len(), failures.join("\n"));
    assert!(compared * 2 > seeds && merged > 0, "too few projects are valid");
}

/// Returns `None` if Docker refuses the project.
fn docker_facts(project: &Project) -> Option<Value> {
    let mut command = Command::new("docker-compose");
    command.args(["config", "--format=json"]).current_dir(&project.dir).envs(&project.assigned);
    let output = command.output().expect("docker-compose is on the PATH");
    if !output.status.success() {
        return None;
    }
    let config: Value =
        serde_json::from_str(&String::from_utf8(output.stdout).unwrap().replace("$$", "$")).unwrap();
    let mut services = Map::new();
    for (name, service) in entries(&config["services"]) {
        services.insert(name.clone(), docker_service(&config, name, service));
    }
    let warnings = String::from_utf8(output.stderr).unwrap();
    let unset = warnings.lines().filter(|line| line.contains("variable is not set"));
    let unset = BTreeSet::from_iter(unset.filter_map(|line| line.split("\\\"").nth(1)));
    Some(json!({"services": services, "unset": unset}))
}

fn docker_service(config: &Value, name: &str, service: &Value) -> Value {
    let built = format!("docker-daemon:{}-{name}", config["name"].as_str().unwrap());
    let replicas =
        |service: &Value| service["deploy"]["replicas"].as_u64().or(service["scale"].as_u64()).unwrap_or(1);
    let mut after = Map::new();
    for (other, dependency) in entries(&service["depends_on"]) {
        if config["services"].get(other).is_some_and(|other| replicas(other) > 0) {
            let is_healthy = dependency["condition"] == "service_healthy";
            after.insert(other.clone(), json!(if is_healthy { "ready" } else { "started" }));
        }
    }
    let mut mounts = BTreeMap::new();
    for volume in items(&service["volumes"]) {
        let facts = match volume["type"].as_str().unwrap() {
            "tmpfs" => json!("tmpfs"),
            _ => mount(
                text(&volume["source"]),
                volume["read_only"] == true,
                volume["volume"]["nocopy"] == true,
            ),
        };
        mounts.insert(clean(Path::new(text(&volume["target"]))), facts);
    }
    for (kind, dir) in [("configs", "/"), ("secrets", "/run/secrets")] {
        for file in items(&service[kind]) {
            let declared = &config[kind][text(&file["source"])];
            let facts = match declared["file"].as_str() {
                Some(path) => mount(path, true, false),
                None => {
                    let mode = file["mode"].as_str().map(|digits| u32::from_str_radix(digits, 8).unwrap());
                    json!({"text": text(&declared["content"]), "mode": mode})
                }
            };
            mounts.insert(Path::new(dir).join(text(file.get("target").unwrap_or(&file["source"]))), facts);
        }
    }
    let tcp_ports = items(&service["ports"]).iter().filter(|port| port["protocol"] == "tcp");
    let health_check = match items(&service["healthcheck"]["test"]) {
        _ if service["healthcheck"]["disable"] == true => json!(null),
        [kind, words @ ..] if kind == "CMD" => json!(words),
        [kind, line] if kind == "CMD-SHELL" => json!(["/bin/sh", "-c", line]),
        _ => json!(null),
    };
    let mut env = service["environment"].as_object().cloned().unwrap_or_default();
    // Docker gives a name without a value on the last line of a file to a variable without a name.
    env.remove("");
    json!({
        "image": service["image"].as_str().unwrap_or(&built),
        "command": service["command"],
        "entrypoint": service["entrypoint"],
        "env": env,
        "user": text(&service["user"]),
        "working_dir": text(&service["working_dir"]),
        "replicas": replicas(service),
        "after": after,
        "mounts": mounts,
        "ports": BTreeSet::from_iter(tcp_ports.map(|port| port["target"].as_u64())),
        "health_check": health_check,
    })
}

fn ordeal_facts(project: &Project) -> anyhow::Result<Value> {
    let set = Vec::from_iter(project.assigned.iter().map(|(name, value)| format!("{name}={value}")));
    let system = ExternalSystem::load(project.dir.to_str().unwrap(), &set)?;
    let file: Value = toml::from_str(system.definition().stored_text())?;
    let mut services = Map::new();
    for role in items(&file["role"]) {
        services.insert(text(&role["name"]).to_owned(), ordeal_service(role, &project.dir));
    }
    let unset = text(&file["description"]).split_once("unset, and so empty: ");
    let unset = BTreeSet::from_iter(unset.into_iter().flat_map(|(_, names)| names.split(", ")));
    Ok(json!({"services": services, "unset": unset}))
}

fn ordeal_service(role: &Value, dir: &Path) -> Value {
    let process = &role["process"][0];
    let words = |words: &Value| if *words == json!([""]) { json!([]) } else { render(words) };
    let mut env = render(&process["env"]);
    for name in items(&process["unset_env"]) {
        env[text(name)] = Value::Null;
    }
    let mut mounts =
        BTreeMap::from_iter(items(&role["tmpfs"]).iter().map(|path| (text(path).into(), json!("tmpfs"))));
    for volume in items(&render(&role["volumes"])) {
        let (source, rest) = text(volume).split_once(':').unwrap_or(("", text(volume)));
        let (target, options) = rest.split_once(':').unwrap_or((rest, ""));
        let has = |wanted| options.split(',').any(|option| option == wanted);
        let source = if source.starts_with(['.', '/']) { clean(&dir.join(source)) } else { source.into() };
        mounts.insert(clean(Path::new(target)), mount(source.to_str().unwrap(), has("ro"), has("nocopy")));
    }
    for (target, file) in entries(&role["inline_files"]) {
        mounts.insert(target.into(), json!({"text": file["text"], "mode": file["mode"]}));
    }
    json!({
        "image": render(&role["image"]),
        "command": words(&process["command"]),
        "entrypoint": words(&process["entrypoint"]),
        "env": env,
        "user": text(&render(&process["user"])),
        "working_dir": text(&render(&process["working_dir"])),
        "replicas": role["count"].as_str().map_or(1, |count| count.parse::<u64>().unwrap()),
        "after": role["after"],
        "mounts": mounts,
        "ports": BTreeSet::from_iter(entries(&role["ports"]).map(|(_, port)| port.as_u64())),
        "health_check": render(&role["ready"]["exec"]),
    })
}

fn mount(source: &str, is_read_only: bool, is_nocopy: bool) -> Value {
    json!({"source": clean(Path::new(source)), "read_only": is_read_only, "nocopy": is_nocopy})
}

/// Renders the templates in a value of a system file. They have no variables.
fn render(value: &Value) -> Value {
    match value {
        Value::String(template) if template.contains("{{") || template.contains("{%") => {
            let engine = upon::Engine::new();
            engine
                .compile(template)
                .unwrap()
                .render_from(&engine, &upon::Value::None)
                .to_string()
                .unwrap()
                .into()
        }
        Value::Array(values) => values.iter().map(render).collect(),
        Value::Object(keys) => keys.iter().map(|(key, inner)| (key.clone(), render(inner))).collect(),
        other => other.clone(),
    }
}

fn differences(path: &str, docker: &Value, ordeal: &Value) -> Vec<String> {
    match (docker, ordeal) {
        _ if docker == ordeal => Vec::new(),
        (Value::Object(left), Value::Object(right)) if left.keys().eq(right.keys()) => left
            .iter()
            .flat_map(|(key, value)| differences(&format!("{path}/{key}"), value, &right[key]))
            .collect(),
        _ => vec![format!("{path}: Docker has {docker}, and Ordeal {ordeal}")],
    }
}

/// Resolves `.` and `..` without looking at the files.
fn clean(path: &Path) -> PathBuf {
    let mut cleaned = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => _ = cleaned.pop(),
            _ => cleaned.push(part),
        }
    }
    cleaned
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}
