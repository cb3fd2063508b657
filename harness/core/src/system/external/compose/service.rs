//! Translates one service of a compose file into a `[[role]]` table.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};

use super::names::Names;
use super::values::{Object, list, object, pairs, strings, text};
use super::{EXTENSION, Project};
use crate::system::external::engine::literal;
use crate::system::printable;

pub(super) const RESOLVE_HINT: &str = "hint: `docker compose config` prints an equal file without it";
/// Keys that change nothing in a test, or that only take away from what a container may do.
const HARMLESS: [&str; 19] = [
    "annotations",
    "attach",
    "cap_drop",
    "develop",
    "dns",
    "dns_opt",
    "dns_search",
    "group_add",
    "init",
    "labels",
    "label_file",
    "logging",
    "oom_kill_disable",
    "oom_score_adj",
    "platform",
    "pull_policy",
    "security_opt",
    "shm_size",
    "stop_grace_period",
];
/// Limits that a test does not enforce, and says so.
const LIMITS: [&str; 17] = [
    "blkio_config",
    "cpu_count",
    "cpu_percent",
    "cpu_period",
    "cpu_quota",
    "cpu_shares",
    "cpus",
    "cpuset",
    "mem_limit",
    "mem_reservation",
    "mem_swappiness",
    "memswap_limit",
    "pids_limit",
    "read_only",
    "storage_opt",
    "ulimits",
    "cgroup_parent",
];
/// Keys whose meaning cannot be kept, with the reason.
const REFUSED: [(&[&str], &str); 7] = [
    (
        &["privileged", "devices", "device_cgroup_rules", "gpus", "runtime", "userns_mode"],
        "nodes have no privileges on the host",
    ),
    (&["network_mode", "pid", "ipc", "uts", "cgroup", "mac_address"], "each node has namespaces of its own"),
    (&["extra_hosts", "external_links"], "nodes can reach only each other"),
    (&["use_api_socket", "provider", "models"], "there is no Docker daemon"),
    (&["volumes_from"], "each node must name its own volumes"),
    (&["post_start", "pre_stop"], "hooks are not run"),
    (&["credential_spec", "isolation"], "it is for Windows"),
];
/// The capabilities without which a server only loses speed, or that it has anyway.
const CAPABILITIES: [&str; 13] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "DAC_READ_SEARCH",
    "FOWNER",
    "FSETID",
    "IPC_LOCK",
    "KILL",
    "NET_BIND_SERVICE",
    "SETGID",
    "SETUID",
    "SYS_NICE",
    "SYS_PTRACE",
    "SYS_RESOURCE",
];

#[derive(Default)]
pub(super) struct Service {
    pub(super) name: String,
    /// Empty until it is assigned, unless the service's own `x-ordeal` names it.
    pub(super) role: String,
    pub(super) image: String,
    /// How long its health check allows for a start.
    pub(super) start_seconds: u64,
    pub(super) build_command: Option<String>,
    pub(super) unenforced: Vec<String>,
    table: Object,
    process: Object,
    aliases: Vec<String>,
    names: Names,
    volumes: Vec<String>,
    tmpfs: Vec<String>,
    ports: Object,
    /// Other services, each with its condition and whether it must exist.
    after: Vec<(String, &'static str, bool)>,
    extension: Object,
}

impl Service {
    /// Returns `None` for a service whose profiles are not active.
    pub(super) fn read(project: &Project<'_>, name: &str, keys: &Object) -> anyhow::Result<Option<Service>> {
        let (profiles, active) = (strings(keys.get("profiles"))?, project.variables.get("COMPOSE_PROFILES"));
        let mut active = active.iter().flat_map(|it| it.split(','));
        if !profiles.is_empty() && !active.any(|it| it == "*" || profiles.iter().any(|profile| profile == it))
        {
            return Ok(None);
        }
        let mut service =
            Service { name: name.to_owned(), aliases: vec![name.to_owned()], ..Service::default() };
        for (key, value) in keys.iter().filter(|(_, value)| !value.is_null()) {
            service.read_key(project, key, value).with_context(|| printable(key))?;
        }
        if let Some(command) = service.build_command.as_ref().filter(|_| service.image.is_empty()) {
            bail!(
                "build: Ordeal builds no images\nhint: run `{command}`, and add `image: {name}` to the service"
            );
        }
        if let Some(name) = project.variables.unset().first().filter(|_| service.image.is_empty()) {
            bail!(
                "`image` is missing or empty\nhint: give values to the unset variables, as in --set {name}=VALUE"
            );
        }
        ensure!(!service.image.is_empty(), "`image` is missing");
        service.build_command = service.build_command.map(|_| "docker compose build".to_owned());
        service.process.insert("env".to_owned(), environment(project, keys)?.into());
        service.names = Names::of(&project.name(), project.top, name, keys, &service.aliases);
        Ok(Some(service))
    }

