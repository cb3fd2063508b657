//! Runs all clients on one thread. Each client is bound to one node and has at most one open request.
//!
//! Requests arrive at the given rate and go to a random idle client. After an unknown outcome a client
//! continues under a new name, as in Jepsen. The names below the number of nodes belong to the start-up of
//! the nodes.
//!
//! Every node has a client. If fewer clients were asked for, that number limits the open requests instead.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ordeal_base::latch::Latch;
use ordeal_base::rng::{Stream, generator};
use ordeal_client::wire::NodeId;
use ordeal_lab::router::{Origin, Reply, Request, Router};
use ordeal_output::secrets;
use ordeal_plan::FaultKind;
use ordeal_system::maelstrom::stray_reply;
use ordeal_system::op::{Completion, Op};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::reply::{self, Checked};
use super::{message, parameters};
use crate::journal::Sender;
use crate::observers::Role;
use crate::{Clients, Context, Observers, Part, Stopped};

/// The error of a request to a node that is not running.
pub(super) const NODE_DOWN: &str = "node-down";

/// The longest wait before the driver looks at its stop flag and at the nemesis's requests.
const TICK: Duration = Duration::from_millis(5);
/// How far the clients may fall behind their rate and still catch up.
const CATCH_UP_MAX: Duration = Duration::from_millis(100);
/// How long final operations are started, and the pause after one that did not succeed.
const FINAL_TIME_MAX: Duration = Duration::from_secs(10);
const FINAL_BACKOFF: Duration = Duration::from_millis(200);

type Channel<T> = (mpsc::Sender<T>, mpsc::Receiver<T>);

/// The running clients of a Maelstrom workload.
pub struct MaelstromClients {
    thread: JoinHandle<anyhow::Result<Driver>>,
    stop: Arc<Latch>,
    observers: Arc<Observers>,
}

/// The clients between two phases.
pub struct Driver {
    router: Arc<Router>,
    part: Part,
    observers: Arc<Observers>,
    rng: Pcg64Mcg,
    /// At least one for each node, so that every kind of operation reaches all nodes.
    clients: Vec<Client>,
    idle: Vec<usize>,
    open_max: usize,
    /// The clients with open requests, by name and by deadline.
    open: HashMap<u64, Open>,
    deadlines: BTreeSet<(Instant, u64)>,
    replies: Channel<(u64, Reply)>,
    timeout: Duration,
    /// Whether nodes are killed or paused, so that a request may go unanswered.
    stops_nodes: bool,
    is_final: bool,
}

struct Client {
    /// The number in its name, which is its process in the history.
    name: u64,
    node: (NodeId, String),
    requests: u64,
}

struct Open {
    client: usize,
    operation: Op,
    deadline: Instant,
    stray: Option<Origin>,
}

/// An operation that has ended: its client, and whether it succeeded or found its key absent.
type Ended = Option<(usize, bool)>;

impl MaelstromClients {
    pub fn start(mut part: Part, router: Arc<Router>) -> anyhow::Result<MaelstromClients> {
        let (settings, parameters, nodes) =
            (part.setup.settings.clone(), parameters(&part.setup), router.nodes());
        // The episodes steer and observe these clients like any others that are pinned to a node.
        part.members = nodes.iter().cloned().collect();
        let roles = Vec::from_iter(nodes.iter().map(|(node, _)| Role::Pinned(*node)));
        let observers = Arc::new(Observers::new(&part, &roles)?);
        let names = (nodes.len() as u64..).take(settings.clients.max(settings.nodes) as usize);
        let client =
            |(name, node): (u64, &(NodeId, String))| Client { name, node: node.clone(), requests: 0 };
        let mut driver = Driver {
            clients: names.zip(nodes.iter().cycle()).map(client).collect(),
            part,
            observers: Arc::clone(&observers),
            rng: generator(settings.seed, Stream::Lane(0)),
            idle: (0..settings.clients.max(settings.nodes) as usize).collect(),
            open_max: settings.clients as usize,
            open: HashMap::new(),
            deadlines: BTreeSet::new(),
            replies: mpsc::channel(),
            timeout: Duration::from_millis(settings.op_timeout_ms),
            stops_nodes: settings
                .faults
                .iter()
                .any(|kind| matches!(kind, FaultKind::Kill | FaultKind::Pause)),
            is_final: false,
            router,
        };
        let rate = parameters.rate.unwrap_or(settings.rate.into());
        let interval = (rate > 0.0).then(|| Duration::from_secs_f64(1.0 / rate));
        let stop = Arc::new(Latch::new());
        let stopped = Arc::clone(&stop);
        let thread = std::thread::Builder::new().name("clients".to_owned());
        let thread = thread.spawn(move || driver.run(interval, &stopped).map(|()| driver))?;
        Ok(MaelstromClients { thread, stop, observers })
    }
}

