//! Forwards one loopback port per node into the sandbox.
//!
//! A shell cannot reach the nodes' network namespaces, but it shares their file system. The outer process
//! passes each connection through a Unix socket to the inner process, which dials the node. Only the outer process can
//! tell which user has connected, so it decides who is served.
//!
//! ```text
//!   shell ──tcp──▶ outer, 127.0.0.1:port ──unix, forward-n2.sock──▶ inner ──tcp──▶ n2, 10.77.0.2:7000
//! ```

use std::collections::BTreeMap;
use std::fs::File;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use anyhow::Context;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use ordeal_client::audience::Audience;
use ordeal_client::wire::NodeId;
use socket2::{SockRef, Socket, TcpKeepalive};

use super::admission::{ACCEPT_BACKOFF, Gate, Refusals};
use super::{access, socket_path};

/// A connection takes two descriptors on each side. The nodes inherit the limit, and some programs close every possible one.
const DESCRIPTORS_WANTED: u64 = 1 << 16;
/// How long a client may be idle before the kernel checks that it is still there.
const KEEPALIVE_TIME: Duration = Duration::from_secs(5);
/// How long a stopping cluster may take to release its ports.
const REBIND_TIMEOUT: Duration = Duration::from_secs(1);

/// The outer side: binds a loopback port for each node and forwards in the background. Reuses the addresses
/// in `previous` if they are free.
///
/// # Errors
/// If a port cannot be bound.
pub fn listen(
    dir: &Path,
    nodes: &[NodeId],
    previous: &BTreeMap<NodeId, String>,
    audience: Audience,
) -> anyhow::Result<BTreeMap<NodeId, String>> {
    let mut addresses = BTreeMap::new();
    for &node in nodes {
        let reused = previous.get(&node).and_then(|address| rebind(address).ok());
        let listener = match reused {
            Some(listener) => listener,
            None => TcpListener::bind("127.0.0.1:0").context("bind a loopback port")?,
        };
        addresses.insert(node, listener.local_addr()?.to_string());
        relay(listener, dir, node.to_string(), audience)?;
    }
    Ok(addresses)
}

/// Passes the connections of a listener to the inner side, in the background.
pub fn relay(listener: TcpListener, dir: &Path, channel: String, audience: Audience) -> io::Result<()> {
    allow_many_descriptors()?;
    let dir = dir.to_owned();
    let refusals = Arc::new(Refusals::new(&channel));
    let connections = Gate::new(listener, audience).open(Arc::clone(&refusals))?;
    thread::Builder::new().name(format!("forward-{channel}")).spawn(move || {
        for stream in connections {
            let dir = dir.clone();
            let channel = channel.clone();
            spawn_connection(&refusals, move || forward_to_sandbox(stream, &channel, &dir));
        }
    })?;
    Ok(())
}

/// Binds an address that a stopping cluster may still hold.
pub fn rebind(address: &str) -> io::Result<TcpListener> {
    let deadline = Instant::now() + REBIND_TIMEOUT;
    loop {
        match TcpListener::bind(address) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                thread::sleep(Duration::from_millis(10));
            }
            bound => return bound,
        }
    }
}

/// The inner side: accepts connections from the outer side and dials the target of their channel, in the
/// background.
///
/// # Errors
/// When a socket cannot be made.
pub fn accept(dir: &Path, targets: impl IntoIterator<Item = (impl ToString, String)>) -> anyhow::Result<()> {
    allow_many_descriptors()?;
    let dir_handle = File::open(dir)?;
    for (channel, target) in targets {
        let channel = channel.to_string();
        let path = dir.join(socket(&channel));
        let _removed = std::fs::remove_file(&path);
        let listener = access::listen_privately(&dir_handle, &socket(&channel))
            .with_context(|| format!("listen on {}", path.display()))?;
        let refusals = Arc::new(Refusals::new(&channel));
        thread::Builder::new().name(format!("forward-{channel}")).spawn(move || {
            for stream in listener.incoming() {
                let target = target.clone();
                match stream {
                    Ok(stream) => spawn_connection(&refusals, move || forward_to_node(stream, &target)),
                    Err(_) => thread::sleep(ACCEPT_BACKOFF),
                }
            }
        })?;
    }
    Ok(())
}

fn allow_many_descriptors() -> io::Result<()> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    Ok(setrlimit(Resource::RLIMIT_NOFILE, soft.max(hard.min(DESCRIPTORS_WANTED)), hard)?)
}

/// Runs `work` in a new thread. On an error the connection closes, just as if the node were down.
fn spawn_connection(refusals: &Arc<Refusals>, work: impl FnOnce() -> io::Result<()> + Send + 'static) {
    let log = Arc::clone(refusals);
    let spawned = thread::Builder::new().name("forward-requests".to_owned()).spawn(move || {
        if let Err(error) = work() {
            log.report_if_exhausted(&error);
        }
    });
    if let Err(error) = spawned {
        refusals.report_if_exhausted(&error);
    }
}

fn forward_to_sandbox(client: TcpStream, channel: &str, dir: &Path) -> io::Result<()> {
    let inner = UnixStream::connect(socket_path(&File::open(dir)?, &socket(channel)))?;
    client.set_nodelay(true)?;
    // A half-close looks like a close, and a paused node answers neither. Only a probe shows that the client has left.
    let probes = TcpKeepalive::new().with_time(KEEPALIVE_TIME).with_interval(KEEPALIVE_TIME);
    SockRef::from(&client).set_tcp_keepalive(&probes)?;
    join(&client.into(), &inner.into())
}

