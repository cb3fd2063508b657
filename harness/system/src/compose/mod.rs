//! Translates a Docker Compose file into a system file. `docs/containers.md` is its reference.
//!
//! `project` makes one document of the project's `files`: it parses the `yaml` and replaces its `variables`, or has Docker
//! `merge` several files. Each service then becomes a `[[role]]` table (`service`). The key `x-ordeal` holds keys of a
//! system file. Every other key is translated, known to have no effect on a test, named in the `notes`, or refused.

mod capabilities;
mod env_file;
mod environment;
mod files;
mod merge;
mod mounts;
mod names;
mod notes;
mod project;
mod service;
mod size;
mod values;
mod variables;
mod words;
mod yaml;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use ordeal_output::secrets;
use serde_json::{Value, json};

use self::project::Project;
use self::service::Service;
use self::size::Size;
use self::values::{Object, object, strings};
use self::variables::RequiredVariable;
use crate::file::schema::SystemFile;
use crate::file::secrets::DECLARED;
use crate::printable;

const EXTENSION: &str = "x-ordeal";
/// The keys that would be wrong for services of different kinds.
const ROLE_KEYS: [&str; 7] =
    ["ports", "after_start", "ready", "leader", "applied", "snapshots", "diagnostics"];
const START_TIMEOUT_BOUNDS: (u64, u64) = (60, 3_600);
/// A cluster has far fewer nodes, but a service may have no replicas.
const SERVICES_MAX: usize = 100;

/// Returns whether a file is a compose file, by its name or else by its text.
pub(crate) fn is_compose(path: &Path, text: &str) -> bool {
    match path.extension().and_then(|it| it.to_str()) {
        Some("toml") => false,
        Some("yaml" | "yml" | "json") => true,
        _ => text.lines().any(|line| line.starts_with("services:")),
    }
}

/// Loads a compose file, or the project in a directory. The assignments in `set` are variables. Also returns the base of
/// relative paths.
pub(crate) fn load(path: &Path, set: &[String]) -> anyhow::Result<(SystemFile, PathBuf)> {
    let project = Project::load(path, set)?;
    let mut services = read_services(&project)?;
    let declared = strings(project.top.get(EXTENSION).and_then(|keys| keys.get(DECLARED)))
        .context("x-ordeal.secrets")?;
    let variables = [declared, secret_sources(&project, "environment")].concat();
    secrets::mark(|marks| project.variables.mark_secrets(&variables, marks));
    let mut file = SystemFile::parse(&translate(&project, &mut services)?, &project.files.text)?;
    file.warnings = notes::warnings(&project, &services);
    Ok((file, project.files.dir))
}

/// Returns whether a compose file lacks variables that it had when it was translated with `description`, which lists the
/// unset ones.
pub(crate) fn has_lost_variables(path: &Path, set: &[String], description: &str) -> bool {
    let project = match Project::load(path, set) {
        Ok(project) => project,
        Err(error) => return error.is::<RequiredVariable>(),
    };
    let is_as_before =
        read_services(&project).is_ok_and(|services| notes::description(&project, &services) == description);
    !is_as_before && !project.variables.unset().is_empty()
}

/// Reads the services whose profiles are active.
fn read_services(project: &Project) -> anyhow::Result<Vec<Service>> {
    let mut services = Vec::new();
    for (name, keys) in object(project.top.get("services"), "services")? {
        let context = || format!("services.{}", printable(&name));
        if project.is_active(&keys).with_context(context)? {
            ensure!(services.len() < SERVICES_MAX, "the file has over {SERVICES_MAX} active services");
            services.push(
                Service::read(project, &name, &object(Some(&keys), &context())?).with_context(context)?,
            );
        }
    }
    ensure!(!services.is_empty(), "`services` is missing, empty, or has only services with a profile");
    Service::add_link_aliases(&mut services)?;
    Ok(services)
}

