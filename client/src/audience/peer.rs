//! Finds the socket at the other end of a TCP connection within this machine.
//!
//! It asks `sock_diag(7)` for the one socket with the connection's two addresses. Where a kernel or a sandbox lacks that
//! interface, it searches `/proc/net/tcp` and `/proc/net/tcp6`, which takes milliseconds.

use std::fs;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::BorrowedFd;
use std::sync::LazyLock;

use rustix::io::Errno;
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, getpeername, getsockname, netlink, recv,
    send, socket_with,
};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
/// The state of a socket whose close has not been acknowledged.
const TCP_FIN_WAIT1: u8 = 4;
const TCP_LISTEN: u8 = 10;
/// It also matches the sockets that are bound to no interface.
const LOOPBACK_INTERFACE: u32 = 1;
/// A `nlmsghdr` and an `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;
/// A `nlmsghdr` and an `inet_diag_msg`, and the offsets of their fields.
const REPLY_BYTES: usize = 88;
const TYPE_AT: usize = 4;
const STATE_AT: usize = 17;
const USER_AT: usize = 80;
const INODE_AT: usize = 84;

/// The first release of Linux that reports the user of a closed socket. Earlier ones report root.
const CLOSED_SOCKET_USER_RELEASE: [u32; 2] = [6, 17];

/// A connected socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PeerSocket {
    /// Its creator, as numbered in our user namespace.
    pub(super) user: u32,
    /// Zero once no process holds it.
    pub(super) inode: u32,
    state: u8,
}

impl PeerSocket {
    /// Returns the other end of `connection`, if it is on this machine and its user is known.
    pub(super) fn of(connection: BorrowedFd<'_>) -> io::Result<Option<PeerSocket>> {
        let Some(theirs) = peer_address(connection)? else { return Ok(None) };
        let ours = canonical(getsockname(connection)?.try_into()?);
        let found = match query(theirs, ours) {
            Ok(Some(found)) => Some(found),
            // A kernel without the module for TCP finds nothing, not even our own end.
            Ok(None) if matches!(query(ours, theirs), Ok(Some(_))) => None,
            Ok(None) | Err(_) => search_tables(theirs, ours)?,
        };
        // After a reset, the addresses may already be those of another connection.
        if peer_address(connection)?.is_none() {
            return Ok(None);
        }
        Ok(found.filter(|found| found.has_user(reports_closed_sockets())))
    }

    /// A closed socket keeps its user until the close is acknowledged, at most. After that it appears to be root's.
    fn has_user(self, reports_closed_sockets: bool) -> bool {
        self.inode != 0 || (self.state == TCP_FIN_WAIT1 && reports_closed_sockets)
    }
}

/// Returns whether this kernel reports the user of a socket that is closed, until its peer acknowledges that.
#[must_use]
pub fn reports_closed_sockets() -> bool {
    static REPORTS: LazyLock<bool> = LazyLock::new(|| {
        let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        is_at_least(&release, CLOSED_SOCKET_USER_RELEASE)
    });
    *REPORTS
}

fn is_at_least(release: &str, oldest: [u32; 2]) -> bool {
    let numbers = release.split(|c: char| !c.is_ascii_digit()).map_while(|digits| digits.parse::<u32>().ok());
    numbers.take(2).ge(oldest)
}

