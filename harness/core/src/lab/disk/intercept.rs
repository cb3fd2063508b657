//! Brings `sync` and `syncfs` to a simulated disk. The kernel does not pass them to FUSE.
//!
//! Before `lab-exec` starts a program, it installs a [filter](crate::lab::seccomp) and sends its listener to the socket of
//! the program's disk. A thread of that disk answers the calls.

use std::ffi::OsStr;
use std::io::{self, PipeReader, PipeWriter};
use std::os::fd::AsFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::call::Change;
use super::device::Device;
use super::mount::SOURCE;
use crate::lab::seccomp::listener::{Call, Listener, Notification};
use crate::threads::Lock;

const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);

/// The socket of a disk. Its thread ends when this is dropped.
#[derive(Debug)]
pub(super) struct Interceptor {
    pub(super) name: String,
    _stop: PipeWriter,
}

impl Interceptor {
    pub(super) fn start(device: Arc<Device>) -> io::Result<Interceptor> {
        static STARTED: AtomicU64 = AtomicU64::new(0);
        let name = format!("ordeal-disk-{}-{}", std::process::id(), STARTED.fetch_add(1, Ordering::Relaxed));
        let (socket, (stopped, stop)) =
            (UnixListener::bind_addr(&SocketAddr::from_abstract_name(&name)?)?, io::pipe()?);
        std::thread::Builder::new()
            .name("intercept".to_owned())
            .spawn(move || serve(&device, &socket, &stopped))?;
        Ok(Interceptor { name, _stop: stop })
    }
}

/// Sends the calls of this process to the disk with this socket, if the kernel allows that.
pub(in crate::lab) fn attach(name: &OsStr) -> anyhow::Result<()> {
    let address = SocketAddr::from_abstract_name(name.as_bytes())?;
    let socket = UnixStream::connect_addr(&address).context("connect to the simulated disk")?;
    Listener::install().map_or(Ok(()), |listener| listener.send(&socket).context("pass on the filter"))
}

fn serve(device: &Device, socket: &UnixListener, stopped: &PipeReader) {
    let mut listeners: Vec<Listener> = Vec::new();
    loop {
        let all =
            [stopped.as_fd(), socket.as_fd()].into_iter().chain(listeners.iter().map(|it| it.0.as_fd()));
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
                answer(device, listener, &call);
            }
            !events.contains(PollFlags::POLLHUP)
        });
        if has_connection && let Ok((stream, _)) = socket.accept() {
            let _ = stream.set_read_timeout(Some(HANDSHAKE_TIME_MAX));
            match Listener::receive(&stream) {
                Some(listener) => listeners.push(listener),
                None => device.state.locked().misses_syncs = true,
            }
        }
    }
}

fn answer(device: &Device, listener: &Listener, call: &Notification) {
    let is_ours = call.descriptor.is_none_or(|it| is_simulated(call.thread, it).unwrap_or(false));
    let result = match call.call {
        _ if !is_ours => None,
        Call::Unsupported(name) => {
            device.state.locked().unsupported.insert(name);
            None
        }
        Call::SyncAll => {
            device.write_back();
            // `sync` reports no errors.
            Some(
                device
                    .change(call.thread, &Change::SyncAll)
                    .map(drop)
                    .or_else(|error| call.descriptor.map_or(Ok(()), |_| Err(error))),
            )
        }
    };
    listener.answer(call, result);
}

/// Returns whether a descriptor of a thread is on a simulated disk. Asking the file itself could block.
fn is_simulated(thread: u32, descriptor: u64) -> Option<bool> {
    let read = |name: &str| {
        Some(String::from_utf8_lossy(&std::fs::read(format!("/proc/{thread}/{name}")).ok()?).into_owned())
    };
    let (info, mounts) = (read(&format!("fdinfo/{descriptor}"))?, read("mountinfo")?);
    let id = info.lines().find_map(|line| line.strip_prefix("mnt_id:"))?.trim();
    let mount = mounts.lines().find(|line| line.split(' ').next() == Some(id))?;
    Some(mount.contains(&format!(" - fuse {SOURCE} ")))
}
