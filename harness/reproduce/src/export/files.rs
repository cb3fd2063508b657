//! Finds the files that a system needs.
//!
//! The directory of a system file may hold anything, so only the files that it names are taken, and those that these
//! mention. All paths here are absolute and have no `..`.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use ordeal_cluster::observe::is_glob_match;
use ordeal_output::secrets;
use regex_lite::Regex;

use super::redact::is_system_path;

const BYTES_MAX: u64 = 64 << 20;
const FILES_MAX: usize = 1_000;
const NOTES_MAX: usize = 20;
const TOO_LARGE: &str = "exceeds the size limit";
/// The directories that are searched for the names in one text.
const SEARCHED_DIRS_MAX: usize = 100;
/// An import of a directory loads these.
const PACKAGE_FILES: [&str; 5] = ["__init__.py", "__main__.py", "index.js", "package.json", "init.lua"];

/// A statement that loads modules, with any list that continues on the following lines.
static IMPORT: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?m)(from\s+\S+\s+|\b)(_*import\w*|require\w*|^use\b)(\s*[({][^)}]*)?.*|-m\s+\S+")
        .expect("valid")
});

/// The files found so far.
#[derive(Default)]
pub(super) struct Files {
    /// The base of the system's relative paths.
    pub(super) here: PathBuf,
    pub(super) copied: BTreeSet<PathBuf>,
    /// The programs that cannot be copied, and that a reader has to install.
    pub(super) programs: BTreeSet<PathBuf>,
    pub(super) notes: Vec<String>,
    /// The bytes and files that count towards the limits.
    bytes: u64,
    count: usize,
    /// The directories outside `here` that are taken whole. Each has one note for all its files.
    outside: Vec<PathBuf>,
}

impl Files {
    pub(super) fn new(here: &Path) -> Files {
        Files { here: normalize(here), ..Files::default() }
    }

    pub(super) fn resolve(&self, name: impl AsRef<Path>) -> PathBuf {
        normalize(&self.here.join(name))
    }

    /// Adds a file with those that it mentions, or a directory. A `*` in the last part matches any text.
    pub(super) fn add(&mut self, path: &Path) {
        let (name, dir) = (file_name(path), path.parent().unwrap_or(path));
        let target = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        if self.here.starts_with(&target) || self.copied.contains(path) || self.is_on_any_machine(path) {
            return;
        }
        if name.contains('*') {
            let is_match = |entry: &String| is_glob_match(&name, entry) && (name != "*" || dir != self.here);
            let matches = Vec::from_iter(entries(dir).into_iter().filter(is_match));
            return matches.iter().for_each(|it| self.add(&dir.join(it)));
        }
        let size = path.metadata().map_or(0, |metadata| metadata.len());
        let obstacle = if !path.exists() {
            "is missing"
        } else if self.is_installed(path) || self.is_on_any_machine(&target) {
            "belongs to an installation"
        } else if self.may_be_private(&target) {
            "may be private"
        } else if self.bytes + size > BYTES_MAX || self.count >= FILES_MAX {
            TOO_LARGE
        } else {
            return self.include(path);
        };
        let is_program = is_executable(path);
        self.programs.extend(is_program.then(|| path.to_owned()));
        let remedy =
            if is_program { format!(": put {} on the PATH", program_name(path)) } else { String::new() };
        let shown = path.strip_prefix(&self.here).unwrap_or(Path::new(&name)).display();
        self.note(format!("{shown} is not included, because it {obstacle}{remedy}."));
    }

    /// Adds a path that the user named. It has limits of its own, which the files found before it cannot use up.
    pub(super) fn include_named(&mut self, path: &Path) {
        (self.bytes, self.count) = (0, 0);
        self.include(path);
    }

    /// Adds a file or directory, wherever it is.
    pub(super) fn include(&mut self, path: &Path) {
        let is_outside = !path.canonicalize().is_ok_and(|it| it.starts_with(&self.here));
        if is_outside && path.exists() && !self.outside.iter().any(|dir| path.starts_with(dir)) {
            self.outside.extend(path.is_dir().then(|| path.to_owned()));
            self.note(format!("{} was copied from outside the system's directory.", file_name(path)));
        }
        if path.is_dir() {
            let all = entries(path).into_iter().map(|name| path.join(name));
            // A link that nobody named could lead anywhere, or in a circle.
            let is_local = |it: &PathBuf| {
                it.is_file()
                    && it.canonicalize().is_ok_and(|it| it.starts_with(&self.here) || it.starts_with(path))
            };
            Vec::from_iter(all.filter(|it| !it.is_symlink() || is_local(it)))
                .iter()
                .for_each(|it| self.add(it));
        } else if path.is_file() && self.copied.insert(path.to_owned()) {
            self.count += 1;
            self.bytes += path.metadata().map_or(0, |metadata| metadata.len());
            self.add_mentioned(&fs::read_to_string(path).unwrap_or_default(), path.parent().unwrap_or(path));
        }
    }

