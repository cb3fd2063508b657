//! The simulation's event loop.

use std::cell::OnceCell;
use std::collections::{BTreeSet, VecDeque};

use ordeal_client::wire::{GroupId, Mark, NodeId, Reply, Request, ShardId};
use ordeal_history::Event as HistoryEvent;
use ordeal_node::engine::{BatchTicket, ClientKey, Input};
use ordeal_node::raft::Snapshot;
use rand::RngExt;
use rand_pcg::Pcg32;

use crate::admin::Attempts;
use crate::checks::Checks;
use crate::client::{Action, Client, Context, Sessions};
use crate::node::Node;
use crate::packet::{Link, NODES_MAX, Packet};
use crate::plan::{Plan, SECOND_US};
use crate::queue::Queue;
use crate::script::{CallKind, Fault, Line, Script, ScriptAction};
use crate::shards::Owners;
use crate::trace::Trace;
use crate::watcher::{self, Watcher};

/// After the last fault, the cluster must answer all reads and converge within this time. It allows for
/// several elections, the longest client backoff and a snapshot transfer.
const SETTLE_US: u64 = 15 * SECOND_US;
/// The cluster must answer some request within this time. It allows for a few elections and one attempt at a
/// dead node.
const SERVE_US: u64 = 5 * SECOND_US;
/// A key is replaced after this many operations, or this many pending or unknown ones, to keep the checker
/// fast. An operation with an unknown outcome may take effect at any later time, or never.
const KEY_OPERATIONS: u64 = 60;
const KEY_UNANSWERED: u64 = 6;

/// A scheduled event. Events of an earlier `incarnation` of a node are ignored.
#[derive(Debug)]
pub enum Event {
    Tick {
        node: NodeId,
        incarnation: u64,
    },
    Turn {
        node: NodeId,
        incarnation: u64,
    },
    Synced {
        node: NodeId,
        incarnation: u64,
        ticket: BatchTicket,
    },
    JobDone {
        node: NodeId,
        incarnation: u64,
        /// Boxed because it is rare and large.
        work: Box<Job>,
    },
    Deliver {
        link: Link,
        packet: Packet,
    },
    Request {
        node: NodeId,
        client: usize,
        connection: ClientKey,
        request: Request,
    },
    Hangup {
        node: NodeId,
        connection: ClientKey,
    },
    Answer {
        client: usize,
        node: NodeId,
        connection: ClientKey,
        id: u64,
        reply: Reply,
    },
    Broken {
        client: usize,
        node: NodeId,
        connection: ClientKey,
    },
    Closed {
        node: NodeId,
        peer: NodeId,
    },
    Connected {
        node: NodeId,
        peer: NodeId,
    },
    Wake {
        client: usize,
        number: u64,
    },
    Restart {
        node: NodeId,
    },
    /// The next attempt of an admin request.
    AdminRetry {
        number: usize,
    },
    /// The next line of the script.
    Script,
    Heal {
        fault: Fault,
        target: Vec<NodeId>,
    },
}

/// The result of a background job.
#[derive(Debug)]
pub struct Job {
    pub done: Input,
    /// The snapshot that the job wrote.
    pub stored: Option<(GroupId, Snapshot)>,
}

/// A slot that holds one active key at a time.
#[derive(Debug, Default, Clone)]
struct Slot {
    /// The number of earlier keys in this slot.
    generation: u64,
    operations: u64,
    /// Operations that are pending or ended with an unknown outcome.
    unanswered: u64,
}

