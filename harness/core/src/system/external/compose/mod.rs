//! Translates a Docker Compose file into a system file. `docs/containers.md` is its reference.
//!
//! Each service becomes a `[[role]]` table (`service`), after its variables are replaced (`variables`). The key
//! `x-ordeal` holds keys of a system file. Every other key is translated, known to have no effect on a test, or refused.

mod names;
mod service;
mod values;
mod variables;

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, anyhow, bail, ensure};
use serde_json::{Value, json};

use self::service::Service;
use self::values::{Object, object, strings};
use self::variables::Variables;
use super::printable;

/// The names under which Docker finds the file in a directory.
pub(super) const FILE_NAMES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"];
const EXTENSION: &str = "x-ordeal";
/// The keys that would be wrong for services of different kinds.
const ROLE_KEYS: [&str; 5] = ["ports", "ready", "leader", "applied", "snapshots"];
const START_TIMEOUT_BOUNDS: (u64, u64) = (60, 3_600);

/// The parts of a file that its services refer to.
struct Project<'a> {
    dir: &'a Path,
    top: &'a Object,
    variables: &'a Variables,
}

impl Project<'_> {
    /// Returns the name with which Docker starts those of the containers and networks.
    fn name(&self) -> String {
        let written = self.top.get("name").and_then(Value::as_str).map(str::to_owned);
        let name = self.variables.get("COMPOSE_PROJECT_NAME").filter(|name| !name.is_empty()).or(written);
        let mut name = name.unwrap_or_else(|| self.dir.file_name().unwrap_or_default().display().to_string());
        name.make_ascii_lowercase();
        name.retain(|letter| letter.is_ascii_alphanumeric() || "-_".contains(letter));
        name.trim_start_matches(['-', '_']).to_owned()
    }
}

/// Returns whether a file is a compose file, by its name or else by its text.
pub(super) fn is_compose(path: &Path, text: &str) -> bool {
    match path.extension().and_then(|it| it.to_str()) {
        Some("toml") => false,
        Some("yaml" | "yml" | "json") => true,
        _ => text.lines().any(|line| line.starts_with("services:")),
    }
}

/// Returns the text of the system file. The assignments in `set` are variables.
pub(super) fn translate(text: &str, path: &Path, set: &[String]) -> anyhow::Result<String> {
    let dir = path.parent().unwrap_or(path);
    let (mut document, variables) = (parse(text)?, Variables::load(dir, set)?);
    variables.replace_in(&mut document, "")?;
    let top = document.as_object().context("expected a mapping with the key `services`")?;
    check_top_level(top)?;
    let mut system = object(top.get(EXTENSION), EXTENSION)?;
    let roles = object(system.remove("roles").as_ref(), "x-ordeal.roles")?;
    ensure!(!system.contains_key("role"), "x-ordeal.role: write `roles`, with one key for each role");

    let (project, mut services) = (Project { dir, top, variables: &variables }, Vec::new());
    for (name, keys) in object(top.get("services"), "services")? {
        let context = || format!("services.{}", printable(&name));
        services
            .extend(Service::read(&project, &name, &object(Some(&keys), &context())?).with_context(context)?);
    }
    ensure!(!services.is_empty(), "`services` is missing, empty, or has only services with a profile");
    assign_roles(&mut services, &roles)?;
    let names = BTreeSet::from_iter(services.iter().map(|it| it.name.clone()));
    let awaited = BTreeSet::from_iter(services.iter().flat_map(Service::awaited_jobs));
    let mut tables = Vec::new();
    for service in &services {
        let table =
            service.table(&system, object(roles.get(&service.role), "x-ordeal.roles")?, &names, &awaited);
        tables.push(table.with_context(|| format!("services.{}", service.name))?);
    }
    let lasting = services.iter().zip(&tables).filter(|(_, table)| table.get("once") != Some(&json!(true)));
    let (kinds, images): (BTreeSet<_>, BTreeSet<_>) =
        lasting.map(|(it, _)| (it.role.as_str(), &it.image)).unzip();
    if let Some(key) =
        ROLE_KEYS.iter().find(|key| system.contains_key(**key) && images.len() > 1 && kinds.len() > 1)
    {
        let kinds = Vec::from_iter(kinds).join(", ");
        bail!(
            "x-ordeal.{key} would apply to every service\nhint: move it to x-ordeal.roles.NAME; the roles are {kinds}"
        );
    }

    let name = top.get("name").and_then(Value::as_str).or(dir.file_name().and_then(|name| name.to_str()));
    let seconds = services.iter().map(|it| it.start_seconds).max().unwrap_or(0);
    let builds = Vec::from_iter(services.iter().filter_map(|it| it.build_command.as_deref()));
    let defaults = [
        ("name", Some(name.unwrap_or("compose").to_owned())),
        ("description", Some(describe(&services, &variables))),
        (
            "start_timeout",
            Some(format!("{}s", seconds.clamp(START_TIMEOUT_BOUNDS.0, START_TIMEOUT_BOUNDS.1))),
        ),
        ("install", builds.first().map(|command| format!("build the images first, as with `{command}`"))),
    ];
    for (key, value) in defaults.into_iter().filter_map(|(key, value)| Some((key, value?))) {
        system.entry(key).or_insert(value.into());
    }
    // A stored run repeats its `--set`, and any other value would no longer reach the services.
    let mut parameters = object(system.get("parameters"), "x-ordeal.parameters")?;
    for name in variables.used_assignments() {
        let values = set.iter().rev().filter_map(|it| it.strip_prefix(&name)?.strip_prefix('='));
        parameters.entry(&name).or_insert(values.collect());
    }
    system.extend([("parameters".to_owned(), parameters.into()), ("role".to_owned(), tables.into())]);
    let table = toml::Table::try_from(system).map_err(|_| anyhow!("x-ordeal has a key without a value"))?;
    Ok(table.to_string())
}

