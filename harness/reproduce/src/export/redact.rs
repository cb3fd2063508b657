//! Removes home directories and the values of environment variables from exported text.
//!
//! These are private, but no secrets. A stored result has no secrets, unless it is from a release that did not mask, or
//! the export has learned of further ones. Only secrets that its foreign text is seen to have are replaced.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::ops::Range;
use std::path::{Path, PathBuf};

use ordeal_output::escape::Escaped;
use ordeal_output::secrets::{self, Secret};

use super::logged::without_credentials;

/// A shorter value of a variable is probably a common word or a number.
const VALUE_CHARS_MIN: usize = 12;
/// Paths that are the same on other machines.
const SYSTEM_DIRS: [&str; 11] =
    ["/usr", "/bin", "/sbin", "/lib", "/lib64", "/etc", "/opt", "/dev", "/proc", "/sys", "/run"];
/// The shell sets these by itself.
const SHELL_VARIABLES: [&str; 3] = ["_", "PWD", "OLDPWD"];
const HOME_PARENTS: [&str; 2] = ["/home/", "/Users/"];
const REMOVED: &str = "REMOVED";
/// Begins the checksum at the end of a history's line. A line without one is valid too.
const CHECKSUM: &str = ",\"crc\":";
/// The shortest fragment of a secret that is redacted next to the `…` of a truncated text.
const FRAGMENT_BYTES_MIN: usize = 6;

/// The texts to replace, the longest first.
pub(super) struct Redactor {
    paths: Vec<(String, String)>,
    values: Vec<String>,
    /// The relative paths of the export's own files and directories. Text that refers to them must keep working.
    own_paths: BTreeSet<String>,
    /// The values of the secrets that the stored result has.
    unmasked: BTreeSet<Vec<u8>>,
}

impl Redactor {
    /// `aliases` are directories with the names that stand for them.
    pub(super) fn new(
        aliases: &[(PathBuf, &str)],
        environment: impl Iterator<Item = (OsString, OsString)>,
    ) -> Redactor {
        let is_specific =
            |path: &Path| path.is_absolute() && path.parent().is_some() && path != Path::new("/tmp");
        let aliases = aliases.iter().filter(|(path, _)| is_specific(path));
        let mut paths =
            Vec::from_iter(aliases.map(|(path, name)| (path.display().to_string(), (*name).to_owned())));
        let (mut values, mut working_dirs) = (Vec::new(), Vec::new());
        for (name, value) in
            environment.filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
        {
            let is_shared = is_system_path(Path::new(&value)) && !value.contains(':');
            if name == "HOME" && is_specific(Path::new(&value)) {
                paths.push((value.trim_end_matches('/').to_owned(), "~".to_owned()));
            } else if name == "PWD" && is_specific(Path::new(&value)) && !is_shared {
                working_dirs.push((value, ".".to_owned()));
            } else if value.chars().count() >= VALUE_CHARS_MIN
                && !is_shared
                && !SHELL_VARIABLES.contains(&name.as_str())
            {
                // A page has the value in its escaped forms.
                let json = serde_json::Value::from(value.as_str()).to_string().replace('<', "\\u003c");
                let mut forms = vec![Escaped(&value).to_string(), json[1..json.len() - 1].to_owned(), value];
                forms.dedup();
                values.extend(forms);
            }
        }
        // A directory that already has a name keeps it.
        working_dirs.retain(|(dir, _)| paths.iter().all(|(path, _)| path != dir));
        paths.append(&mut working_dirs);
        paths.sort_by_key(|(path, _)| Reverse(path.len()));
        values.sort_by_key(|value| Reverse(value.len()));
        // A directory of the run keeps its name, even if a variable such as PWD holds a part of it.
        values.retain(|value| paths.iter().all(|(path, _)| path != value));
        Redactor { paths, values, own_paths: BTreeSet::new(), unmasked: BTreeSet::new() }
    }

    /// Exempts the relative path of a file in the export, and those of its directories. Their names are public anyway.
    pub(super) fn keep(&mut self, path: &Path) {
        let named = path.ancestors().filter(|dir| dir.file_name().is_some());
        self.own_paths.extend(named.map(|dir| dir.display().to_string()));
    }

    /// Takes a stored setting, or the stored output of a program.
    pub(super) fn note_foreign(&mut self, text: &str) {
        self.note_if(text, |_| true);
    }

