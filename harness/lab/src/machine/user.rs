//! The users of an image, where only one user id exists.
//!
//! A process becomes a user by entering a user namespace in which that id has the user's number. It then owns every
//! file. Calls that change owners or ids succeed without effect, and `gosu` and its relatives are replaced by this
//! program, which enters another such namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};
use nix::libc;
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{getegid, geteuid};
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};

use super::mounts::{Tree, mount_new};
use crate::sandbox::ids::map_ids;

/// Holds this program and its libraries in a container, and the programs that it replaces.
const TOOLS_DIR: &str = "/dev/.ordeal";
const TOOLS: [&str; 5] = ["gosu", "su-exec", "setpriv", "runuser", "chroot"];

/// An entry of the image's `/etc/passwd`.
pub(super) struct User {
    uid: u32,
    gid: u32,
    pub(super) home: String,
}

/// The files of this program, which must run among the libraries of any image.
pub(super) struct Replacements {
    executable: PathBuf,
    loader: Option<PathBuf>,
    library_dirs: BTreeSet<PathBuf>,
}

impl User {
    /// Looks up `USER` or `USER:GROUP`. A number needs no entry.
    pub(super) fn find(text: &str) -> anyhow::Result<User> {
        let (user, group) = text.split_once(':').unwrap_or((text, ""));
        let user = if user.is_empty() { "0" } else { user };
        let (account, number) = (look_up("/etc/passwd", user), |text: &String| text.parse().ok());
        let uid = account.get(2).and_then(number).or(user.parse().ok());
        let gid = match group {
            "" => account.get(3).and_then(number).or(Some(0)),
            _ => look_up("/etc/group", group).get(2).and_then(number).or(group.parse().ok()),
        };
        let (uid, gid) = uid.zip(gid).with_context(|| format!("the image has no user {text:?}"))?;
        Ok(User { uid, gid, home: account.get(5).map_or("/", String::as_str).to_owned() })
    }

    pub(super) fn is_root(&self) -> bool {
        self.uid == 0
    }

    pub(super) fn enter(&self) -> anyhow::Result<()> {
        let outside = (geteuid(), getegid());
        unshare(CloneFlags::CLONE_NEWUSER).context("create a user namespace")?;
        map_ids((self.uid, self.gid), outside)
    }
}

impl Replacements {
    pub(super) fn find() -> Replacements {
        let maps = fs::read_to_string("/proc/self/maps").unwrap_or_default();
        let paths = maps.lines().filter_map(|line| Some(Path::new(&line[line.find('/')?..])));
        let has =
            |path: &Path, text| path.file_name().is_some_and(|name| name.to_string_lossy().contains(text));
        let libraries = Vec::from_iter(paths.filter(|path| has(path, ".so")));
        Replacements {
            executable: std::env::current_exe().unwrap_or_default(),
            loader: libraries.iter().find(|path| has(path, "ld-")).map(|path| path.to_path_buf()),
            library_dirs: libraries.iter().filter_map(|path| path.parent().map(Path::to_owned)).collect(),
        }
    }

    /// Takes the files, while the host's root is still there.
    pub(super) fn take(&self) -> anyhow::Result<Vec<Tree>> {
        let files = [(&self.executable, "ordeal".to_owned())].into_iter();
        let files = files.chain(self.loader.iter().map(|path| (path, "loader".to_owned())));
        let files =
            files.chain(self.library_dirs.iter().zip(0..).map(|(dir, number)| (dir, format!("lib{number}"))));
        files.map(|(path, name)| Ok(Tree::of(path, Path::new(TOOLS_DIR).join(name))?.read_only())).collect()
    }

    /// Replaces the programs that change the user, in the directories of `search_path` and in the usual ones.
    pub(super) fn install(&self, trees: Vec<Tree>, search_path: &str) -> anyhow::Result<()> {
        mount_new("tmpfs", Path::new(TOOLS_DIR), "mode=755")?;
        trees.into_iter().try_for_each(Tree::attach)?;
        let libraries =
            Vec::from_iter((0..self.library_dirs.len()).map(|number| format!("{TOOLS_DIR}/lib{number}")));
        let path = libraries.join(":");
        let loader = self.loader.as_ref().map(|_| format!("{TOOLS_DIR}/loader --library-path {path}"));
        let dirs = search_path.split(':').chain(["/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"]);
        let found = dirs.flat_map(|dir| TOOLS.map(|tool| (Path::new(dir).join(tool).canonicalize(), tool)));
        // A link to BusyBox must stay as it is.
        let found = found.filter_map(|(path, tool)| Some((path.ok().filter(|it| it.ends_with(tool))?, tool)));
        for (number, (path, tool)) in BTreeMap::from_iter(found).into_iter().enumerate() {
            let (original, script) =
                (format!("{TOOLS_DIR}/{number}/{tool}"), format!("{TOOLS_DIR}/{number}/script"));
            Tree::of(&path, &original)?.attach()?;
            let loader = loader.as_deref().unwrap_or_default();
            fs::write(
                &script,
                format!("#!/bin/sh\nexec {loader} {TOOLS_DIR}/ordeal lab-exec as-user {original} \"$@\"\n"),
            )?;
            fs::set_permissions(&script, Permissions::from_mode(0o755))?;
            Tree::of(script, path)?.attach()?;
        }
        Ok(())
    }
}

