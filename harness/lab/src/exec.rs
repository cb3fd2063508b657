//! The hidden `lab-exec` subcommand, for work that needs a separate, single-threaded process. It replaces
//! code between `fork` and `exec`, which would be `unsafe`.
//!
//! ```text
//!   lab-exec enter [--no-pids] --parent PID -- ARGS…   creates the namespaces, then runs `init`
//!   lab-exec init --parent PID -- ARGS…                pid 1 of the sandbox
//!   lab-exec trial                                     probes the kernel backend
//!   lab-exec disk …, damage …, files …                 accesses a simulated disk
//!   lab-exec timed-wait MILLISECONDS                   tests replacement clocks
//!   lab-exec container --machine JSON -- CMD ARGS…     pid 1 of a container
//!   lab-exec reap --first-pid N -- CMD ARGS…           pid 1 of a command; see `pids`
//!   lab-exec as-user TOOL ARGS…                        stands in for `gosu` in a container
//!   lab-exec [OPTIONS] -- CMD ARGS…                    executes CMD; see `Launch`
//! ```

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs::File;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use anyhow::{Context, bail};
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::stat::Mode as Permissions;
use nix::sys::{prctl, ptrace};
use nix::unistd::{getegid, geteuid, getppid, setsid};

use crate::disk::{Reported, intercept, self_test};
use crate::machine::{Machine, container, host, user};
use crate::procfs::status_field;
use crate::python_path::Archive;
pub use crate::sandbox::command::SELF;
use crate::sandbox::command::{Session, this_program};
use crate::sandbox::ids::map_ids;
use crate::sandbox::probe::Trial;
use crate::sandbox::signals::{FORWARDED, Reap, SETUP_FAILED, SignalForwarder};
use crate::sandbox::{connect, offline, pids};
use crate::{clocks, corruption, directory};

/// The user and group id of `nobody`.
const NOBODY: u32 = 65_534;

/// The raw arguments of `lab-exec`.
#[derive(Debug, clap::Args)]
#[command(disable_help_flag = true, disable_version_flag = true)]
pub struct LabExecArgs {
    /// For internal use by the harness.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<OsString>,
}

/// Runs `lab-exec`. Call it before any thread starts.
pub fn run(args: LabExecArgs) -> ExitCode {
    ExitCode::from(execute(args.words))
}

