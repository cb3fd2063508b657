//! Forwards one loopback port per node into the sandbox.
//!
//! A shell cannot reach the nodes' network namespaces, but it shares their file system. The outer process
//! passes each connection through a Unix socket to the inner process, which dials the node. Only the outer process can
//! tell which user has connected, so it decides who is served.
//!
//! ```text
//!   shell ──tcp──▶ outer, 127.0.0.1:port ──unix, forward-n2.sock──▶ inner ──tcp──▶ n2, 10.77.0.2:7000
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use std::{io, thread};

use anyhow::Context;
use ordeal_client::audience::{AdmitError, Audience};
use ordeal_client::wire::NodeId;
use ordeal_output::progress::say;

use super::{access, socket_path};

/// The limit on concurrent connections, which cost three threads each. It is per node, so that a paused node
/// does not block the others.
const CONNECTIONS_MAX: usize = 256;
/// How long a half-closed connection stays open.
const HALF_CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a stopping cluster may take to release its ports.
const REBIND_TIMEOUT: Duration = Duration::from_secs(1);
const SHARE_HINT: &str = "hint: `ordeal cluster up --share` admits all local users";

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
    let (dir, open) = (dir.to_owned(), Arc::default());
    let relay = thread::Builder::new().name(format!("forward-{channel}")).spawn(move || {
        // A refused client may retry many times per second.
        let mut reported = BTreeSet::new();
        for stream in listener.incoming().flatten() {
            match audience.admit(&stream) {
                Ok(()) => {
                    let (dir, channel) = (dir.clone(), channel.clone());
                    spawn_limited(&open, move || forward_to_sandbox(&stream, &channel, &dir));
                }
                Err(AdmitError::Gone) => {}
                Err(stranger) => {
                    if reported.insert(stranger.to_string()) {
                        say(&format!("warning: refused a connection to {channel}: {stranger}\n{SHARE_HINT}"));
                    }
                }
            }
        }
    });
    relay.map(drop)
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
    let dir_handle = File::open(dir)?;
    for (channel, target) in targets {
        let channel = channel.to_string();
        let path = dir.join(socket(&channel));
        let _removed = std::fs::remove_file(&path);
        let listener = access::listen_privately(&dir_handle, &socket(&channel))
            .with_context(|| format!("listen on {}", path.display()))?;
        let open = Arc::default();
        thread::Builder::new().name(format!("forward-{channel}")).spawn(move || {
            for stream in listener.incoming().flatten() {
                let target = target.clone();
                spawn_limited(&open, move || forward_to_node(&stream, &target));
            }
        })?;
    }
    Ok(())
}

/// Runs `work` in a new thread, or drops the connection if there are too many.
fn spawn_limited(open: &Arc<AtomicUsize>, work: impl FnOnce() -> io::Result<()> + Send + 'static) {
    if open.fetch_add(1, Ordering::Relaxed) >= CONNECTIONS_MAX {
        open.fetch_sub(1, Ordering::Relaxed);
        return;
    }
    let counter = Arc::clone(open);
    let spawned = thread::Builder::new().name("forward-one".to_owned()).spawn(move || {
        // On an error the connection closes, just as if the node were down.
        let _closed = work();
        counter.fetch_sub(1, Ordering::Relaxed);
    });
    if spawned.is_err() {
        open.fetch_sub(1, Ordering::Relaxed);
    }
}

fn forward_to_sandbox(client: &TcpStream, channel: &str, dir: &Path) -> io::Result<()> {
    let inner = UnixStream::connect(socket_path(&File::open(dir)?, &socket(channel)))?;
    client.set_nodelay(true)?;
    join(client, &inner)
}

fn forward_to_node(outer: &UnixStream, target: &str) -> io::Result<()> {
    let node = TcpStream::connect(target)?;
    node.set_nodelay(true)?;
    join(&node, outer)
}

/// Copies in both directions. A half-close looks like a disconnect, and a paused node would answer neither,
/// so the second direction ends [`HALF_CLOSE_TIMEOUT`] after the first.
fn join(tcp: &TcpStream, unix: &UnixStream) -> io::Result<()> {
    let (up_done, ended) = mpsc::channel();
    let down_done = up_done.clone();
    let up = move || {
        let _ended = io::copy(&mut &*tcp, &mut &*unix);
        let _ignored = unix.shutdown(Shutdown::Write);
        let _sent = up_done.send(());
    };
    let down = move || {
        let _ended = io::copy(&mut &*unix, &mut &*tcp);
        let _ignored = tcp.shutdown(Shutdown::Write);
        let _sent = down_done.send(());
    };
    thread::scope(|scope| {
        let start = |name: &str| thread::Builder::new().name(name.to_owned());
        let started = start("forward-up")
            .spawn_scoped(scope, up)
            .and_then(|_| start("forward-down").spawn_scoped(scope, down));
        if started.is_ok() {
            let _first = ended.recv();
            let _second = ended.recv_timeout(HALF_CLOSE_TIMEOUT);
        }
        // Wakes the other direction.
        let _ignored = (tcp.shutdown(Shutdown::Both), unix.shutdown(Shutdown::Both));
        started.map(drop)
    })
}

fn socket(channel: &str) -> String {
    format!("forward-{channel}.sock")
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use nix::sys::resource::{Resource, getrlimit, setrlimit};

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
    fn an_unresponsive_node_does_not_block_the_others() {
        let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE).expect("a limit");
        setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max).expect("raise the soft limit");
        let dir = tempfile::tempdir().expect("a directory");
        let ((paused, first), (healthy, second)) = (node(), node());
        accept(dir.path(), BTreeMap::from([(NodeId(1), first), (NodeId(2), second)])).expect("inner");
        let outer =
            listen(dir.path(), &[NodeId(1), NodeId(2)], &BTreeMap::new(), Audience::Owner).expect("outer");
        let abandoned = (0..CONNECTIONS_MAX).map(|_| {
            let _client = TcpStream::connect(&outer[&NodeId(1)]).expect("connect");
            paused.accept().expect("the connection is forwarded")
        });
        let _open = Vec::from_iter(abandoned);
        let echo = echo(healthy);
        is_echoed(&outer[&NodeId(2)], "hello");
        echo.join().expect("echo");
    }

    #[test]
    fn a_connection_ends_when_one_side_closes_and_the_other_is_silent() {
        let (node, target) = node();
        let client = TcpStream::connect(target).expect("connect");
        let (tcp, _) = node.accept().expect("a connection");
        let (unix, _silent) = UnixStream::pair().expect("a pair");
        drop(client);
        let (shutdown, ended) = mpsc::channel();
        thread::spawn(move || shutdown.send(join(&tcp, &unix)));
        ended.recv_timeout(5 * HALF_CLOSE_TIMEOUT).expect("it ends").expect("no error");
    }
}