    /// Adds the files that a text mentions, from `dir`, the system's directory, and the directories that it mentions.
    pub(super) fn add_mentioned(&mut self, text: &str, dir: &Path) {
        let imports = String::from_iter(IMPORT.find_iter(text).flat_map(|it| [it.as_str(), "\n"]));
        let (names, modules) = (words(text, "._-"), words(&imports, "_-"));
        let mut dirs = vec![dir.to_owned(), self.here.clone()];
        let climbs = names.contains("..") || text.contains(".parent.parent") || text.contains(".parents[");
        dirs.extend(dir.parent().filter(|_| climbs).map(Path::to_owned));
        let mut searched = BTreeSet::new();
        while let Some(current) = dirs.pop().filter(|_| searched.len() < SEARCHED_DIRS_MAX) {
            if self.is_installed(&current)
                || self.is_on_any_machine(&current)
                || !searched.insert(current.clone())
            {
                continue;
            }
            for name in entries(&current) {
                let (path, is_named) = (current.join(&name), names.contains(&*name));
                let script = name.rsplit_once('.').filter(|_| secrets::is_script(&path));
                if path.is_dir() {
                    dirs.extend((is_named || modules.contains(&*name)).then_some(path));
                } else if (is_named && (name.contains('.') || is_executable(&path)))
                    || script.is_some_and(|(stem, _)| modules.contains(stem))
                    || (PACKAGE_FILES.contains(&&*name) && !self.here.starts_with(&current))
                {
                    self.add(&path);
                }
            }
        }
    }

    /// Adds the programs in a directory of the search path that `text` or a script mentions.
    pub(super) fn add_programs(&mut self, dir: &Path, text: &str) {
        let scripts = self.copied.iter().filter_map(|path| fs::read_to_string(path).ok());
        let text = scripts.fold(text.to_owned(), |all, script| all + "\n" + &script);
        let names = words(&text, "._-");
        let paths =
            entries(dir).into_iter().filter(|name| names.contains(&**name)).map(|name| dir.join(name));
        paths.filter(|path| is_executable(path)).for_each(|path| self.add(&path));
    }

    /// Marks the secrets in the files, some of which a run has not looked at.
    pub(super) fn mark_secrets(&self) {
        // The credentials in a library are examples.
        let is_library = |path: &Path| !path.starts_with(&self.here) && secrets::is_script(path);
        secrets::mark(|marks| {
            for path in self.copied.iter().filter(|path| !is_library(path)) {
                marks.file(path);
            }
        });
    }

    fn note(&mut self, note: String) {
        // At the size limit, any later file may be missing too, so the first such note always has room.
        let is_first_at_limit =
            note.contains(TOO_LARGE) && !self.notes.iter().any(|it| it.contains(TOO_LARGE));
        if is_first_at_limit || (self.notes.len() < NOTES_MAX && !self.notes.contains(&note)) {
            self.notes.push(note);
        }
    }

    fn is_on_any_machine(&self, path: &Path) -> bool {
        is_system_path(path) && !(path.starts_with(&self.here) && is_system_path(&self.here))
    }

    /// Whether a path is in a Python or conda environment, or is a program beside its libraries. A copy would not work.
    fn is_installed(&self, path: &Path) -> bool {
        path.ancestors().take_while(|dir| !self.here.starts_with(dir)).any(|dir| {
            let is_prefix =
                path.starts_with(dir.join("bin")) && dir.join("lib").is_dir() && !dir.starts_with(&self.here);
            is_prefix || dir.join("pyvenv.cfg").exists() || dir.join("conda-meta").exists()
        })
    }

    /// Whether a path outside the system's directory is hidden or private.
    fn may_be_private(&self, path: &Path) -> bool {
        let mut parts = path.ancestors().take_while(|dir| !self.here.starts_with(dir));
        let is_key = secrets::is_private(path);
        !path.starts_with(&self.here) && (is_key || parts.any(|part| file_name(part).starts_with('.')))
    }
}

/// Returns the name under which another machine has a program. Outside an environment, `python` is rare.
pub(super) fn program_name(path: &Path) -> String {
    let name = file_name(path);
    if name == "python" { "python3".to_owned() } else { name }
}

pub(super) fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Makes a path absolute and removes `..`, without following links.
pub(super) fn normalize(path: &Path) -> PathBuf {
    path_clean::clean(std::path::absolute(path).unwrap_or_default())
}

fn words<'a>(text: &'a str, punctuation: &str) -> BTreeSet<&'a str> {
    text.split(|it: char| !it.is_alphanumeric() && !punctuation.contains(it)).collect()
}

/// Returns the names in a directory, without hidden files, caches and stored runs.
fn entries(dir: &Path) -> BTreeSet<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| !name.starts_with('.') && name != "__pycache__" && name != "ordeal-runs").collect()
}

fn is_executable(path: &Path) -> bool {
    path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_directory_is_included_after_a_large_library() {
        let dir = tempfile::tempdir().unwrap();
        let [system, library, named] = ["system", "library", "named"].map(|name| dir.path().join(name));
        [&system, &library, &named].iter().for_each(|it| fs::create_dir(it).unwrap());
        (0..=FILES_MAX).for_each(|index| fs::write(library.join(format!("{index}.txt")), "").unwrap());
        fs::write(named.join("module.py"), "").unwrap();
        let mut files = Files::new(&system);
        (0..NOTES_MAX).for_each(|index| files.add(&system.join(format!("missing{index}"))));
        files.add(&library);
        assert_eq!(files.copied.len(), FILES_MAX);
        assert!(files.notes.iter().any(|note| note.contains(TOO_LARGE)), "{:?}", files.notes);
        files.include_named(&named);
        assert!(files.copied.contains(&named.join("module.py")));
    }
}