/// Runs `lab-exec` with these arguments and returns the exit code. Call it before any thread starts.
#[must_use]
pub fn execute(words: impl IntoIterator<Item = OsString>) -> u8 {
    match Options::parse(words).and_then(Options::run) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("ordeal lab-exec: {error:#}");
            SETUP_FAILED
        }
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Options {
    mode: Mode,
    no_pids: bool,
    traced: bool,
    non_root: bool,
    is_offline_trial: bool,
    connects: bool,
    dir: Option<OsString>,
    clocks: Option<OsString>,
    /// The socket of the server that installs replacement clocks, and whether they are fast.
    clock_server: Option<(OsString, bool)>,
    disk: Option<OsString>,
    reported: Option<Reported>,
    first_pid: Option<u32>,
    machine: Option<Machine>,
    session: Option<Session>,
    parent: Option<i32>,
    netns: Option<OsString>,
    /// What to run in the sandbox, if not this program.
    program: Option<OsString>,
    rest: Vec<OsString>,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Mode {
    Enter,
    Join,
    Init,
    Trial,
    Disk,
    Damage,
    Files,
    TimedWait,
    Container,
    AsUser,
    Reap,
    #[default]
    Exec,
}

impl Options {
    fn parse(arguments: impl IntoIterator<Item = OsString>) -> anyhow::Result<Options> {
        let mut arguments: VecDeque<OsString> = arguments.into_iter().collect();
        let mode = match arguments.front().and_then(|word| word.to_str()) {
            Some("enter") => Mode::Enter,
            Some("join") => Mode::Join,
            Some("init") => Mode::Init,
            Some("trial") => Mode::Trial,
            Some("disk") => Mode::Disk,
            Some("damage") => Mode::Damage,
            Some("files") => Mode::Files,
            Some("timed-wait") => Mode::TimedWait,
            Some("container") => Mode::Container,
            Some("as-user") => Mode::AsUser,
            Some("reap") => Mode::Reap,
            _ => Mode::Exec,
        };
        let mut options = Options { mode, ..Options::default() };
        if options.mode != Mode::Exec {
            arguments.pop_front();
        }
        while let Some(flag) = arguments.pop_front() {
            let mut value =
                || arguments.pop_front().with_context(|| format!("{} needs a value", flag.display()));
            match flag.to_str() {
                Some("--") => options.rest = arguments.drain(..).collect(),
                Some("--no-pids") => options.no_pids = true,
                Some("--session") => options.session = Some(Session::Plain),
                Some("--terminal") => options.session = Some(Session::Terminal),
                Some("--traced") => options.traced = true,
                Some("--non-root") => options.non_root = true,
                Some("--offline") => options.is_offline_trial = true,
                Some("--connect") => options.connects = true,
                Some("--program") => options.program = Some(value()?),
                Some("--dir") => options.dir = Some(value()?),
                Some("--clocks") => options.clocks = Some(value()?),
                Some("--supervised-clocks") => options.clock_server = Some((value()?, false)),
                Some("--fast-clocks") => options.clock_server = Some((value()?, true)),
                Some("--disk") => options.disk = Some(value()?),
                Some("--report-files") => options.reported = Some(Reported::Files),
                Some("--report-changes") => options.reported = Some(Reported::Changes),
                Some("--first-pid") => {
                    options.first_pid = Some(value()?.to_string_lossy().parse().context("--first-pid")?);
                }
                Some("--machine") => {
                    let machine = serde_json::from_slice(value()?.as_encoded_bytes());
                    options.machine = Some(machine.context("the paths of a node must be UTF-8")?);
                }
                Some("--netns") => options.netns = Some(value()?),
                Some("--parent" | "--die-with-parent") => {
                    let text = value()?;
                    let pid = text.to_str().and_then(|text| text.parse().ok());
                    options.parent = Some(pid.with_context(|| format!("`{}` is not a pid", text.display()))?);
                }
                Some(word) if word.starts_with('-') => bail!("unknown argument `{word}`"),
                // clap removes a leading `--`.
                _ => options.rest = std::iter::once(flag).chain(arguments.drain(..)).collect(),
            }
        }
        if options.mode != Mode::Trial && options.rest.is_empty() {
            bail!("nothing to run: expected `-- COMMAND …`");
        }
        Ok(options)
    }

    fn run(self) -> anyhow::Result<u8> {
        match self.mode {
            Mode::Enter => self.enter(),
            Mode::Join => self.join(),
            Mode::Init => self.init(),
            Mode::Trial => Trial::print(),
            Mode::Disk => self.disk(),
            Mode::Damage => corruption::main(&self.rest).map(|()| 0),
            Mode::Files => directory::main(&self.rest).map(|()| 0),
            Mode::TimedWait => clocks::trial::main(&self.rest).map(|()| 0),
            Mode::Container => {
                let (machine, own) = self.container().context("--machine is missing")?;
                container::init(machine, own, &self.rest)
            }
            Mode::AsUser => user::main(&self.rest),
            Mode::Reap => pids::init(self.first_pid.context("the first pid is missing")?, &self.rest),
            Mode::Exec => self.exec(),
        }
    }

    fn container(&self) -> Option<(&Machine, &crate::machine::Container)> {
        self.machine.as_ref().and_then(|machine| Some((machine, machine.container.as_ref()?)))
    }

    /// Unshares while single-threaded; the pid namespace begins with the next child.
    fn enter(self) -> anyhow::Result<u8> {
        let parent = self.parent.context("--parent is missing")?;
        die_with(parent, own_parent)?;
        new_namespaces(!self.no_pids)?;
        // Gaining capabilities cleared the parent-death signal.
        die_with(parent, own_parent)?;
        let mut command = this_program();
        crate::machine::hide_host_library(&mut command)?;
        command.arg("lab-exec");
        if self.no_pids {
            command.arg("--die-with-parent").arg(std::process::id().to_string());
            command.arg("--").arg(self.program.as_deref().unwrap_or(SELF.as_ref()));
        } else {
            command.args(["init", "--parent"]).arg(std::process::id().to_string());
            command
                .args(self.program.iter().flat_map(|program| ["--program".as_ref(), program.as_os_str()]))
                .arg("--");
        }
        command.args(self.rest);
        let mut forwarder = SignalForwarder::new()?;
        // Pid 1 drops signals that have no handler yet, unless they are blocked.
        let blocked = if self.no_pids { SigSet::empty() } else { FORWARDED.into_iter().collect() };
        blocked.thread_block().context("block signals")?;
        let child = command.spawn().with_context(|| format!("start {SELF} lab-exec init"))?;
        blocked.thread_unblock().context("unblock signals")?;
        forwarder.wait(&child, Reap::Child)
    }

    /// Enters the network of another sandbox, to which `parent` belongs.
    fn join(self) -> anyhow::Result<u8> {
        let pid = self.parent.context("--parent is missing")?;
        let enter = |name: &str, kind| {
            let path = format!("/proc/{pid}/ns/{name}");
            let entered = std::fs::File::open(&path).and_then(|namespace| Ok(setns(namespace, kind)?));
            entered.with_context(|| format!("enter {path}"))
        };
        if !geteuid().is_root() || enter("net", CloneFlags::CLONE_NEWNET).is_err() {
            enter("user", CloneFlags::CLONE_NEWUSER)?;
            enter("net", CloneFlags::CLONE_NEWNET)?;
        }
        unshare(CloneFlags::CLONE_NEWNS).context("create a mount namespace")?;
        make_mounts_private()?;
        Err(this_program().args(self.rest).exec()).with_context(|| format!("start {SELF}"))
    }

    fn init(self) -> anyhow::Result<u8> {
        let parent = self.parent.context("--parent is missing")?;
        let mut forwarder = SignalForwarder::new()?;
        SigSet::from_iter(FORWARDED).thread_unblock().context("unblock signals")?;
        // Only the outer /proc, which is still mounted, shows the parent of pid 1.
        die_with(parent, outer_parent)?;
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
        mount(Some("proc"), "/proc", Some("proc"), flags, None::<&str>)
            .context("mount a fresh /proc for the pid namespace")?;
        let mut command = self.program.map_or_else(this_program, Command::new);
        command.args(self.rest);
        forwarder.wait(&command.spawn().with_context(|| format!("start {SELF}"))?, Reap::All)
    }

    fn disk(self) -> anyhow::Result<u8> {
        let [step, dir] = self.rest.as_slice() else { bail!("expected a step and a directory") };
        self_test::main(step.to_str().unwrap_or_default(), dir.as_ref())?;
        Ok(0)
    }

    fn exec(self) -> anyhow::Result<u8> {
        if self.session.is_some() {
            setsid().context("start a session")?;
        }
        if self.session == Some(Session::Terminal) {
            rustix::process::ioctl_tiocsctty(std::io::stdin()).context("take the terminal")?;
        }
        // The sockets are in the harness's network namespace.
        match &self.clock_server {
            Some((socket, is_fast)) => {
                let rules = self.disk.iter().flat_map(|_| intercept::rules(self.reported)).collect();
                clocks::attach(socket, *is_fast, rules)?;
            }
            None => {
                self.disk.as_deref().map_or(Ok(()), |name| intercept::attach(name, self.reported))?;
            }
        }
        if let Some(path) = &self.netns {
            let namespace =
                File::open(path).with_context(|| format!("open network namespace {}", path.display()))?;
            setns(&namespace, CloneFlags::CLONE_NEWNET)
                .with_context(|| format!("enter network namespace {}", path.display()))?;
        }
        if let Some((machine, own)) = self.container() {
            die_with(self.parent.context("--die-with-parent is missing")?, own_parent)?;
            if self.connects {
                container::enter(own)?;
                return connect::main(&own.working_dir.join(&self.rest[0]));
            }
            return container::run(machine, own, &self.rest);
        }
        self.machine.iter().try_for_each(host::enter)?;
        if let Some(dir) = &self.dir {
            std::env::set_current_dir(dir).with_context(|| format!("enter {}", dir.display()))?;
        }
        // The program inherits this descriptor. From another user namespace it could not open the page.
        let clocks = self.clocks.as_deref().map(|path| open(path, OFlag::O_RDWR, Permissions::empty()));
        let clocks = clocks.transpose().context("open the clock page")?;
        let changes_user = self.non_root && geteuid().is_root();
        let python_module = if changes_user || self.is_offline_trial { Archive::take_along()? } else { None };
        if self.is_offline_trial {
            new_namespaces(false)?;
        }
        if changes_user {
            let (user, group) = (geteuid(), getegid());
            unshare(CloneFlags::CLONE_NEWUSER).context("create a user namespace for `non_root`")?;
            map_ids((NOBODY, NOBODY), (user, group))?;
        }
        if let Some(parent) = self.parent {
            die_with(parent, own_parent)?;
        }
        if let Some(first_pid) = self.first_pid {
            return pids::run(first_pid, &self.rest);
        }
        let [program, arguments @ ..] = self.rest.as_slice() else { bail!("nothing to run") };
        if self.connects {
            return connect::main(program.as_ref());
        }
        let mut command = Command::new(program);
        command.args(arguments);
        if let Some(archive) = &python_module {
            archive.append_to_path(&mut command);
        }
        if self.is_offline_trial {
            return offline::run(command);
        }
        if self.traced || clocks.is_some() {
            ptrace::traceme().context("enable tracing with ptrace")?;
        }
        let error = command.exec();
        Err(error).with_context(|| format!("start {}", program.display()))
    }
}

/// Makes the kernel kill this process when its parent exits, and checks that this has not already happened.
fn die_with(parent: i32, seen: impl FnOnce() -> anyhow::Result<i32>) -> anyhow::Result<()> {
    prctl::set_pdeathsig(Signal::SIGKILL).context("set the parent death signal")?;
    let seen = seen()?;
    anyhow::ensure!(seen == parent, "the harness (pid {parent}) has exited; the parent is now {seen}");
    Ok(())
}

fn own_parent() -> anyhow::Result<i32> {
    Ok(getppid().as_raw())
}

/// The parent of this process as the mounted /proc sees it.
fn outer_parent() -> anyhow::Result<i32> {
    let parent = status_field("self", "PPid").and_then(|pid| pid.parse().ok());
    parent.context("/proc/self/status names no parent")
}

fn new_namespaces(pids: bool) -> anyhow::Result<()> {
    let (user, group) = (geteuid(), getegid());
    let mut flags = CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS;
    if pids {
        flags |= CloneFlags::CLONE_NEWPID;
    }
    // Root needs no user namespace, but in a container even root may be refused without one.
    if !user.is_root() || unshare(flags).is_err() {
        unshare(flags | CloneFlags::CLONE_NEWUSER).map_err(|error| refused(error, pids))?;
        map_ids((0, 0), (user, group))?;
    }
    // Keeps killed servers from leaking System V shared memory. Everything else works without it.
    let _ = unshare(CloneFlags::CLONE_NEWIPC);
    make_mounts_private()
}

fn make_mounts_private() -> anyhow::Result<()> {
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>)
        .context("make mounts private")
}

