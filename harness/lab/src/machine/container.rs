//! Runs a program of an image, without a daemon and with one user id.
//!
//! ```text
//!   lab-exec --machine …           creates the pid namespace, and stands for the container to the harness
//!     └─ lab-exec container …      pid 1: changes the root and the user, reaps orphans, forwards signals
//!          └─ the program
//! ```
//!
//! The program is never pid 1, because the kernel would turn its `abort` into a segmentation fault.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::symlink;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, bail, ensure};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::prctl;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::Signal;

use super::host::ALL_ADDRESSES;
use super::mounts::{Tree, change_root, isolate, mount_new};
use super::root::{MERGED, STAGE};
use super::user::{self, Replacements, User};
use super::{Container, Entry, Machine, Stdin, foreground, sdk};
use crate::net::kernel::add_default_route;
use crate::sandbox::command::this_program;
use crate::sandbox::signals::{Reap, SignalForwarder};

/// The file with the pid of the main container's first process, which locks it for as long as it lives.
const PID_FILE: &str = "pid";
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
pub(super) const DEVICES: [&str; 6] = ["null", "zero", "full", "random", "urandom", "tty"];
const DEVICE_LINKS: [(&str, &str); 5] = [
    ("fd", "/proc/self/fd"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
    ("stderr", "/proc/self/fd/2"),
    ("ptmx", "pts/ptmx"),
];

impl Container {
    /// Returns the directories in which it looks for a program.
    pub fn search_path(&self) -> impl Iterator<Item = &Path> {
        let list = self.env.get("PATH").map_or(DEFAULT_PATH, String::as_str);
        list.split(':').filter(|dir| !dir.is_empty()).map(Path::new)
    }
}

/// Runs a program in a container, and returns its exit code.
pub(crate) fn run(machine: &Machine, container: &Container, words: &[OsString]) -> anyhow::Result<u8> {
    if container.entry == Entry::Exec {
        return exec(machine, container, words);
    }
    // The program has no privileges over the network.
    let low_ports = ("net.ipv4.ip_unprivileged_port_start", "0");
    for (name, value) in [low_ports].into_iter().chain(container.sysctls.iter().map(|(a, b)| (&**a, &**b))) {
        fs::write(Path::new("/proc/sys").join(name.replace('.', "/")), value)
            .with_context(|| format!("set {name}"))?;
    }
    // A node that restarts has the route already, and a job has no device for it.
    let _ = add_default_route();
    unshare(CloneFlags::CLONE_NEWPID).context("create a pid namespace")?;
    let mut command = this_program();
    command.args(["lab-exec", "container", "--machine", &serde_json::to_string(machine)?, "--"]).args(words);
    let mut forwarder = SignalForwarder::new()?.stopping_with(Signal::try_from(container.stop_signal)?);
    // A signal to our process group must reach the program only once.
    forwarder.wait(&command.process_group(0).spawn().context("start the container")?, Reap::Child)
}

/// The first process of a container.
pub(crate) fn init(machine: &Machine, container: &Container, words: &[OsString]) -> anyhow::Result<u8> {
    prctl::set_pdeathsig(Signal::SIGKILL)?;
    let mut forwarder = SignalForwarder::new()?.also(Signal::try_from(container.stop_signal)?)?;
    let (pid, replacements) = (fs::read_link("/proc/self")?, Replacements::find());
    let pid_file =
        (container.entry == Entry::Main).then(|| File::create(container.dir.join(PID_FILE))).transpose()?;
    isolate(machine)?;
    unshare(CloneFlags::CLONE_NEWIPC).context("create an IPC namespace")?;
    let volumes = machine.mounts.iter().map(Tree::take).collect::<anyhow::Result<Vec<_>>>()?;
    let (system, proc) = stage(machine, container)?;
    let tools = replacements.take()?;
    change_root(&container.dir.join(MERGED))?;
    system.into_iter().chain(volumes).try_for_each(Tree::attach)?;
    let user = User::find(&container.user)?;
    if user.is_root() {
        replacements.install(tools, container.env.get("PATH").map_or(DEFAULT_PATH, String::as_str))?;
    }
    sdk::move_library(container)?;
    // It fails if the image has the file, or a volume covers /etc.
    let _ = symlink("/proc/mounts", "/etc/mtab");
    fs::create_dir_all(&container.working_dir).context("create the working directory")?;
    // Last, because its links lead out of the container.
    proc.attach()?;
    // The harness may be run by the host's root, who can write there.
    Tree::of("/proc/sys", "/proc/sys")?.read_only().attach()?;
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, most.min(1 << 20), most)?;
    user.enter()?;
    user::ignore_owners()?;
    prctl::set_pdeathsig(Signal::SIGKILL)?;
    if let Some(mut file) = pid_file.as_ref() {
        file.write_all(pid.as_os_str().as_encoded_bytes()).and_then(|()| file.lock())?;
    }
    if sdk::has_finished(container) {
        return Ok(forwarder.idle());
    }
    let mut command = program(machine, container, &user, words)?;
    if container.stdin == Stdin::Interactive {
        return foreground::run(&mut command).with_context(|| not_started(words));
    }
    let _other_end = container.stdin.attach(&mut command)?;
    let child = command.spawn().with_context(|| not_started(words))?;
    let code = forwarder.wait(&child, Reap::All)?;
    Ok(if code == 0 && !forwarder.has_forwarded() && sdk::finish(container) {
        forwarder.idle()
    } else {
        code
    })
}