/// The whole state of a simulation.
#[derive(Debug)]
pub struct World {
    pub plan: Plan,
    pub now_us: u64,
    /// Indexed by node id. Index 0 is unused.
    pub nodes: Vec<Node>,
    /// For each link: its random stream, the number of faults that cut it, and how often it was reset.
    pub links: Vec<Pcg32>,
    pub cut: Vec<u32>,
    pub epochs: Vec<u32>,
    pub checks: Checks,
    pub trace: Trace,
    pub faults: u64,
    /// All membership changes and leadership transfers that were requested.
    pub admin_requests: Vec<Attempts>,
    /// The number of admin commands sent to the controller.
    pub shard_commands: u64,
    /// Delivered snapshot chunks and node-level heartbeats.
    pub chunks: u64,
    pub heartbeats: u64,
    /// Injected corruptions.
    pub corrupted: u64,
    /// How often a node found its disk full.
    pub filled: u64,
    queue: Queue,
    /// The remaining script lines.
    script: VecDeque<Line>,
    clients: Vec<Client>,
    /// One per shard. Their client indexes follow those of `clients`.
    pub watchers: Vec<Watcher>,
    /// The positions that the watchers must reach, once all writes have ended.
    newest: OnceCell<Vec<Mark>>,
    client_rngs: Vec<Pcg32>,
    /// One entry per group of clients that share sessions.
    sessions: Vec<Sessions>,
    /// Scripted calls that wait for their client to become idle.
    calls: Vec<VecDeque<(CallKind, usize)>>,
    pub history: Vec<HistoryEvent>,
    pub operations: u64,
    connections: u64,
    slots: Vec<Slot>,
    /// All keys, for the final reads.
    keys: BTreeSet<String>,
    /// Keys whose final read has not started, or `None` before the final phase.
    final_reads: Option<BTreeSet<String>>,
    /// When all faults were healed, and whether any request has been answered since.
    healed_us: u64,
    served: bool,
}

impl World {
    /// Builds the initial state and starts all nodes.
    pub fn new(plan: &Plan, script: &Script, print: bool) -> Self {
        let streams =
            |from: u64, count: u64| (from..from + count).map(|stream| Pcg32::new(plan.seed, stream));
        let clients = u32::try_from(plan.clients).expect("clients are few");
        let links = NODES_MAX * NODES_MAX;
        let mut world = World {
            now_us: 0,
            nodes: [NodeId(0)].into_iter().chain(plan.node_ids()).map(|id| Node::new(id, plan)).collect(),
            links: streams(1_000, links as u64).collect(),
            cut: vec![0; links],
            epochs: vec![0; links],
            checks: Checks::new(plan),
            trace: Trace::new(print),
            faults: 0,
            admin_requests: Vec::new(),
            shard_commands: 0,
            chunks: 0,
            heartbeats: 0,
            corrupted: 0,
            filled: 0,
            queue: Queue::default(),
            script: script.0.iter().cloned().collect(),
            clients: (0..clients).map(Client::new).collect(),
            watchers: (0..u32::try_from(plan.shards).expect("a simulation is small"))
                .map(|shard| Watcher::new(ShardId(shard)))
                .collect(),
            newest: OnceCell::new(),
            client_rngs: streams(200, plan.clients).chain(streams(400, plan.shards)).collect(),
            sessions: vec![Sessions::default(); clients as usize],
            calls: vec![VecDeque::new(); clients as usize],
            history: Vec::new(),
            operations: 0,
            connections: 0,
            slots: vec![Slot::default(); usize::try_from(plan.slots).expect("slots are few")],
            keys: BTreeSet::new(),
            final_reads: None,
            healed_us: 0,
            served: false,
            plan: plan.clone(),
        };
        world.plan.node_ids().for_each(|node| world.start(node));
        for watcher in 0..world.watchers.len() {
            world.schedule(1, Event::Wake { client: world.clients.len() + watcher, number: 0 });
        }
        world.await_script();
        world
    }

