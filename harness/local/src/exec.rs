//! `ordeal cluster exec`: the cluster starts the command, and the caller lends it its standard streams or a
//! terminal.

use std::io::{self, IoSlice, IoSliceMut, IsTerminal, Read};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use ordeal_client::wire::NodeId;
use ordeal_plan::node_names::NodeNames;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};

use super::control::{self, read_line, write_line};
use super::membership::SharedCluster;
use super::terminal::Terminal;
use super::{dir_flag, socket_path};

const SOCKET: &str = "exec.sock";
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Runs a command in a node, and returns its exit code.
pub(super) fn run(dir: &Path, node: NodeId, words: &[String]) -> anyhow::Result<u8> {
    let connected = std::fs::File::open(dir).and_then(|dir| UnixStream::connect(socket_path(&dir, SOCKET)));
    let stream = connected.map_err(|error| control::unreachable(dir, &error))?;
    let (stdin, stdout, stderr) = (io::stdin(), io::stdout(), io::stderr());
    let terminal = Terminal::open().context("open a terminal\nhint: redirect the input to do without one")?;
    let streams = match terminal.as_ref().map(Terminal::device) {
        Some(device) => [device, device, if stderr.is_terminal() { device } else { stderr.as_fd() }],
        None => [stdin.as_fd(), stdout.as_fd(), stderr.as_fd()],
    };
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
    let mut rights = SendAncillaryBuffer::new(&mut space);
    rights.push(SendAncillaryMessage::ScmRights(&streams));
    sendmsg(&stream, &[IoSlice::new(&[u8::from(terminal.is_some())])], &mut rights, SendFlags::empty())
        .context("pass the standard streams")?;
    write_line(&stream, &(node, words))?;
    if let Some(terminal) = terminal {
        terminal.relay(stream.as_fd()).context("relay the terminal")?;
    }
    let result: Result<u8, String> = read_line(&stream).ok().context("the cluster has stopped")?;
    result.map_err(|error| anyhow!("{error}\nhint: see: ordeal cluster status{}", dir_flag(dir)))
}

/// Serves such requests in the background, each on a thread of its own.
pub(super) fn serve(dir: &Path, cluster: &Arc<SharedCluster>) -> anyhow::Result<()> {
    let _stale = std::fs::remove_file(dir.join(SOCKET));
    let listener = super::access::listen_privately(&std::fs::File::open(dir)?, SOCKET)
        .with_context(|| format!("listen on {}", dir.join(SOCKET).display()))?;
    let names = NodeNames::of(&cluster.read().system().capabilities());
    let cluster = Arc::downgrade(cluster);
    thread::Builder::new().name("exec".to_owned()).spawn(move || {
        for stream in listener.incoming().flatten() {
            let (names, cluster) = (names.clone(), Weak::clone(&cluster));
            // Without a thread the connection closes, which the caller reports.
            let _spawned = thread::Builder::new().name("exec-one".to_owned()).spawn(move || {
                let result =
                    execute(&stream, &cluster).map_err(|error| names.in_own_text(&format!("{error:#}")));
                write_line(&stream, &result)
            });
        }
    })?;
    Ok(())
}

/// The command ends with its caller.
fn execute(mut stream: &UnixStream, cluster: &Weak<SharedCluster>) -> anyhow::Result<u8> {
    let (streams, has_terminal) = receive_streams(stream)?;
    let (node, words): (NodeId, Vec<String>) = read_line(stream)?;
    let guest = cluster.upgrade().context("the cluster has stopped")?.read().guests().start(
        node,
        &words,
        streams,
        has_terminal,
    )?;
    stream.set_read_timeout(Some(POLL_INTERVAL))?;
    loop {
        if let Some(status) = guest.status()? {
            return Ok(u8::try_from(status.code().unwrap_or(128 + status.signal().unwrap_or(0)))?);
        }
        if stream.read(&mut [0]).is_ok() {
            guest.kill();
            thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Also returns whether they are a terminal that was opened for the command.
fn receive_streams(stream: &UnixStream) -> anyhow::Result<([OwnedFd; 3], bool)> {
    let mut has_terminal = [0];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
    let mut rights = RecvAncillaryBuffer::new(&mut space);
    recvmsg(stream, &mut [IoSliceMut::new(&mut has_terminal)], &mut rights, RecvFlags::CMSG_CLOEXEC)?;
    let Some(RecvAncillaryMessage::ScmRights(streams)) = rights.drain().next() else {
        bail!("the request has no standard streams")
    };
    let streams =
        Vec::from_iter(streams).try_into().ok().context("the request has too few standard streams")?;
    Ok((streams, has_terminal == [1]))
}
