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
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Context;
use nix::sys::memfd::{MFdFlags, memfd_create};

use super::namespace::Namespace;
use super::tool::{self, Started};
use super::{METER_PORT, PROBE_PORT, queue};

/// The programs that can do it, the machine's own choice first. Which one works is found out by its effect: both kinds
/// may accept rules of which the kernel then obeys none.
pub(crate) const PROGRAMS: [&str; 3] =
    ["iptables-restore", "iptables-nft-restore", "iptables-legacy-restore"];

/// A program that sets the rules of a namespace.
#[derive(Debug, Clone)]
pub(crate) struct Firewall {
    /// Its name.
    pub(crate) name: &'static str,
    path: PathBuf,
}

/// Whose packets are treated in which way at a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Rules {
    /// They are dropped.
    pub(crate) silenced: BTreeSet<Ipv4Addr>,
    /// They go through the queue.
    pub(crate) treated: BTreeSet<Ipv4Addr>,
}

/// Where the rules of one namespace are set. The program for the next change is started beforehand and waits for its input: most of
/// the time of a change would else be the start of a process. It ends with the harness, as its input does.
#[derive(Debug)]
pub(crate) struct Gate {
    namespace: Arc<Namespace>,
    /// A file without a name for iptables to lock: no traces on disk, and nobody else holds it.
    lock: File,
    ready: Arc<Mutex<Option<(&'static str, Started)>>>,
}

impl Firewall {
    /// The program of this name.
    pub(crate) fn named(name: &'static str) -> anyhow::Result<Firewall> {
        Ok(Firewall { name, path: tool::find(name)? })
    }
}

impl Gate {
    pub(crate) fn new(namespace: Arc<Namespace>) -> anyhow::Result<Gate> {
        let lock =
            memfd_create("xtables.lock", MFdFlags::MFD_CLOEXEC).context("create a lock file in memory")?;
        Ok(Gate { namespace, lock: File::from(lock), ready: Arc::default() })
    }

    /// Sets exactly these rules.
    pub(crate) fn replace(&self, firewall: &Firewall, rules: &Rules) -> anyhow::Result<()> {
        let ready = self.ready.lock().unwrap_or_else(PoisonError::into_inner).take();
        let started = match ready {
            Some((name, started)) if name == firewall.name => started,
            Some(_) | None => self.namespace.within(|| Started::new(self.command(firewall)))?,
        };
        started.feed(&rules.to_string())
    }

    /// Starts the program for the next change, and does not wait for it.
    pub(crate) fn prepare(&self, firewall: &Firewall) {
        let (ready, namespace) = (Arc::clone(&self.ready), Arc::clone(&self.namespace));
        let (command, name) = (self.command(firewall), firewall.name);
        let prepare = move || {
            // Without it the next change is slower, and says what is wrong.
            if let Ok(started) = namespace.within(|| Started::new(command)) {
                *ready.lock().unwrap_or_else(PoisonError::into_inner) = Some((name, started));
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
            // Should the thread that reads the queue be gone, packets pass.
            let queue = format!("NFQUEUE --queue-num {} --queue-bypass", queue::NUMBER);
            for address in &self.treated {
                writeln!(f, "-A INPUT -s {address}/32 -p udp --dport {METER_PORT} -j {queue}")?;
            }
            writeln!(f, "-A INPUT -p udp --dport {METER_PORT} -j ACCEPT")?;
            for address in &self.silenced {
                writeln!(f, "-A INPUT -s {address}/32 -j DROP")?;
            }
            writeln!(f, "-A INPUT -p udp --dport {PROBE_PORT} -j ACCEPT")?;
            for address in &self.treated {
                writeln!(f, "-A INPUT -s {address}/32 -j {queue}")?;
            }
        }
        f.write_str("COMMIT\n")
    }
}
