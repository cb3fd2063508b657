//! Finds the TCP connections of the nodes that still wait for a retransmission.
//!
//! TCP doubles its timeout while a link is cut, up to two minutes of real time. A connection can therefore stay silent
//! long after the heal, through no fault of the programs at its ends.

use std::collections::HashSet;
use std::net::SocketAddrV4;
use std::time::Duration;

use super::sockets;
use crate::Lab;

/// Returns the longest time until a node's connection next retransmits. It is zero if the nodes have no networks of
/// their own.
///
/// # Errors
/// If the connections of a node cannot be listed.
pub fn longest_backoff(lab: &dyn Lab) -> anyhow::Result<Duration> {
    let mut tables = String::new();
    for node in lab.members().into_keys() {
        tables += &sockets::read_tables(lab, node)?;
    }
    Ok(longest_in(&tables))
}

fn longest_in(tables: &str) -> Duration {
    let sockets = sockets::parse(tables);
    let open: HashSet<(SocketAddrV4, SocketAddrV4)> =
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
