//! Finds and reads what the name of a system stands for: a preset, a system file or a compose file.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use ordeal_output::exit::Explanation;
use ordeal_output::secrets::{mask, require};

use super::schema::SystemFile;
use super::secrets::restore_table;
use super::{FILE_NAME, InvalidFile, PRESETS};
use crate::compose;

const FILE_BYTES_MAX: u64 = 1 << 20;

/// Loads what `name` stands for. Also returns the directory that its relative paths start from.
pub(crate) fn load_file(name: &str, set: &[String]) -> anyhow::Result<(SystemFile, PathBuf)> {
    let parse = |text: &str| SystemFile::parse(text, text).map_err(|error| explain(&error, name, false));
    if let Some((_, text)) = PRESETS.iter().find(|(preset, _)| *preset == name) {
        return Ok((parse(text)?, std::env::current_dir()?));
    }
    let path = Path::new(name);
    let load_compose = || compose::load(path, set).map_err(|error| explain(&error, name, true));
    if path.is_dir() && !path.join(FILE_NAME).exists() {
        return load_compose();
    }
    let (text, target) = read(path).map_err(|error| {
        let presets = PRESETS.map(|(preset, _)| preset).join(", ");
        anyhow!("{error}\nhint: name a system file, a compose file or a preset: {presets}")
            .context(InvalidFile(name.to_owned()))
    })?;
    // Either a link or its target may have the name that tells.
    if path.is_file() && (compose::is_compose(path, &text) || compose::is_compose(&target, &text)) {
        return load_compose();
    }
    Ok((parse(&with_secrets(text))?, target.parent().unwrap_or(&target).to_owned()))
}

/// Restores the secrets of a stored system file. Any other text stays as it is, so that errors name the right line.
fn with_secrets(text: String) -> String {
    if require(&text).is_ok() {
        return text;
    }
    let Ok(mut table) = text.parse() else { return text };
    restore_table(&mut table);
    table.to_string()
}

/// Reads a file, or the system file in a directory. Returns its text, and its path without links.
fn read(path: &Path) -> anyhow::Result<(String, PathBuf)> {
    let path = if path.is_dir() { path.join(FILE_NAME) } else { path.to_owned() }.canonicalize()?;
    Ok((read_text(&path)?, path))
}

pub(crate) fn read_text(path: &Path) -> anyhow::Result<String> {
    let meta = path.metadata()?;
    ensure!(meta.is_file() && meta.len() <= FILE_BYTES_MAX, "expected a regular file of at most 1 MiB");
    ordeal_history::text::decode(&fs::read(path)?).ok().context("the file must be encoded as UTF-8 or UTF-16")
}

/// Gives a mistake in a file its context, and a hint unless it has one.
pub(crate) fn explain(error: &anyhow::Error, name: &str, is_compose: bool) -> anyhow::Error {
    let hint = match is_compose {
        _ if !Explanation::of(error).hints.is_empty() => "",
        true => "\nhint: docs/containers.md describes what a compose file may contain",
        false => "\nhint: docs/systems.md describes the keys of a system file",
    };
    anyhow!("{}{hint}", mask(&format!("{error:#}"))).context(InvalidFile(name.to_owned()))
}
