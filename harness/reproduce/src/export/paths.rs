//! Reads the paths in a system file or in a node's arguments, and points them at the copies in an export.
//!
//! The copies keep their positions relative to each other, because scripts rely on that.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use ordeal_system::file::commands::COMMAND_PREFIXES;
use regex_lite::{Captures, Regex};
use toml::{Table, Value};

use super::files::{Files, program_name};
use super::redact::home_of;

/// The directory for the files that share none with the system file.
const EXTERNAL: &str = "external";
/// Stands for the system's directory, whose name may have spaces.
const HERE: &str = "\0";
/// The keys of a system file that hold no paths of its own files.
const PROSE: [&str; 11] = [
    "name",
    "description",
    "install",
    "workloads",
    "faults",
    "data_files",
    "lock_files",
    "image",
    "digests",
    "data_dir",
    "tmpfs",
];
/// Nor do these, if the nodes run an image.
const IN_IMAGE: [&str; 5] = ["process", "init", "files", "inline_files", "log_files"];

static TAG: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\{\{-?\s*(.*?)\s*-?\}\}|\{%.*?%\}").expect("valid"));
static WORD: LazyLock<Regex> = LazyLock::new(|| Regex::new(r#"[^\s:=,"';()<>|&{}]+"#).expect("valid"));

/// The places of the copies.
pub(super) struct Layout<'a> {
    files: &'a Files,
    /// The directory that the export's directory of files stands for.
    root: &'a Path,
}

impl<'a> Layout<'a> {
    pub(super) fn of(files: &'a Files) -> Layout<'a> {
        // The names of the copies must not show a home directory.
        let is_near =
            |dir: &&Path| dir.parent().is_some() && home_of(&files.here).is_none_or(|it| dir.starts_with(it));
        let shared =
            |path: &PathBuf| files.here.ancestors().find(|dir| path.starts_with(dir)).filter(is_near);
        Layout { files, root: files.copied.iter().filter_map(shared).min().unwrap_or(&files.here) }
    }

    /// Returns the place of a file or directory within the export's directory of files.
    pub(super) fn place(&self, path: &Path) -> PathBuf {
        let external = |_| {
            Path::new(EXTERNAL)
                .join(path.strip_prefix(home_of(path).unwrap_or(Path::new("/"))).unwrap_or(path))
        };
        path.strip_prefix(self.root).map_or_else(external, Path::to_owned)
    }

    /// Rewrites the paths in a text. `base` stands for the copy of the system's directory.
    pub(super) fn rewrite(&self, text: &str, base: &str) -> String {
        let marked = mark_here(text, &self.files.here, |tag| tag[0].to_owned());
        let each = |word: &Captures<'_>| {
            // The start of this path is a variable.
            let is_partial = marked[..word.get(0).map_or(0, |it| it.start())].ends_with("}}");
            self.relocate(&word[0]).filter(|_| !is_partial).unwrap_or_else(|| word[0].to_owned())
        };
        self.relocate(&marked)
            .unwrap_or_else(|| WORD.replace_all(&marked, each).into_owned())
            .replace(HERE, base)
    }

    fn relocate(&self, word: &str) -> Option<String> {
        let path = word.contains('/').then(|| self.files.resolve(word.replace(HERE, ".")))?;
        if self.files.programs.contains(&path) {
            return Some(program_name(&path));
        }
        let dir = if word.contains('*') { path.parent()? } else { &path };
        let is_copied =
            self.files.copied.iter().any(|file| file == dir || (file.starts_with(dir) && is_specific(dir)));
        (is_copied && (word.starts_with('/') || !path.starts_with(self.root))).then(|| {
            let up = "../".repeat(self.place(&self.files.here).iter().count());
            format!(
                "{HERE}/{up}{}{}",
                self.place(&path).display(),
                if word.ends_with('/') { "/" } else { "" }
            )
        })
    }
}

/// Adds the files that a system file names.
pub(super) fn collect_table(files: &mut Files, table: &Table) {
    let parameters = table.get("parameters").and_then(Value::as_table);
    let value_of = |tag: &Captures<'_>| {
        let Some(name) = tag.get(1) else { return " ".to_owned() };
        let value = parameters.and_then(|all| all.get(name.as_str()));
        // A list of choices has the one in effect first. Other variables differ between nodes.
        value.and_then(|it| it.get(0).unwrap_or(it).as_str()).unwrap_or("*").to_owned()
    };
    let (here, mut texts, mut search_path) = (files.here.clone(), Vec::new(), Vec::new());
    visit(&mut table.clone(), &mut |parent, key, text| {
        // A parameter may itself contain `here`.
        let text = mark_here(&mark_here(text, &here, value_of), &here, value_of);
        match parent {
            "parameters" => {}
            "volumes" => {
                let source = text.split_once(':').map(|(source, _)| files.resolve(source.replace(HERE, ".")));
                for path in
                    source.iter().filter(|path| path.exists() && !text.starts_with(char::is_alphanumeric))
                {
                    files.add(path);
                }
            }
            "commands" if key == "dir" => {
                // The system's own directory is never taken whole.
                let dir = files.resolve(text.replace(HERE, "."));
                files.add(&dir);
                COMMAND_PREFIXES.iter().for_each(|(prefix, _)| files.add(&dir.join(format!("{prefix}*"))));
            }
            "path" => search_path.push(files.resolve(text.replace(HERE, "."))),
            _ => {
                let flag = texts.last().map_or("", String::as_str);
                if flag == "-m" || text.contains(" -m ") || text.contains("import ") {
                    files.add_mentioned(&format!("{flag} {text}"), &here);
                }
                let is_search_path =
                    key.ends_with("PATH") || key.ends_with("LIB") || ["-cp", "-classpath"].contains(&flag);
                collect_marked(files, &text, is_search_path && key != "PATH");
                texts.push(text);
            }
        }
    });
    search_path.iter().for_each(|dir| files.add_programs(dir, &texts.join(" ")));
}