/// Returns the text of the system file.
fn translate(project: &Project, services: &mut [Service]) -> anyhow::Result<String> {
    let top = &project.top;
    let mut system = object(top.get(EXTENSION), EXTENSION)?;
    let roles = object(system.remove("roles").as_ref(), "x-ordeal.roles")?;
    ensure!(!system.contains_key("role"), "x-ordeal.role: write `roles`, with one key for each role");

    assign_roles(services, &roles)?;
    let replicas = |service: &Service| service.replicas(roles.get(&service.role).unwrap_or(&Value::Null));
    let absent = services.iter().filter(|service| replicas(service) == Some(0));
    let absent = BTreeSet::from_iter(absent.map(|service| service.name.clone()));
    for service in services.iter_mut() {
        service.forget_dependencies(&absent);
    }
    let names = BTreeSet::from_iter(services.iter().map(|it| it.name.clone()));
    let awaited = BTreeSet::from_iter(services.iter().flat_map(Service::awaited_jobs));
    let mut tables = Vec::new();
    let mut size = Size::default();
    for service in services.iter() {
        let table =
            service.table(&system, object(roles.get(&service.role), "x-ordeal.roles")?, &names, &awaited);
        let table = table.with_context(|| format!("services.{}", printable(&service.name)))?;
        size.add(&table, replicas(service).unwrap_or(1))?;
        tables.push(table);
    }
    let lasting = services.iter().zip(&tables).filter(|(_, table)| table.get("once") != Some(&json!(true)));
    let (kinds, images): (BTreeSet<_>, BTreeSet<_>) =
        lasting.map(|(it, _)| (it.role.as_str(), it.program())).unzip();
    if let Some(key) =
        ROLE_KEYS.iter().find(|key| system.contains_key(**key) && images.len() > 1 && kinds.len() > 1)
    {
        let kinds = Vec::from_iter(kinds).join(", ");
        bail!(
            "x-ordeal.{key} would apply to every service\nhint: move it to x-ordeal.roles.NAME; the roles are {kinds}"
        );
    }

    let declared = top.get("name").and_then(Value::as_str).filter(|name| !name.is_empty());
    let name = declared.or(project.files.dir.file_name().and_then(|name| name.to_str()));
    let seconds = services.iter().map(|it| it.start_seconds).max().unwrap_or(0);
    let defaults = [
        ("name", Some(name.unwrap_or("compose").to_owned())),
        ("description", Some(notes::description(project, services))),
        (
            "start_timeout",
            Some(format!("{}s", seconds.clamp(START_TIMEOUT_BOUNDS.0, START_TIMEOUT_BOUNDS.1))),
        ),
        ("install", notes::install_hint(services)),
    ];
    for (key, value) in defaults.into_iter().filter_map(|(key, value)| Some((key, value?))) {
        system.entry(key).or_insert(value.into());
    }
    let mut declared = strings(system.get(DECLARED)).context("x-ordeal.secrets")?;
    for file in secret_sources(project, "file") {
        let path = project.host_path(&file)?;
        if project.files.dir.join(&path).is_file() {
            declared.push(path.display().to_string());
        }
    }
    if !declared.is_empty() {
        system.insert(DECLARED.to_owned(), declared.into());
    }
    // A stored run repeats its `--set`, and any other value would no longer reach the services.
    let mut parameters = object(system.get("parameters"), "x-ordeal.parameters")?;
    for (name, value) in project.variables.used_assignments() {
        parameters.entry(name).or_insert(value.into());
    }
    system.extend([("parameters".to_owned(), parameters.into()), ("role".to_owned(), tables.into())]);
    let table = toml::Table::try_from(system).map_err(|_| anyhow!("x-ordeal has a key without a value"))?;
    Ok(table.to_string())
}

/// Returns the `file` or the `environment` of each of the project's `secrets` that has one.
fn secret_sources(project: &Project, key: &str) -> Vec<String> {
    let secrets = project.top.get("secrets").and_then(Value::as_object).into_iter().flatten();
    secrets.filter_map(|(_, secret)| Some(secret[key].as_str()?.to_owned())).collect()
}

/// Gives each service the role that `x-ordeal` names. Otherwise services of one image that differ only in the number at
/// the end of their names form a role.
fn assign_roles(services: &mut [Service], roles: &Object) -> anyhow::Result<()> {
    let stem = |name: &str| {
        name.trim_end_matches(|it: char| it.is_ascii_digit()).trim_end_matches(['-', '_', '.']).to_owned()
    };
    let kinds = Vec::from_iter(services.iter().map(|it| (stem(&it.name), it.program())));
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
            let service =
                service.with_context(|| format!("{context}.services: there is no service {name:?}"))?;
            service.role.clone_from(role);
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

#[cfg(test)]
mod tests;
