//! Checksums of the files that determine a job's output, so that the results of two versions are never mixed.
//!
//! A shell command does not declare its files. They are found by trying each of its words as a path, and then
//! the words of each script found. That may find too many, which at worst prevents a resumption.

use std::collections::{BTreeSet, VecDeque};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::environment::{Environment, is_setting};

const SCRIPT_EXTENSIONS: [&str; 12] =
    ["awk", "bash", "jq", "js", "lua", "php", "pl", "pm", "py", "R", "rb", "sh"];
/// Larger files are not searched for the names of others.
const SCRIPT_BYTES_MAX: u64 = 1 << 20;
const FILES_MAX: usize = 1_000;
/// Installed programs may differ between the workers' machines, and are not searched.
const SYSTEM_DIRS: [&str; 3] = ["/bin", "/sbin", "/usr"];
const VIRTUAL_DIRS: [&str; 3] = ["/dev", "/proc", "/sys"];

/// A file's contents when the job was submitted.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Fingerprint {
    pub path: OsString,
    bytes: u64,
    crc32: u32,
    /// The role whose command names this program. Each of its tasks checks the file.
    pub program_of: Option<String>,
}

/// The files and variables that a command and its scripts mention.
pub(crate) struct Dependencies {
    pub files: Vec<Dependency>,
    /// Every word that could read a variable.
    pub variables: BTreeSet<String>,
}

/// A file that a command may use.
pub(crate) struct Dependency {
    pub path: PathBuf,
    /// Whether it is one of the user's programs, and named by the command itself.
    pub is_program: bool,
}

impl Fingerprint {
    pub fn of(path: &Path, program_of: Option<&str>) -> io::Result<Fingerprint> {
        if !fs::metadata(path)?.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        let (mut reader, mut hasher) =
            (BufReader::with_capacity(1 << 18, File::open(path)?), crc32fast::Hasher::new());
        let mut bytes = 0;
        while let chunk @ [_, ..] = reader.fill_buf()? {
            let count = chunk.len();
            hasher.update(chunk);
            reader.consume(count);
            bytes += count as u64;
        }
        Ok(Fingerprint {
            path: path.into(),
            bytes,
            crc32: hasher.finalize(),
            program_of: program_of.map(Into::into),
        })
    }

    pub fn is_current(&self) -> bool {
        Fingerprint::of(Path::new(&self.path), self.program_of.as_deref()).is_ok_and(|now| now == *self)
    }
}

/// Finds the files and variables of a command that runs in `dir`. Empty files and those that it writes are left out,
/// since programs use them as flags and logs.
pub(crate) fn dependencies(command: &OsStr, dir: &Path, environment: &Environment) -> Dependencies {
    let search_path = |name| {
        let entries = environment.get(name).map(std::env::split_paths).into_iter().flatten();
        Vec::from_iter(entries.map(|entry| dir.join(entry)))
    };
    let program_dirs = search_path("PATH");
    let module_dirs = search_path("PYTHONPATH");
    let mut texts = VecDeque::from([(command.to_string_lossy().into_owned(), None::<PathBuf>)]);
    let (mut found, mut seen, mut written) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    let mut variables = BTreeSet::new();
    while let Some((text, script_dir)) = texts.pop_front() {
        let mentioned = variable_names(&text);
        let text = expand_variables(&text, dir, environment);
        let is_command = script_dir.is_none();
        let mut names = names(&text);
        written.extend(written_names(&text).map(|name| dir.join(name)));
        // A script in any language may get the name of a file from a variable.
        let values =
            mentioned.iter().filter(|name| is_setting(name)).filter_map(|name| environment.get(name));
        names.extend(values.map(|value| value.to_string_lossy().into_owned()));
        variables.extend(mentioned);
        let mut bases: Vec<PathBuf> = [dir.to_owned()].into_iter().chain(script_dir).collect();
        names.extend(Vec::from_iter(bases.iter().flat_map(|base| matching_files(&text, base))));
        if is_command {
            // The command may change its directory.
            bases.extend(names.iter().map(|name| dir.join(name)).filter(|path| path.is_dir()));
        }
        let is_installed = |path: &&PathBuf| SYSTEM_DIRS.iter().any(|dir| path.starts_with(dir));
        bases.extend(
            program_dirs.iter().chain(&module_dirs).filter(|it| is_command || !is_installed(it)).cloned(),
        );
        for path in bases.iter().flat_map(|base| names.iter().map(move |name| base.join(name))) {
            let is_within = |dirs: [&str; 3]| dirs.iter().any(|dir| path.starts_with(dir));
            let metadata = fs::metadata(&path).ok().filter(|it| it.is_file() && it.len() > 0);
            let Some(metadata) = metadata.filter(|_| !is_within(VIRTUAL_DIRS)) else { continue };
            if found.len() >= FILES_MAX || !seen.insert(path.clone()) {
                continue;
            }
            let is_script =
                path.extension().is_some_and(|it| SCRIPT_EXTENSIONS.iter().any(|known| it == *known));
            let is_code =
                (is_script || metadata.permissions().mode() & 0o111 != 0) && !is_within(SYSTEM_DIRS);
            if is_code && metadata.len() <= SCRIPT_BYTES_MAX {
                let script = fs::read(&path).ok().filter(|bytes| !bytes.contains(&0));
                let parent = || path.parent().map(Path::to_owned);
                texts.extend(script.map(|bytes| (String::from_utf8_lossy_owned(bytes), parent())));
            }
            found.push(Dependency { path, is_program: is_code && is_command });
        }
    }
    found.retain(|dependency| !written.contains(&dependency.path));
    Dependencies { files: found, variables }
}