fn refused(error: Errno, pids: bool) -> anyhow::Error {
    let namespaces = if pids { "user, network, mount and pid" } else { "user, network and mount" };
    anyhow::anyhow!("the kernel refuses new {namespaces} namespaces: {error}")
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Program {
        #[command(flatten)]
        args: LabExecArgs,
    }

    fn parsed(text: &str) -> anyhow::Result<Options> {
        // Goes through clap, as the binary does. Clap must pass on every argument, including `--` and the
        // command's own flags.
        let words =
            Program::try_parse_from(std::iter::once("lab-exec").chain(text.split_whitespace()))?.args.words;
        Options::parse(words)
    }

    #[test]
    fn arguments_pass_through_clap_unchanged() {
        let options =
            parsed("--netns /proc/7/fd/3 --die-with-parent 7 -- node start --help -- --netns x").unwrap();
        assert_eq!(options.mode, Mode::Exec);
        assert_eq!(options.netns.as_deref(), Some("/proc/7/fd/3".as_ref()));
        assert_eq!(options.parent, Some(7));
        assert_eq!(options.rest, ["node", "start", "--help", "--", "--netns", "x"].map(OsString::from));
        let options = parsed("enter --no-pids --parent 12 -- run --seed 7").unwrap();
        assert_eq!((options.mode, options.no_pids, options.parent), (Mode::Enter, true, Some(12)));
        assert_eq!(parsed("-- true").unwrap().rest, ["true"].map(OsString::from));
    }

    #[test]
    fn invalid_arguments_are_named() {
        let check = |text: &str, expected: &str| {
            let error = parsed(text).expect_err("invalid arguments").to_string();
            assert!(error.contains(expected), "{text}: {error}");
        };
        check("", "nothing to run");
        check("--netns", "--netns needs a value");
        check("--parent seven -- true", "`seven` is not a pid");
        check("--wings -- true", "unknown argument `--wings`");
        check("enter --parent 1", "nothing to run");
    }
}
