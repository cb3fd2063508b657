//! A TCP relay between clients and one node that can lose replies and delay requests.
//!
//! Requests always pass. While replies are being lost, the first byte from the node closes the connection, so
//! the client must retry a request that has already taken effect.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ordeal_client::audience::Audience;

/// Long enough for the client to retry a delayed request and move on to later ones.
const DELAY: Duration = Duration::from_secs(1);

/// The switches and counter shared by all relays of a run.
#[derive(Debug, Default)]
pub(super) struct ReplyLoss {
    pub(super) enabled: AtomicBool,
    pub(super) delay_next: AtomicBool,
    pub(super) lost: AtomicU64,
}

/// Listens on loopback, for this process's user, until it is dropped.
pub(super) struct Relay {
    pub(super) address: SocketAddr,
    closed: Arc<AtomicBool>,
}

impl Relay {
    pub(super) fn start(node: String, loss: Arc<ReplyLoss>) -> io::Result<Relay> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let relay = Relay { address: listener.local_addr()?, closed: Arc::default() };
        let closed = Arc::clone(&relay.closed);
        std::thread::Builder::new().name("relay".to_owned()).spawn(move || {
            for client in listener.incoming().take_while(|_| !closed.load(Ordering::SeqCst)).flatten() {
                // Retries are turned away until the loss ends. Any error also just closes the connection.
                if !loss.enabled.load(Ordering::Relaxed) && Audience::Owner.admit(&client).is_ok() {
                    let (node, loss) = (node.clone(), Arc::clone(&loss));
                    let _ = std::thread::Builder::new().spawn(move || forward(&client, &node, &loss));
                }
            }
        })?;
        Ok(relay)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.closed.store(true, Ordering::SeqCst);
        // Wakes the accepting thread.
        let _ = TcpStream::connect(self.address);
    }
}

fn forward(client: &TcpStream, node: &str, loss: &ReplyLoss) -> io::Result<()> {
    let node = TcpStream::connect(node)?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    std::thread::scope(|scope| {
        std::thread::Builder::new().spawn_scoped(scope, || {
            let mut was_delayed = false;
            copy(client, &node, || {
                if loss.delay_next.swap(false, Ordering::Relaxed) {
                    was_delayed = true;
                    std::thread::sleep(DELAY);
                }
                true
            });
            // A node may discard a request that arrives together with the end of its connection.
            if was_delayed {
                std::thread::sleep(DELAY);
            }
            let _ = node.shutdown(Shutdown::Both);
        })?;
        copy(&node, client, || {
            let is_lost = loss.enabled.load(Ordering::Relaxed);
            loss.lost.fetch_add(is_lost.into(), Ordering::Relaxed);
            !is_lost
        });
        let _ = client.shutdown(Shutdown::Both);
        Ok(())
    })
}

/// Forwards data until either side closes or `admit` refuses a chunk.
fn copy(mut from: &TcpStream, mut to: &TcpStream, mut admit: impl FnMut() -> bool) {
    let mut buffer = [0; 8 << 10];
    while let Ok(count @ 1..) = from.read(&mut buffer)
        && admit()
        && to.write_all(&buffer[..count]).is_ok()
    {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_request_arrives_and_the_reply_is_lost() {
        let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let loss = Arc::new(ReplyLoss::default());
        let relay = Relay::start(server.local_addr().unwrap().to_string(), Arc::clone(&loss)).unwrap();
        let mut client = TcpStream::connect(relay.address).unwrap();
        let (mut node, _) = server.accept().unwrap();
        for (enabled, reply_bytes) in [(false, 1), (true, 0)] {
            loss.enabled.store(enabled, Ordering::SeqCst);
            client.write_all(b"?").unwrap();
            node.read_exact(&mut [0]).unwrap();
            node.write_all(b"!").unwrap();
            assert_eq!(client.read(&mut [0]).unwrap(), reply_bytes);
        }
        assert_eq!(loss.lost.load(Ordering::SeqCst), 1);
    }
}