    /// Returns the services that must have ended before this one starts.
    pub(super) fn awaited_jobs(&self) -> impl Iterator<Item = &str> {
        self.after.iter().filter(|it| it.1 == "finished").map(|it| it.0.as_str())
    }

    /// Returns its table. `system` and `role` are the keys of `x-ordeal`, which win over those of Docker.
    pub(super) fn table(
        &self,
        system: &Object,
        mut role: Object,
        services: &BTreeSet<String>,
        jobs: &BTreeSet<&str>,
    ) -> anyhow::Result<Object> {
        let (mut table, mut after) = (self.table.clone(), Object::new());
        for (name, condition, is_required) in &self.after {
            ensure!(
                services.contains(name) || !is_required,
                "depends_on: there is no active service {name:?}"
            );
            if services.contains(name) && (*condition != "started" || !after.contains_key(name)) {
                after.insert(name.clone(), json!(condition));
            }
        }
        let literals = |texts: &[String]| Value::from_iter(texts.iter().map(|text| literal(text)));
        let is_single = table.get("count").is_none_or(|count| count == "1");
        let hostname = if is_single { self.name.clone() } else { self.names.replica_hostname.clone() };
        table.entry("hostname").or_insert(hostname.into());
        let aliases = self.aliases.iter().map(|name| literal(name)).chain(self.names.aliases.clone());
        let keys = [
            ("image", literal(&self.image).into()),
            ("process", json!([self.process])),
            ("aliases", aliases.collect()),
            ("volumes", literals(&self.volumes)),
            ("tmpfs", self.tmpfs.clone().into()),
            ("ports", self.ports.clone().into()),
            ("after", after.into()),
            ("once", jobs.contains(self.name.as_str()).into()),
        ];
        table.extend(keys.map(|(key, value)| (key.to_owned(), value)));
        role.remove("services");
        role.extend(self.extension.clone());
        let is_job = role.get("once").unwrap_or(&table["once"]) == true;
        table.retain(|key, _| is_job || !system.contains_key(key));
        table.extend(role);
        table.insert("name".to_owned(), self.role.clone().into());
        Ok(table)
    }

