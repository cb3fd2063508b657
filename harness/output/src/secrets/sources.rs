//! Collects the secrets in each kind of input: the environment, a named setting, a command line, and a file.
//!
//! Only files that the system uses are read: those that its settings name, and those that these mention.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use ordeal_lab::procfs::umask;
use walkdir::WalkDir;

use super::rules::{NameKind, is_token, may_be_token};
use super::{Secret, names_in, placeholder, scan};

/// A larger file is data, and not a key or a configuration.
const FILE_BYTES_MAX: u64 = 64 << 10;
/// The part of a setting that is searched, which is more than Linux lets one argument or variable have.
const TEXT_BYTES_MAX: usize = 256 << 10;
/// The parts of a URL that are looked at.
const PARTS_MAX: usize = 128;
/// The flags of Ordeal whose values are shell commands.
const COMMAND_FLAGS: [&str; 3] = ["--setup", "--run", "--check"];
/// The entries of a directory that are looked at.
const ENTRIES_MAX: usize = 1_000;
/// The files of one system that are searched.
const FILES_MAX: usize = 300;
/// The depth to which a directory that a setting names is searched.
const DEPTH_MAX: usize = 4;

const INSTALLED_DIRS: [&str; 5] = ["/usr", "/bin", "/sbin", "/lib", "/etc"];
const KEY_ENDINGS: [&str; 7] = ["key", "p12", "pfx", "jks", "keystore", "keytab", "secret"];
const PRIVATE_NAMES: [&str; 7] = [".env", ".netrc", ".pgpass", ".npmrc", "id_rsa", "id_ecdsa", "id_ed25519"];
const CONFIG_ENDINGS: [&str; 10] =
    ["conf", "cnf", "cfg", "ini", "env", "yaml", "yml", "toml", "json", "properties"];
const SCRIPT_ENDINGS: [&str; 10] = ["py", "sh", "js", "mjs", "cjs", "ts", "rb", "lua", "pl", "tcl"];

/// The secrets and private files found in some inputs.
#[derive(Default)]
pub struct Marks {
    /// In the order of their entry.
    pub(super) secrets: Vec<Secret>,
    /// The names of the settings that the user has declared secret.
    pub(super) declared: BTreeSet<String>,
    /// Without links.
    pub(super) private_files: BTreeSet<PathBuf>,
    /// Names of users, hosts and images. A password that equals one cannot be hidden.
    pub(super) public_words: BTreeSet<String>,
    /// Files may mention each other.
    seen_files: BTreeSet<PathBuf>,
}

impl Marks {
    /// Makes the variable of this name a secret, and any later setting of that name.
    pub fn declare(&mut self, name: &str) {
        self.declared.insert(name.to_owned());
        if let Some(value) = std::env::var_os(name) {
            self.secret(name, value.as_encoded_bytes());
        }
    }

    /// Takes a setting or a variable, which may be a secret or contain some.
    pub fn setting(&mut self, name: &str, value: &str) {
        let kind = NameKind::of(name);
        if kind == NameKind::Identity {
            self.public_words.extend(value.split(['/', ':']).map(str::to_owned));
        }
        if kind.hides(value) || self.declared.contains(name) {
            self.secret(name, value);
        }
        self.text(name, value);
        // The address of a web hook is its credential. A part in lower case is more likely a commit.
        if let Some((_, address)) = value.split_once("://") {
            let parts = address.split(['/', '?', '&', '=']).skip(1).take(PARTS_MAX);
            for part in parts.filter(|part| is_token(part) && part.contains(char::is_uppercase)) {
                self.secret(&format!("{name}_TOKEN"), part);
            }
        }
    }

    /// Takes a variable of a file such as `.env`, or one that a compose file reads. People put secrets there under any name.
    pub fn variable(&mut self, name: &str, value: &str) {
        self.setting(name, value);
        if NameKind::of(name) == NameKind::Other && may_be_token(value) {
            self.secret(name, value);
        }
    }

