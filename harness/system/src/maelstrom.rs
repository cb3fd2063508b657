//! A Maelstrom node as the system under test: any program that exchanges JSON lines on stdin and stdout.

use std::collections::BTreeMap;
use std::io::Read;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::{AccessFlags, access};
use ordeal_base::text::printable;
use ordeal_client::wire::NodeId;
use ordeal_history::display::shell_word;
use ordeal_lab::router::{Fields, Origin, Reply, Request, Router, RouterConfig};
use serde_json::{Value, json};

use super::build::hash_files;
use super::{Capabilities, ClientSetup, NodeView, Place, System, SystemClient};

/// How long a node may take to answer a message of its start-up. While nodes start together on a busy
/// machine, the time counts from the last answer of any.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The nodes of one Maelstrom test, and the router between them.
pub struct MaelstromSystem {
    bin: PathBuf,
    args: Vec<String>,
    /// The neighbours of each node, which the broadcast workload sends after `init`.
    topology: Option<Value>,
    capabilities: Capabilities,
    pub router: Arc<Router>,
}

impl MaelstromSystem {
    pub fn new(
        bin: PathBuf,
        args: Vec<String>,
        topology: Option<Value>,
        capabilities: Capabilities,
        config: RouterConfig,
    ) -> anyhow::Result<MaelstromSystem> {
        check_executable(&bin).with_context(|| format!("start {}", config.nodes[0].1))?;
        // Each node takes four descriptors, and the usual soft limit is 1,024.
        let needed = 4 * config.nodes.len() as u64 + 256;
        let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
        ensure!(needed <= hard, "the nodes need {needed} file descriptors\nhint: raise `ulimit -Hn`");
        setrlimit(Resource::RLIMIT_NOFILE, soft.max(needed), hard)?;
        let router = Arc::new(Router::start(config)?);
        Ok(MaelstromSystem { bin, args, topology, capabilities, router })
    }

    /// Declares whether the nodes have a leader that another one can replace.
    #[must_use]
    pub fn failing_over(mut self, fails_over: bool) -> MaelstromSystem {
        self.capabilities.fails_over = fails_over;
        self
    }

    /// Starts nodes with `spawn`, and sends them `init`.
    pub fn spawn(
        &self,
        nodes: &[NodeId],
        spawn: impl Fn(NodeId) -> anyhow::Result<()>,
    ) -> anyhow::Result<Handshake> {
        let names = Vec::from_iter(self.router.nodes().iter().map(|(_, name)| name));
        // `init` is queued before any node runs, so that no message from a peer precedes it.
        nodes.iter().for_each(|&node| self.router.open(node));
        let init = self.send(nodes, "init", 1, |name| json!({"node_id": name, "node_ids": names}));
        nodes.iter().try_for_each(|&node| spawn(node).with_context(|| format!("start {node}")))?;
        Ok(init)
    }

    /// Waits for the replies to `init`, and to `topology` if the workload has one. An error of `check` ends the wait.
    pub fn finish_start(
        &self,
        nodes: &[NodeId],
        init: Handshake,
        check: &dyn Fn(NodeId) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        init.finish(&self.router, check)?;
        if let Some(topology) = &self.topology {
            self.send(nodes, "topology", 2, |_| json!({"topology": topology})).finish(&self.router, check)?;
        }
        nodes.iter().for_each(|&node| self.router.admit(node));
        Ok(())
    }

    /// Sends each node a request from a client of its own, `c0` for the first node and so on.
    fn send(
        &self,
        nodes: &[NodeId],
        kind: &'static str,
        msg_id: u64,
        body: impl Fn(&str) -> Value,
    ) -> Handshake {
        let ((replies, receiver), mut waiting) = (mpsc::channel(), BTreeMap::new());
        for (client, (node, name)) in (0..).zip(self.router.nodes()).filter(|(_, (id, _))| nodes.contains(id))
        {
            let mut body = body(name);
            (body["type"], body["msg_id"]) = (kind.into(), msg_id.into());
            let (node, body, replies) = (*node, body.to_string(), replies.clone());
            self.router.call(Request { client, node, msg_id, body, is_handshake: true, replies });
            waiting.insert(client, (node, name.clone(), None));
        }
        Handshake { kind, replies: receiver, waiting }
    }
}

impl System for MaelstromSystem {
    fn name(&self) -> String {
        format!("Maelstrom node {}", printable(&self.bin.display().to_string()))
    }

    fn build(&self) -> Option<String> {
        hash_files(
            self.args.iter().map(PathBuf::from).filter(|path| path.is_absolute()).chain([self.bin.clone()]),
        )
    }

    fn command(&self, place: &Place) -> Command {
        let mut command = Command::new(&self.bin);
        command.args(&self.args).current_dir(&place.dir);
        command
    }

