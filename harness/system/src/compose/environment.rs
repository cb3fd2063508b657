//! The environment of a service, from its `environment` and its `env_file`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, bail};
use ordeal_base::text::printable;
use ordeal_output::secrets;
use serde_json::Value;

use super::env_file::Format;
use super::project::Project;
use super::values::{Object, flag, list, pairs, text};
use super::variables::Pairs;

pub(super) struct Environment {
    pub(super) values: Pairs,
    /// The names without a value for which there is no variable either. Docker removes them, even from the image.
    pub(super) removed: Vec<String>,
}

impl Environment {
    pub(super) fn read(project: &Project, service: &Object) -> anyhow::Result<Environment> {
        let declared = pairs(service.get("environment").unwrap_or(&Value::Null)).context("environment")?;
        let mut own = Pairs::new();
        let mut removed = Vec::new();
        // Of two entries with one name, the last counts.
        for (name, value) in BTreeMap::from_iter(declared) {
            let value = if value.is_some() {
                value
            } else {
                project.variables.value(&name).context("environment")?
            };
            match value {
                Some(value) => _ = own.insert(name, value),
                None => removed.push(name),
            }
        }
        let mut values = Pairs::new();
        for entry in service.get("env_file").filter(|files| !files.is_null()).map(list).unwrap_or_default() {
            read_file(project, entry, &own, &mut values).context("env_file")?;
        }
        secrets::mark(|marks| {
            for (name, value) in &values {
                marks.variable(name, value);
            }
        });
        values.append(&mut own);
        for name in &removed {
            values.remove(name);
        }
        Ok(Environment { values, removed })
    }
}

fn read_file(project: &Project, entry: &Value, own: &Pairs, values: &mut Pairs) -> anyhow::Result<()> {
    let format = match entry["format"].as_str() {
        None | Some("") => Format::Compose,
        Some("raw") => Format::Raw,
        Some(other) => bail!("unknown format \"{}\"\nhint: write `raw`, or leave it out", printable(other)),
    };
    let path = project.host_path(&text(entry.get("path").unwrap_or(entry))?)?;
    let path = PathBuf::from_iter(project.files.dir.join(path).components());
    if flag(&entry["required"]).context("required")? == Some(false) && !path.exists() {
        return Ok(());
    }
    project.variables.read_file(&path, format, own, values)
}
