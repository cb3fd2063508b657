//! A simulated node: an engine with its disk, clock and driver.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use ordeal_client::wire::{GroupId, Kind, NodeId, Request};
use ordeal_node::controller::Command;
use ordeal_node::engine::{BatchTicket, ClientKey, Engine, Input, Output};
use ordeal_node::raft::{Message, Snapshot};
use ordeal_node::storage::StorageError;
use rand::RngExt;
use rand_pcg::Pcg32;

use crate::admin::OPERATOR;
use crate::crashes::CrashMode;
use crate::disk::Disk;
use crate::packet::{Link, Packet, discriminator, link_index};
use crate::plan::Plan;
use crate::script::CrashPoint;
use crate::world::{Event, Job, World};

/// The tick length of a perfect clock.
const TICK_US: u64 = 10_000;
/// The most ticks that a node makes up for after a pause, as in the server.
const CATCH_UP_TICKS_MAX: u32 = 5;
/// The delay before a broken connection is re-established, as in the server.
pub const REDIAL_US: RangeInclusive<u64> = 50_000..=200_000;
/// The longest delay of a late message.
pub const LATE_US_MAX: u64 = 500_000;
/// The delay before a write to a full disk is retried, as in the server.
const FULL_RETRY_US: u64 = 200_000;
/// The most inputs that are buffered for a paused process. Further messages are lost, as when a peer drops
/// the connection.
const BACKLOG_MAX: usize = 2_000;

#[derive(Debug)]
pub struct Node {
    /// None while it is down.
    pub engine: Option<Box<Engine>>,
    pub disk: Disk,
    /// The number of times it has started.
    pub incarnation: u64,
    /// The number of active faults that pause the process, and that stall its disk.
    pub paused: u32,
    pub stalled: u32,
    /// A crash that waits for its trigger.
    pub pending_crash: Option<(CrashPoint, CrashMode)>,
    /// Set if corruption prevents it from ever starting again.
    pub dead: bool,
    /// When it last took a turn, and when its last pause ended.
    pub last_turn_us: u64,
    pub resumed_us: u64,
    /// Inputs that arrived while it was paused.
    backlog: Vec<Input>,
    missed_ticks: u32,
    /// Whether a turn is already scheduled.
    turn_due: bool,
    /// When the last pending sync completes. Syncs complete in order.
    sync_until_us: u64,
    /// The newest write that completes as soon as the disk stall ends.
    stalled_at: Option<BatchTicket>,
    /// The client of each connection.
    connections: BTreeMap<ClientKey, usize>,
    /// The tick length of its drifting clock.
    tick_us: u64,
    /// A per-node random stream, so that a change to one node barely affects the others.
    rng: Pcg32,
}

impl Node {
    /// A node that was never started.
    pub fn new(id: NodeId, plan: &Plan) -> Self {
        let mut rng = Pcg32::new(plan.seed, 100 + u64::from(id.0));
        let drift_us = TICK_US * plan.drift_permille / 1_000;
        let tick_us = TICK_US - drift_us + rng.random_range(0..=2 * drift_us);
        Node {
            engine: None,
            disk: Disk::new(plan.seed, id.0),
            incarnation: 0,
            paused: 0,
            stalled: 0,
            pending_crash: None,
            dead: false,
            last_turn_us: 0,
            resumed_us: 0,
            backlog: Vec::new(),
            missed_ticks: 0,
            turn_due: false,
            sync_until_us: 0,
            stalled_at: None,
            connections: BTreeMap::new(),
            tick_us,
            rng,
        }
    }

    /// Whether it is up and not paused.
    pub fn is_awake(&self) -> bool {
        self.engine.is_some() && self.paused == 0
    }
}

