//! The part of an export that runs: the settings, the system's files, and the script that reproduces the failure.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use ordeal_output::secrets;
use ordeal_plan::Schedule;
use ordeal_system::file::secrets::{mark_system, mask_table, restore_table};
use ordeal_system::file::{FILE_NAME, UPGRADE_FILE_NAME, relocate};
use toml::{Table, Value};

use super::files::{Files, file_name, normalize};
use super::left_out;
use super::paths::{self, Layout};
use super::redact::Redactor;

/// The directory of the system's files in an export.
const DIR: &str = "system";
pub(super) const REPRODUCE: &str = "reproduce";

/// A schedule and the files that it needs.
pub(super) struct Bundle {
    /// Refers to the copies.
    pub(super) schedule: Schedule,
    /// Refers to the original files.
    pub(super) original: Schedule,
    /// The system file.
    pub(super) table: Option<Table>,
    /// That of the older version, in a rolling upgrade.
    older: Option<Table>,
    pub(super) files: Files,
    /// The programs and values that a reader has to supply.
    pub(super) notes: Vec<String>,
    /// The files that the reader must supply or complete, each with its place in the export.
    pub(super) withheld: Vec<(PathBuf, PathBuf)>,
    /// Whether an executable was left out on purpose.
    pub(super) needs_input: bool,
}

impl Bundle {
    /// Collects the files. `stored` is the directory with the system file that was in effect.
    pub(super) fn of(stored: &Path, mut original: Schedule, included: &[PathBuf]) -> anyhow::Result<Bundle> {
        let (mut files, mut table, mut older) = (Files::default(), None, None);
        let options = &mut original.options;
        let path = stored.join(FILE_NAME);
        if path.exists() {
            let (read, here) = read_system_file(&path).with_context(|| path.display().to_string())?;
            (options.system, options.set) = (Some(path.display().to_string()), Vec::new());
            files = Files::new(&here);
            paths::collect_table(&mut files, table.insert(read));
            if let Ok((read, _)) = read_system_file(&stored.join(UPGRADE_FILE_NAME)) {
                paths::collect_table(&mut files, older.insert(read));
            }
        } else if let Some(path) = &options.node_bin {
            files = Files::new(&path.with_file_name("."));
            files.add(&normalize(path));
            options.node_args.iter().for_each(|argument| paths::collect_argument(&mut files, argument));
        }
        for path in included {
            let hint = "hint: name a file or directory that the system file or the node's program needs";
            ensure!(
                path.exists() && files.here.is_absolute(),
                "--include {}: not a file of the system\n{hint}",
                path.display()
            );
            files.include_named(&normalize(path));
        }
        files.mark_secrets();
        let notes = std::mem::take(&mut files.notes);
        let mut bundle = Bundle {
            schedule: original.clone(),
            original,
            table,
            older,
            files,
            notes,
            withheld: Vec::new(),
            needs_input: false,
        };
        bundle.point_at_copies();
        Ok(bundle)
    }

    /// Returns a redactor that also replaces `dirs` with `alias`.
    pub(super) fn redactor(&self, dirs: &[&Path], alias: &str) -> Redactor {
        let mut aliases = Vec::from_iter(dirs.iter().map(|dir| (dir.to_path_buf(), alias)));
        aliases.push((self.files.here.clone(), DIR));
        aliases.extend(std::env::current_exe().map(|path| (path, "ordeal")));
        let mut redactor = Redactor::new(&aliases, std::env::vars_os());
        let layout = Layout::of(&self.files);
        redactor.keep(&layout.place(&self.files.here));
        for file in &self.files.copied {
            redactor.keep(&layout.place(file));
            file.strip_prefix(&self.files.here).into_iter().for_each(|relative| redactor.keep(relative));
        }
        redactor
    }

    /// Writes the files, the schedule under `name`, and a script that runs `command`.
    pub(super) fn write(
        &mut self,
        out: &Path,
        name: &str,
        command: &str,
        redactor: &Redactor,
    ) -> anyhow::Result<()> {
        self.write_files(&out.join(DIR), redactor)?;
        // The other settings are our own words, which a variable may hold by chance.
        for text in self.schedule.options.node_args.iter_mut().chain(&mut self.schedule.options.set) {
            *text = redactor.text(&secrets::mask_setting(text));
        }
        fs::write(out.join(name), self.schedule.to_string())?;
        let system_files = [FILE_NAME, UPGRADE_FILE_NAME].map(|name| format!("{DIR}/{name}"));
        self.notes.extend(left_out::of_settings(out, &[name, &system_files[0], &system_files[1]]));
        write_script(out, command)
    }

    pub(super) fn binary_files(&self) -> impl Iterator<Item = PathBuf> {
        self.files.copied.iter().filter(|path| left_out::is_binary(path)).cloned()
    }

    /// Returns a top-level string of the system file.
    pub(super) fn declared(&self, key: &str) -> Option<&str> {
        self.table.as_ref()?.get(key)?.as_str()
    }

    /// Returns the reference and the digest of each image.
    pub(super) fn images(&self) -> std::collections::BTreeSet<String> {
        let digests =
            self.table.iter().chain(&self.older).filter_map(|table| table.get("digests")?.as_table());
        let pairs = digests.flatten();
        pairs.filter_map(|(reference, id)| Some(format!("{reference} ({})", id.as_str()?))).collect()
    }

