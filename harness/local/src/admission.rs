//! Accepts the connections of a forwarded port, and logs each reason for which one is not served.
//!
//! The kernel knows the user of a client's socket only until the client's close is acknowledged, which it delays by 40 ms. A
//! client that sends a line and closes at once must be admitted by then, so one thread does nothing else. A socket filter
//! removes that deadline: it drops the FIN segment, which the client then retransmits. Recent kernels allow that only to root.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io;
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ordeal_base::threads::Lock;
use ordeal_client::audience::{AdmitError, Audience, reports_closed_sockets};
use ordeal_output::progress::say;
use socket2::{SockFilter, SockRef};

const SHARE_HINT: &str =
    "`ordeal cluster up --share` admits all connections to this machine's loopback ports";
const LIMITS_HINT: &str =
    "close idle connections, or raise `ulimit -n` and `ulimit -u` and start the cluster again";
/// The pause after `accept` has failed, as for lack of file descriptors. The connection waits in the backlog.
pub const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// A classic BPF program, which sees a segment from its TCP header on.
const DROP_FIN: [SockFilter; 4] = [
    SockFilter::new(0x30, 0, 0, 13),       // load the byte of the flags
    SockFilter::new(0x45, 0, 1, 1),        // unless FIN is set, skip one instruction
    SockFilter::new(0x06, 0, 0, 0),        // drop the segment
    SockFilter::new(0x06, 0, 0, u32::MAX), // keep all of it
];

/// A listener that yields only the connections of its audience.
pub struct Gate {
    listener: TcpListener,
    audience: Audience,
    holds_closes: bool,
}

/// Logs why connections of one channel are not served. A client may retry many times per second, so each reason appears once.
pub struct Refusals {
    channel: String,
    reported: Mutex<BTreeSet<String>>,
}

impl Gate {
    pub fn new(listener: TcpListener, audience: Audience) -> Gate {
        // Without the filter, a client that closes at once may be refused, which is logged.
        let holds_closes = audience == Audience::Owner
            && reports_closed_sockets()
            && SockRef::from(&listener).attach_filter(&DROP_FIN).is_ok();
        Gate { listener, audience, holds_closes }
    }

    /// Admits connections in the background, and returns those that may be served.
    pub fn open(self, refusals: Arc<Refusals>) -> io::Result<Receiver<TcpStream>> {
        let (admitted, connections) = mpsc::channel();
        let thread = std::thread::Builder::new().name(format!("admit-{}", refusals.channel));
        thread.spawn(move || while admitted.send(self.next(&refusals)).is_ok() {})?;
        Ok(connections)
    }

    fn next(&self, refusals: &Refusals) -> TcpStream {
        loop {
            let Ok((stream, _)) = self.listener.accept() else {
                std::thread::sleep(ACCEPT_BACKOFF);
                continue;
            };
            let admission = self.audience.admit(&stream);
            if self.holds_closes {
                // It fails only for a connection that arrived before the filter.
                let _ = SockRef::from(&stream).detach_filter();
            }
            match admission {
                Ok(()) => return stream,
                Err(AdmitError::Gone) if has_ended_unused(&stream) => {}
                Err(stranger) => refusals.report(&stranger, SHARE_HINT),
            }
        }
    }
}

impl Refusals {
    pub fn new(channel: &str) -> Refusals {
        Refusals { channel: channel.to_owned(), reported: Mutex::default() }
    }

    /// Logs an error if it says that this process lacks threads, descriptors or memory. Any other is the node's or the client's.
    pub fn report_if_exhausted(&self, error: &io::Error) {
        use nix::libc::{EAGAIN, EMFILE, ENFILE, ENOMEM};
        if matches!(error.raw_os_error(), Some(EAGAIN | EMFILE | ENFILE | ENOMEM)) {
            self.report(error, LIMITS_HINT);
        }
    }

    fn report(&self, reason: &dyn Display, hint: &str) {
        if self.reported.locked().insert(reason.to_string()) {
            say(&format!("warning: refused a connection to {}: {reason}\nhint: {hint}", self.channel));
        }
    }
}

/// Returns whether the client has left without sending anything, as a check for an open port does.
fn has_ended_unused(stream: &TcpStream) -> bool {
    match stream.set_nonblocking(true).and_then(|()| stream.peek(&mut [0])) {
        Ok(count) => count == 0,
        Err(error) => error.kind() != io::ErrorKind::WouldBlock,
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use test_support::{Need, require};

    use super::*;

    #[test]
    fn an_owner_who_has_closed_long_before_the_accept_is_admitted() {
        let is_recent = "printf '6.17\\n%s\\n' $(uname -r) | sort --check=quiet --version-sort";
        if !require(&[Need::Command("test $(id -u) = 0"), Need::Command(is_recent)]) {
            return;
        }
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let gate = Gate::new(listener, Audience::Owner);
        TcpStream::connect(address).unwrap().write_all(b"first").unwrap();
        // Longer than the kernel delays an acknowledgement.
        std::thread::sleep(Duration::from_millis(300));
        let mut second = TcpStream::connect(address).unwrap();
        second.write_all(b"other").unwrap();
        second.shutdown(std::net::Shutdown::Write).unwrap();
        let mut received = String::new();
        gate.next(&Refusals::new("n1")).read_to_string(&mut received).unwrap();
        assert_eq!(received, "first");
    }
}
