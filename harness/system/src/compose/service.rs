//! Translates one service of a compose file into a `[[role]]` table.

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};
use ordeal_base::text::printable;
use ordeal_lab::image::LOCAL_PREFIX;
use serde_json::{Value, json};

use super::environment::Environment;
use super::mounts::Mounts;
use super::names::Names;
use super::project::Project;
use super::values::{Object, flag, is_off, list, object, pairs, strings, text};
use super::{EXTENSION, capabilities, words};
use crate::file::engine::literal;

const LINKS_MAX: usize = 100;
/// The templates of every node have the ports of all others.
const PORTS_MAX: usize = 500;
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
    "pull_refresh_after",
    "security_opt",
    "shm_size",
];
/// Limits that a test does not enforce, and says so.
const LIMITS: [&str; 19] = [
    "blkio_config",
    "cpu_count",
    "cpu_percent",
    "cpu_period",
    "cpu_quota",
    "cpu_rt_period",
    "cpu_rt_runtime",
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
    (&["pre_start", "post_start", "pre_stop"], "hooks are not run"),
    (&["credential_spec", "isolation"], "it is for Windows"),
];
/// The values with which one of those keys only states what a container has anyway.
const DEFAULTS: [&str; 5] = ["bridge", "default", "private", "runc", "shareable"];

#[derive(Default)]
pub(super) struct Service {
    pub(super) name: String,
    /// Empty until it is assigned, unless the service's own `x-ordeal` names it.
    pub(super) role: String,
    pub(super) image: String,
    /// How long its health check allows for a start.
    pub(super) start_seconds: u64,
    /// The value of `build`.
    pub(super) build: Option<Value>,
    pub(super) unenforced: Vec<String>,
    pub(super) capabilities: Vec<String>,
    /// Each begins with its key.
    pub(super) warnings: Vec<String>,
    pub(super) mounts: Mounts,
    /// The image that `docker compose build` makes, if `image` does not name it.
    pub(super) built_image: Option<String>,
    /// Other services, each with a name that `links` gives it.
    link_aliases: Vec<(String, String)>,
    table: Object,
    process: Object,
    aliases: Vec<String>,
    names: Names,
    ports: Object,
    /// The entries of the key `publish`.
    published: Vec<String>,
    /// Other services, each with its condition and whether it must exist.
    after: Vec<(String, &'static str, bool)>,
    extension: Object,
}

impl Service {
    pub(super) fn read(project: &Project, name: &str, keys: &Object) -> anyhow::Result<Service> {
        let mut service =
            Service { name: name.to_owned(), aliases: vec![name.to_owned()], ..Service::default() };
        for (key, value) in keys.iter().filter(|(_, value)| !value.is_null()) {
            service.read_key(project, key, value).with_context(|| printable(key))?;
        }
        ensure!(service.ports.len() <= PORTS_MAX, "it has over {PORTS_MAX} ports");
        service.choose_image(project)?;
        let environment = Environment::read(project, keys)?;
        let values = environment.values.into_iter().map(|(name, value)| (name, literal(&value)));
        service.process.insert("env".to_owned(), values.collect());
        if !environment.removed.is_empty() {
            service.process.insert("unset_env".to_owned(), environment.removed.into());
        }
        service.names = Names::of(&project.name, &project.top, name, keys, &service.aliases);
        Ok(service)
    }

    /// Returns a text that is equal for services that run the same program.
    pub(super) fn program(&self) -> String {
        self.build.as_ref().filter(|_| self.image.is_empty()).map_or(self.image.clone(), Value::to_string)
    }

    /// Returns its number of nodes, unless that is a template. `role` has the keys of its role in `x-ordeal`.
    pub(super) fn replicas(&self, role: &Value) -> Option<usize> {
        let count = self.extension.get("count").or(role.get("count")).or(self.table.get("count"));
        count.map_or(Some(1), |count| text(count).ok()?.parse().ok())
    }

    /// Stops waiting for these services. Docker does not wait for a service without replicas.
    pub(super) fn forget_dependencies(&mut self, names: &BTreeSet<String>) {
        self.after.retain(|(name, ..)| !names.contains(name));
    }