    fn read_key(&mut self, project: &Project<'_>, key: &str, value: &Value) -> anyhow::Result<()> {
        let mut set = |key: &str, value: Value| _ = self.table.insert(key.to_owned(), value);
        match key {
            "image" => self.image = text(value)?,
            "build" => {
                let context = value.get("context").unwrap_or(value).as_str().unwrap_or(".");
                let context = ordeal_history::display::shell_word(context);
                self.build_command = Some(printable(&format!("docker build --tag {} {context}", self.name)));
            }
            "command" | "entrypoint" => _ = self.process.insert(key.to_owned(), command(value)?),
            "user" | "working_dir" | "stop_signal" => {
                _ = self.process.insert(key.to_owned(), literal(&text(value)?).into());
            }
            "stdin_open" | "tty" => _ = self.process.insert(key.to_owned(), is_true(value)?.into()),
            "environment" | "env_file" | "profiles" => {}
            "hostname" => set(key, literal(&text(value)?).into()),
            "container_name" => self.aliases.push(text(value)?),
            "domainname" => self.aliases.push(format!("{}.{}", self.name, text(value)?)),
            "scale" => set("count", text(value)?.into()),
            "restart" => set("retries_start", (!matches!(&*text(value)?, "no" | "false")).into()),
            "sysctls" => {
                set(
                    key,
                    pairs(value)?.into_iter().map(|(name, it)| (name, it.unwrap_or_default())).collect(),
                );
            }
            "deploy" => self.read_deploy(&object(Some(value), key)?)?,
            "healthcheck" => self.read_health_check(&object(Some(value), key)?)?,
            "depends_on" => self.read_dependencies(value)?,
            "links" => {
                for link in strings(Some(value))? {
                    let (name, alias) = link.split_once(':').unwrap_or((&link, &link));
                    ensure!(
                        name == alias,
                        "{link:?} renames a service\nhint: add the name to its `aliases` in `networks`"
                    );
                    self.after.push((link, "started", true));
                }
            }
            "networks" => self.read_networks(value)?,
            "ports" | "expose" => self
                .ports
                .extend(list(value).iter().filter_map(tcp_port).map(|it| (format!("tcp{it}"), it.into()))),
            "volumes" => list(value).iter().try_for_each(|volume| self.read_volume(project, volume))?,
            "tmpfs" => self.tmpfs.extend(
                strings(Some(value))?.iter().filter_map(|it| it.split(':').next()).map(str::to_owned),
            ),
            "configs" | "secrets" => {
                list(value).iter().try_for_each(|file| self.read_file(project, key, file))?;
            }
            "cap_add" => {
                let is_known =
                    |name: &String| CAPABILITIES.contains(&name.to_uppercase().trim_start_matches("CAP_"));
                let unknown = strings(Some(value))?.into_iter().find(|name| !is_known(name));
                ensure!(
                    unknown.is_none(),
                    "a node cannot have the capability {:?}",
                    unknown.unwrap_or_default()
                );
            }
            "extends" => bail!("this key is not supported\n{RESOLVE_HINT}"),
            EXTENSION => {
                self.extension = object(Some(value), key)?;
                self.role = self.extension.remove("role").as_ref().map(text).transpose()?.unwrap_or_default();
            }
            _ if LIMITS.contains(&key) => self.unenforced.push(key.to_owned()),
            _ if HARMLESS.contains(&key) || key.starts_with("x-") => {}
            _ => {
                let (_, reason) =
                    REFUSED.iter().find(|(keys, _)| keys.contains(&key)).context("unknown key")?;
                let is_default = matches!(text(value).as_deref(), Ok("false" | "bridge" | "private"))
                    || *value == json!([]);
                ensure!(
                    is_default,
                    "this key cannot be kept, because {reason}\nhint: remove it if the service works without it"
                );
            }
        }
        Ok(())
    }

    fn read_deploy(&mut self, keys: &Object) -> anyhow::Result<()> {
        for (key, value) in keys {
            match key.as_str() {
                "replicas" => _ = self.table.insert("count".to_owned(), text(value)?.into()),
                "restart_policy" => {
                    _ = self.table.insert("retries_start".to_owned(), (value["condition"] != "none").into());
                }
                "resources" => self.unenforced.push("deploy.resources".to_owned()),
                "mode" | "placement" | "labels" | "endpoint_mode" | "update_config" | "rollback_config" => {}
                _ => ensure!(key.starts_with("x-"), "unknown key {key:?}"),
            }
        }
        Ok(())
    }