    /// Takes a text in which the credentials have names of their own. `name` is that of the whole.
    pub fn text(&mut self, name: &str, text: &str) {
        let text = &text[..text.floor_char_boundary(TEXT_BYTES_MAX)];
        self.public_words.extend(scan::logins(text).map(|login| login.user.to_owned()));
        for credential in scan::credentials(text) {
            let value = &text[credential.range];
            if let Some(own_name) = credential.name {
                self.secret(own_name, value);
            } else {
                let name = format!("{name}_PASSWORD");
                self.secret(&name, value);
                self.secret(&name, Vec::from_iter(percent_encoding::percent_decode_str(value)));
            }
        }
    }

    /// Takes one argument, such as `password=x` or `--token=x`, or a whole shell command.
    pub fn argument(&mut self, argument: &str) {
        let is_name =
            |name: &str| name.chars().all(|letter| letter.is_ascii_alphanumeric() || "_-.".contains(letter));
        match argument.split_once('=').filter(|(name, _)| is_name(name)) {
            Some(("--node-arg" | "--upgrade-from", value)) => self.argument(value),
            Some(("--set", assignment)) => self.assignment(assignment),
            Some((flag, value)) if flag.starts_with('-') && !COMMAND_FLAGS.contains(&flag) => {
                self.setting(flag, value);
            }
            // With a space, it may be a shell command that begins by setting a variable.
            Some((name, value)) if !value.contains(char::is_whitespace) => self.setting(name, value),
            _ => self.text("URL", argument),
        }
    }

    /// Takes the `NAME=VALUE` of `--set`.
    pub fn assignment(&mut self, assignment: &str) {
        if let Some((name, value)) = assignment.split_once('=') {
            self.setting(name, value);
        }
    }

    /// Takes a command line, in which a value may follow its flag.
    pub fn arguments(&mut self, arguments: &[impl AsRef<str>]) {
        let mut flag = "";
        for argument in arguments.iter().map(AsRef::as_ref) {
            self.argument(argument);
            if flag == "--set" {
                self.assignment(argument);
            } else if flag.starts_with('-')
                && !flag.contains('=')
                && !argument.starts_with('-')
                && NameKind::of(flag).names_secret()
            {
                self.setting(flag, argument);
            }
            flag = argument;
        }
    }

    /// Takes a shell command, and the files in `dir` that it names.
    pub fn command(&mut self, command: &str, dir: &Path) {
        self.text("URL", command);
        self.named_files(
            &command.replace("${ORDEAL_HERE}", ".").replace("$ORDEAL_HERE", ".").replace('"', ""),
            dir,
        );
    }

    /// Takes the files that the words of a text name, and what the directories among them hold.
    pub fn named_files(&mut self, text: &str, base: &Path) {
        let words = text.split(|letter: char| letter.is_whitespace() || ":=,\"';()<>|&".contains(letter));
        for word in BTreeSet::from_iter(words) {
            let path = base.join(word);
            if path.is_file() {
                self.file(&path);
            } else if word.starts_with("./") && path.is_dir() && !is_ancestor(&path, base) {
                self.directory(&path);
            }
        }
    }

    /// Takes a file that a system uses: all of a private one, and the credentials in any other and in those that it names.
    pub fn file(&mut self, path: &Path) {
        if is_private_file(path) {
            return self.private_file(path);
        }
        if self.seen_files.len() >= FILES_MAX || !self.seen_files.insert(path.components().collect()) {
            return;
        }
        let Some(text) = read_small(path).and_then(|bytes| String::from_utf8(bytes).ok()) else { return };
        if is_script(path) || text.starts_with("#!") {
            self.script(&text);
        } else {
            self.text("URL", &text);
        }
        self.mentioned_files(&text, path);
    }