    /// Gives each service the names under which others link to it. All nodes share one list of names.
    pub(super) fn add_link_aliases(services: &mut [Service]) -> anyhow::Result<()> {
        let links = BTreeSet::from_iter(services.iter().flat_map(|service| service.link_aliases.clone()));
        ensure!(links.len() <= LINKS_MAX, "over {LINKS_MAX} `links` rename a service");
        for (target, alias) in links {
            if let Some(other) =
                services.iter().find(|other| other.name != target && other.aliases.contains(&alias))
            {
                bail!(
                    "links: {alias:?} would name both {target:?} and {:?}\nhint: use the names of the services",
                    other.name
                );
            }
            if let Some(service) = services.iter_mut().find(|service| service.name == target) {
                service.aliases.push(alias);
            }
        }
        Ok(())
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
        // A registry's image of the same name would be someone else's.
        let built = self.built_image.as_ref().map(|name| format!("{LOCAL_PREFIX}{name}"));
        let keys = [
            ("image", literal(built.as_ref().unwrap_or(&self.image)).into()),
            ("process", json!([self.process])),
            ("aliases", aliases.collect()),
            ("volumes", literals(&self.mounts.volumes)),
            ("tmpfs", self.mounts.tmpfs.clone().into()),
            ("ports", self.ports.clone().into()),
            ("after", after.into()),
            ("once", jobs.contains(self.name.as_str()).into()),
        ];
        table.extend(keys.map(|(key, value)| (key.to_owned(), value)));
        if !self.published.is_empty() {
            table.insert("publish".to_owned(), self.published[..self.published.len().min(PORTS_MAX)].into());
        }
        if !self.mounts.inline_files.is_empty() {
            table.insert("inline_files".to_owned(), self.mounts.inline_files.clone().into());
        }
        role.remove("services");
        role.extend(self.extension.clone());
        let is_job = role.get("once").unwrap_or(&table["once"]) == true;
        table.retain(|key, _| is_job || !system.contains_key(key));
        table.extend(role);
        table.insert("name".to_owned(), self.role.clone().into());
        Ok(table)
    }

    fn choose_image(&mut self, project: &Project) -> anyhow::Result<()> {
        if let Some(image) = project.variables.assignment(&format!("{}.image", self.name)) {
            // Like any `--set`, it wins over the file.
            self.extension.insert("image".to_owned(), literal(image).into());
        }
        if !self.image.is_empty() || self.extension.contains_key("image") {
            return Ok(());
        }
        ensure!(self.build.is_some(), "`image` is missing or empty{}", project.variables.unset_hint());
        self.built_image = Some(project.built_image(&self.name));
        Ok(())
    }

    fn read_key(&mut self, project: &Project, key: &str, value: &Value) -> anyhow::Result<()> {
        let mut set = |key: &str, value: Value| _ = self.table.insert(key.to_owned(), value);
        match key {
            "image" => self.image = text(value)?,
            "build" => self.build = Some(value.clone()),
            "command" | "entrypoint" => self.read_command(key, value)?,
            // An unset variable leaves these empty, which is how Docker writes their default.
            "hostname" | "container_name" | "domainname" | "restart" | "stop_grace_period" if value == "" => {
            }
            "user" | "working_dir" | "stop_signal" => {
                _ = self.process.insert(key.to_owned(), literal(&text(value)?).into());
            }
            "stop_grace_period" => {
                let time: jiff::SignedDuration =
                    text(value)?.parse().ok().context("expected a duration such as 30s")?;
                set(key, format!("{}ms", time.as_millis().clamp(1, 3_600_000)).into());
            }
            "stdin_open" | "tty" => {
                _ = self.process.insert(key.to_owned(), (flag(value)? == Some(true)).into());
            }
            "environment" | "env_file" | "profiles" => {}
            "hostname" => set(key, literal(&text(value)?).into()),
            "container_name" => self.aliases.push(text(value)?),
            "domainname" => self.aliases.push(format!("{}.{}", self.name, text(value)?)),
            "scale" => set("count", count(project, value)?),
            "restart" => set("retries_start", (!matches!(&*text(value)?, "no" | "false")).into()),
            "sysctls" => {
                set(
                    key,
                    pairs(value)?.into_iter().map(|(name, it)| (name, it.unwrap_or_default())).collect(),
                );
            }
            "deploy" => self.read_deploy(project, &object(Some(value), key)?)?,
            "healthcheck" => self.read_health_check(&object(Some(value), key)?)?,
            "depends_on" => self.read_dependencies(value)?,
            "links" => {
                for link in strings(Some(value))? {
                    let (name, alias) = link.split_once(':').unwrap_or((&link, &link));
                    self.link_aliases.extend((name != alias).then(|| (name.to_owned(), alias.to_owned())));
                    self.after.push((name.to_owned(), "started", true));
                }
            }
            "networks" => self.read_networks(value)?,
            "ports" | "expose" => {
                let entries = list(value);
                self.ports
                    .extend(entries.iter().filter_map(tcp_port).map(|it| (format!("tcp{it}"), it.into())));
                self.published
                    .extend(entries.iter().filter(|_| key == "ports").filter_map(published).flatten());
            }
            "volumes" | "tmpfs" | "configs" | "secrets" => self.mounts.read_key(project, key, value)?,
            "cap_add" => {
                for name in strings(Some(value))? {
                    self.capabilities.push(capabilities::check(&name)?);
                }
            }
            EXTENSION => {
                self.extension = object(Some(value), key)?;
                self.role = self.extension.remove("role").as_ref().map(text).transpose()?.unwrap_or_default();
            }
            _ if LIMITS.contains(&key) => self.unenforced.extend((!is_off(value)).then(|| key.to_owned())),
            _ if HARMLESS.contains(&key) || key.starts_with("x-") => {}
            _ => {
                let (_, reason) =
                    REFUSED.iter().find(|(keys, _)| keys.contains(&key)).context("unknown key")?;
                let is_default = is_off(value) || DEFAULTS.iter().any(|default| value == default);
                ensure!(
                    is_default,
                    "this key cannot be kept, because {reason}\nhint: remove it if the service works without it"
                );
            }
        }
        Ok(())
    }