/// Adds the files that an argument names.
pub(super) fn collect_argument(files: &mut Files, argument: &str) {
    collect_marked(files, &mark_here(argument, &files.here, |tag| tag[0].to_owned()), false);
}

/// Calls `action` with the name of the table, the key and the text of each string that may have a path.
pub(super) fn visit(table: &mut Table, action: &mut dyn FnMut(&str, &str, &mut String)) {
    fn descend(parent: &str, key: &str, value: &mut Value, action: &mut dyn FnMut(&str, &str, &mut String)) {
        match value {
            Value::Table(table) => {
                table.iter_mut().for_each(|(inner, value)| descend(key, inner, value, action));
            }
            Value::Array(values) => values.iter_mut().for_each(|value| descend(parent, key, value, action)),
            Value::String(text) => action(parent, key, text),
            _ => {}
        }
    }
    fn top(table: &mut Table, has_image: bool, action: &mut dyn FnMut(&str, &str, &mut String)) {
        let has_image = has_image || table.contains_key("image");
        for (key, value) in table.iter_mut().filter(|(key, _)| !PROSE.contains(&key.as_str())) {
            match value.as_array_mut().filter(|_| key == "role") {
                Some(roles) => {
                    for role in roles.iter_mut().filter_map(Value::as_table_mut) {
                        top(role, has_image, action);
                    }
                }
                None if has_image && IN_IMAGE.contains(&key.as_str()) => {}
                None => descend(key, key, value, action),
            }
        }
    }
    top(table, false, action);
}

fn collect_marked(files: &mut Files, text: &str, is_search_path: bool) {
    let whole = files.resolve(text.replace(HERE, "."));
    if whole.is_file() {
        return files.add(&whole);
    }
    for word in WORD.find_iter(text).map(|word| word.as_str()) {
        let mut path = files.resolve(word.replace(HERE, "."));
        while path.parent().is_some_and(|dir| dir.to_string_lossy().contains('*')) {
            path.pop();
        }
        // Any other word may be a directory by chance, or one for the server's output.
        let is_library = is_search_path
            && !word.starts_with('*')
            && is_specific(&path)
            && (path.is_dir() || word.contains('*'));
        if word.starts_with(HERE) || path.is_file() || is_library {
            files.add(&path);
        }
    }
}

/// Replaces the system's directory with [`HERE`], and every other template tag with the result of `other`.
fn mark_here(text: &str, here: &Path, other: impl Fn(&Captures<'_>) -> String) -> String {
    let text = TAG.replace_all(text, |tag: &Captures<'_>| match tag.get(1).map(|name| name.as_str()) {
        Some("here") => HERE.to_owned(),
        _ => other(tag),
    });
    if !is_specific(here) {
        return text.into_owned();
    }
    if Path::new(&*text) == here {
        HERE.to_owned()
    } else {
        text.replace(&format!("{}/", here.display()), &format!("{HERE}/"))
    }
}

/// Whether a directory is neither the root nor directly in it, like `/tmp`.
fn is_specific(dir: &Path) -> bool {
    dir.iter().count() > 2
}
