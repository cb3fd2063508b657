//! Decides which entries of `cap_add` a test can do without. A node never gets a capability.

use anyhow::bail;
use ordeal_base::text::printable;

/// A service that asks for one of these would change what faults rely on. Without it, the service would fail for a reason
/// that is not its fault, and the run would blame it.
const REFUSED: [(&str, &str); 7] = [
    ("ALL", "nodes have no privileges on the host"),
    ("NET_ADMIN", "Ordeal controls the addresses, routes and firewall of a node"),
    ("SYS_ADMIN", "Ordeal controls the mounts of a node"),
    ("SYS_BOOT", "nodes share the host's kernel"),
    ("SYS_MODULE", "nodes share the host's kernel"),
    ("SYS_RAWIO", "nodes have no devices"),
    ("SYS_TIME", "Ordeal controls the clocks of a node"),
];
/// The rest of capabilities(7). They serve speed, debugging and hardening, or allow what a node can do anyway.
const DISPENSABLE: &str = "AUDIT_CONTROL AUDIT_READ AUDIT_WRITE BLOCK_SUSPEND BPF CHECKPOINT_RESTORE CHOWN DAC_OVERRIDE \
    DAC_READ_SEARCH FOWNER FSETID IPC_LOCK IPC_OWNER KILL LEASE LINUX_IMMUTABLE MAC_ADMIN MAC_OVERRIDE MKNOD \
    NET_BIND_SERVICE NET_BROADCAST NET_RAW PERFMON SETFCAP SETGID SETPCAP SETUID SYSLOG SYS_CHROOT SYS_NICE SYS_PACCT \
    SYS_PTRACE SYS_RESOURCE SYS_TTY_CONFIG WAKE_ALARM";

/// Returns the usual spelling of a capability, or an error unless a test can do without it.
pub(super) fn check(written: &str) -> anyhow::Result<String> {
    let upper = written.to_uppercase();
    let name = upper.trim_prefix("CAP_");
    if let Some((_, reason)) = REFUSED.iter().find(|(refused, _)| *refused == name) {
        bail!("{name} cannot be kept, because {reason}\nhint: remove it if the service works without it");
    }
    if !DISPENSABLE.split(' ').any(|known| known == name) {
        bail!("unknown capability \"{}\"", printable(written));
    }
    Ok(name.to_owned())
}
