//! Decides whom a TCP port answers.
//!
//! Every user of a machine can connect to a loopback port. Both ends of such a connection are in one kernel, though,
//! which knows the user who created each socket. A server can therefore be private without asking its clients for
//! anything. Root is admitted too, since it could read the server's memory.
//!
//! A connection whose user cannot be established is refused.

mod peer;

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::path::Path;

use rustix::process::geteuid;

use peer::PeerSocket;
pub use peer::reports_closed_sockets;

/// The message for a refused client.
pub const REFUSAL: &str = "answers only the user who started it, since it runs without --share";

/// The users that a port answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audience {
    /// The user of this process, and root.
    Owner,
    /// Any user who can connect.
    Anyone,
}

/// Why a connection is not the owner's.
#[derive(Debug, thiserror::Error)]
pub enum AdmitError {
    /// Another user has made it.
    #[error("it belongs to user {0}")]
    User(u32),
    /// No process on this machine holds its other end: the client has closed it, or runs under another kernel.
    #[error("its user is unknown, since its client has closed it already or is not on this machine")]
    Gone,
    /// The kernel could not be asked.
    #[error("its user is unknown: {0}")]
    Unknown(#[from] io::Error),
}

impl Audience {
    /// The audience of a port that listens at `address`. Listening beyond loopback is a choice to share it.
    #[must_use]
    pub fn of(address: SocketAddr, is_shared: bool) -> Audience {
        if is_shared || !address.ip().to_canonical().is_loopback() {
            Audience::Anyone
        } else {
            Audience::Owner
        }
    }

    /// Checks an accepted connection, before anything is read from it. It takes a few system calls.
    ///
    /// # Errors
    /// If it must not be served.
    pub fn admit(self, connection: impl AsFd) -> Result<(), AdmitError> {
        if self == Audience::Anyone {
            return Ok(());
        }
        let peer = PeerSocket::of(connection.as_fd())?.ok_or(AdmitError::Gone)?;
        let is_owner = peer.user == geteuid().as_raw() && (!is_ambiguous(peer.user) || is_ours(peer.inode));
        if is_owner || peer.user == 0 { Ok(()) } else { Err(AdmitError::User(peer.user)) }
    }
}

/// Whether a number may stand for several users. A user namespace shows all that it does not map as one, usually 65534.
fn is_ambiguous(user: u32) -> bool {
    if user == 0 {
        return false;
    }
    let overflow = fs::read_to_string("/proc/sys/kernel/overflowuid").ok();
    if user != overflow.and_then(|text| text.trim().parse().ok()).unwrap_or(65_534) {
        return false;
    }
    let map = fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    !map.split_whitespace().eq(["0", "0", "4294967295"])
}

/// Whether a process of our own user holds the socket. The kernel hides the descriptors of all others.
fn is_ours(inode: u32) -> bool {
    let socket = format!("socket:[{inode}]");
    let entries = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut descriptors = entries(Path::new("/proc")).flat_map(|process| entries(&process.join("fd")));
    descriptors.any(|link| link.read_link().is_ok_and(|target| target.as_os_str() == socket.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unshared_loopback_port_is_private() {
        for (address, unshared) in [
            ("127.0.0.1:1", Audience::Owner),
            ("127.7.7.7:1", Audience::Owner),
            ("[::1]:1", Audience::Owner),
            ("[::ffff:127.0.0.1]:1", Audience::Owner),
            ("0.0.0.0:1", Audience::Anyone),
            ("[::]:1", Audience::Anyone),
            ("10.0.0.1:1", Audience::Anyone),
        ] {
            let address = address.parse().unwrap();
            assert_eq!(Audience::of(address, false), unshared, "{address}");
            assert_eq!(Audience::of(address, true), Audience::Anyone, "{address}");
        }
    }
}