fn parse(text: &str) -> anyhow::Result<Value> {
    // Docker reads YAML 1.2, in which `no` and `on` are text.
    let options = serde_saphyr::options! {
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        reject_unsupported_tags: true,
        with_snippet: false,
    };
    serde_saphyr::from_str_with_options(text, options)
        .map_err(|error| anyhow!("{}", printable(&error.to_string())))
}

fn check_top_level(top: &Object) -> anyhow::Result<()> {
    for key in top.keys() {
        match key.as_str() {
            "services" | "name" | "version" | "volumes" | "networks" | "configs" | "secrets" => {}
            "include" => bail!("`include` is not supported\n{}", service::RESOLVE_HINT),
            key => ensure!(key.starts_with("x-"), "unknown top-level key {key:?}"),
        }
    }
    Ok(())
}

/// Gives each service the role that `x-ordeal` names. Otherwise services of one image that differ only in the number at
/// the end of their names form a role.
fn assign_roles(services: &mut [Service], roles: &Object) -> anyhow::Result<()> {
    let stem = |name: &str| {
        name.trim_end_matches(|it: char| it.is_ascii_digit()).trim_end_matches(['-', '_', '.']).to_owned()
    };
    let kinds = Vec::from_iter(services.iter().map(|it| (stem(&it.name), it.image.clone())));
    for (service, kind) in services.iter_mut().zip(&kinds).filter(|(it, _)| it.role.is_empty()) {
        let namesakes = Vec::from_iter(kinds.iter().filter(|other| other.0 == kind.0));
        let is_group =
            !kind.0.is_empty() && namesakes.len() > 1 && namesakes.iter().all(|other| *other == kind);
        service.role = if is_group { kind.0.clone() } else { service.name.clone() };
    }
    for (role, keys) in roles {
        let context = format!("x-ordeal.roles.{}", printable(role));
        for name in strings(keys.get("services")).with_context(|| format!("{context}.services"))? {
            let service = services.iter_mut().find(|it| it.name == name);
            service
                .with_context(|| format!("{context}.services: there is no service {name:?}"))?
                .role
                .clone_from(role);
        }
    }
    let all = BTreeSet::from_iter(services.iter().map(|it| it.role.as_str()));
    match roles.keys().find(|role| !all.contains(role.as_str())) {
        Some(role) => bail!(
            "x-ordeal.roles: there is no role {role:?}\nhint: list its `services`, or use one of {}",
            Vec::from_iter(all).join(", ")
        ),
        None => Ok(()),
    }
}

/// Says in which ways the test differs from what Docker would run.
fn describe(services: &[Service], variables: &Variables) -> String {
    let ignored = BTreeSet::from_iter(services.iter().flat_map(|it| it.unenforced.iter().cloned()));
    let notes = [("not enforced", ignored), ("unset, and so empty", variables.unset())];
    let notes = notes.into_iter().filter(|(_, names)| !names.is_empty());
    let notes = notes.map(|(label, names)| format!("; {label}: {}", Vec::from_iter(names).join(", ")));
    format!("a compose file{}", String::from_iter(notes))
}

#[cfg(test)]
mod tests;