fn forward_to_node(outer: UnixStream, target: &str) -> io::Result<()> {
    let node = TcpStream::connect(target)?;
    node.set_nodelay(true)?;
    join(&outer.into(), &node.into())
}

/// Copies in both directions, until both have ended or the client has left.
fn join(client: &Socket, server: &Socket) -> io::Result<()> {
    thread::scope(|scope| {
        let replies = thread::Builder::new().name("forward-replies".to_owned());
        replies.spawn_scoped(scope, || copy_to_end(server, client))?;
        copy_to_end(client, server);
        // Without events, `poll` waits for a hang-up: a reset, or the end of the replies too.
        let mut hang_up = [PollFd::new(client.as_fd(), PollFlags::empty())];
        while poll(&mut hang_up, PollTimeout::NONE) == Err(Errno::EINTR) {}
        // Wakes the other thread.
        let _ = server.shutdown(Shutdown::Both);
        Ok(())
    })
}

fn copy_to_end(mut from: &Socket, mut to: &Socket) {
    if io::copy(&mut from, &mut to).is_err() {
        // Its peer must notice that nobody reads any more.
        let _ = from.shutdown(Shutdown::Both);
    }
    let _ = to.shutdown(Shutdown::Write);
}

fn socket(channel: &str) -> String {
    format!("forward-{channel}.sock")
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::sync::mpsc;

    use super::*;

    /// Echoes what one client sends.
    fn echo(node: TcpListener) -> thread::JoinHandle<()> {
        thread::spawn(move || {
            let (mut stream, _) = node.accept().expect("a connection");
            let mut received = Vec::new();
            stream.read_to_end(&mut received).expect("all of it");
            stream.write_all(&received).expect("echo");
        })
    }

    fn is_echoed(address: &str, text: &str) {
        let mut client = TcpStream::connect(address).expect("connect");
        client.write_all(text.as_bytes()).expect("write");
        client.shutdown(Shutdown::Write).expect("end");
        let mut answer = String::new();
        client.read_to_string(&mut answer).expect("read");
        assert_eq!(answer, text);
    }

    fn node() -> (TcpListener, String) {
        let node = TcpListener::bind("127.0.0.1:0").expect("a node");
        let target = node.local_addr().expect("its address").to_string();
        (node, target)
    }

    #[test]
    fn data_and_end_of_stream_are_forwarded_both_ways() {
        let dir = tempfile::tempdir().expect("a directory");
        let (node, target) = node();
        accept(dir.path(), BTreeMap::from([(NodeId(2), target)])).expect("inner");
        let outer =
            listen(dir.path(), &[NodeId(2), NodeId(3)], &BTreeMap::new(), Audience::Owner).expect("outer");
        let echo = echo(node);
        is_echoed(&outer[&NodeId(2)], "hello\nworld");
        echo.join().expect("echo");
        let mut unreachable = TcpStream::connect(&outer[&NodeId(3)]).expect("connect");
        assert_eq!(
            unreachable.read(&mut [0; 1]).unwrap_or(0),
            0,
            "a node without a target is closed at once"
        );
    }

    #[test]
    fn free_addresses_are_reused() {
        let dir = tempfile::tempdir().expect("a directory");
        // An address on which other tests do not allocate ports.
        let free = TcpListener::bind("127.7.7.7:0").and_then(|listener| listener.local_addr());
        let free = free.expect("its address").to_string();
        let (_occupant, taken) = node();
        let previous = BTreeMap::from([(NodeId(1), free.clone()), (NodeId(2), taken.clone())]);
        let outer = listen(dir.path(), &[NodeId(1), NodeId(2)], &previous, Audience::Owner).expect("outer");
        assert_eq!(outer[&NodeId(1)], free);
        assert_ne!(outer[&NodeId(2)], taken);
    }

    #[test]
    fn many_open_connections_are_all_forwarded() {
        let dir = tempfile::tempdir().expect("a directory");
        let (node, target) = node();
        accept(dir.path(), BTreeMap::from([(NodeId(1), target)])).expect("inner");
        let outer = listen(dir.path(), &[NodeId(1)], &BTreeMap::new(), Audience::Owner).expect("outer");
        let connect = |_| {
            let client = TcpStream::connect(&outer[&NodeId(1)]).expect("connect");
            (client, node.accept().expect("the connection is forwarded"))
        };
        let _open = Vec::from_iter((0..300).map(connect));
        let echo = echo(node);
        is_echoed(&outer[&NodeId(1)], "hello");
        echo.join().expect("echo");
    }

    #[test]
    fn a_half_closed_connection_lasts_until_its_client_leaves() {
        let (client, near) = UnixStream::pair().expect("a pair");
        let (far, mut server) = UnixStream::pair().expect("a pair");
        let (done, ended) = mpsc::channel();
        thread::spawn(move || done.send(join(&near.into(), &far.into())));
        client.shutdown(Shutdown::Write).expect("half-close");
        assert_eq!(server.read(&mut [0]).expect("the end of the request"), 0);
        assert!(ended.recv_timeout(Duration::from_millis(2500)).is_err(), "a slow reply is awaited");
        server.write_all(b"!").expect("reply");
        assert_eq!((&client).read(&mut [0]).expect("the reply"), 1);
        drop(client);
        ended.recv_timeout(Duration::from_secs(60)).expect("it ends").expect("no error");
    }
}
