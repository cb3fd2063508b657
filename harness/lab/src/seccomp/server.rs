//! A socket that receives listeners, and the thread that hands their calls to a handler, one at a time.

use std::ffi::OsStr;
use std::io::{self, PipeReader, PipeWriter};
use std::os::fd::AsFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{getsockopt, sockopt};
use nix::unistd::geteuid;

use super::{Listener, Notification};

const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);

/// Answers calls.
pub trait Handler: Send + Sync {
    fn handle(&self, listener: &Arc<Listener>, call: Notification);

    /// Notes that a process runs without a filter, because the kernel has refused it.
    fn note_unfiltered(&self) {}
}

/// Its thread ends when this is dropped, after which the filtered calls fail.
#[derive(Debug)]
pub(crate) struct Server {
    /// The abstract name of the socket, in the network namespace of the thread that started the server.
    pub(crate) name: String,
    _stop: PipeWriter,
}

impl Server {
    pub(crate) fn start(handler: Arc<dyn Handler>) -> io::Result<Server> {
        static STARTED: AtomicU64 = AtomicU64::new(0);
        let name = format!("ordeal-calls-{}-{}", std::process::id(), STARTED.fetch_add(1, Ordering::Relaxed));
        let (socket, (stopped, stop)) =
            (UnixListener::bind_addr(&SocketAddr::from_abstract_name(&name)?)?, io::pipe()?);
        std::thread::Builder::new()
            .name("intercept".to_owned())
            .spawn(move || serve(&*handler, &socket, &stopped))?;
        Ok(Server { name, _stop: stop })
    }
}

/// Connects to the server with this name.
pub(crate) fn connect(name: &OsStr) -> io::Result<UnixStream> {
    UnixStream::connect_addr(&SocketAddr::from_abstract_name(name.as_bytes())?)
}

fn serve(handler: &dyn Handler, socket: &UnixListener, stopped: &PipeReader) {
    let mut listeners: Vec<Arc<Listener>> = Vec::new();
    loop {
        let all = [stopped.as_fd(), socket.as_fd()].into_iter().chain(listeners.iter().map(|it| it.as_fd()));
        let mut polled = Vec::from_iter(all.map(|it| PollFd::new(it, PollFlags::POLLIN)));
        if poll(&mut polled, PollTimeout::NONE).is_err() {
            continue;
        }
        let mut events =
            Vec::from_iter(polled.iter().map(|it| it.revents().unwrap_or(PollFlags::POLLERR))).into_iter();
        let mut next_events = || events.next().unwrap_or(PollFlags::empty());
        let (is_stopped, has_connection) = (!next_events().is_empty(), !next_events().is_empty());
        if is_stopped {
            return;
        }
        listeners.retain(|listener| {
            let events = next_events();
            if events.contains(PollFlags::POLLIN)
                && let Ok(call) = listener.next()
            {
                handler.handle(listener, call);
            }
            !events.contains(PollFlags::POLLHUP)
        });
        // Anyone can connect to an abstract socket, but only the run's own processes may be served.
        if has_connection
            && let Ok((stream, _)) = socket.accept()
            && getsockopt(&stream, sockopt::PeerCredentials).is_ok_and(|it| it.uid() == geteuid().as_raw())
        {
            let _ = stream.set_read_timeout(Some(HANDSHAKE_TIME_MAX));
            match Listener::receive(&stream) {
                Some(listener) => listeners.push(Arc::new(listener)),
                None => handler.note_unfiltered(),
            }
        }
    }
}