    /// A node is ready when it has answered `init`.
    fn ready(&self, _line: &str) -> Option<SocketAddr> {
        None
    }

    fn client(&self, _setup: ClientSetup) -> anyhow::Result<Box<dyn SystemClient>> {
        bail!("a Maelstrom node takes only Maelstrom's workloads\nhint: see `ordeal maelstrom test --help`")
    }

    fn view(&self, _address: SocketAddr, _timeout: Duration) -> Option<NodeView> {
        None
    }

    fn has_raft_invariants(&self) -> bool {
        false
    }

    fn capabilities(&self) -> Capabilities {
        self.capabilities.clone()
    }

    fn check_protocol(&self) -> anyhow::Result<()> {
        self.router.check()
    }

    fn maelstrom(&self) -> Option<&MaelstromSystem> {
        Some(self)
    }
}

/// Returns the error for a request whose only reply did not name it.
pub fn stray_reply(origin: &Origin, kind: &str) -> String {
    origin.error(
        &format!("sent a malformed reply to `{kind}`, without the right `in_reply_to`"),
        "copy the request's `msg_id` to `in_reply_to` in the body of the reply",
    )
}

/// Checks that a file can be executed, and explains the usual reasons why not.
pub fn check_executable(bin: &Path) -> anyhow::Result<()> {
    let word = shell_word(&bin.to_string_lossy());
    ensure!(bin.is_file(), "{word} is not a file\nhint: give the path of the node's executable or script");
    ensure!(access(bin, AccessFlags::X_OK).is_ok(), "{word} is not executable\nhint: chmod +x {word}");
    let mut start = Vec::new();
    // A program may be executable without being readable.
    let _ = std::fs::File::open(bin).and_then(|file| file.take(256).read_to_end(&mut start));
    let first_line = start.split(|byte| *byte == b'\n').next().unwrap_or_default();
    ensure!(
        !(first_line.starts_with(b"#!") && first_line.ends_with(b"\r")),
        "line 1 of {word} ends with a carriage return\nhint: save the script with Unix line endings"
    );
    Ok(())
}

/// Returns the time that a node has to answer. It is longer on an overloaded machine, where interpreters start slowly.
fn handshake_timeout() -> Duration {
    let loads = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let load = loads.split('.').next().and_then(|load| load.parse::<usize>().ok()).unwrap_or(0);
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    HANDSHAKE_TIMEOUT * u32::try_from(load / cores / 4).unwrap_or(u32::MAX).clamp(1, 6)
}

/// One round of requests during start-up.
pub struct Handshake {
    kind: &'static str,
    replies: mpsc::Receiver<(u64, Reply)>,
    /// By client: the node, its name, and a message that looked like its reply.
    waiting: BTreeMap<u64, (NodeId, String, Option<Origin>)>,
}

impl Handshake {
    fn finish(mut self, router: &Router, check: &dyn Fn(NodeId) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let (kind, mut since) = (self.kind, Instant::now());
        while let Some((node, name, stray)) = self.waiting.values().next().cloned() {
            match self.replies.recv_timeout(POLL_INTERVAL) {
                Ok((client, Reply::Answer(body, origin))) => {
                    if Fields::parse(&body)?.text("type").is_none_or(|it| it != format!("{kind}_ok")) {
                        let hint = format!("reply with the type `{kind}_ok`");
                        bail!(origin.error(&format!("sent a malformed reply to `{kind}`"), &hint));
                    }
                    self.waiting.remove(&client);
                    since = Instant::now();
                    continue;
                }
                Ok((client, Reply::Stray(origin))) => {
                    self.waiting.entry(client).and_modify(|(.., stray)| *stray = Some(origin));
                }
                Ok((_, Reply::Refused | Reply::Lost)) | Err(_) => {}
            }
            router.check()?;
            self.waiting.values().try_for_each(|(node, ..)| check(*node))?;
            if since.elapsed() >= handshake_timeout() {
                bail!(match (stray, router.unfinished_line(node)) {
                    (Some(origin), _) => stray_reply(&origin, kind),
                    (None, Some(origin)) => origin.error(
                        &format!("did not finish its reply to `{kind}`"),
                        "end each message with a newline, and flush stdout",
                    ),
                    (None, None) => format!(
                        "{name} did not answer `{kind}` within {} s\n\
                         hint: reply to its `src` with one line like {{\"src\": \"{name}\", \"dest\": \"c0\", \"body\": \
                         {{\"type\": \"{kind}_ok\", \"in_reply_to\": MSG_ID}}}}, and flush stdout; its stderr is in \
                         nodes/{node}/log of the run",
                        since.elapsed().as_secs()
                    ),
                });
            }
        }
        Ok(())
    }
}
