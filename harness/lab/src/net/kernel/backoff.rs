//! Finds the TCP connections of the nodes that still wait for a retransmission.
//!
//! TCP doubles its timeout while a link is cut, up to two minutes of real time. A connection can therefore stay silent
//! long after the heal, through no fault of the programs at its ends.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::Context;

use super::namespace::Namespace;
use crate::Lab;

/// The timers for lost data, and for the probes of a closed window.
const BACKED_OFF_TIMERS: [&str; 2] = ["01", "04"];
/// The unit of the timers in the kernel's tables.
const TICK: Duration = Duration::from_millis(10);
/// The length of an IPv4 address and a port. The table for IPv6 ends a mapped address in the same characters.
const END_CHARS: usize = "0100007F:1B58".len();

/// A row of `/proc/net/tcp` or `/proc/net/tcp6`.
struct Socket<'a> {
    local: &'a str,
    remote: &'a str,
    /// Whether a process still has it.
    is_open: bool,
    /// The time until it sends again, or zero unless it waits for that.
    backoff: Duration,
}

/// Returns the longest time until a node's connection next retransmits. It is zero if the nodes have no networks of
/// their own.
///
/// # Errors
/// If the connections of a node cannot be listed.
pub fn longest_backoff(lab: &dyn Lab) -> anyhow::Result<Duration> {
    let mut tables = String::new();
    for node in lab.members().into_keys() {
        let Some(path) = lab.namespace(node) else { continue };
        tables += &Namespace::open(&path)?.within(|| {
            let ipv4 = std::fs::read_to_string("/proc/thread-self/net/tcp");
            // A kernel may lack IPv6.
            let ipv6 = std::fs::read_to_string("/proc/thread-self/net/tcp6").unwrap_or_default();
            Ok(ipv4.with_context(|| format!("list the connections of {node}"))? + &ipv6)
        })?;
    }
    Ok(longest_in(&tables))
}

fn longest_in(tables: &str) -> Duration {
    let sockets = Vec::from_iter(tables.lines().filter_map(parse));
    let open: HashSet<(&str, &str)> =
        sockets.iter().filter(|it| it.is_open).map(|it| (it.local, it.remote)).collect();
    let mut longest = Duration::ZERO;
    for socket in &sockets {
        // The peer of a closed socket may still wait for its last bytes. If both are closed, nobody waits.
        if socket.is_open || open.contains(&(socket.remote, socket.local)) {
            longest = longest.max(socket.backoff);
        }
    }
    longest
}

/// Returns `None` for a header.
fn parse(line: &str) -> Option<Socket<'_>> {
    let fields = Vec::from_iter(line.split_whitespace());
    let [_, local, remote, _state, _queues, timer, _retransmits, _user, _probes, inode, ..] = fields[..]
    else {
        return None;
    };
    let (kind, ticks) = timer.split_once(':')?;
    let ticks = u32::from_str_radix(ticks, 16).ok()?;
    Some(Socket {
        local: local.get(local.len().checked_sub(END_CHARS)?..)?,
        remote: remote.get(remote.len().checked_sub(END_CHARS)?..)?,
        is_open: inode != "0",
        backoff: if BACKED_OFF_TIMERS.contains(&kind) { TICK * ticks } else { Duration::ZERO },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &str =
        "sl local_address rem_address st tx_queue rx_queue tr tm->when retrnsmt uid timeout inode";
    const CLIENT: &str = "01004D0A:9C40";
    const SERVER: &str = "02004D0A:1B58";

    fn row(local: &str, remote: &str, timer: &str, inode: u32) -> String {
        format!("0: {local} {remote} 01 00000001:00000000 {timer} 00000005 0 0 {inode} 2 0 640 4 30 1 7\n")
    }

    #[test]
    fn only_retransmissions_and_window_probes_count() {
        for (timer, millis) in [("01:00000258", 6_000), ("04:00000064", 1_000), ("02:00000258", 0)] {
            let table = format!("{HEADER}\n{}", row(CLIENT, SERVER, timer, 7));
            assert_eq!(longest_in(&table), Duration::from_millis(millis), "{timer}");
        }
    }

    #[test]
    fn a_closed_socket_counts_while_its_peer_is_open() {
        let mapped = |end| format!("0000000000000000FFFF0000{end}");
        let closed = row(&mapped(SERVER), &mapped(CLIENT), "01:00000258", 0);
        let with_peer = |inode| longest_in(&format!("{closed}{}", row(CLIENT, SERVER, "00:00000000", inode)));
        assert_eq!([with_peer(7), with_peer(0)], [Duration::from_secs(6), Duration::ZERO]);
    }
}
