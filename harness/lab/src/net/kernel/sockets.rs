//! Reads the kernel's tables of TCP sockets, `/proc/net/tcp` and `/proc/net/tcp6`.

use std::net::SocketAddrV4;
use std::time::Duration;

use anyhow::Context;
use ordeal_client::wire::NodeId;

use super::namespace::Namespace;
use crate::Lab;

const LISTEN_STATE: &str = "0A";
/// The timers for lost data, and for the probes of a closed window.
const BACKED_OFF_TIMERS: [&str; 2] = ["01", "04"];
/// The unit of the timers.
const TICK: Duration = Duration::from_millis(10);
/// The hexadecimal digits of an IPv4 address.
const ADDRESS_DIGITS: usize = 8;

/// A row of a table.
#[derive(Debug)]
pub struct Socket {
    /// Its own end.
    pub local: SocketAddrV4,
    /// Its peer's end.
    pub remote: SocketAddrV4,
    /// Whether it accepts connections.
    pub is_listening: bool,
    /// Whether a process still has it.
    pub is_open: bool,
    /// The time until it sends again, or zero unless it waits for that.
    pub backoff: Duration,
}

/// Returns the sockets of one table or several, and skips the headers.
#[must_use]
pub fn parse(tables: &str) -> Vec<Socket> {
    tables.lines().filter_map(parse_row).collect()
}

/// Returns the tables of a node, which are empty unless it has a network of its own.
pub(super) fn read_tables(lab: &dyn Lab, node: NodeId) -> anyhow::Result<String> {
    let Some(path) = lab.namespace(node) else { return Ok(String::new()) };
    Namespace::open(&path)?.within(|| {
        let ipv4 = std::fs::read_to_string("/proc/thread-self/net/tcp");
        // A kernel may lack IPv6.
        let ipv6 = std::fs::read_to_string("/proc/thread-self/net/tcp6").unwrap_or_default();
        Ok(ipv4.with_context(|| format!("list the connections of {node}"))? + &ipv6)
    })
}

fn parse_row(line: &str) -> Option<Socket> {
    let fields = Vec::from_iter(line.split_whitespace());
    let [_, local, remote, state, _queues, timer, _retransmits, _user, _probes, inode, ..] = fields[..]
    else {
        return None;
    };
    let (kind, ticks) = timer.split_once(':')?;
    let ticks = u32::from_str_radix(ticks, 16).ok()?;
    Some(Socket {
        local: parse_end(local)?,
        remote: parse_end(remote)?,
        is_listening: state == LISTEN_STATE,
        is_open: inode != "0",
        backoff: if BACKED_OFF_TIMERS.contains(&kind) { TICK * ticks } else { Duration::ZERO },
    })
}

/// Parses `ADDRESS:PORT` in hexadecimal. An IPv4 address that is mapped to IPv6 is in the last word.
fn parse_end(text: &str) -> Option<SocketAddrV4> {
    let (address, port) = text.split_once(':')?;
    let last_word = address.get(address.len().checked_sub(ADDRESS_DIGITS)?..)?;
    let address = u32::from_str_radix(last_word, 16).ok()?.to_ne_bytes();
    Some(SocketAddrV4::new(address.into(), u16::from_str_radix(port, 16).ok()?))
}
