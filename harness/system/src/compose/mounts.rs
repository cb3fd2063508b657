//! Translates what a service mounts: its `volumes`, `tmpfs`, `configs` and `secrets`.

use std::path::Path;

use anyhow::{Context, bail, ensure};
use ordeal_base::text::printable;
use serde_json::{Value, json};

use super::project::Project;
use super::values::{Object, flag, is_off, list, strings, text};

/// The values of the keys of a system file that have the same names.
#[derive(Default)]
pub(super) struct Mounts {
    pub(super) volumes: Vec<String>,
    pub(super) tmpfs: Vec<String>,
    pub(super) inline_files: Object,
    /// The read-only sources that do not exist, and for which Docker would create a directory.
    pub(super) missing: Vec<String>,
}

/// An entry of `volumes`, in either syntax.
struct Volume {
    /// Empty for an anonymous volume.
    source: String,
    target: String,
    options: Vec<String>,
    is_bind: bool,
    /// Whether Docker creates the source of a bind mount if it is missing.
    creates_source: bool,
}

impl Mounts {
    pub(super) fn read_key(&mut self, project: &Project, key: &str, value: &Value) -> anyhow::Result<()> {
        for entry in list(value) {
            match key {
                "tmpfs" => {
                    let entries = strings(Some(entry))?;
                    self.tmpfs.extend(
                        entries.iter().filter_map(|entry| entry.split(':').next()).map(str::to_owned),
                    );
                }
                "volumes" if entry["type"] == "tmpfs" => self.tmpfs.push(target_of(entry)?),
                "volumes" if entry.is_object() => self.add_volume(project, Volume::from_keys(entry)?)?,
                "volumes" => self.add_volume(project, Volume::from_text(&text(entry)?)?)?,
                _ => self.add_file(project, key, entry)?,
            }
        }
        Ok(())
    }

    fn add_volume(&mut self, project: &Project, volume: Volume) -> anyhow::Result<()> {
        let Volume { mut source, target, mut options, is_bind, creates_source } = volume;
        if is_bind {
            ensure!(
                !source.ends_with("docker.sock"),
                "{source:?} cannot be kept, because there is no Docker daemon"
            );
            let path = project.host_path(&source)?;
            source = path.to_string_lossy().into_owned();
            let is_read_only = options.iter().any(|option| option == "ro");
            if is_read_only && creates_source && !project.files.dir.join(path).exists() {
                options.push("optional".to_owned());
                self.missing.push(source.clone());
            }
        } else if !source.is_empty() {
            check_declaration(project, &source)?;
        }
        let mut parts = vec![source, target, options.join(",")];
        // A target alone would look like a source if options follow it.
        if options.is_empty() {
            parts.retain(|part| !part.is_empty());
        }
        self.volumes.push(parts.join(":"));
        Ok(())
    }

    /// Mounts one of the `configs` or `secrets`.
    fn add_file(&mut self, project: &Project, kind: &str, entry: &Value) -> anyhow::Result<()> {
        let name = text(entry.get("source").unwrap_or(entry))?;
        let label = format!("{kind}.{}", printable(&name));
        let declared = project.top.get(kind).and_then(|all| all.get(&name));
        let declared = declared.with_context(|| format!("the top-level `{kind}` lacks {name:?}"))?;
        let dir = Path::new(if kind == "secrets" { "/run/secrets" } else { "/" });
        let target = dir.join(entry["target"].as_str().filter(|target| !target.is_empty()).unwrap_or(&name));
        let target = target.to_string_lossy().into_owned();
        let content = if let Some(file) = declared["file"].as_str() {
            self.volumes.push(format!("{}:{target}:ro", project.host_path(file)?.display()));
            return Ok(());
        } else if let Some(variable) = declared["environment"].as_str() {
            project.variables.value(variable)?.with_context(|| {
                project.variables.note_unset(variable);
                let variable = printable(variable);
                format!("{label} needs the variable {variable}\nhint: add --set {variable}=VALUE")
            })?
        } else {
            ensure!(
                is_off(&declared["external"]),
                "{label}.external cannot be kept, because there is no Docker daemon"
            );
            ensure!(kind == "configs", "{label} needs `file` or `environment`");
            // `docker compose config` leaves out an empty `content`.
            let content = declared.get("content").map(text).transpose().context(label)?.unwrap_or_default();
            project.variables.spend(content.len())?;
            content
        };
        let mut file = json!({"text": content});
        if let Some(mode) = mode_of(&entry["mode"])? {
            file["mode"] = mode.into();
        }
        self.inline_files.insert(target, file);
        Ok(())
    }
}

impl Volume {
    /// Parses `TARGET`, `SOURCE:TARGET` or `SOURCE:TARGET:OPTIONS`.
    fn from_text(entry: &str) -> anyhow::Result<Volume> {
        let (source, target, options) = match Vec::from_iter(entry.split(':'))[..] {
            [target] => ("", target, ""),
            [target, options @ ("ro" | "rw")] => ("", target, options),
            [source, target] => (source, target, ""),
            [source, target, options] => (source, target, options),
            _ => bail!("\"{}\" is not TARGET, SOURCE:TARGET or SOURCE:TARGET:ro", printable(entry)),
        };
        Ok(Volume {
            source: source.to_owned(),
            target: target.to_owned(),
            options: options.split_terminator(',').map(str::to_owned).collect(),
            is_bind: source.starts_with(['.', '~']) || source.contains('/'),
            creates_source: true,
        })
    }

    fn from_keys(entry: &Value) -> anyhow::Result<Volume> {
        ensure!(entry["type"] == "bind" || entry["type"] == "volume", "`type` must be volume, bind or tmpfs");
        ensure!(is_off(&entry["volume"]["subpath"]), "`subpath` is not supported");
        let mut options = Vec::new();
        if flag(&entry["read_only"]).context("read_only")? == Some(true) {
            options.push("ro".to_owned());
        }
        if flag(&entry["volume"]["nocopy"]).context("nocopy")? == Some(true) {
            options.push("nocopy".to_owned());
        }
        let creates_source = flag(&entry["bind"]["create_host_path"]).context("create_host_path")?;
        Ok(Volume {
            source: entry.get("source").map(text).transpose()?.unwrap_or_default(),
            target: target_of(entry)?,
            options,
            is_bind: entry["type"] == "bind",
            // `docker compose config` writes the short syntax with an empty `bind`.
            creates_source: creates_source.unwrap_or(entry["bind"].is_object()),
        })
    }
}

fn target_of(entry: &Value) -> anyhow::Result<String> {
    text(entry.get("target").context("`target` is missing")?)
}

/// Checks that a named volume is declared, and as one that starts without files.
fn check_declaration(project: &Project, name: &str) -> anyhow::Result<()> {
    let declared = project.top.get("volumes").and_then(|all| all.get(name));
    let declared = declared.with_context(|| format!("the top-level `volumes` lacks {name:?}"))?;
    match ["external", "driver_opts"].into_iter().find(|key| !is_off(&declared[key])) {
        Some(key) => {
            bail!("volumes.{}.{key} cannot be kept, because every run has new volumes", printable(name))
        }
        None => Ok(()),
    }
}

/// Reads permission bits. YAML has already converted a number such as `0o440`, and a text is octal.
fn mode_of(value: &Value) -> anyhow::Result<Option<u64>> {
    let mode = match value {
        Value::Null => return Ok(None),
        Value::String(digits) => u64::from_str_radix(digits.trim_start_matches("0o"), 8).ok(),
        _ => value.as_u64(),
    };
    mode.filter(|mode| *mode <= 0o7777).map(Some).context("mode: expected permissions such as 0440")
}