    fn read_health_check(&mut self, keys: &Object) -> anyhow::Result<()> {
        const KEYS: [&str; 7] =
            ["test", "disable", "interval", "timeout", "retries", "start_period", "start_interval"];
        if let Some(key) = keys.keys().find(|key| !KEYS.contains(&key.as_str()) && !key.starts_with("x-")) {
            bail!("unknown key {key:?}");
        }
        let seconds = |key: &str, default: u64| {
            let parsed = keys.get(key).map(|it| text(it).ok()?.parse::<jiff::SignedDuration>().ok());
            let time = parsed
                .map(|it| it.with_context(|| format!("{key}: expected a duration such as 30s")))
                .transpose()?;
            anyhow::Ok(time.map_or(default, |time| time.as_secs().clamp(1, 3_600).unsigned_abs()))
        };
        let retries: u32 = keys
            .get("retries")
            .map_or(Ok(3), |it| text(it)?.parse().context("retries: expected a number"))?;
        self.start_seconds = seconds("start_period", 0)? + seconds("interval", 30)? * u64::from(retries);
        let shell = |line: String| vec!["/bin/sh".to_owned(), "-c".to_owned(), line];
        let words = match keys.get("test") {
            _ if keys.get("disable").is_some_and(|it| it == true || it == "true") => Vec::new(),
            None => return Ok(()),
            Some(Value::String(line)) => shell(line.clone()),
            test => match strings(test)?.split_first() {
                Some((kind, _)) if kind == "NONE" => Vec::new(),
                Some((kind, words @ [_, ..])) if kind == "CMD" => words.to_vec(),
                Some((kind, words @ [_, ..])) if kind == "CMD-SHELL" => shell(words.join(" ")),
                _ => bail!("test: a list is NONE, or CMD or CMD-SHELL and a command"),
            },
        };
        let exec = Value::from_iter(words.iter().map(|word| literal(word)));
        let probe = json!({"exec": exec, "timeout": format!("{}s", seconds("timeout", 30)?)});
        self.table.insert("ready".to_owned(), if words.is_empty() { json!({}) } else { probe });
        Ok(())
    }

    fn read_dependencies(&mut self, value: &Value) -> anyhow::Result<()> {
        let Value::Object(services) = value else {
            self.after.extend(strings(Some(value))?.into_iter().map(|name| (name, "started", true)));
            return Ok(());
        };
        for (name, keys) in services {
            let condition = match object(Some(keys), name)?.get("condition").map(text).transpose()?.as_deref()
            {
                None | Some("service_started") => "started",
                Some("service_healthy") => "ready",
                Some("service_completed_successfully") => "finished",
                Some(other) => bail!("unknown condition {other:?}"),
            };
            self.after.push((name.clone(), condition, keys["required"] != false));
        }
        Ok(())
    }

    /// All services share one network.
    fn read_networks(&mut self, value: &Value) -> anyhow::Result<()> {
        for network in value.as_object().into_iter().flat_map(Object::values) {
            if let Some(key) = ["ipv4_address", "ipv6_address", "link_local_ips"]
                .iter()
                .find(|key| network.get(key).is_some())
            {
                bail!(
                    "{key} cannot be kept, because Ordeal assigns the addresses\nhint: use the names of the services"
                );
            }
            self.aliases.extend(strings(network.get("aliases"))?);
        }
        Ok(())
    }

    fn read_volume(&mut self, project: &Project<'_>, value: &Value) -> anyhow::Result<()> {
        let mut volume = match value {
            Value::Object(keys) => {
                let target = text(keys.get("target").context("`target` is missing")?)?;
                let source = keys.get("source").map(text).transpose()?.unwrap_or_default();
                ensure!(value["volume"]["subpath"].is_null(), "`subpath` is not supported");
                let prefix = match value["type"].as_str() {
                    Some("tmpfs") => {
                        self.tmpfs.push(target);
                        return Ok(());
                    }
                    Some("bind") if !source.starts_with(['/', '~', '.']) => "./",
                    Some("bind" | "volume") => "",
                    _ => bail!("`type` must be volume, bind or tmpfs"),
                };
                let is_read_only = value["read_only"] == true || value["read_only"] == "true";
                format!("{prefix}{source}:{target}:{}", if is_read_only { "ro" } else { "rw" })
            }
            _ => text(value)?,
        };
        if let Some(rest) = volume.strip_prefix("~/") {
            volume = format!("{}/{rest}", project.variables.get("HOME").unwrap_or_default());
        }
        let source = volume.split_once(':').map_or("", |(source, _)| source);
        ensure!(
            !source.ends_with("docker.sock"),
            "{source:?} cannot be kept, because there is no Docker daemon"
        );
        if !source.is_empty() && !source.starts_with('.') && !source.contains('/') {
            let declared = project.top.get("volumes").and_then(|all| all.get(source));
            let declared = declared.with_context(|| format!("the top-level `volumes` lacks {source:?}"))?;
            let is_set = |key: &&&str| declared.get(**key).is_some_and(|it| it != false);
            if let Some(key) = ["external", "driver_opts"].iter().find(is_set) {
                bail!(
                    "volumes.{}.{key} cannot be kept, because every run has new volumes",
                    printable(source)
                );
            }
        }
        self.volumes.push(volume);
        Ok(())
    }