    /// Takes a stored file that also has Ordeal's own words and numbers, such as a history.
    pub(super) fn note_file(&mut self, path: &Path) {
        let is_word = |secret: &Secret| {
            secret.value.iter().all(|byte| byte.is_ascii_alphabetic() || b"-_. ".contains(byte))
        };
        // The file's real reader reports an error.
        let _ = secrets::for_each_chunk(path, |chunk| {
            self.note_if(&String::from_utf8_lossy(chunk), |secret| {
                !is_word(secret) && !secret.is_small_number()
            });
        });
    }

    pub(super) fn text(&self, text: &str) -> String {
        self.without_private(self.without_secrets(text))
    }

    /// Replaces known paths and values, and any home directory.
    fn without_private(&self, text: String) -> String {
        let (aliases, home) = self.paths.iter().partition::<Vec<_>, _>(|(_, name)| name != "~");
        let replace_path = |text: String, (path, name): &(String, String)| {
            self.replace_paths(text, path, |_| Some((0, name)))
        };
        let text = aliases.into_iter().fold(text, replace_path);
        let text = self.values.iter().fold(text, |text, value| match text.contains(value) {
            true => self.remove_value(&text, value),
            false => text,
        });
        let text = home.into_iter().fold(text, replace_path);
        HOME_PARENTS.iter().fold(text, |text, parent| {
            let user = |rest: &str| rest.find(|it| !is_name_char(it)).unwrap_or(rest.len());
            self.replace_paths(text, parent, |rest| Some((user(rest), "~")).filter(|(length, _)| *length > 0))
        })
    }

    /// Also removes what the line presents as a credential.
    pub(super) fn log_line(&self, line: &str) -> String {
        self.without_private(without_credentials(&self.without_secrets(line), REMOVED))
    }

    /// Like [`Redactor::text`]. A line that changes loses the checksum at its end.
    pub(super) fn history_line(&self, line: &str) -> String {
        let masked = secrets::mask_json(line, |secret, _| self.unmasked.contains(&secret.value));
        let changed = self.without_private(masked.into_owned());
        match changed.rsplit_once(CHECKSUM) {
            Some((fields, _)) if changed != line => format!("{fields}}}"),
            _ => changed,
        }
    }

    /// Like [`Redactor::text`], but leaves the page's own scripts as they are.
    pub(super) fn page(&self, html: &str) -> String {
        let parts = html.split_inclusive("</script>").map(|part| match part.split_once("<script>") {
            Some((text, script)) => format!("{}<script>{script}", self.text(text)),
            None => self.text(part),
        });
        parts.collect()
    }

    fn note_if(&mut self, text: &str, is_telling: impl Fn(&Secret) -> bool) {
        secrets::mask_if(text, |secret| {
            if is_telling(secret) {
                self.unmasked.insert(secret.value.clone());
            }
            false
        });
    }

    /// The stored result may also have shortened such a secret.
    fn without_secrets(&self, text: &str) -> String {
        let mut text = secrets::mask_if(text, |secret| self.unmasked.contains(&secret.value)).into_owned();
        if !text.contains('…') {
            return text;
        }
        for secret in self.unmasked.iter().filter_map(|value| str::from_utf8(value).ok()) {
            for (start, end) in secret.char_indices().map(|(at, _)| secret.split_at(at)) {
                if start.len() >= FRAGMENT_BYTES_MIN {
                    text = text.replace(&format!("{start}…"), &format!("{REMOVED}…"));
                }
                if end.len() >= FRAGMENT_BYTES_MIN {
                    text = text.replace(&format!("…{end}"), &format!("…{REMOVED}"));
                }
            }
        }
        text
    }

    fn remove_value(&self, text: &str, value: &str) -> String {
        let mut replaced = String::new();
        let mut from = 0;
        for (at, _) in text.match_indices(value) {
            if !self.is_in_own_path(text, at..at + value.len()) {
                replaced.extend([&text[from..at], REMOVED]);
                from = at + value.len();
            }
        }
        replaced + &text[from..]
    }

    /// Replaces each path that begins with `start`. `extend` gets the text after `start`, and returns the number of
    /// further bytes to replace and the replacement.
    fn replace_paths<'a>(
        &self,
        text: String,
        start: &str,
        extend: impl Fn(&str) -> Option<(usize, &'a str)>,
    ) -> String {
        if !text.contains(start) {
            return text;
        }
        let (mut replaced, mut from) = (String::new(), 0);
        for (at, _) in text.match_indices(start) {
            let Some((more, name)) = extend(&text[at + start.len()..]).filter(|_| at >= from) else {
                continue;
            };
            let end = at + start.len() + more;
            // `/root` is not the start of `/rootfs`.
            let is_whole = !text[end..].starts_with(|it: char| it.is_alphanumeric() || "_-".contains(it));
            if is_whole && !self.is_in_own_path(&text, at..end) {
                replaced.extend([&text[from..at], name]);
                from = end;
            }
        }
        replaced + &text[from..]
    }

