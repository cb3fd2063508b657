//! Translates pids from the sandbox's namespace to the caller's.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::net::UnixStream;
use std::path::Path;

use nix::sys::socket::{getsockopt, sockopt};
use ordeal_lab::procfs::status_field;

/// Maps the pids in the namespace of the peer of `stream` to ours. Empty if that namespace cannot be
/// identified.
pub fn translate_pids(stream: &UnixStream) -> BTreeMap<i32, i32> {
    let namespace = |pid: &str| fs::read_link(Path::new("/proc").join(pid).join("ns/pid")).ok();
    let peer = getsockopt(stream, sockopt::PeerCredentials).ok();
    let Some(peer) = peer.and_then(|peer| namespace(&peer.pid().to_string())) else {
        return BTreeMap::new();
    };
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let names = processes.filter_map(|process| process.file_name().into_string().ok());
    let pair = |pid: String| {
        let local_pid = pid.parse().ok()?;
        // `NSpid: 15201 111`: from the outermost namespace that we see to its own.
        let numbers = status_field(&pid, "NSpid")?;
        Some((numbers.split_whitespace().last()?.parse().ok()?, local_pid))
    };
    names.filter(|pid| namespace(pid).as_ref() == Some(&peer)).filter_map(pair).collect()
}