    /// Mounts one of the `configs` or `secrets`.
    fn read_file(&mut self, project: &Project<'_>, kind: &str, value: &Value) -> anyhow::Result<()> {
        let name = text(value.get("source").unwrap_or(value))?;
        let file = project.top.get(kind).and_then(|all| all.get(&name)?.get("file")?.as_str());
        let file = file.with_context(|| format!("{name:?} needs a `file` in the top-level `{kind}`"))?;
        let dir = Path::new(if kind == "secrets" { "/run/secrets" } else { "/" });
        let target = dir.join(value["target"].as_str().unwrap_or(&name));
        self.volumes.push(format!("{}:{}:ro", Path::new(".").join(file).display(), target.display()));
        Ok(())
    }
}

fn environment(project: &Project<'_>, keys: &Object) -> anyhow::Result<Object> {
    let mut all = Vec::new();
    for file in keys.get("env_file").filter(|it| !it.is_null()).map(list).unwrap_or_default() {
        ensure!(file["format"].is_null(), "env_file: `format` is not supported");
        let path = project.dir.join(text(file.get("path").unwrap_or(file)).context("env_file")?);
        if file["required"] != false || path.exists() {
            all.extend(project.variables.read_file(&path).context("env_file")?);
        }
    }
    for (name, value) in pairs(keys.get("environment").unwrap_or(&Value::Null)).context("environment")? {
        all.extend(value.or_else(|| project.variables.get(&name)).map(|value| (name, value)));
    }
    Ok(all.into_iter().map(|(name, value)| (name, literal(&value).into())).collect())
}

/// A text is split as a shell would do it. A system file writes an empty command as `[""]`.
fn command(value: &Value) -> anyhow::Result<Value> {
    let words = match value {
        Value::String(line) => split_words(line).context("a quote is not closed")?,
        _ => strings(Some(value))?,
    };
    Ok(if words.is_empty() { json!([""]) } else { words.iter().map(|word| literal(word)).collect() })
}

/// Unlike a shell, Docker knows no comments here.
fn split_words(line: &str) -> Option<Vec<String>> {
    let words = shlex::split(&line.replace('#', "\0"))?;
    Some(words.into_iter().map(|word| word.replace('\0', "#")).collect())
}

/// Docker takes the words of YAML 1.1 too, since a variable's value is a text.
fn is_true(value: &Value) -> anyhow::Result<bool> {
    match text(value)?.to_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Ok(true),
        "false" | "no" | "n" | "off" => Ok(false),
        other => bail!("expected true or false, not {other:?}"),
    }
}

/// Returns the container's port of an entry such as `127.0.0.1:80:8080/tcp`, or the first of a range.
fn tcp_port(value: &Value) -> Option<u16> {
    let entry = text(value.get("target").unwrap_or(value)).ok()?;
    let port = entry.rsplit(':').next()?.trim_end_matches("/tcp").split('-').next()?.parse().ok();
    port.filter(|port| *port > 0 && value["protocol"] != "udp" && !entry.ends_with("/udp"))
}