    pub fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id.0 as usize]
    }

    pub fn node_mut(&mut self, id: NodeId) -> &mut Node {
        &mut self.nodes[id.0 as usize]
    }

    /// Runs the script, heals all faults, and reads every key once more.
    pub fn run(&mut self) {
        while !self.is_settled() {
            let (at_us, event) = self.queue.pop().expect("ticks never end");
            self.now_us = at_us;
            if self.final_reads.is_none() && at_us >= self.plan.end_us() {
                self.heal_all();
                self.healed_us = at_us;
                self.calls.iter_mut().for_each(VecDeque::clear);
                self.final_reads = Some(self.keys.clone());
                (0..self.clients.len()).for_each(|client| self.next_call(client));
            }
            if self.final_reads.is_some() {
                let since_us = at_us - self.healed_us;
                assert!(
                    self.served || since_us < SERVE_US,
                    "recovery: the cluster serves no requests after healing"
                );
                assert!(since_us < SETTLE_US, "recovery: the cluster does not converge");
            }
            self.handle(event);
        }
        self.checks.check_final_state(&self.nodes);
        Owners::check_final_state(&self.plan, &self.nodes);
        watcher::check_changes(&self.watchers, &self.history);
    }

    pub fn schedule(&mut self, delay_us: u64, event: Event) {
        self.queue.push(self.now_us + delay_us, event);
    }

    /// Whether all final reads have completed and the cluster has converged.
    fn is_settled(&self) -> bool {
        let read = self.final_reads.as_ref().is_some_and(BTreeSet::is_empty);
        // This runs at every event of the final phase, so the conditions that are cheap and hold last come
        // first.
        read && self.clients.iter().all(Client::is_idle)
            && self.watchers_caught_up()
            && self.migrations_done()
            && self.checks.has_converged(&self.nodes)
    }

    /// Call this only once all clients are idle, because it caches the acknowledged writes.
    fn watchers_caught_up(&self) -> bool {
        let newest = self.newest.get_or_init(|| watcher::newest(&self.watchers, &self.history));
        watcher::have_caught_up(&self.watchers, newest)
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Tick { node, incarnation } => self.tick(node, incarnation),
            Event::Turn { node, incarnation } => self.turn(node, incarnation),
            Event::Synced { node, incarnation, ticket } => self.synced(node, incarnation, ticket),
            Event::JobDone { node, incarnation, work } => self.job_done(node, incarnation, *work),
            Event::Deliver { link, packet } => self.deliver(link, packet),
            Event::Request { node, client, connection, request } => {
                self.take_request(node, client, connection, request);
            }
            Event::Hangup { node, connection } => self.hang_up(node, connection),
            Event::Answer { client, node, connection, id, reply } => {
                let numbers = [1, client as u64, u64::from(node.0), id];
                self.trace.record(self.now_us, &numbers, || format!("c{client} <- {node}: #{id} {reply:?}"));
                match client.checked_sub(self.clients.len()) {
                    None => self.with_client(client, |client, context| {
                        client.answered(context, node, connection, id, reply);
                    }),
                    Some(watcher) => self.with_watcher(watcher, |watcher, context| {
                        watcher.answered(context, node, connection, id, reply);
                    }),
                }
            }
            Event::Broken { client, node, connection } => match client.checked_sub(self.clients.len()) {
                None => self.with_client(client, |client, context| client.broken(context, node, connection)),
                Some(watcher) => {
                    self.with_watcher(watcher, |watcher, context| watcher.broken(context, connection));
                }
            },
            Event::Closed { node, peer } => self.closed(node, peer),
            Event::Connected { node, peer } => self.connected(node, peer),
            Event::Wake { client, number } => match client.checked_sub(self.clients.len()) {
                None if self.clients[client].expects(number) => self.with_client(client, Client::wake),
                Some(watcher) if self.watchers[watcher].expects(number) => {
                    self.with_watcher(watcher, Watcher::wake);
                }
                None | Some(_) => {}
            },
            Event::Restart { node } => self.restart(node),
            Event::AdminRetry { number } => self.attempt_admin_request(number),
            Event::Script => self.next_line(),
            Event::Heal { fault, target } => self.heal(&fault, &target),
        }
    }

    fn await_script(&mut self) {
        if let Some(line) = self.script.front().filter(|line| line.at_us < self.plan.end_us()) {
            self.queue.push(line.at_us.max(self.now_us), Event::Script);
        }
    }

    fn next_line(&mut self) {
        let line = self.script.pop_front().expect("a line was awaited");
        self.await_script();
        if self.final_reads.is_some() {
            return;
        }
        match line.action {
            ScriptAction::Fault { fault, lasts_us } => self.inject(fault, lasts_us),
            ScriptAction::ShardCommand(command) => self.send_shard_command(&command),
            ScriptAction::Call { client, call, slot } => {
                self.calls[client].push_back((call, slot));
                self.next_call(client);
            }
        }
    }

    /// Starts an idle client's next operation: a scripted one, or at the end a final read.
    fn next_call(&mut self, client: usize) {
        if !self.clients[client].is_idle() {
            return;
        }
        let (key, slot, call) = match &mut self.final_reads {
            Some(final_reads) => match final_reads.pop_first() {
                Some(key) => (key, None, CallKind::Read),
                None => return,
            },
            None => match self.calls[client].pop_front() {
                Some((call, slot)) => {
                    let (key, position) = self.take_slot(slot);
                    (key, Some(position), call)
                }
                None => return,
            },
        };
        let call = self.clients[client].call(call, &key, self.operations);
        self.trace.record(self.now_us, &[2, client as u64], || format!("c{client} calls {call:?} on {key}"));
        // A final read must succeed, because recovery is one of the checked properties.
        let time_us = if self.final_reads.is_some() { SETTLE_US } else { self.plan.deadline_us };
        self.with_client(client, |client, context| client.begin(context, &key, slot, call, time_us));
    }

    /// Returns a slot's current key, and counts one more operation on it.
    fn take_slot(&mut self, at: usize) -> (String, (usize, u64)) {
        let slot = &mut self.slots[at];
        if slot.operations == KEY_OPERATIONS || slot.unanswered >= KEY_UNANSWERED {
            *slot = Slot { generation: slot.generation + 1, ..Slot::default() };
        }
        slot.operations += 1;
        slot.unanswered += 1;
        let key = format!("k{at}.{}", slot.generation);
        if slot.operations == 1 {
            self.keys.insert(key.clone());
        }
        (key, (at, slot.generation))
    }

    fn with_client(&mut self, client: usize, action: impl FnOnce(&mut Client, &mut Context<'_>)) {
        let sharing = usize::try_from(self.plan.sharing).expect("clients are few");
        let mut context = Context {
            sessions: &mut self.sessions[client / sharing],
            now_us: self.now_us,
            plan: &self.plan,
            rng: &mut self.client_rngs[client],
            actions: Vec::new(),
            history: &mut self.history,
            operations: &mut self.operations,
            connections: &mut self.connections,
        };
        action(&mut self.clients[client], &mut context);
        let actions = context.actions;
        self.perform(client, actions);
    }

    fn with_watcher(&mut self, watcher: usize, action: impl FnOnce(&mut Watcher, &mut Context<'_>)) {
        let client = self.clients.len() + watcher;
        let mut context = Context {
            // Watchers do not write.
            sessions: &mut Sessions::default(),
            now_us: self.now_us,
            plan: &self.plan,
            rng: &mut self.client_rngs[client],
            actions: Vec::new(),
            history: &mut self.history,
            operations: &mut self.operations,
            connections: &mut self.connections,
        };
        action(&mut self.watchers[watcher], &mut context);
        let actions = context.actions;
        self.perform(client, actions);
    }

    /// Executes a client's actions.
    fn perform(&mut self, client: usize, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Send { node, connection, request } => {
                    let delay_us = self.client_rngs[client].random_range(100..=2_000);
                    self.schedule(delay_us, Event::Request { node, client, connection, request });
                }
                Action::Hangup { node, connection } => {
                    self.schedule(2_001, Event::Hangup { node, connection });
                }
                Action::Wake { at_us, number } => {
                    self.schedule(at_us - self.now_us, Event::Wake { client, number });
                }
                Action::Finished { slot, answered, unknown } => {
                    self.served |= self.final_reads.is_some() && answered;
                    if let Some(slot) = slot.map(|(at, generation)| (&mut self.slots[at], generation))
                        && slot.0.generation == slot.1
                        && !unknown
                    {
                        slot.0.unanswered -= 1;
                    }
                    self.next_call(client);
                }
            }
        }
    }
}