impl World {
    /// Starts a node from its disk.
    pub fn start(&mut self, id: NodeId) {
        let incarnation = self.node(id).incarnation + 1;
        let config = self.plan.engine(id, incarnation);
        let node = self.node_mut(id);
        assert!(node.engine.is_none(), "{id} is started only while it is down");
        let recovered = match node.disk.start() {
            Ok(recovered) => recovered,
            Err(error) if error.is_no_space() || node.disk.take_failure() => {
                return self.disk_failed(id, &error);
            }
            Err(error) => {
                assert!(node.disk.is_corrupt(), "disk: {id} does not start: {error}");
                node.dead = true;
                self.trace
                    .record(self.now_us, &[15, u64::from(id.0)], || format!("{id} does not start: {error}"));
                return;
            }
        };
        let engine = Engine::new(config, recovered).expect("the disk belongs to this node");
        node.engine = Some(Box::new(engine));
        (node.incarnation, node.turn_due, node.sync_until_us, node.stalled_at) =
            (incarnation, false, 0, None);
        let delay_us = node.rng.random_range(0..=TICK_US);
        self.checks.started(id);
        self.trace.record(self.now_us, &[3, u64::from(id.0)], || format!("{id} starts"));
        self.schedule(delay_us, Event::Tick { node: id, incarnation });
        self.schedule_turn(id);
        for other in self.plan.node_ids().filter(|&other| other != id) {
            self.connect(id, other, 300..=2_000);
            self.connect(other, id, REDIAL_US);
        }
    }

    /// Crashes a node immediately.
    pub fn crash(&mut self, id: NodeId, mode: CrashMode) {
        let node = self.node_mut(id);
        node.pending_crash = None;
        if node.engine.take().is_none() {
            return;
        }
        node.disk.die(mode);
        node.backlog.clear();
        let broken = std::mem::take(&mut node.connections);
        self.trace.record(self.now_us, &[4, u64::from(id.0)], || format!("{id} crashes"));
        for (connection, client) in broken {
            let delay_us = self.node_mut(id).rng.random_range(100..=2_000);
            self.schedule(delay_us, Event::Broken { client, node: id, connection });
        }
        for other in self.plan.node_ids().filter(|&other| other != id) {
            self.close(id, other);
        }
    }

    /// Closes the connection from `id` to `other`, which notices unless the link is cut.
    pub fn close(&mut self, id: NodeId, other: NodeId) {
        let delay_us = self.links[link_index(id, other)].random_range(100..=2_000);
        self.schedule(delay_us, Event::Closed { node: other, peer: id });
    }

    pub fn closed(&mut self, node: NodeId, peer: NodeId) {
        if self.cut[link_index(peer, node)] == 0 {
            self.trace.record(self.now_us, &[11, u64::from(node.0)], || format!("{node}: {peer} closed"));
            self.input(node, Input::PeerClosed(peer));
        }
    }

    /// Schedules a connection from `node` to `peer`.
    pub fn connect(&mut self, node: NodeId, peer: NodeId, after_us: RangeInclusive<u64>) {
        let delay_us = self.links[link_index(node, peer)].random_range(after_us);
        self.schedule(delay_us, Event::Connected { node, peer });
    }

    pub fn connected(&mut self, node: NodeId, peer: NodeId) {
        let cut = self.cut[link_index(node, peer)] + self.cut[link_index(peer, node)] > 0;
        if !cut && self.node(node).engine.is_some() && self.node(peer).is_awake() {
            self.trace
                .record(self.now_us, &[14, u64::from(node.0)], || format!("{node}: connected to {peer}"));
            self.input(node, Input::PeerUp(peer));
        }
    }

    /// Resumes a paused node, which receives its buffered inputs at once.
    pub fn resume(&mut self, id: NodeId) {
        self.node_mut(id).resumed_us = self.now_us;
        let node = self.node_mut(id);
        let missed_ticks = std::mem::take(&mut node.missed_ticks);
        let missed = std::mem::take(&mut node.backlog);
        (0..missed_ticks.min(CATCH_UP_TICKS_MAX)).for_each(|_| self.input(id, Input::Tick));
        if missed_ticks > CATCH_UP_TICKS_MAX {
            self.input(id, Input::TicksLost);
        }
        missed.into_iter().for_each(|input| self.input(id, input));
        self.schedule_turn(id);
    }

    /// Ends a disk stall.
    pub fn end_stall(&mut self, id: NodeId) {
        let node = self.node_mut(id);
        if let Some(ticket) = node.stalled_at.take() {
            let incarnation = node.incarnation;
            self.schedule(0, Event::Synced { node: id, incarnation, ticket });
        }
    }

