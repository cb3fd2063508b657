//! The network of Maelstrom nodes: a router that carries JSON lines between their standard streams.
//!
//! One thread runs `event_loop`, which owns the `pipes` of all nodes. It parses each line (`envelope`), applies
//! latency and faults (`links`), answers for the `services`, and logs every message (`journal`). Other threads
//! send it commands through a [`Router`].
//!
//! Every queue is bounded. A node that breaks the protocol or exceeds a bound sets `Router::check`'s error, and
//! nothing is routed after that.

mod envelope;
mod event_loop;
pub mod journal;
mod links;
mod pipes;
mod services;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Child;
use std::sync::{Arc, OnceLock, mpsc};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use mio::{Poll, Waker};
use ordeal_client::wire::NodeId;
use serde::{Deserialize, Serialize};

pub use self::envelope::{Fields, Origin};
use self::event_loop::{EventLoop, WAKER};
use self::journal::Journal;
pub use self::links::{Distribution, Latency};
use self::pipes::Pipes;
pub use self::services::SERVICES;
use super::{Choice, Impairment, Impairments, Keep, Lab, LabKind, Link, all_links, same_impairment};

/// Returns the network backend of a run through a router, which needs no namespaces.
pub fn choice() -> Choice {
    Choice {
        kind: LabKind::Proxy,
        why: "the router of Maelstrom messages".to_owned(),
        pids: false,
        impairment_obstacle: None,
    }
}

/// The settings of a router.
#[derive(Debug, Clone)]
pub struct RouterConfig {
    /// The nodes, and the name that each has in messages.
    pub nodes: Vec<(NodeId, String)>,
    pub latency: Latency,
    pub seed: u64,
    /// The output to copy to the harness's stderr.
    pub log_sent: bool,
    pub log_received: bool,
    pub log_stderr: bool,
    /// Removes the secrets from what a node has sent, before that is logged or quoted.
    pub mask: fn(&str) -> Cow<'_, str>,
}

/// A handle to the event loop, which ends when this is dropped.
pub struct Router {
    nodes: Vec<(NodeId, String)>,
    commands: mpsc::Sender<Command>,
    waker: Waker,
    error: Arc<OnceLock<String>>,
}

/// A client's request. A client has one at a time.
pub struct Request {
    /// The number in the client's name.
    pub client: u64,
    pub node: NodeId,
    pub msg_id: u64,
    /// The JSON of the body, which includes `msg_id`.
    pub body: String,
    /// Whether it is part of the node's start-up. Only such requests reach a node that is not ready.
    pub is_handshake: bool,
    pub replies: mpsc::Sender<(u64, Reply)>,
}

/// A delivery to a client.
#[derive(Debug)]
pub enum Reply {
    /// The body of the reply to its request.
    Answer(String, Origin),
    /// The first message that looks like that reply but names no request. The request stays open.
    Stray(Origin),
    /// The request was not sent, because the node is down.
    Refused,
    /// The node's process ended before it replied.
    Lost,
}

/// The callbacks through which the cluster supervises a node. They run on the router's thread.
pub trait Supervisor: Send + Sync {
    /// Takes whole lines of the node's stderr.
    fn stderr(&self, lines: &[u8]);

    /// Takes the process back after it has exited, to be reaped.
    fn exited(self: Arc<Self>, child: Child);
}

/// Message counts, as Maelstrom reports them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageCounts {
    pub send_count: u64,
    pub recv_count: u64,
}

/// The counts of messages from or to a client, and of all others.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkCounts {
    pub clients: MessageCounts,
    pub servers: MessageCounts,
}

type Command = Box<dyn FnOnce(&mut EventLoop) + Send>;

impl Router {
    pub fn start(config: RouterConfig) -> anyhow::Result<Router> {
        let poll = Poll::new().context("create the router's event loop")?;
        let waker = Waker::new(poll.registry(), WAKER)?;
        let ((commands, queue), error, nodes) = (mpsc::channel(), Arc::default(), config.nodes.clone());
        let event_loop = EventLoop::new(config, poll, Arc::clone(&error));
        std::thread::Builder::new().name("router".to_owned()).spawn(move || event_loop.run(&queue))?;
        Ok(Router { nodes, commands, waker, error })
    }

    pub fn nodes(&self) -> &[(NodeId, String)] {
        &self.nodes
    }

    /// Returns the first protocol error.
    pub fn check(&self) -> anyhow::Result<()> {
        self.error.get().map_or(Ok(()), |error| bail!("{error}"))
    }

    /// Records a protocol error that a client has found.
    pub fn fail(&self, error: String) {
        self.error.get_or_init(|| error);
    }