impl Clients for MaelstromClients {
    fn observers(&self) -> &Observers {
        &self.observers
    }

    fn failed(&self) -> bool {
        self.thread.is_finished()
    }

    fn stop(self: Box<Self>, give_up: &(dyn Fn() -> bool + Sync)) -> anyhow::Result<Box<dyn Stopped>> {
        self.stop.set();
        let mut driver = self.thread.join().map_err(|_| anyhow::anyhow!("the client thread panicked"))??;
        while !driver.open.is_empty() && !give_up() {
            driver.step(TICK)?;
        }
        Ok(Box::new(driver))
    }
}

impl Stopped for Driver {
    fn has_final_reads(&self) -> bool {
        self.part.final_reads().is_ok_and(|reads| !reads.is_empty()) || self.part.name() == "kafka"
    }

    /// Runs the workload's final operations on all clients, each under a new name. The clients of a node share its
    /// reads, and each sends at least one.
    fn finish(
        mut self: Box<Self>,
        _: &[NodeId],
        _: Duration,
        give_up: &(dyn Fn() -> bool + Sync),
    ) -> anyhow::Result<usize> {
        let reads = self.part.final_reads()?;
        self.is_final = true;
        (0..self.clients.len()).for_each(|client| self.rename(client));
        let (end, mut successes) = (Instant::now() + FINAL_TIME_MAX, vec![0; self.clients.len()]);
        let mut due: HashMap<usize, (Op, Instant)> = HashMap::new();
        let mut ended = Vec::from_iter((0..self.clients.len()).map(|client| (client, Duration::ZERO)));
        while !give_up() {
            let now = Instant::now();
            for (client, backoff) in ended.drain(..).filter(|_| now < end) {
                let next = match self.share(&reads, client).nth(successes[client]) {
                    Some(read) => Some((read.clone(), Duration::ZERO)),
                    None => self.part.final_op(client)?,
                };
                due.extend(next.map(|(operation, delay)| (client, (operation, now + delay + backoff))));
            }
            for (client, (operation, _)) in due.extract_if(|_, (_, at)| *at <= now) {
                self.invoke(client, operation)?;
            }
            if self.open.is_empty() && due.is_empty() {
                break;
            }
            if let Some((client, is_ok)) = self.step(TICK)? {
                successes[client] += usize::from(is_ok);
                ended.push((client, if is_ok { Duration::ZERO } else { FINAL_BACKOFF }));
            }
        }
        Ok(0)
    }
}

impl Driver {
    /// Starts an operation once per `interval` on average, or none without one.
    fn run(&mut self, interval: Option<Duration>, stop: &Latch) -> anyhow::Result<()> {
        let Some(interval) = interval else {
            while !stop.is_set() {
                self.step(TICK)?;
            }
            return Ok(());
        };
        let (mut due, mut bursts_due) = (Instant::now(), Instant::now());
        while !stop.is_set() {
            let now = Instant::now();
            if now >= bursts_due {
                bursts_due = now + TICK;
                self.send_bursts()?;
            }
            if now >= due && !self.is_busy() {
                let at = self.rng.random_range(0..self.idle.len());
                let node = self.clients[self.idle[at]].node.0;
                if !self.observers.pacers[&Role::Pinned(node)].is_deferred(now) {
                    self.start_idle(at)?;
                }
                let earliest = now.checked_sub(CATCH_UP_MAX).unwrap_or(due);
                due = due.max(earliest) + interval.mul_f64(self.rng.random_range(0.0..2.0));
            }
            let wait = if self.is_busy() { TICK } else { TICK.min(due.saturating_duration_since(now)) };
            let ended = self.step(wait)?;
            self.idle.extend(ended.map(|(client, _)| client));
        }
        Ok(())
    }

    /// Sends the extra requests that an episode has asked for.
    fn send_bursts(&mut self) -> anyhow::Result<()> {
        for (role, pacer) in &Arc::clone(&self.observers).pacers {
            for _ in 0..pacer.take_burst() {
                let at =
                    self.idle.iter().rposition(|&client| role.node() == Some(self.clients[client].node.0));
                at.filter(|_| !self.is_busy()).map_or(Ok(()), |at| self.start_idle(at))?;
            }
        }
        Ok(())
    }

    fn is_busy(&self) -> bool {
        self.idle.is_empty() || self.open.len() >= self.open_max
    }

    fn start_idle(&mut self, at: usize) -> anyhow::Result<()> {
        let client = self.idle.swap_remove(at);
        let process = self.clients[client].name;
        let operation = self.part.next(Context::new(client, process, &mut self.rng))?;
        self.invoke(client, operation)
    }

