//! The control socket of a local cluster: one JSON request and one JSON response per connection.
//!
//! The socket is in the cluster's directory, whose permissions protect it. It is opened through
//! `/proc/self/fd`, because socket paths are limited to 107 bytes.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use nix::sys::socket::{getsockopt, sockopt};
use ordeal_client::local::LocalCluster;
use ordeal_client::wire::NodeId;
use ordeal_cluster::Action;
use ordeal_lab::Impairment;
use ordeal_run::nemesis::manual::KnownFault;
use ordeal_system::running::Addresses;
use serde::{Deserialize, Serialize};

use super::{dir_flag, kept, pids, socket_path};

const LINE_BYTES_MAX: u64 = 1 << 20;
/// Long enough for all nodes to stop and to start, one after another.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(600);
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// A cluster has its endpoints this long before its socket at most, while it enters its sandbox.
const SANDBOX_TIME_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const SOCKET: &str = "control.sock";

/// A request to the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Report the state of the nodes.
    Status,
    /// Inject a fault, in the words of a schedule.
    Fault(String),
    /// Start the nodes that these words name.
    Start(String),
    /// Stop them gracefully, and start them.
    Restart(String),
    /// SIGCONT.
    Resume(String),
    /// Report which nodes they are.
    Nodes(String),
    /// Report whether these nodes are ready.
    Ready(Vec<NodeId>),
    /// Report whether a node that has restarted is ready, and has caught up with a leader.
    CaughtUp(NodeId),
    /// Give these nodes new files.
    Wipe(Vec<NodeId>),
    /// Report why the cluster did not serve at its start, if it did not.
    StartProblem,
    /// Bring the file with the schedule up to date.
    SaveSchedule,
    /// Cut links, as [`super::split::parse_links`] reads them.
    Partition(String),
    /// Impair `all` links, or those that [`super::split::parse_links`] parses.
    Packets(String, Impairment),
    /// End the faults that stop no node.
    Heal,
    /// Report whether the faults allow a [`Request::Resize`].
    CanResize,
    /// Change the set of nodes. The store's own membership is the caller's job.
    Resize(NodeChange),
    /// Report to a run what it must know, with the faults since this time of the cluster.
    Observe { since_ms: u64 },
    /// Carry out an action of a run.
    Act(Action),
    /// End the faults of a run, or all others.
    EndFaults { of_run: bool },
    /// Stop everything.
    Down,
}

/// A change of the processes that a cluster runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeChange {
    /// Start nodes that wait to become members.
    Add(Vec<NodeId>),
    /// Stop a node for good.
    Remove(NodeId),
}

/// The response to a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Response {
    /// Success, with a description.
    Done(String),
    /// Faults have begun or ended, and these nodes were started meanwhile.
    Changed {
        evidence: Vec<String>,
        started: Vec<NodeId>,
    },
    /// The nodes that some words name.
    Nodes(Vec<NodeId>),
    /// Why a node is not ready, and how long it is worth waiting for.
    NotReady {
        reason: String,
        timeout_ms: u64,
    },
    /// The request has words that mean nothing.
    Invalid(String),
    /// Failure, with the reason.
    Refused(String),
    /// The reason why the fault of a run was not injected.
    NoEffect(String),
    Observed(Observation),
    /// The state of the nodes.
    Status(Vec<NodeStatus>),
    /// The cluster takes no other request than `Down` yet, because of this wait.
    Starting {
        wait: Option<String>,
        nodes: Vec<NodeStatus>,
    },
}

/// The cluster as a run sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    pub now_ms: u64,
    /// They are valid in the cluster's own network.
    pub addresses: Addresses,
    pub faults: Vec<KnownFault>,
    /// The causes of each node's crashes so far.
    pub crashes: BTreeMap<NodeId, Vec<String>>,
}

/// One node in a status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The node.
    pub node: NodeId,
    /// `starting`, `up`, `quarantined`, `down`, `paused` or `crashed: …`.
    pub state: String,
    /// The process id in the caller's pid namespace.
    pub pid: Option<i32>,
    /// Where clients reach it.
    pub address: String,
    /// Groups that it leads, by number.
    pub leads: Vec<u32>,
    /// The active faults.
    pub in_force: Vec<String>,
    /// Its role and its host name, if the system has roles.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// The loopback address of each published port.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub published: BTreeMap<u16, String>,
}

