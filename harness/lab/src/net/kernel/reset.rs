//! Resets the TCP connections between nodes, as a firewall or a load balancer that drops its state would.

use std::net::Ipv4Addr;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

use super::namespace::Namespace;
use super::tool;

/// Aborts a node's connections to `peers`, and returns their number. Data in flight is lost. A kernel without
/// `CONFIG_INET_DIAG_DESTROY` aborts none.
pub(super) fn abort(namespace: &Namespace, peers: &[Ipv4Addr]) -> anyhow::Result<usize> {
    let filter = Vec::from_iter(peers.iter().map(|peer| format!("dst {peer}"))).join(" or ");
    let mut command = Command::new(tool::find("ss")?);
    command.args(["--kill", "--tcp", "--numeric", "--no-header", "state", "established", &filter]);
    let output = namespace.within(|| command.stdin(Stdio::null()).output().context("start ss"))?;
    ensure!(output.status.success(), "ss failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    // It lists only the connections that it has aborted.
    Ok(String::from_utf8_lossy(&output.stdout).lines().count())
}
