//! Probes of the machine. They are shell commands, and share no code with Ordeal's own probes.

use std::process::{Command, Stdio};

/// Something that a test needs from the machine.
#[derive(Debug, Clone, Copy)]
pub enum Need<'a> {
    /// User, mount and network namespaces, bridges, veth pairs and iptables: the kernel network backend.
    KernelNetwork,
    /// Pid namespaces with their own /proc, which some containers forbid.
    PidNamespace,
    /// The kernel network backend and NFQUEUE.
    PacketFaults,
    /// The kernel network backend and FUSE mounts.
    SimulatedDisks,
    /// x86-64 and ptrace.
    ClockFaults,
    /// Clocks and timers that run faster.
    Speed,
    /// A program on the `PATH`, or in an sbin directory.
    Program(&'a str),
    /// A shell command that succeeds.
    Command(&'a str),
}

const NETWORK: &str =
    "ip link add name br0 type bridge && ip link add name v0 type veth peer name v1 && iptables -L";
const FUSE: &str =
    "exec 3<>/dev/fuse && mount -icn -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0 probe /tmp";
/// From level 2 on, Yama lets no ordinary user trace a child.
const PTRACE: &str = "test $(uname -m) = x86_64 && ! grep -qs '[23]' /proc/sys/kernel/yama/ptrace_scope";

impl Need<'_> {
    /// Returns the reason if the machine does not meet this need.
    #[must_use]
    pub fn unmet(self) -> Option<String> {
        let isolated = |script: &str| format!("unshare -rmn sh -c '{NETWORK} && {script}'");
        let (subject, script) = match self {
            Need::KernelNetwork => ("user namespaces, ip and iptables".to_owned(), isolated("true")),
            Need::PidNamespace => ("pid namespaces".to_owned(), "unshare -rpf --mount-proc true".to_owned()),
            Need::PacketFaults => {
                ("user namespaces and NFQUEUE".to_owned(), isolated("iptables -A OUTPUT -j NFQUEUE"))
            }
            Need::SimulatedDisks => ("user namespaces and FUSE".to_owned(), isolated(FUSE)),
            Need::ClockFaults => ("x86-64 and ptrace".to_owned(), PTRACE.to_owned()),
            Need::Speed => (
                "x86-64, ptrace and Linux 5.11".to_owned(),
                format!("{PTRACE} && printf '5.11\\n%s\\n' $(uname -r) | sort -VC"),
            ),
            Need::Program(name) => (format!("the program {name}"), format!("command -v {name}")),
            Need::Command(script) => (format!("`{script}` to succeed"), script.to_owned()),
        };
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &format!("PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin; {script}")]);
        let output = shell.stdin(Stdio::null()).output().expect("/bin/sh starts");
        let stderr = String::from_utf8_lossy(&output.stderr);
        let detail = stderr.lines().last().map(|line| format!(" ({line})")).unwrap_or_default();
        (!output.status.success()).then(|| format!("needs {subject}{detail}"))
    }
}