    /// Starts queueing messages for a node that is about to be spawned.
    pub fn open(&self, node: NodeId) {
        self.post(move |it| it.open(node));
    }

    /// Takes over a spawned node, whose three streams must be pipes.
    pub fn attach(&self, node: NodeId, child: Child, supervisor: Arc<dyn Supervisor>) {
        self.post(move |it| it.attach(node, Pipes::new(child, supervisor)));
    }

    /// Lets all messages reach a node that has finished its start-up.
    pub fn admit(&self, node: NodeId) {
        self.post(move |it| it.admit(node));
    }

    pub fn call(&self, request: Request) {
        self.post(move |it| it.call(request));
    }

    /// Forgets a client's open request.
    pub fn cancel(&self, client: u64) {
        self.post(move |it| it.cancel(client));
    }

    /// Returns what a node has printed since its last complete line.
    pub fn unfinished_line(&self, node: NodeId) -> Option<Origin> {
        self.query(move |it| it.unfinished_line(node)).ok()?
    }

    /// Flushes the journal and returns the counts so far.
    pub fn counts(&self) -> anyhow::Result<NetworkCounts> {
        self.query(EventLoop::counts)?.context("write the log of messages")
    }

    fn post(&self, command: impl FnOnce(&mut EventLoop) + Send + 'static) {
        if self.commands.send(Box::new(command)).is_err() || self.waker.wake().is_err() {
            self.fail("the router has stopped".to_owned());
        }
    }

    fn query<T: Send + 'static>(
        &self,
        request: impl FnOnce(&mut EventLoop) -> T + Send + 'static,
    ) -> anyhow::Result<T> {
        let (answer, answers) = mpsc::channel();
        self.post(move |it| drop(answer.send(request(it))));
        answers.recv().context("the router has stopped")
    }
}

/// Nodes have no addresses. The router decides the outcome of every message, so its tables are the evidence of a fault.
impl Lab for Router {
    fn kind(&self) -> LabKind {
        LabKind::Proxy
    }

    fn listen(&self, _node: NodeId) -> String {
        String::new()
    }

    fn members(&self) -> BTreeMap<NodeId, String> {
        BTreeMap::new()
    }

    fn dial(&self, _node: NodeId) -> BTreeMap<NodeId, String> {
        BTreeMap::new()
    }

    fn namespace(&self, _node: NodeId) -> Option<PathBuf> {
        None
    }

    fn listening(&self, _node: NodeId, _address: SocketAddr) {}

    fn cut(&self, links: &BTreeSet<Link>) -> anyhow::Result<()> {
        let links = links.iter().copied().collect();
        self.query(move |it| it.links.cut = links)
    }

    fn probe(&self, link: Link, _timeout: Duration) -> anyhow::Result<bool> {
        self.query(move |it| !it.links.is_cut(link))
    }

    fn survey(&self, _silent: &BTreeSet<Link>, _timeout: Duration) -> anyhow::Result<BTreeSet<Link>> {
        let all = all_links(&Vec::from_iter(self.nodes.iter().map(|(node, _)| *node)));
        self.query(move |it| all.into_iter().filter(|link| !it.links.is_cut(*link)).collect())
    }

    fn impair_alike(&self, links: &BTreeSet<Link>, impairment: &Impairment, seed: u64) -> anyhow::Result<()> {
        self.impair(&same_impairment(links, impairment, seed))
    }

    fn impair(&self, links: &Impairments) -> anyhow::Result<()> {
        ensure!(
            links
                .values()
                .all(|(impairment, _)| impairment.corrupt_per_mille == 0 && impairment.broken.is_none()),
            "the router carries whole messages\nhint: leave out corrupt, reset and half-open"
        );
        let links = links.clone();
        self.query(move |it| it.impair(links))
    }

    fn prove_impairment(&self, links: &BTreeSet<Link>, impairment: &Impairment) -> anyhow::Result<String> {
        let (count, links, impairment) = (links.len(), links.clone(), *impairment);
        let other =
            self.query(move |it| links.into_iter().find(|link| it.links.impairment(*link) != impairment))?;
        match other {
            Some(link) => bail!("the router treats {link} otherwise"),
            None if impairment.is_none() => Ok(format!("the router impairs none of {count} links")),
            None => Ok(format!("the router applies {impairment} to {count} links")),
        }
    }

    fn keep(&self, keep: &Keep) -> anyhow::Result<()> {
        let journal = Journal::create(&keep.dir, keep.origin).context("create the log of messages")?;
        self.query(move |it| it.journal = Some(journal))
    }
}