    /// Makes a node's clock jump ahead.
    pub fn jump(&mut self, id: NodeId, ticks: u64) {
        if self.node(id).is_awake() {
            (0..ticks).for_each(|_| self.input(id, Input::Tick));
        }
    }

    pub fn tick(&mut self, id: NodeId, incarnation: u64) {
        let node = self.node_mut(id);
        if node.incarnation != incarnation || node.engine.is_none() {
            return;
        }
        let tick_us = node.tick_us;
        if node.paused > 0 {
            node.missed_ticks += 1;
        } else {
            let space = match node.disk.idle().and_then(|()| node.disk.poll_space()) {
                Ok(space) => space,
                Err(error) => return self.disk_failed(id, &error),
            };
            let engine = node.engine.as_mut().expect("it is up");
            let filled = space == Some(Input::DiskFull);
            space.into_iter().for_each(|input| engine.handle(input));
            engine.handle(Input::Tick);
            self.filled += u64::from(filled);
            self.take_turn(id);
        }
        self.schedule(tick_us, Event::Tick { node: id, incarnation });
    }

    pub fn synced(&mut self, id: NodeId, incarnation: u64, ticket: BatchTicket) {
        let node = self.node_mut(id);
        if node.incarnation != incarnation || node.engine.is_none() {
            return;
        }
        if node.stalled > 0 {
            node.stalled_at = node.stalled_at.max(Some(ticket));
            return;
        }
        match node.disk.sync(ticket) {
            Ok(()) => {}
            Err(error) if error.is_no_space() => {
                self.schedule(FULL_RETRY_US, Event::Synced { node: id, incarnation, ticket });
                return;
            }
            Err(error) => return self.disk_failed(id, &error),
        }
        self.trace
            .record(self.now_us, &[5, u64::from(id.0), ticket.0], || format!("{id} synced {}", ticket.0));
        self.input(id, Input::Persisted(ticket));
    }

    /// A disk error crashes the process, and a supervisor restarts it.
    pub fn disk_failed(&mut self, id: NodeId, error: &StorageError) {
        self.trace.record(self.now_us, &[16, u64::from(id.0)], || format!("{id}: {error}"));
        self.crash(id, CrashMode::AT_ONCE);
        let delay_us = self.node_mut(id).rng.random_range(1_000..=500_000);
        self.schedule(delay_us, Event::Restart { node: id });
    }

    /// Completes a background job that took, stored or restored a snapshot.
    pub fn job_done(&mut self, id: NodeId, incarnation: u64, Job { done, stored }: Job) {
        if self.node(id).incarnation == incarnation && self.node(id).engine.is_some() {
            if let Some((group, snapshot)) = &stored {
                self.node_mut(id)
                    .disk
                    .store(*group, snapshot)
                    .expect("the snapshot store fails only when its node crashes");
            }
            let (number, label) = match &done {
                Input::SnapshotRestored(_) => (13, "restored"),
                Input::SnapshotStored(_) => (14, "stored"),
                _ => (12, "took"),
            };
            self.trace.record(self.now_us, &[number, u64::from(id.0)], || format!("{id} {label} a snapshot"));
            self.input(id, done);
        }
    }