/// The names of the files that a script writes with `>`, `tee`, or a call like `open("log", "a")`.
fn written_names(text: &str) -> impl Iterator<Item = &str> {
    let redirected = text.split('>').skip(1).filter_map(|rest| words(rest).next());
    let teed = text.split("tee ").skip(1).filter_map(|rest| words(rest).find(|word| !word.starts_with('-')));
    let opened = text.split("open(").skip(1).filter_map(|rest| {
        let mut arguments = words(rest).filter(|word| *word != "mode");
        let name = arguments.next()?;
        let mode = arguments.next()?;
        ["a", "ab", "a+", "w", "wb", "w+", "x"].contains(&mode).then_some(name)
    });
    redirected.chain(teed).chain(opened)
}

/// The paths that match a script's patterns, such as `conf/*`. A lone `*` is more likely a multiplication.
fn matching_files(text: &str, dir: &Path) -> impl Iterator<Item = String> {
    let is_pattern = |word: &&str| {
        word.contains('*')
            && word.contains(['/', '.'])
            && word.contains(char::is_alphanumeric)
            && !word.contains("**")
    };
    let dir = PathBuf::from(glob::Pattern::escape(&dir.to_string_lossy()));
    let patterns =
        words(text).filter(is_pattern).filter_map(move |word| glob::glob(dir.join(word).to_str()?).ok());
    patterns.flatten().flatten().take(FILES_MAX).map(|path| path.to_string_lossy().into_owned())
}

/// The possible file names in a script: its words, its quoted strings, and the Python modules that it imports.
fn names(text: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for line in text.lines().map(str::trim).filter(|line| !line.starts_with('#')) {
        names.extend(shlex::split(line).unwrap_or_default());
        names.extend(line.split(['"', '\'']).map(str::to_owned));
        // What follows `$(dirname "$0")` is relative, despite its slash.
        names.extend(words(line).flat_map(|word| [word, word.trim_start_matches('/')]).map(str::to_owned));
        if words(line).any(|word| ["import", "-m"].contains(&word)) {
            let modules =
                Vec::from_iter(words(line).map(|word| word.trim_start_matches('.').replace('.', "/")));
            for module in &modules {
                names.extend([format!("{module}.py"), format!("{module}/__init__.py")]);
                if let [keyword, package, ..] = &modules[..]
                    && keyword == "from"
                {
                    names.insert(format!("{package}/{module}.py"));
                }
            }
        }
    }
    names.retain(|name| !name.is_empty());
    names
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| it.is_whitespace() || "\"'`;|&()<>=,".contains(it)).filter(|word| !word.is_empty())
}

/// Replaces `~/`, `$NAME` and `${NAME}` as the shell would. Unknown variables become empty.
fn expand_variables(text: &str, dir: &Path, environment: &Environment) -> String {
    let text = text.replace("~/", "$HOME/");
    let mut pieces = text.split('$');
    let mut expanded = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let piece = piece.trim_prefix('{');
        let rest = piece.trim_start_matches(is_in_variable_name);
        let value = match &piece[..piece.len() - rest.len()] {
            "" => None,
            "PWD" => Some(dir.as_os_str()),
            name => environment.get(name),
        };
        expanded += &value.unwrap_or_default().to_string_lossy();
        expanded += rest.trim_prefix('}');
    }
    expanded
}

/// The words that could read a variable. An assignment such as `LC_ALL=C` does not.
fn variable_names(text: &str) -> BTreeSet<String> {
    let words = text.split_inclusive(|it| !is_in_variable_name(it)).filter(|word| !word.ends_with('='));
    words.map(|word| word.trim_end_matches(|it| !is_in_variable_name(it)).to_owned()).collect()
}

fn is_in_variable_name(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_their_helpers_and_their_data_are_found() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("bin")).unwrap();
        for (name, text) in [
            ("my map.py", "import helper\n# see notes\nopen('stop words')"),
            ("helper.py", "pass"),
            ("stop words", "the"),
            ("notes", "unused"),
            ("bin/run.sh", ". \"$(dirname \"$0\")/lib.sh\"; echo >> log; [ -e flag ]"),
            ("bin/lib.sh", ":"),
            ("log", "line"),
            ("flag", ""),
            ("bin/tool.py", "pass"),
        ] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        let environment = Environment::default().with([("TABLE", "notes"), ("PATH", "bin")]);
        for (command, expected) in [
            ("python3 'my map.py'", &["my map.py", "helper.py", "stop words"][..]),
            ("cat|sh ${PWD}/bin/run.sh", &["bin/run.sh", "bin/lib.sh"]),
            ("cd bin && sh lib.sh", &["bin/lib.sh"]),
            ("grep --file=notes", &["notes"]),
            ("awk '{ getline < ENVIRON[\"TABLE\"]; print 2 * 3 }'", &["notes"]),
            ("cat not*s* ./no*", &["notes"]),
            ("python3 -c 'from bin import tool; open(\"log\", \"a\")' | tee -a notes", &["bin/tool.py"]),
        ] {
            let found = dependencies(command.as_ref(), dir.path(), &environment).files;
            let found: Vec<_> =
                found.iter().filter_map(|it| it.path.strip_prefix(&dir).ok()?.to_str()).collect();
            assert_eq!(found, expected, "{command}");
        }
    }
}