    /// Takes a file that is a secret as a whole.
    pub fn private_file(&mut self, path: &Path) {
        self.private_files.extend(path.canonicalize());
        let Some(bytes) = read_small(path) else { return };
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let Ok(text) = &ordeal_history::text::decode(&bytes) else {
            return self.secret(&name, &bytes);
        };
        if is_env_file(path) {
            for (name, value) in
                text.lines().filter_map(|line| line.trim_start_matches("export ").split_once('='))
            {
                self.variable(name.trim(), value.trim().trim_matches(['"', '\'']));
            }
        } else {
            self.secret(&name, text.trim());
        }
        self.text(&name, text);
    }

    /// Takes a value that is known to be a secret.
    pub fn secret(&mut self, name: &str, value: impl AsRef<[u8]>) {
        if names_in(value.as_ref()).is_empty() {
            self.secrets
                .push(Secret { name: placeholder::variable_name(name), value: value.as_ref().to_vec() });
        }
    }

    /// Takes the variables of this process, which every program that it starts inherits.
    pub(super) fn environment(&mut self) {
        for (name, value) in std::env::vars_os() {
            let name = name.to_string_lossy();
            // Ordeal passes the messages of failures to its own children.
            let is_own = name.starts_with("ORDEAL_") && !NameKind::of(&name).names_secret();
            if !is_own && name != "PWD" {
                self.setting(&name, &value.to_string_lossy());
            }
        }
    }

    fn script(&mut self, text: &str) {
        for credential in scan::credentials(text) {
            let value = &text[credential.range];
            // In code, a word without quotes is a variable.
            if credential.is_quoted || is_token(value) {
                self.secret(credential.name.unwrap_or("URL_PASSWORD"), value);
            }
        }
    }

    /// Takes the files beside and below `path` that its text mentions. An installed program has no secrets of the user.
    fn mentioned_files(&mut self, text: &str, path: &Path) {
        let Some(dir) = path.parent().filter(|dir| !INSTALLED_DIRS.iter().any(|it| dir.starts_with(it)))
        else {
            return;
        };
        let words = BTreeSet::from_iter(
            text.split(|letter: char| !letter.is_alphanumeric() && !"._-".contains(letter)),
        );
        let is_mentioned = |entry: &walkdir::DirEntry| {
            // An import leaves out the ending.
            let module = entry.path().file_stem().filter(|_| is_script(entry.path()));
            [Some(entry.file_name()), module]
                .iter()
                .flatten()
                .any(|name| words.contains(&*name.to_string_lossy()))
        };
        let entries =
            WalkDir::new(dir).min_depth(1).max_depth(DEPTH_MAX).into_iter().filter_entry(is_mentioned);
        for entry in entries.flatten().filter(|entry| entry.path().is_file()) {
            self.file(entry.path());
        }
    }

    /// Takes the private files, the configurations and the programs in a directory that the system is given.
    fn directory(&mut self, dir: &Path) {
        // Hidden files belong to other tools, such as the history of a shell.
        let is_visible = |entry: &walkdir::DirEntry| {
            let name = entry.file_name().to_string_lossy();
            !name.starts_with('.') || PRIVATE_NAMES.contains(&&*name) || is_env_file(entry.path())
        };
        let entries =
            WalkDir::new(dir).min_depth(1).max_depth(DEPTH_MAX).into_iter().filter_entry(is_visible);
        for entry in entries.flatten().take(ENTRIES_MAX) {
            let path = entry.path();
            if is_private_file(path) || has_ending(path, &CONFIG_ENDINGS) || is_executable(path) {
                self.file(path);
            }
        }
    }
}

