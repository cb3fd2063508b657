//! The iptables rules of one node's namespace, replaced atomically.
//!
//! Impairment probes (port 7002) bypass the drop rules and partition probes (port 7001) bypass the queue, so
//! each kind of probe meets only the rules that it verifies. Other traffic is dropped, queued or accepted, in
//! that order.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::File;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex};

use anyhow::Context;
use nix::sys::memfd::{MFdFlags, memfd_create};
use ordeal_base::threads::Lock;

use super::namespace::Namespace;
use super::tool::{self, PendingCommand};
use super::{HARNESS, METER_PORT, PROBE_PORT, queue};

/// The candidate programs, the system's default first. Each is tested by its effect, because either variant
/// may accept rules that the kernel then ignores.
pub(crate) const PROGRAMS: [&str; 3] =
    ["iptables-restore", "iptables-nft-restore", "iptables-legacy-restore"];

/// A program that sets the rules of a namespace.
#[derive(Debug, Clone)]
pub(crate) struct Firewall {
    pub(crate) name: &'static str,
    path: PathBuf,
}

/// The source addresses whose packets a node drops or impairs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Rules {
    /// Packets from these addresses are dropped.
    pub(crate) dropped: BTreeSet<Ipv4Addr>,
    /// Packets from these addresses go through the queue.
    pub(crate) impaired: BTreeSet<Ipv4Addr>,
    /// Whether TCP packets from the clients are dropped, and whether those to them are.
    pub(crate) drops_requests: bool,
    pub(crate) drops_replies: bool,
    /// Whether TCP packets are dropped by `redelivery`, which keeps copies.
    pub(crate) copies_dropped: bool,
}

/// Sets the rules of one namespace. Process start-up would dominate the latency of a change, so the program
/// for the next change is started in advance and waits for its input. It exits when the harness does, because
/// its stdin closes.
#[derive(Debug)]
pub(crate) struct RuleSetter {
    namespace: Arc<Namespace>,
    /// An anonymous lock file for iptables, which leaves nothing on disk and is never contended.
    lock: File,
    ready: Arc<Mutex<Option<(&'static str, PendingCommand)>>>,
}

impl Firewall {
    /// Finds the program with this name.
    pub(crate) fn named(name: &'static str) -> anyhow::Result<Firewall> {
        Ok(Firewall { name, path: tool::find(name)? })
    }
}

impl RuleSetter {
    pub(crate) fn new(namespace: Arc<Namespace>) -> anyhow::Result<RuleSetter> {
        let lock =
            memfd_create("xtables.lock", MFdFlags::MFD_CLOEXEC).context("create a lock file in memory")?;
        Ok(RuleSetter { namespace, lock: File::from(lock), ready: Arc::default() })
    }

    /// Sets exactly these rules.
    pub(crate) fn replace(&self, firewall: &Firewall, rules: &Rules) -> anyhow::Result<()> {
        let ready = self.ready.locked().take();
        let pending = match ready {
            Some((name, pending)) if name == firewall.name => pending,
            Some(_) | None => self.namespace.within(|| PendingCommand::new(self.command(firewall)))?,
        };
        pending.feed(&rules.to_string())
    }

    /// Starts the program for the next change in the background.
    pub(crate) fn prepare(&self, firewall: &Firewall) {
        let (ready, namespace) = (Arc::clone(&self.ready), Arc::clone(&self.namespace));
        let (command, name) = (self.command(firewall), firewall.name);
        let prepare = move || {
            // If this fails, the next change starts the program itself and reports the error.
            if let Ok(pending) = namespace.within(|| PendingCommand::new(command)) {
                *ready.locked() = Some((name, pending));
            }
        };
        let _ = std::thread::Builder::new().name("firewall".to_owned()).spawn(prepare);
    }

    fn command(&self, firewall: &Firewall) -> Command {
        let mut command = Command::new(&firewall.path);
        let lock = format!("/proc/{}/fd/{}", std::process::id(), self.lock.as_raw_fd());
        command.arg("--wait").env("XTABLES_LOCKFILE", lock);
        command
    }
}

impl fmt::Display for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("*filter\n:INPUT ACCEPT [0:0]\n:FORWARD ACCEPT [0:0]\n:OUTPUT ACCEPT [0:0]\n")?;
        if *self != Rules::default() {
            // Without `--queue-bypass`, packets are dropped even if nobody reads the queue.
            let copy = format!("NFQUEUE --queue-num {}", queue::CUT);
            let drop_tcp = if self.copies_dropped { &copy } else { "DROP" };
            if self.drops_requests {
                writeln!(f, "-A INPUT -s {HARNESS}/32 -p tcp -j {drop_tcp}")?;
            }
            if self.drops_replies {
                writeln!(f, "-A OUTPUT -d {HARNESS}/32 -p tcp -j {drop_tcp}")?;
            }
            // With `--queue-bypass`, packets pass if the shaper thread has exited.
            let queue = format!("NFQUEUE --queue-num {} --queue-bypass", queue::IMPAIRED);
            for address in &self.impaired {
                writeln!(f, "-A INPUT -s {address}/32 -p udp --dport {METER_PORT} -j {queue}")?;
            }
            writeln!(f, "-A INPUT -p udp --dport {METER_PORT} -j ACCEPT")?;
            for address in &self.dropped {
                if self.copies_dropped {
                    writeln!(f, "-A INPUT -s {address}/32 -p tcp -j {copy}")?;
                }
                writeln!(f, "-A INPUT -s {address}/32 -j DROP")?;
            }
            writeln!(f, "-A INPUT -p udp --dport {PROBE_PORT} -j ACCEPT")?;
            for address in &self.impaired {
                writeln!(f, "-A INPUT -s {address}/32 -j {queue}")?;
            }
        }
        f.write_str("COMMIT\n")
    }
}