    fn point_at_copies(&mut self) {
        let layout = Layout::of(&self.files);
        let options = &mut self.schedule.options;
        let (here, mut removed) = (layout.place(&self.files.here), Vec::new());
        if self.table.is_some() {
            options.system = Some(format!("{DIR}/{FILE_NAME}"));
            for table in self.table.iter_mut().chain(&mut self.older) {
                paths::visit(table, &mut |_, _, text| *text = layout.rewrite(text, "{{ here }}"));
                table
                    .extend(here.file_name().map(|_| ("here".to_owned(), here.display().to_string().into())));
            }
        } else if let Some(path) = &mut options.node_bin {
            let base = PathBuf::from_iter(Path::new(DIR).iter().chain(&here));
            if !self.files.copied.contains(&normalize(path)) {
                removed.push(format!("Pass the executable {} to `ordeal run --node-bin`.", file_name(path)));
            }
            *path = base.join(file_name(path));
            for argument in &mut options.node_args {
                *argument = layout.rewrite(argument, &base.to_string_lossy());
            }
        }
        options.upgrade_from.take_if(|_| self.older.is_some());
        for (flag, path) in
            [("--test-bin", &mut options.test_bin), ("--upgrade-from", &mut options.upgrade_from)]
        {
            if let Some(path) = path {
                *path = file_name(path).into();
                removed
                    .push(format!("The executable {} is not included: name it with {flag}.", path.display()));
            }
        }
        if self.older.is_some() {
            options.upgrade_from = Some(Path::new(DIR).join(UPGRADE_FILE_NAME));
        }
        self.needs_input = !removed.is_empty();
        self.notes.append(&mut removed);
        let images = self.images().into_iter().map(|image| {
            let is_local = ["docker-archive:", "oci:"].iter().any(|prefix| image.starts_with(prefix));
            let remedy = if is_local { format!(": put it in {DIR}/") } else { String::new() };
            format!("The image {image} is not included{remedy}.")
        });
        self.notes.extend(Vec::from_iter(images));
    }

    fn write_files(&mut self, dir: &Path, redactor: &Redactor) -> anyhow::Result<()> {
        let layout = Layout::of(&self.files);
        // The original system file has the secrets.
        for from in self.files.copied.iter().filter(|path| !path.ends_with(FILE_NAME)) {
            let bytes = fs::read(from).with_context(|| from.display().to_string())?;
            let to = dir.join(layout.place(from));
            let shown = Path::new(DIR).join(layout.place(from));
            fs::create_dir_all(to.parent().unwrap_or(dir))?;
            if left_out::is_withheld(from, &bytes) {
                self.notes.push(left_out::of_file(&shown));
                self.withheld.push((from.clone(), shown));
                continue;
            }
            let copy = redacted(&secrets::mask_bytes(&bytes), &shown, redactor, &mut self.notes);
            if let Some(note) = left_out::of_copy(&shown, &copy) {
                self.notes.push(note);
                self.withheld.push((from.clone(), shown));
            }
            fs::write(&to, copy)?;
            fs::set_permissions(
                &to,
                PermissionsExt::from_mode(from.metadata()?.permissions().mode() & 0o777),
            )?;
        }
        for (table, name) in self.table.iter_mut().chain(&mut self.older).zip([FILE_NAME, UPGRADE_FILE_NAME])
        {
            fs::create_dir_all(dir.join(layout.place(&self.files.here)))?;
            mask_table(table);
            let shown = Path::new(DIR).join(name);
            fs::write(
                dir.join(name),
                redacted(table.to_string().as_bytes(), &shown, redactor, &mut self.notes),
            )?;
        }
        Ok(())
    }
}

/// Returns a file without private paths and values, if it is text, and notes that.
pub(super) fn redacted(bytes: &[u8], shown: &Path, redactor: &Redactor, notes: &mut Vec<String>) -> Vec<u8> {
    let text = String::from_utf8_lossy(bytes);
    let redacted = redactor.text(&text);
    let is_text = str::from_utf8(bytes).is_ok();
    if redacted != text {
        let remark = match is_text {
            true => "was changed, because it has private paths or values",
            false => "is a binary file, so private paths or values remain in it",
        };
        notes.push(format!("{} {remark}.", shown.display()));
    }
    if is_text { redacted.into_bytes() } else { bytes.to_vec() }
}

/// Writes the script that runs `command` in an export.
pub(super) fn write_script(out: &Path, command: &str) -> anyhow::Result<()> {
    let script = format!(
        "#!/bin/sh\n# Reproduces the failure that README.md describes. Any arguments are passed to Ordeal.\n\
             cd -- \"$(dirname -- \"$0\")\" && exec {command} \"$@\"\n"
    );
    fs::write(out.join(REPRODUCE), script)?;
    Ok(fs::set_permissions(out.join(REPRODUCE), PermissionsExt::from_mode(0o755))?)
}

/// Marks the secrets of a stored system file. Returns it, and the base of its relative paths.
fn read_system_file(path: &Path) -> anyhow::Result<(Table, PathBuf)> {
    let text = fs::read_to_string(path)?;
    let mut table: Table = text.parse()?;
    restore_table(&mut table);
    // The parameters have the values that were drawn.
    table.remove("vary");
    table.remove("vary_fast");
    let here = table.remove("here");
    let here = here.as_ref().map_or(Some("."), Value::as_str).context("`here` is not a path")?;
    let here = relocate(&path.with_file_name("").join(here), &text)?;
    mark_system(&table, &here);
    Ok((table, here))
}