    /// Returns whether a part of a text lies within the path of one of the export's own files.
    fn is_in_own_path(&self, text: &str, range: Range<usize>) -> bool {
        let mut start = range.start;
        // In `{{ here }}/lib`, the slash joins two parts. At the start of a word, it begins an absolute path.
        if text[start..].starts_with('/') {
            if !text[..start].ends_with(|it: char| is_name_char(it) || it == '}') {
                return false;
            }
            start += 1;
        }
        let part = text[start..range.end].trim_end_matches('/');
        self.own_paths.iter().any(|path| {
            let mut offsets = path.match_indices(part).map(|(offset, _)| offset);
            offsets.any(|offset| {
                let from_path = start.checked_sub(offset).and_then(|at| text.get(at..));
                from_path.is_some_and(|rest| rest.starts_with(path))
            })
        })
    }
}

/// Returns whether a path belongs to the operating system or its packages.
pub(super) fn is_system_path(path: &Path) -> bool {
    SYSTEM_DIRS.iter().any(|dir| path.starts_with(dir))
}

/// Returns the home directory that holds a path.
pub(super) fn home_of(path: &Path) -> Option<&Path> {
    let own = std::env::var_os("HOME").map(PathBuf::from);
    let holds_homes = |dir: &Path| HOME_PARENTS.iter().any(|parent| dir == Path::new(parent));
    path.ancestors().find(|dir| own.as_deref() == Some(dir) || dir.parent().is_some_and(holds_homes))
}

fn is_name_char(character: char) -> bool {
    character.is_alphanumeric() || "._-".contains(character)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_text_is_replaced_and_the_rest_stays() {
        let environment = [
            ("HOME", "/root"),
            ("PWD", "/root/work/project"),
            ("SHELL", "/usr/bin/bash"),
            ("TEAM", "a<b\"cde and more"),
            ("COMPANY", "an internal name"),
            ("LEVEL", "info"),
            ("_", "/root/work/projects"),
        ];
        let environment = environment.into_iter().map(|(name, value)| (name.into(), value.into()));
        let redactor = Redactor::new(
            &[("/root/work/project/runs/1".into(), "run"), ("/".into(), "system")],
            environment,
        );
        for (line, expected) in [
            ("open /root/work/project/runs/1/nodes/n1", "open run/nodes/n1"),
            ("/root/.cargo:/home/ann.b/bin /rootfs /home/", "~/.cargo:~/bin /rootfs /home/"),
            ("/root/work/project/a /root/work/projects", "./a ~/work/projects"),
            ("info /usr/bin/bash an internal name", "info /usr/bin/bash REMOVED"),
            (
                "a<b\"cde and more a&lt;b&quot;cde and more a\\u003cb\\\"cde and more",
                "REMOVED REMOVED REMOVED",
            ),
            (
                "DB_PASSWORD=hunter22 {\"api_key\": \"é=x:yyyy\"} token=1234567",
                "DB_PASSWORD=REMOVED {\"api_key\": \"REMOVED\"} token=1234567",
            ),
        ] {
            assert_eq!(redactor.log_line(line), expected);
        }
    }

    #[test]
    fn the_paths_of_the_copies_stay_whole() {
        let environment = [
            ("HOME", "/root"),
            ("PYTHONPATH", "/var/tmp/far/library"),
            ("BASE", "/var/tmp/far/"),
            ("PROJECT", "order-service"),
        ];
        let environment = environment.into_iter().map(|(name, value)| (name.into(), value.into()));
        let mut redactor = Redactor::new(&[], environment);
        for path in ["external/var/tmp/far/library/a.py", "order-service/root/b.py", "home/views.py"] {
            redactor.keep(Path::new(path));
        }
        for own in [
            "{{ here }}/external/var/tmp/far/library",
            "{{ here }}/../order-service/root/b.py",
            "{{ here }}/home/views.py",
        ] {
            assert_eq!(redactor.text(own), own);
        }
        assert_eq!(redactor.text("/var/tmp/far/library /home/views.py /root/b.py"), "REMOVED ~ ~/b.py");
    }
}
