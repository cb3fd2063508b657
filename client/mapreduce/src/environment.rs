//! The environment variables of a job's programs, which are those of the process that submitted it.
//!
//! A program may read any variable, and two shells always differ in some. Every task therefore gets the saved
//! variables, whichever process runs it. They may hold secrets, so only the job's owner can read their file.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// These name places that may end with their login session, so each worker passes on its own.
const LOCAL: [&str; 6] =
    ["DBUS_SESSION_BUS_ADDRESS", "DISPLAY", "KRB5CCNAME", "SSH_AUTH_SOCK", "TMPDIR", "XDG_RUNTIME_DIR"];
/// Shells set these by themselves, so another value does not show that the user wants another setting.
const SET_BY_SHELLS: [&str; 13] = [
    "_", "COLUMNS", "HOME", "HOSTNAME", "LINES", "LOGNAME", "OLDPWD", "PATH", "PWD", "SHELL", "SHLVL",
    "TERM", "USER",
];

#[derive(Debug, Default)]
pub(crate) struct Environment(BTreeMap<OsString, OsString>);

impl Environment {
    pub fn current() -> Environment {
        Environment(std::env::vars_os().filter(|(name, _)| !is_among(name, &LOCAL)).collect())
    }

    /// Reads the format of `env -0`.
    pub fn read(path: &Path) -> io::Result<Environment> {
        let mut variables = BTreeMap::new();
        for entry in fs::read(path)?.split(|byte| *byte == 0) {
            if let Some(at) = entry.iter().position(|byte| *byte == b'=') {
                variables.insert(
                    OsStr::from_bytes(&entry[..at]).into(),
                    OsStr::from_bytes(&entry[at + 1..]).into(),
                );
            }
        }
        Ok(Environment(variables))
    }

    pub fn write(&self, path: &Path) -> io::Result<()> {
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
        for (name, value) in &self.0 {
            file.write_all(&[name.as_bytes(), b"=", value.as_bytes(), b"\0"].concat())?;
        }
        file.sync_all()
    }

    pub fn get(&self, name: &str) -> Option<&OsStr> {
        self.0.get(OsStr::new(name)).map(OsString::as_os_str)
    }

    /// Adds variables, which replace those of the same names.
    pub fn with(
        mut self,
        variables: impl IntoIterator<Item = (impl Into<OsString>, impl Into<OsString>)>,
    ) -> Self {
        self.0.extend(variables.into_iter().map(|(name, value)| (name.into(), value.into())));
        self
    }

    /// Returns all variables of a program that this process starts.
    pub fn for_program(&self) -> impl Iterator<Item = (OsString, OsString)> {
        std::env::vars_os().filter(|(name, _)| is_among(name, &LOCAL)).chain(self.0.clone())
    }

    /// Finds one of `names` that the user has set differently in `later`. One that `later` lacks is no new setting.
    pub fn changed_in<'a>(&self, later: &Environment, names: &'a BTreeSet<String>) -> Option<&'a String> {
        names
            .iter()
            .find(|name| is_setting(name) && later.get(name).is_some_and(|new| self.get(name) != Some(new)))
    }
}

/// Returns whether a variable is the user's choice.
pub(crate) fn is_setting(name: &str) -> bool {
    !SET_BY_SHELLS.contains(&name)
}

fn is_among(name: &OsStr, names: &[&str]) -> bool {
    names.iter().any(|known| name == *known)
}
