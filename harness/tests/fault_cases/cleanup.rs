//! No process outlives the harness.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use ordeal_lab as lab;
use ordeal_lab::{KernelLab, LabKind, NetChoice};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;
use test_support::Need;

use super::{cluster_in, nodes, skip_if, wait_until};

/// A harness that starts a cluster, prints `up` and waits to be killed.
pub fn victim(kind: &str, dir: &str) -> u8 {
    let want = if kind == "kernel" { NetChoice::Kernel } else { NetChoice::Proxy };
    let choice = lab::choose(want).expect("the case has probed the backend");
    if choice.kind == LabKind::Kernel && !lab::is_inside() {
        return lab::reexec_inside(&choice).expect("the backend was just probed");
    }
    let lab = lab::open(choice.kind, &nodes(3)).expect("the network opens");
    let _cluster = cluster_in(lab, nodes(3), Path::new(dir)).expect("the cluster starts");
    // A shell script's background jobs ignore SIGINT, and their children inherit that.
    let mut signals = Signals::new([SIGINT, SIGTERM]).expect("signals can be caught");
    println!("up");
    loop {
        for signal in signals.wait() {
            emulate_default_handler(signal).expect("the default action is known");
        }
    }
}

struct Victim {
    child: Child,
    dir: tempfile::TempDir,
}

impl Victim {
    fn start(kind: LabKind) -> Victim {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new("/proc/self/exe");
        command.args(["victim", &kind.to_string()]).arg(dir.path()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        assert_eq!(line, "up\n");
        let victim = Victim { child, dir };
        assert_eq!(victim.nodes().len(), 3, "three nodes run");
        victim
    }

    /// Returns the victim's processes, which have its directory in their arguments.
    fn processes(&self) -> Vec<(i32, Vec<String>)> {
        let marker = self.dir.path().display().to_string();
        let mut found = Vec::new();
        for entry in std::fs::read_dir("/proc").unwrap().flatten() {
            let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
            let Ok(line) = std::fs::read(entry.path().join("cmdline")) else { continue };
            let args: Vec<String> = line
                .split(|&byte| byte == 0)
                .map(|word| String::from_utf8_lossy(word).into_owned())
                .collect();
            if args.iter().any(|word| word.starts_with(&marker)) {
                found.push((pid, args));
            }
        }
        found
    }

    fn nodes(&self) -> Vec<i32> {
        let all = self.processes();
        all.iter().filter(|(_, args)| args[1] == "node").map(|(pid, _)| *pid).collect()
    }

    /// Returns the pid of the inner harness, which has the same arguments as the outer one.
    fn inner(&self) -> i32 {
        let outer = i32::try_from(self.child.id()).unwrap();
        let all = self.processes();
        let inner = all.iter().find(|(pid, args)| args[1] == "victim" && *pid != outer);
        inner.unwrap_or_else(|| panic!("no inner harness among {all:?}")).0
    }

    /// Sends `signal` to `pid` and waits until all of the victim's processes are gone.
    fn kill_and_wait(mut self, pid: i32, signal: Signal) -> ExitStatus {
        kill(Pid::from_raw(pid), signal).unwrap();
        let status = self.child.wait().unwrap();
        wait_until("all of its processes are gone", || self.processes().is_empty());
        status
    }
}

/// Kills leftover processes if a case fails.
impl Drop for Victim {
    fn drop(&mut self) {
        for (pid, _) in self.processes() {
            let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
        }
    }
}

pub fn outer(kind: LabKind) {
    let victim = Victim::start(kind);
    let pid = i32::try_from(victim.child.id()).unwrap();
    victim.kill_and_wait(pid, Signal::SIGKILL);
}

pub fn inner() {
    let victim = Victim::start(LabKind::Kernel);
    let pid = victim.inner();
    let status = victim.kill_and_wait(pid, Signal::SIGKILL);
    assert_eq!(status.code(), Some(128 + 9), "{status}");
}

pub fn forwarded() {
    for signal in [Signal::SIGINT, Signal::SIGTERM] {
        let victim = Victim::start(LabKind::Kernel);
        let pid = i32::try_from(victim.child.id()).unwrap();
        let status = victim.kill_and_wait(pid, signal);
        assert_eq!(status.code(), Some(128 + signal as i32), "{status}");
    }
}

/// Pid 1 discards signals that it neither catches nor blocks, which would lose a Ctrl-C at the very start of
/// a run.
pub fn init_handles_signals() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new("/proc/self/exe");
    command.args(["victim", "kernel"]).arg(dir.path()).stdout(Stdio::piped());
    let mut victim = Victim { child: command.spawn().unwrap(), dir };
    let up = BufReader::new(victim.child.stdout.take().unwrap());
    let started = std::thread::spawn(move || up.lines().next());
    let outer = victim.child.id().to_string();
    let mut samples = 0;
    while !started.is_finished() {
        for pid in children(&outer).iter().flat_map(|enter| children(enter)) {
            let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
            let line = |name| status.lines().find_map(|line| line.strip_prefix(name));
            // Skips processes that have exited, such as the one that probes for namespaces.
            let has_ended = line("State:").is_some_and(|state| state.contains('Z') || state.contains('X'));
            if has_ended || line("NSpid:").is_none_or(|pids| !pids.ends_with("\t1")) {
                continue;
            }
            let signals = |name| u64::from_str_radix(line(name).unwrap_or("0").trim(), 16).unwrap();
            let handled = signals("SigBlk:") | signals("SigCgt:");
            for signal in [SIGINT, SIGTERM] {
                assert!(handled >> (signal - 1) & 1 == 1, "pid 1 would discard signal {signal}:\n{status}");
            }
            samples += 1;
        }
    }
    println!("measured: {samples} samples of pid 1");
    assert_eq!(started.join().unwrap().unwrap().unwrap(), "up");
}

fn children(pid: &str) -> Vec<String> {
    let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    children.split_whitespace().map(str::to_owned).collect()
}

/// The harness runs in a pid namespace, unless the machine forbids it: some containers cannot mount /proc.
pub fn pid_namespace() {
    skip_if(Need::PidNamespace.unmet());
    assert_eq!(nix::unistd::getppid().as_raw(), 1, "init is our parent");
    let init = std::fs::read_to_string("/proc/1/cmdline").unwrap();
    assert!(init.contains("lab-exec\0init"), "{init:?}");
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let pid = format!("Pid:\t{}\n", std::process::id());
    assert!(status.contains(&pid), "/proc shows our own pids: {status}");
    // Init inherits orphans and must reap them.
    let orphan = std::process::Command::new("sh").args(["-c", "true & echo $!"]).output().unwrap();
    let orphan: i32 = String::from_utf8_lossy(&orphan.stdout).trim().parse().unwrap();
    wait_until("init reaps an orphan", || !Path::new(&format!("/proc/{orphan}")).exists());
}

/// Outside the sandbox, the kernel backend would change the host's network.
pub fn refuses_the_host() {
    assert!(!lab::is_inside());
    let error = KernelLab::new(&nodes(2)).expect_err("not in the host's network");
    assert!(error.to_string().contains("never in the host's network"), "{error:#}");
}