/// Makes the calls that change owners and ids succeed without effect, in this process and its descendants.
pub(super) fn ignore_owners() -> anyhow::Result<()> {
    let calls = [
        #[cfg(target_arch = "x86_64")]
        libc::SYS_chown,
        #[cfg(target_arch = "x86_64")]
        libc::SYS_lchown,
        libc::SYS_fchown,
        libc::SYS_fchownat,
        libc::SYS_setuid,
        libc::SYS_setgid,
        libc::SYS_setreuid,
        libc::SYS_setregid,
        libc::SYS_setresuid,
        libc::SYS_setresgid,
        libc::SYS_setgroups,
    ];
    let (rules, architecture) =
        (calls.map(|call| (call, Vec::new())).into(), std::env::consts::ARCH.try_into()?);
    let filter = SeccompFilter::new(rules, SeccompAction::Allow, SeccompAction::Errno(0), architecture)?;
    seccompiler::apply_filter(&BpfProgram::try_from(filter)?).context("install a seccomp filter")
}

/// Stands in for the program `words[0]`, which runs itself unless it is asked to change the user.
pub(crate) fn main(words: &[OsString]) -> anyhow::Result<u8> {
    let [original, arguments @ ..] = words else { bail!("nothing to run") };
    let tool = Path::new(original).file_name().unwrap_or_default().to_string_lossy();
    let texts = Vec::from_iter(arguments.iter().map(|word| word.to_string_lossy().into_owned()));
    let mut command = Command::new(original);
    command.args(arguments);
    if let Some((user, start)) = parse(&tool, &texts).filter(|(_, start)| *start < arguments.len()) {
        let user = User::find(&user)?;
        user.enter()?;
        command = Command::new(&arguments[start]);
        command.args(&arguments[start + 1..]);
        if !["setpriv", "chroot"].contains(&&*tool) {
            command.env("HOME", user.home);
        }
    }
    Err(command.exec()).with_context(|| format!("start {}", command.get_program().display()))
}

/// Returns the user that the arguments of a tool ask for, and the position of the command.
fn parse(tool: &str, words: &[String]) -> Option<(String, usize)> {
    const WITH_VALUE: [&str; 12] = [
        "--reuid",
        "--regid",
        "--userspec",
        "--groups",
        "--user",
        "--group",
        "-u",
        "-g",
        "--inh-caps",
        "--ambient-caps",
        "--bounding-set",
        "--pdeathsig",
    ];
    if ["gosu", "su-exec"].contains(&tool) {
        return words.first().filter(|user| !user.starts_with('-')).map(|user| (user.clone(), 1));
    }
    let (mut user, mut group, mut at) = (None, "", 0);
    while let Some(word) = words.get(at).filter(|word| word.starts_with('-')) {
        at += 1;
        let (flag, value) = match word.split_once('=') {
            Some(pair) => pair,
            None if word == "--" => break,
            None if !WITH_VALUE.contains(&word.as_str()) => continue,
            None => {
                at += 1;
                (word.as_str(), words.get(at - 1)?.as_str())
            }
        };
        match flag {
            "--reuid" | "--userspec" | "--user" | "-u" => user = Some(value),
            "--regid" | "--group" | "-g" => group = value,
            _ => {}
        }
    }
    if tool == "chroot" {
        at = words.get(at).filter(|root| *root == "/").map(|_| at + 1)?;
    }
    Some((if group.is_empty() { user?.to_owned() } else { format!("{}:{group}", user?) }, at))
}

/// Returns the fields of the first line that has `key` as its name or its number.
fn look_up(file: &str, key: &str) -> Vec<String> {
    let text = fs::read_to_string(file).unwrap_or_default();
    let mut lines = text.lines().map(|line| Vec::from_iter(line.split(':').map(str::to_owned)));
    lines.find(|fields| fields[0] == key || fields.get(2).is_some_and(|id| id == key)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_ways_to_drop_privileges_are_understood() {
        for (line, expected) in [
            ("gosu postgres:db server -D", Some(("postgres:db", "server"))),
            ("su-exec 70 server", Some(("70", "server"))),
            (
                "setpriv --reuid redis --regid=9 --clear-groups --inh-caps -all -- server",
                Some(("redis:9", "server")),
            ),
            ("runuser -u db -- server", Some(("db", "server"))),
            ("chroot --userspec=1000:0 / server", Some(("1000:0", "server"))),
            ("chroot --userspec=1000 /jail server", None),
            ("gosu --version", None),
            ("setpriv --dump", None),
        ] {
            let words = Vec::from_iter(line.split(' ').map(str::to_owned));
            let parsed = parse(&words[0], &words[1..]);
            assert_eq!(parsed.as_ref().map(|(user, at)| (&**user, &*words[at + 1])), expected, "{line}");
        }
    }
}
