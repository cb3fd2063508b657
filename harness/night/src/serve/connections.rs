//! Accepts connections, and answers one request on each. [`ordeal_client::http`] reads and writes the messages.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, Read};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use ordeal_base::threads::Lock;
use ordeal_client::audience::{Audience, REFUSAL};
use ordeal_client::http::protocol::{self, Framing, ReadError};
use ordeal_client::http::socket::{TimedSocket, refuse};

use super::request::Request;
use super::response::{Error, Response};

const HEAD_BYTES_MAX: u64 = 32 << 10;
const CONNECTIONS_MAX: usize = 128;
/// The most connections whose requests have not arrived. They must leave room for those that do ask for something.
const IDLE_MAX: usize = 64;
/// The time for a request to arrive, and for each part of a response to be read.
const TIMEOUT: Duration = Duration::from_secs(20);
/// How long a refused request may keep arriving. Closing earlier would reset the connection, and lose the response.
const LINGER_TIME: Duration = Duration::from_secs(1);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The connections whose requests have not arrived, the oldest first.
#[derive(Default)]
struct IdleConnections(Mutex<VecDeque<Arc<TcpStream>>>);

/// Answers each connection on a thread of its own.
pub(super) fn serve(
    listener: &TcpListener,
    audience: Audience,
    respond: &(dyn Fn(&Request) -> Response + Sync),
) -> ! {
    let open = AtomicUsize::new(0);
    let idle = &IdleConnections::default();
    thread::scope(|scope| {
        loop {
            let accepted = (open.load(Ordering::Relaxed) < CONNECTIONS_MAX).then(|| listener.accept());
            let Some(Ok((socket, _))) = accepted else {
                thread::sleep(ACCEPT_BACKOFF);
                continue;
            };
            if audience.admit(&socket).is_err() {
                let refusal = Error::new(403, format!("this server {REFUSAL}"));
                let _closed = refuse(&socket, &refusal.plain());
                continue;
            }
            let socket = Arc::new(socket);
            idle.insert(&socket);
            let open = &open;
            open.fetch_add(1, Ordering::Relaxed);
            let work = move || {
                // A browser may leave at any time, and a panic has printed its message.
                let _ = catch_unwind(AssertUnwindSafe(|| answer(&socket, idle, respond)));
                idle.remove(&socket);
                open.fetch_sub(1, Ordering::Relaxed);
            };
            if thread::Builder::new().spawn_scoped(scope, work).is_err() {
                open.fetch_sub(1, Ordering::Relaxed);
            }
        }
    })
}

impl IdleConnections {
    /// Adds a connection, and ends the oldest if they are too many. A request that has arrived there is still answered.
    fn insert(&self, socket: &Arc<TcpStream>) {
        let mut sockets = self.0.locked();
        sockets.push_back(Arc::clone(socket));
        if sockets.len() > IDLE_MAX
            && let Some(oldest) = sockets.pop_front()
        {
            let _ = oldest.shutdown(Shutdown::Read);
        }
    }

    fn remove(&self, socket: &Arc<TcpStream>) {
        self.0.locked().retain(|other| !Arc::ptr_eq(other, socket));
    }
}

fn answer(
    connection: &Arc<TcpStream>,
    idle: &IdleConnections,
    respond: &dyn Fn(&Request) -> Response,
) -> io::Result<()> {
    let mut socket: &TcpStream = connection;
    socket.set_write_timeout(Some(TIMEOUT))?;
    let mut reader = BufReader::new(TimedSocket::new(socket, TIMEOUT));
    let framing = Framing::last(reader.fill_buf()?);
    let request = match protocol::Request::read_head(&mut reader, HEAD_BYTES_MAX) {
        Ok(head) => {
            idle.remove(connection);
            Request::new(head, connection)
        }
        Err(ReadError::Invalid { status, message }) => Err(Error::new(status, message)),
        Err(ReadError::Closed) => return Ok(()),
    };
    match request {
        Ok(request) => respond(&request).write(socket, framing)?,
        Err(error) => error.plain().write(&mut socket, framing)?,
    }
    socket.shutdown(Shutdown::Write)?;
    io::copy(&mut TimedSocket::new(socket, LINGER_TIME).take(HEAD_BYTES_MAX), &mut io::sink()).map(drop)
}