/// Returns whether the main container of the root in `dir` can be entered.
pub fn is_running(dir: &Path) -> bool {
    File::open(dir.join(PID_FILE)).is_ok_and(|file| file.try_lock_shared().is_err())
}

/// Moves this process into the node's main container.
pub(crate) fn enter(container: &Container) -> anyhow::Result<()> {
    ensure!(is_running(&container.dir), "the container is not running");
    let pid = fs::read_to_string(container.dir.join(PID_FILE))?;
    let namespaces =
        ["net", "uts", "ipc", "pid", "mnt", "user"].map(|kind| File::open(format!("/proc/{pid}/ns/{kind}")));
    for namespace in namespaces {
        setns(namespace?, CloneFlags::empty()).context("enter the container")?;
    }
    Ok(())
}

/// Runs a program in the node's main container.
fn exec(machine: &Machine, container: &Container, words: &[OsString]) -> anyhow::Result<u8> {
    enter(container)?;
    user::ignore_owners()?;
    let mut command = program(machine, container, &User::find(&container.user)?, words)?;
    if container.stdin == Stdin::Interactive {
        return foreground::run(&mut command).with_context(|| not_started(words));
    }
    let status = command.status().with_context(|| not_started(words))?;
    Ok(status.code().or(status.signal().map(|signal| 128 + signal)).unwrap_or(1).try_into()?)
}

/// Creates the files that a container gets from its runtime. Returns them, and `/proc`.
fn stage(machine: &Machine, container: &Container) -> anyhow::Result<(Vec<Tree>, Tree)> {
    let stage = container.dir.join(STAGE);
    mount_new("tmpfs", &stage, "mode=755")?;
    mount_new("proc", &stage.join("proc"), "")
        .context("mount /proc\nhint: `ordeal doctor` must find pid namespaces")?;
    let dev = stage.join("dev");
    mount_new("tmpfs", &dev, "mode=755")?;
    mount_new("tmpfs", &dev.join("shm"), "mode=1777")?;
    // Few servers need terminals or /sys, and some hosts refuse them.
    let _ = mount_new("devpts", &dev.join("pts"), "newinstance,ptmxmode=666");
    DEVICE_LINKS.iter().try_for_each(|(name, target)| symlink(target, dev.join(name)))?;
    let mut trees = vec![Tree::of(dev, "/dev")?];
    trees.extend(
        DEVICES.iter().filter_map(|name| Tree::of(format!("/dev/{name}"), format!("/dev/{name}")).ok()),
    );
    if mount_new("sysfs", &stage.join("sys"), "").is_ok() {
        trees.push(Tree::of(stage.join("sys"), "/sys")?.read_only());
    }
    let files = [
        ("hosts", format!("127.0.0.1 localhost\n::1 localhost\n{}", container.hosts)),
        ("hostname", format!("{}\n", machine.hostname)),
        ("host.conf", ALL_ADDRESSES.to_owned()),
        // An unknown name is refused at once.
        ("resolv.conf", "nameserver 127.0.0.1\n".to_owned()),
    ];
    for (name, text) in files {
        fs::write(stage.join(name), text)?;
        trees.push(Tree::of(stage.join(name), format!("/etc/{name}"))?);
    }
    Ok((trees, Tree::of(stage.join("proc"), "/proc")?))
}

fn program(
    machine: &Machine,
    container: &Container,
    user: &User,
    words: &[OsString],
) -> anyhow::Result<Command> {
    let [program, arguments @ ..] = words else { bail!("nothing to run") };
    let mut command = Command::new(program);
    command.args(arguments).current_dir(&container.working_dir).env_clear();
    command.envs([("PATH", DEFAULT_PATH), ("HOSTNAME", &machine.hostname), ("HOME", &user.home)]);
    command.envs(&container.env);
    sdk::link_library(container, &mut command);
    Ok(command)
}

fn not_started(words: &[OsString]) -> String {
    format!("start {:?} in the image", words.first().cloned().unwrap_or_default())
}