    pub fn deliver(&mut self, link: Link, packet: Packet) {
        let Link { from, to, epoch } = link;
        let dropped = self.cut[link_index(from, to)] > 0 || self.epochs[link_index(from, to)] != epoch;
        if dropped || self.node(to).engine.is_none() {
            return;
        }
        let ids = u64::from(to.0) << 40 | u64::from(from.0) << 32;
        match packet {
            Packet::Message(group, message) => {
                let kind = message.kind();
                let ids = ids | u64::from(group.0) << 8 | kind as u64;
                self.trace.record(self.now_us, &[ids, message.term(), discriminator(&message)], || {
                    format!("{to} <- {from} {group}: {message:?}")
                });
                self.chunks += u64::from(kind == Kind::InstallSnapshot);
                self.input(to, Input::Peer { from, group, message });
            }
            Packet::Migration(group, envelope) => {
                let ids = ids | u64::from(group.0) << 8 | Kind::Move as u64;
                let move_id = envelope.message.move_id().0;
                self.trace
                    .record(self.now_us, &[ids, move_id], || format!("{to} <- {from} {group}: {envelope:?}"));
                self.input(to, Input::envelope(from, group, envelope));
            }
            Packet::Control(command) => {
                self.trace.record(self.now_us, &[ids | Kind::Control as u64], || {
                    format!("{to} <- {from}: for the controller: {:?}", Command::decode(&command))
                });
                self.input(to, Input::Control(command));
            }
            Packet::NodeHeartbeat => {
                self.trace.record(self.now_us, &[ids | Kind::Beat as u64], || {
                    format!("{to} <- {from}: node heartbeat")
                });
                self.heartbeats += 1;
                self.input(to, Input::NodeHeartbeat(from));
            }
        }
    }

    pub fn take_request(&mut self, id: NodeId, client: usize, connection: ClientKey, request: Request) {
        let node = self.node_mut(id);
        if node.engine.is_none() {
            self.schedule(500, Event::Broken { client, node: id, connection });
            return;
        }
        node.connections.insert(connection, client);
        let numbers = [7, u64::from(id.0), client as u64, request.id];
        self.trace.record(self.now_us, &numbers, || format!("{id} <- c{client}: {request:?}"));
        self.input(id, Input::Request { from: connection, request });
    }

    pub fn hang_up(&mut self, id: NodeId, connection: ClientKey) {
        if self.node_mut(id).connections.remove(&connection).is_some() {
            self.input(id, Input::ClientGone(connection));
        }
    }

    pub fn turn(&mut self, id: NodeId, incarnation: u64) {
        let node = self.node_mut(id);
        if node.incarnation != incarnation {
            return;
        }
        node.turn_due = false;
        if node.is_awake() {
            self.take_turn(id);
        }
    }

    /// Ends a node's turn by executing its engine's outputs in order.
    fn take_turn(&mut self, id: NodeId) {
        let (mut wrote, mut voted) = (false, false);
        self.node_mut(id).last_turn_us = self.now_us;
        let mut engine = self.node_mut(id).engine.take().expect("it is awake");
        while let Some(output) = engine.poll() {
            wrote |= matches!(output, Output::Persist(_));
            voted |= matches!(
                output,
                Output::Send { message: Message::RequestVoteReply { granted: true, pre: false, .. }, .. }
            );
            self.do_output(id, &engine, output);
        }
        let has_more = engine.has_more();
        self.node_mut(id).engine = Some(engine);
        self.checks.after_turn(id, &self.nodes);
        if has_more {
            self.schedule_turn(id);
        }
        match self.node(id).pending_crash {
            Some((CrashPoint::Writing, mode)) if wrote => self.crash(id, mode),
            Some((CrashPoint::Voting, mode)) if voted => {
                self.crash(id, mode);
                let delay_us = self.node_mut(id).rng.random_range(100..=10_000);
                self.schedule(delay_us, Event::Restart { node: id });
            }
            Some(_) | None => {}
        }
    }