/// Sends a request to the cluster that runs in `dir`. Any but `Status` and `Down` waits until that has started.
///
/// # Errors
/// When no cluster runs there, or it does not answer in time.
pub fn send(dir: &Path, request: &Request) -> anyhow::Result<Response> {
    loop {
        match exchange(dir, request)? {
            Response::Starting { .. } if *request != Request::Status => thread::sleep(POLL_INTERVAL),
            response => return Ok(response),
        }
    }
}

/// Waits while the cluster is starting. If none runs, the caller's next step says so.
pub fn await_start(dir: &Path) {
    while let Ok(Response::Starting { .. }) = exchange(dir, &Request::Status) {
        thread::sleep(POLL_INTERVAL);
    }
}

/// Returns the process that runs the cluster in `dir`.
pub(super) fn pid(dir: &Path) -> anyhow::Result<i32> {
    Ok(getsockopt(&connect(dir)?, sockopt::PeerCredentials)?.pid())
}

fn connect(dir: &Path) -> anyhow::Result<UnixStream> {
    let since = Instant::now();
    loop {
        let error = match File::open(dir).and_then(|handle| UnixStream::connect(socket_path(&handle, SOCKET)))
        {
            Ok(stream) => return Ok(stream),
            Err(error) => error,
        };
        let is_coming = error.kind() == ErrorKind::NotFound && matches!(LocalCluster::find(dir), Ok(Some(_)));
        if !is_coming || since.elapsed() >= SANDBOX_TIME_MAX {
            return Err(unreachable(dir, &error));
        }
        thread::sleep(POLL_INTERVAL);
    }
}

fn exchange(dir: &Path, request: &Request) -> anyhow::Result<Response> {
    let stream = connect(dir)?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    write_line(&stream, request)?;
    let mut response = read_line(&stream).context("the cluster did not answer")?;
    if let Response::Status(nodes) = &mut response {
        let pids = pids::translate_pids(&stream);
        nodes.iter_mut().for_each(|line| line.pid = line.pid.and_then(|pid| pids.get(&pid).copied()));
    }
    Ok(response)
}

/// Explains why the cluster in `dir` could not be contacted.
pub fn unreachable(dir: &Path, error: &io::Error) -> anyhow::Error {
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::ConnectionRefused => not_running(dir),
        _ => anyhow!(
            "cannot reach the cluster in {}: {error}\nhint: run the command as the user who owns that directory",
            dir.display()
        ),
    }
}

/// The error for a directory without a running cluster.
pub fn not_running(dir: &Path) -> anyhow::Error {
    anyhow!("no cluster runs in {}\nhint: start one with: ordeal cluster up{}", dir.display(), dir_flag(dir))
}