    fn invoke(&mut self, client: usize, operation: Op) -> anyhow::Result<()> {
        self.part.journal.invoke(self.sender(client), &operation)?;
        let Client { name, node: (node, _), requests } = &mut self.clients[client];
        *requests += 1;
        let mut body = message(&operation).0;
        (body["type"], body["msg_id"]) = (operation.f.as_str().into(), (*requests).into());
        self.observers.note_sent(client, &operation, Some(*node));
        let (body, replies, deadline) =
            (body.to_string(), self.replies.0.clone(), Instant::now() + self.timeout);
        self.router.call(Request {
            client: *name,
            node: *node,
            msg_id: *requests,
            body,
            is_handshake: false,
            replies,
        });
        self.deadlines.insert((deadline, *name));
        self.open.insert(*name, Open { client, operation, deadline, stray: None });
        Ok(())
    }

    /// Handles one reply or timeout. Returns the client if that leaves it idle.
    fn step(&mut self, wait: Duration) -> anyhow::Result<Ended> {
        let (name, reply) = match (self.replies.1.recv_timeout(wait), self.deadlines.first()) {
            (Ok((name, reply)), _) => (name, Some(reply)),
            (Err(_), Some(&(deadline, name))) if deadline <= Instant::now() => (name, None),
            (Err(_), _) => return Ok(None),
        };
        let Some(open) = self.open.get_mut(&name) else { return Ok(None) };
        let unanswered = |completion| Checked { completion, text: None };
        let checked = match reply {
            Some(Reply::Stray(origin)) => {
                open.stray = Some(origin);
                return Ok(None);
            }
            Some(Reply::Answer(body, origin)) => reply::check(&open.operation, &body).map_err(|problem| {
                let problem = format!("sent a malformed reply to `{}`: {problem}", open.operation.f);
                origin.error(&secrets::mask(&problem), &reply::schema(&open.operation))
            }),
            Some(Reply::Refused) => Ok(unanswered(Completion::Failed(NODE_DOWN.to_owned()))),
            Some(Reply::Lost) if self.stops_nodes => {
                Ok(unanswered(Completion::Unknown(NODE_DOWN.to_owned())))
            }
            // The node has crashed, which ends the run and is reported as such.
            Some(Reply::Lost) => return Ok(None),
            None => match &open.stray {
                Some(origin) => Err(stray_reply(origin, &open.operation.f)),
                None => Ok(unanswered(Completion::Unknown("timeout".to_owned()))),
            },
        };
        let Open { client, operation, deadline, .. } = self.open.remove(&name).expect("it was found above");
        self.deadlines.remove(&(deadline, name));
        match checked {
            Ok(checked) => self.complete(client, &operation, checked),
            // The operation stays open in the history, and the run ends.
            Err(error) => {
                self.router.fail(error);
                Ok(None)
            }
        }
    }

    fn complete(&mut self, client: usize, operation: &Op, checked: Checked) -> anyhow::Result<Ended> {
        let Checked { completion, text } = checked;
        self.part.journal.complete(None, self.sender(client), operation, &completion, text)?;
        self.observers.tally.note(&completion);
        self.observers.note_completed(client, operation, &completion, Some(self.clients[client].node.0));
        if matches!(completion, Completion::Unknown(_)) {
            self.rename(client);
        }
        match self.part.complete(client, operation, &completion)? {
            Some(next) => self.invoke(client, next).map(|()| None),
            None => {
                let is_absent =
                    matches!(&completion, Completion::Failed(error) if error == reply::NO_SUCH_KEY);
                Ok(Some((
                    client,
                    completion.is_ok() || (is_absent && !operation.key.is_null() && operation.is_read()),
                )))
            }
        }
    }

    /// Returns the final reads that fall to a client.
    fn share<'a>(&self, reads: &'a [Op], client: usize) -> impl Iterator<Item = &'a Op> + use<'a> {
        let nodes = self.part.members.len();
        let peers = (self.clients.len() - client % nodes).div_ceil(nodes);
        reads.iter().skip((client / nodes) % reads.len().max(1)).step_by(peers)
    }

    fn rename(&mut self, client: usize) {
        let count = self.clients.len() as u64;
        let Client { name, requests, .. } = &mut self.clients[client];
        self.router.cancel(*name);
        (*name, *requests) = (*name + count, 0);
    }

    fn sender(&self, client: usize) -> Sender<'_> {
        let Client { name, node: (_, node), .. } = &self.clients[client];
        Sender {
            process: *name,
            node: Some(node),
            is_final: self.is_final,
            is_error_expected: self.stops_nodes,
        }
    }
}