    fn do_output(&mut self, id: NodeId, engine: &Engine, output: Output) {
        match output {
            Output::Send { to, group, message } => self.send(id, to, Packet::Message(group, message)),
            Output::Envelope { to, group, envelope } => {
                self.send(id, to, Packet::Migration(group, envelope));
            }
            Output::Control { to, command } => self.send(id, to, Packet::Control(command)),
            Output::NodeHeartbeat { to } => self.send(id, to, Packet::NodeHeartbeat),
            Output::Persist(batch) => {
                let (slow_permille, now_us, ticket) =
                    (self.plan.slow_sync_permille, self.now_us, batch.ticket);
                self.checks.before_write(id, engine, &self.nodes[id.0 as usize].disk, &batch);
                let node = self.node_mut(id);
                let slow = node.rng.random_range(0..1_000) < slow_permille;
                let takes_us = node.rng.random_range(if slow { 50_000..=400_000 } else { 200..=3_000 });
                node.disk.write(batch);
                node.sync_until_us = node.sync_until_us.max(now_us + takes_us);
                let (incarnation, delay_us) = (node.incarnation, node.sync_until_us - now_us);
                self.schedule(delay_us, Event::Synced { node: id, incarnation, ticket });
            }
            // The simulated network connects all nodes regardless of membership.
            Output::Members(_) | Output::Welcome | Output::Discard(_) => {}
            Output::TakeSnapshot(job) => {
                let whole = job.clone().run();
                let stored = (whole.group, whole.snapshot.clone());
                let taken = if job.is_long() { job.written(whole.bytes) } else { whole };
                self.run_in_background(id, Input::SnapshotTaken(taken), Some(stored));
            }
            Output::StoreSnapshot(job) => {
                let done = Input::SnapshotStored(job.done());
                self.run_in_background(id, done, Some((job.group, job.snapshot)));
            }
            Output::RestoreSnapshot(job) => {
                self.run_in_background(id, Input::SnapshotRestored(job.run()), None);
            }
            Output::Reply { to: OPERATOR, answer } => self.admin_answered(&answer),
            Output::Reply { to, answer } => {
                assert!(answer.node == id, "a reply names the node that sent it");
                let node = self.node_mut(id);
                let Some(&client) = node.connections.get(&to) else { return };
                let delay_us = node.rng.random_range(100..=2_000);
                let (id, reply) = (answer.id, answer.reply);
                self.schedule(
                    delay_us,
                    Event::Answer { client, node: answer.node, connection: to, id, reply },
                );
            }
        }
    }

    /// Schedules the completion of a background job. The group keeps running in the meantime.
    fn run_in_background(&mut self, id: NodeId, done: Input, stored: Option<(GroupId, Snapshot)>) {
        let node = self.node_mut(id);
        let (incarnation, delay_us) = (node.incarnation, node.rng.random_range(100..=100_000));
        self.schedule(
            delay_us,
            Event::JobDone { node: id, incarnation, work: Box::new(Job { done, stored }) },
        );
    }

    /// Sends a packet, which may be delayed, duplicated or lost.
    fn send(&mut self, from: NodeId, to: NodeId, packet: Packet) {
        let index = link_index(from, to);
        let (plan, rng) = (&self.plan, &mut self.links[index]);
        let link = Link { from, to, epoch: self.epochs[index] };
        let usual = plan.delay_us_min..=plan.delay_us_max;
        let delay = |rng: &mut Pcg32| {
            let late = rng.random_range(0..1_000) < plan.late_permille;
            rng.random_range(if late { 5_000..=LATE_US_MAX } else { usual.clone() })
        };
        let duplicated = rng.random_range(0..1_000) < plan.doubled_permille;
        let lost = rng.random_range(0..1_000) < plan.lost_permille;
        let (one, other) = (delay(rng), if duplicated { delay(rng) } else { 0 });
        if duplicated {
            self.schedule(other, Event::Deliver { link, packet: packet.clone() });
        }
        if !lost {
            self.schedule(one, Event::Deliver { link, packet });
        }
    }

    pub fn input(&mut self, id: NodeId, input: Input) {
        let node = self.node_mut(id);
        if node.paused > 0 {
            // Local completions are never dropped. The process sees them when it resumes.
            if node.backlog.len() < BACKLOG_MAX
                || matches!(
                    input,
                    Input::Persisted(_)
                        | Input::DiskFull
                        | Input::DiskHasSpace
                        | Input::SnapshotTaken(_)
                        | Input::SnapshotStored(_)
                        | Input::SnapshotRestored(_)
                )
            {
                node.backlog.push(input);
            }
            return;
        }
        let Some(engine) = &mut node.engine else { return };
        engine.handle(input);
        self.schedule_turn(id);
    }

    /// Schedules a turn, which batches all inputs that arrive until then.
    fn schedule_turn(&mut self, id: NodeId) {
        let node = self.node_mut(id);
        if !node.turn_due && node.is_awake() {
            node.turn_due = true;
            let (incarnation, delay_us) = (node.incarnation, node.rng.random_range(0..=300));
            self.schedule(delay_us, Event::Turn { node: id, incarnation });
        }
    }
}