/// Returns whether a file is a key, is named like a credential, or was closed to other users on purpose.
pub(super) fn is_private_file(path: &Path) -> bool {
    let Some(metadata) = path.metadata().ok().filter(fs::Metadata::is_file) else { return false };
    let mode = metadata.permissions().mode();
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if PRIVATE_NAMES.contains(&&*name) || is_env_file(path) || has_ending(path, &KEY_ENDINGS) {
        return true;
    }
    let is_program = is_script(path) || is_executable(path);
    // Under a strict umask, every file has such a mode.
    let is_closed = mode & 0o044 == 0 && umask() & 0o044 != 0o044;
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    let is_named =
        matches!(NameKind::of(&stem), NameKind::Password | NameKind::Credential | NameKind::Related)
            && (path.extension().is_none()
                || has_ending(path, &["txt"])
                || has_ending(path, &CONFIG_ENDINGS));
    let is_key = || read_small(path).is_some_and(|bytes| has_key(&bytes));
    (!is_program && (is_closed || is_named)) || (!is_script(path) && is_key())
}

/// Returns whether a file has the ending of a script, which other scripts leave out when they import it.
pub fn is_script(path: &Path) -> bool {
    has_ending(path, &SCRIPT_ENDINGS)
}

fn is_executable(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o100 != 0)
}

fn has_key(bytes: &[u8]) -> bool {
    let begins_key =
        |line: &str| line.trim_start().starts_with("-----BEGIN ") && line.contains("PRIVATE KEY");
    memchr::memmem::find(bytes, b"PRIVATE KEY").is_some()
        && String::from_utf8_lossy(bytes).lines().any(begins_key)
}

fn is_ancestor(dir: &Path, of: &Path) -> bool {
    dir.canonicalize().is_ok_and(|dir| of.canonicalize().is_ok_and(|of| of.starts_with(dir)))
}

fn is_env_file(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name == ".env" || name.starts_with(".env.")
}

fn has_ending(path: &Path, endings: &[&str]) -> bool {
    path.extension().and_then(|ending| ending.to_str()).is_some_and(|ending| endings.contains(&ending))
}

/// The files of `/proc` have the size 0, and some of them never end.
fn read_small(path: &Path) -> Option<Vec<u8>> {
    let metadata = path.metadata().ok()?;
    (metadata.is_file() && (1..=FILE_BYTES_MAX).contains(&metadata.len())).then(|| fs::read(path).ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(find: impl FnOnce(&mut Marks)) -> Vec<String> {
        let mut marks = Marks::default();
        find(&mut marks);
        let pairs =
            marks.secrets.iter().map(|it| format!("{}={}", it.name, String::from_utf8_lossy(&it.value)));
        std::collections::BTreeSet::from_iter(pairs).into_iter().collect()
    }

    #[test]
    fn a_command_line_has_secrets_in_and_after_its_flags() {
        let line = [
            "--set=password=a b",
            "--set",
            "url=redis://:p%40ss@host",
            "--api-key",
            "k3y",
            "--token",
            "--nodes",
            "3",
        ];
        let expected = ["api_key=k3y", "password=a b", "url_PASSWORD=p%40ss", "url_PASSWORD=p@ss"];
        assert_eq!(found(|marks| marks.arguments(&line)), expected);
    }

    #[test]
    fn files_are_private_by_name_or_by_content() {
        let dir = tempfile::tempdir().unwrap();
        for (name, text, expected) in [
            ("tls.pem", "-----BEGIN EC PRIVATE KEY-----\nMHcCAQEEIBz9\n", true),
            ("db_password.txt", "one1", true),
            (".env.local", "A=1", true),
            ("cert.pem", "-----BEGIN CERTIFICATE-----\n", false),
            ("token.py", "", false),
        ] {
            let path = dir.path().join(name);
            fs::write(&path, text).unwrap();
            fs::set_permissions(&path, PermissionsExt::from_mode(0o644)).unwrap();
            assert_eq!(is_private_file(&path), expected, "{name}");
        }
    }

    #[test]
    fn a_script_has_secrets_only_in_its_literals() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(
            dir.path().join("client.py"),
            "PASSWORD = 'one1'\nconnect(password=PASSWORD, token=self.token2)\n",
        )
        .unwrap();
        assert_eq!(
            found(|marks| marks.command("python3 \"$ORDEAL_HERE\"/client.py", dir.path())),
            ["PASSWORD=one1"]
        );
    }
}