    /// A system file writes an empty command as `[""]`.
    fn read_command(&mut self, key: &str, value: &Value) -> anyhow::Result<()> {
        let words = match value {
            Value::String(line) => {
                let words::Words { words, dropped } = words::split(line)?;
                if !dropped.is_empty() {
                    self.warnings
                        .push(format!("{key} runs without a shell, so Docker and Ordeal drop {dropped:?}"));
                }
                words
            }
            _ => strings(Some(value))?,
        };
        let templates =
            if words.is_empty() { json!([""]) } else { words.iter().map(|word| literal(word)).collect() };
        self.process.insert(key.to_owned(), templates);
        Ok(())
    }

    fn read_deploy(&mut self, project: &Project, keys: &Object) -> anyhow::Result<()> {
        for (key, value) in keys {
            match key.as_str() {
                "replicas" | "resources" if value.is_null() || *value == json!({}) => {}
                "replicas" => {
                    _ = self.table.insert("count".to_owned(), count(project, value).context("replicas")?);
                }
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
        let is_disabled = flag(keys.get("disable").unwrap_or(&Value::Null)).context("disable")? == Some(true);
        let words = match keys.get("test") {
            _ if is_disabled => Vec::new(),
            test if test.is_none_or(|test| *test == json!([])) => return Ok(()),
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
            let is_required = flag(&keys["required"]).context("required")?.unwrap_or(true);
            self.after.push((name.clone(), condition, is_required));
        }
        Ok(())
    }

    /// All services share one network.
    fn read_networks(&mut self, value: &Value) -> anyhow::Result<()> {
        for network in value.as_object().into_iter().flat_map(Object::values) {
            if let Some(key) =
                ["ipv4_address", "ipv6_address", "link_local_ips"].iter().find(|key| !is_off(&network[key]))
            {
                bail!(
                    "{key} cannot be kept, because Ordeal assigns the addresses\nhint: use the names of the services"
                );
            }
            self.aliases.extend(strings(network.get("aliases"))?);
        }
        Ok(())
    }
}

fn count(project: &Project, value: &Value) -> anyhow::Result<Value> {
    ensure!(value != "", "expected a number, not an empty text{}", project.variables.unset_hint());
    Ok(text(value)?.into())
}

/// Returns the container's port of an entry such as `127.0.0.1:80:8080/tcp`, or the first of a range.
fn tcp_port(value: &Value) -> Option<u16> {
    let entry = text(value.get("target").unwrap_or(value)).ok()?;
    let port = entry.rsplit(':').next()?.trim_end_matches("/tcp").split('-').next()?.parse().ok();
    port.filter(|port| *port > 0 && value["protocol"] != "udp" && !entry.ends_with("/udp"))
}

/// Converts such an entry to `HOST:PORT`, once for each port of its range. The host's address is always loopback.
fn published(value: &Value) -> Option<Vec<String>> {
    let (first, entry) = (tcp_port(value)?, text(value.get("target").unwrap_or(value)).ok()?);
    let mut parts = entry.trim_end_matches("/tcp").rsplit(':');
    let last = parts.next()?.rsplit('-').next()?.parse().ok()?;
    let host = value.get("published").and_then(|it| text(it).ok()).or(parts.next().map(str::to_owned));
    let host = host.and_then(|ports| ports.split('-').next()?.parse::<u16>().ok());
    let one = |port: u16| match host.and_then(|host| host.checked_add(port - first)) {
        Some(host) => format!("{host}:{port}"),
        None => port.to_string(),
    };
    Some((first..=last).take(PORTS_MAX).map(one).collect())
}