/// Stops the cluster in `dir` and waits until it is gone.
///
/// # Errors
/// If no cluster runs there, or it does not stop in time.
pub fn down(dir: &Path) -> anyhow::Result<()> {
    let is_temporary = kept::failed_run(dir).is_some();
    send(dir, &Request::Down)?;
    let deadline = Instant::now() + STOP_TIMEOUT;
    // The socket goes when the nodes have stopped, and the endpoints when their ports are free.
    while dir.join(SOCKET).exists() || LocalCluster::find(dir)?.is_some() || (is_temporary && dir.exists()) {
        if Instant::now() >= deadline {
            bail!("the cluster in {} did not stop in time", dir.display());
        }
        thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

/// Removes the socket of a process that exits without dropping its [`Control`].
pub(super) fn remove_socket(dir: &Path) {
    let _absent = std::fs::remove_file(dir.join(SOCKET));
}

/// The listening side. Removes its file when it is dropped.
#[derive(Debug)]
pub struct Control {
    listener: UnixListener,
    path: PathBuf,
}

impl Control {
    /// Listens in `dir`.
    ///
    /// # Errors
    /// When another cluster runs there, or the socket cannot be made.
    pub fn listen(dir: &Path) -> anyhow::Result<Control> {
        let path = dir.join(SOCKET);
        let dir_handle = File::open(dir).with_context(|| format!("open {}", dir.display()))?;
        match UnixStream::connect(socket_path(&dir_handle, SOCKET)) {
            Ok(_) => bail!(
                "a cluster runs in {} already\nhint: name another --dir, or stop it with: ordeal cluster down{}",
                dir.display(),
                dir_flag(dir)
            ),
            // Another user's cluster may be running.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                return Err(unreachable(dir, &error));
            }
            Err(_) => {}
        }
        // Any existing socket was left by a cluster that was killed.
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(error).with_context(|| format!("remove {}", path.display()));
            }
            _ => {}
        }
        let listener = super::access::listen_privately(&dir_handle, SOCKET)
            .with_context(|| format!("listen on {}", path.display()))?;
        Ok(Control { listener, path })
    }

    /// Serves requests one at a time in the background. Notifies `shutdown` when [`Request::Down`] has been
    /// answered or the socket fails.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn serve(
        &self,
        handler: impl FnMut(Request) -> Response + Send + 'static,
        shutdown: mpsc::Sender<anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        let listener = self.listener.try_clone()?;
        thread::Builder::new().name("control".to_owned()).spawn(move || {
            // The cluster may already be stopping.
            let _ended = shutdown.send(serve_connections(&listener, handler));
        })?;
        Ok(())
    }
}

/// A request that cannot be read only ends its own connection.
fn serve_connections(
    listener: &UnixListener,
    mut handler: impl FnMut(Request) -> Response,
) -> anyhow::Result<()> {
    for stream in listener.incoming() {
        let stream = stream.context("accept on the control socket")?;
        stream.set_read_timeout(Some(Duration::from_secs(1)))?;
        let request = read_line(&stream);
        let is_last = matches!(request, Ok(Request::Down));
        let response = request.map_or_else(|error| Response::Refused(format!("{error:#}")), &mut handler);
        // The caller may have disconnected.
        let _ignored = write_line(&stream, &response);
        if is_last {
            break;
        }
    }
    Ok(())
}

impl Drop for Control {
    fn drop(&mut self) {
        let _ignored = std::fs::remove_file(&self.path);
    }
}

pub(super) fn write_line<T: Serialize>(mut stream: &UnixStream, value: &T) -> anyhow::Result<()> {
    let mut line = serde_json::to_vec(value)?;
    line.push(b'\n');
    Ok(stream.write_all(&line)?)
}

pub(super) fn read_line<T: for<'de> Deserialize<'de>>(stream: &UnixStream) -> anyhow::Result<T> {
    let mut line = String::new();
    BufReader::new(stream.take(LINE_BYTES_MAX)).read_line(&mut line)?;
    serde_json::from_str(&line).context("not a line of the control protocol")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_answered_in_a_deeply_nested_directory() {
        let top = tempfile::tempdir().expect("a directory");
        let dir = top.path().join("x".repeat(120)).join("y".repeat(120));
        std::fs::create_dir_all(&dir).expect("a deep directory");
        assert!(send(&dir, &Request::Heal).is_err(), "no cluster is listening yet");
        let control = Control::listen(&dir).expect("listen");
        let handler = |request| match request {
            Request::Down => Response::Done("down".to_owned()),
            other => Response::Refused(format!("{other:?}")),
        };
        let (shutdown, ended) = mpsc::channel();
        control.serve(handler, shutdown).expect("serve");
        assert_eq!(
            send(&dir, &Request::Ready(vec![NodeId(2)])).expect("answer"),
            Response::Refused("Ready([n2])".to_owned())
        );
        assert!(Control::listen(&dir).is_err(), "one cluster per directory");
        assert_eq!(send(&dir, &Request::Down).expect("answer"), Response::Done("down".to_owned()));
        ended.recv().expect("a shutdown notification").expect("the server reports its end");
        drop(control);
        assert!(!dir.join(SOCKET).exists());
    }

    #[test]
    fn a_stale_socket_is_replaced() {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join(SOCKET), b"").expect("a stale socket");
        assert!(Control::listen(dir.path()).is_ok());
    }
}