fn peer_address(connection: BorrowedFd<'_>) -> io::Result<Option<SocketAddr>> {
    match getpeername(connection) {
        Ok(Some(address)) => Ok(Some(canonical(address.try_into()?))),
        Ok(None) | Err(Errno::NOTCONN) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The kernel files an IPv6 socket that speaks IPv4 under its IPv4 addresses.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Asks `sock_diag` for the socket at `local` that is connected to `remote`.
fn query(local: SocketAddr, remote: SocketAddr) -> io::Result<Option<PeerSocket>> {
    let kernel = socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )?;
    send(&kernel, &request(local, remote), SendFlags::empty())?;
    // The reply is queued before `send` returns.
    let mut reply = [0; REPLY_BYTES];
    let (length, _) = recv(&kernel, &mut reply, RecvFlags::DONTWAIT)?;
    let is_socket = length == REPLY_BYTES && reply[TYPE_AT..].starts_with(&SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    // Without such a connection, the kernel returns any listener at `local`.
    if !is_socket || reply[STATE_AT] == TCP_LISTEN {
        return Ok(None);
    }
    let number = |at: usize| u32::from_ne_bytes(std::array::from_fn(|byte| reply[at + byte]));
    Ok(Some(PeerSocket { user: number(USER_AT), inode: number(INODE_AT), state: reply[STATE_AT] }))
}

fn request(local: SocketAddr, remote: SocketAddr) -> Vec<u8> {
    let family = if local.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let family = u8::try_from(family.as_raw()).expect("both families are small numbers");
    let mut request = Vec::from(REQUEST_BYTES.to_ne_bytes());
    request.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request.extend(NLM_F_REQUEST.to_ne_bytes());
    request.extend([0; 8]); // sequence number and sender
    request.extend([family, IPPROTO_TCP, 0, 0]); // no extensions
    request.extend([0xff; 4]); // any state
    request.extend(local.port().to_be_bytes());
    request.extend(remote.port().to_be_bytes());
    for address in [local, remote] {
        let mut padded = octets(address.ip());
        padded.resize(16, 0);
        request.extend(padded);
    }
    request.extend(LOOPBACK_INTERFACE.to_ne_bytes());
    request.extend([0xff; 8]); // any cookie
    request
}

/// Like [`query`], from the tables in `/proc`.
fn search_tables(local: SocketAddr, remote: SocketAddr) -> io::Result<Option<PeerSocket>> {
    if let Some(found) = find_row(&fs::read_to_string("/proc/net/tcp")?, local, remote) {
        return Ok(Some(found));
    }
    let as_ipv6 = |address: SocketAddr| match address.ip() {
        IpAddr::V4(ip) => SocketAddr::new(ip.to_ipv6_mapped().into(), address.port()),
        IpAddr::V6(_) => address,
    };
    match fs::read_to_string("/proc/net/tcp6") {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        table => Ok(find_row(&table?, as_ipv6(local), as_ipv6(remote))),
    }
}

fn find_row(table: &str, local: SocketAddr, remote: SocketAddr) -> Option<PeerSocket> {
    let ends = format!(": {} {} ", as_in_table(local), as_in_table(remote));
    let row = table.split_once(&ends)?.1.lines().next()?;
    let fields = Vec::from_iter(row.split_whitespace());
    let [state, _queues, _timer, _retransmits, user, _probes, inode, ..] = fields[..] else { return None };
    let state = u8::from_str_radix(state, 16).ok()?;
    Some(PeerSocket { user: user.parse().ok()?, inode: inode.parse().ok()?, state })
}

/// The tables show an address as words in the machine's byte order.
fn as_in_table(address: SocketAddr) -> String {
    let octets = octets(address.ip());
    let words = octets.as_chunks().0.iter().map(|&word| format!("{:08X}", u32::from_ne_bytes(word)));
    format!("{}:{:04X}", String::from_iter(words), address.port())
}

fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().into(),
        IpAddr::V6(ip) => ip.octets().into(),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::{Shutdown, TcpListener, TcpStream};
    use std::os::fd::AsFd;
    use std::time::Duration;

    use rustix::net::sockopt::set_socket_linger;
    use test_support::{Need, require};

    use super::*;

    /// Returns the client's and the server's end.
    fn connection(listen: &str, dial: &str) -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind((listen, 0)).unwrap();
        let client = TcpStream::connect((dial, listener.local_addr().unwrap().port())).unwrap();
        (client, listener.accept().unwrap().0)
    }

    fn is_found_both_ways(listen: &str, dial: &str) {
        let (client, server) = connection(listen, dial);
        let inode = rustix::fs::fstat(&client).unwrap().st_ino.try_into().unwrap();
        let expected = Some(PeerSocket { user: rustix::process::geteuid().as_raw(), inode, state: 1 });
        let [local, remote] = [client.local_addr(), client.peer_addr()].map(|end| canonical(end.unwrap()));
        assert_eq!(query(local, remote).unwrap(), expected, "{dial} to {listen}");
        assert_eq!(search_tables(local, remote).unwrap(), expected, "{dial} to {listen}");
        client.shutdown(Shutdown::Write).unwrap();
        let half_closed = PeerSocket::of(server.as_fd()).unwrap();
        assert_eq!(half_closed.map(|peer| peer.inode), Some(inode), "a half-closed peer is still known");
    }

    #[test]
    fn the_other_end_is_found_over_ipv4() {
        is_found_both_ways("127.0.0.1", "127.0.0.1");
        is_found_both_ways("127.7.7.8", "127.7.7.8");
    }

    #[test]
    fn the_other_end_is_found_over_ipv6_and_at_mapped_addresses() {
        if require(&[Need::Command("grep -q ' lo$' /proc/net/if_inet6")]) {
            is_found_both_ways("::1", "::1");
            is_found_both_ways("127.0.0.1", "::ffff:127.0.0.1");
            is_found_both_ways("::ffff:127.0.0.1", "127.0.0.1");
        }
    }

    #[test]
    fn a_closed_or_reset_peer_has_no_user() {
        for linger in [None, Some(Duration::ZERO)] {
            let (client, mut server) = connection("127.0.0.1", "127.0.0.1");
            set_socket_linger(&client, linger).unwrap();
            drop(client);
            assert_eq!(server.read(&mut [0]).unwrap_or(0), 0, "the end has arrived");
            // This acknowledges the close at once. It fails after a reset.
            let _ = server.shutdown(Shutdown::Write);
            assert_eq!(PeerSocket::of(server.as_fd()).unwrap(), None, "{linger:?}");
        }
    }

    #[test]
    fn a_closed_socket_has_a_user_only_where_the_kernel_keeps_it() {
        let closed = |state| PeerSocket { user: 0, inode: 0, state };
        assert!(closed(TCP_FIN_WAIT1).has_user(true));
        assert!(!closed(TCP_FIN_WAIT1).has_user(false));
        assert!(!closed(TCP_FIN_WAIT1 + 1).has_user(true));
        for (release, reports) in
            [("6.17.0-5-generic", true), ("7.0-rc1\n", true), ("6.8.12", false), ("", false)]
        {
            assert_eq!(is_at_least(release, CLOSED_SOCKET_USER_RELEASE), reports, "{release}");
        }
    }

    #[test]
    fn a_listener_is_not_taken_for_a_peer() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        assert_eq!(query(address, address).unwrap(), None);
        assert_eq!(search_tables(address, address).unwrap(), None);
    }
}
