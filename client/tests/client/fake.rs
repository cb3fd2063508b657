//! A scripted fake node that can reply, refuse, disconnect, stay silent or send garbage. It records every
//! request.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use ordeal_client::wire::txn::{Txn, TxnResult};
use ordeal_client::wire::{
    AdminChange, Answer, Cause, ClusterId, Configuration, Decision, DirectoryId, FrameBuilder, FrameReader,
    GroupId, GroupInfo, GroupStatus, Hello, KeyValue, Kind, Layout, NodeId, NodeStatus, Owner, PeerMode,
    PeerStatus, RefusalReason, Reply, Request, RequestBody, RoleName, ScanPage, SessionId, Version, Welcome,
    WriteOp, decode,
};
use ordeal_client::{Client, ClientConfig, ClientError, Operation, Pipeline};

/// The cluster of all fake nodes.
pub const CLUSTER: ClusterId = ClusterId(0xc0ffee);

/// A fake node's response to a request.
pub enum Action {
    /// Replies.
    Reply(Reply),
    /// Sends replies to these ids, in this order.
    ReplyAll(Vec<(u64, Reply)>),
    /// Sends raw bytes.
    Bytes(Vec<u8>),
    /// Disconnects without replying.
    HangUp,
    /// Keeps the connection open without replying.
    Silence,
    /// Sends the reply gradually over this duration.
    Slowly(Reply, Duration),
    /// Acts like a healthy node: sessions, writes and reads succeed.
    Normal,
    /// Reports a replica of the controller's group and of each group in its configuration.
    StatusOfAllGroups,
}

type Script = dyn FnMut(&Request) -> Action + Send;

/// A bound address on which no fake node runs yet.
pub struct NodeSlot {
    pub node: NodeId,
    pub address: String,
    listener: TcpListener,
}

/// A running fake node. It stops when dropped.
pub struct Fake {
    shared: Arc<Shared>,
}

struct Shared {
    address: String,
    welcome: Welcome,
    script: Mutex<Box<Script>>,
    seen: Mutex<Vec<RequestBody>>,
    /// The connections so far, or `None` once the node has stopped.
    streams: Mutex<Option<Vec<TcpStream>>>,
}

/// Binds addresses for nodes 1 to `COUNT`.
pub fn slots<const COUNT: usize>() -> [NodeSlot; COUNT] {
    std::array::from_fn(|at| {
        let listener = test_support::reserved_listener();
        let address = listener.local_addr().expect("bound").to_string();
        NodeSlot { node: NodeId(u32::try_from(at).expect("few") + 1), address, listener }
    })
}

/// Returns the advertised addresses.
pub fn members(slots: &[NodeSlot]) -> Vec<(NodeId, String)> {
    slots.iter().map(|slot| (slot.node, slot.address.clone())).collect()
}

/// A first attempt gets 30% of this, which keeps tests short but tolerates a busy machine.
pub const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);

/// A configuration for tests.
pub fn config(slots: &[&str]) -> ClientConfig {
    ClientConfig { attempt_timeout: ATTEMPT_TIMEOUT, ..ClientConfig::new(slots.iter().copied()) }
}

/// A client that knows these addresses and gives up after `deadline_ms`.
pub fn client(addresses: &[&str], deadline_ms: u64) -> Client {
    let deadline = Duration::from_millis(deadline_ms);
    Client::new(ClientConfig { deadline, ..config(addresses) }).expect("a good configuration")
}

/// Runs one operation through a [`Pipeline`] and returns its outcome.
pub fn piped(
    addresses: &[&str],
    deadline_ms: u64,
    operation: Operation,
) -> Result<(NodeId, Reply), ClientError> {
    let deadline = Duration::from_millis(deadline_ms);
    let mut pipeline =
        Pipeline::new(ClientConfig { deadline, ..config(addresses) }, 1).expect("a good configuration");
    pipeline.submit(1, operation).expect("it is the only one");
    loop {
        pipeline.turn(deadline).expect("an event queue");
        if let Some(done) = pipeline.done() {
            return done.outcome;
        }
    }
}

/// Starts a single-node cluster.
pub fn single_node(script: impl FnMut(&Request) -> Action + Send + 'static) -> Fake {
    let [slot] = slots();
    let members = members(std::slice::from_ref(&slot));
    slot.start(&members, script)
}

/// Starts a follower that redirects to the leader, and the leader.
pub fn follower_and_leader() -> (Fake, Fake) {
    let all: [_; 2] = slots();
    let members = members(&all);
    let leader = members[1].clone();
    let [first, second] = all;
    let first = first.start(&members, move |_| hint(Some((leader.0, &leader.1))));
    (first, second.start(&members, |_| Action::Normal))
}

/// Scripts the writes, numbered from 1. All other requests succeed.
pub fn on_write(
    mut script: impl FnMut(u32, &Request) -> Action + Send,
) -> impl FnMut(&Request) -> Action + Send {
    let mut count = 0;
    move |request| match request.body {
        RequestBody::Write { .. } => {
            count += 1;
            script(count, request)
        }
        _ => Action::Normal,
    }
}

pub fn refuse(reason: RefusalReason) -> Action {
    Action::Reply(Reply::Refused(reason))
}

/// Returns a not-leader refusal with this leader hint.
pub fn hint(leader: Option<(NodeId, &str)>) -> Action {
    let leader = leader.map(|(node, address)| (node, address.to_owned()));
    refuse(RefusalReason::NotLeader { group: GroupId(1), leader })
}

pub fn written(index: u64) -> Reply {
    Reply::Written { created: version(index), replaced: None }
}

pub fn version(index: u64) -> Version {
    Version { epoch: 1, index }
}

impl NodeSlot {
    /// Starts a fake node on this address.
    pub fn start(
        self,
        members: &[(NodeId, String)],
        script: impl FnMut(&Request) -> Action + Send + 'static,
    ) -> Fake {
        self.start_with_groups(0, members, script)
    }

    /// Like `start`, but the last `others` members are not in the group.
    pub fn start_with_groups(
        self,
        others: usize,
        members: &[(NodeId, String)],
        script: impl FnMut(&Request) -> Action + Send + 'static,
    ) -> Fake {
        let group = &members[..members.len() - others];
        let welcome = Welcome {
            cluster: CLUSTER,
            node: self.node,
            members: members.to_vec(),
            layout: Layout { groups: 1, replicas: None, shards: 4, kept_changes: None },
            owners: vec![Owner { group: GroupId(1), epoch: 1 }; 4],
            groups: vec![(GroupId(1), group.iter().map(|(node, _)| *node).collect())],
        };
        let shared = Arc::new(Shared {
            address: self.address,
            welcome,
            script: Mutex::new(Box::new(script)),
            seen: Mutex::new(Vec::new()),
            streams: Mutex::new(Some(Vec::new())),
        });
        let listening = Arc::clone(&shared);
        thread::spawn(move || {
            while let Ok((stream, _)) = self.listener.accept() {
                if !listening.keep(&stream) {
                    return;
                }
                let serving = Arc::clone(&listening);
                thread::spawn(move || serving.serve(stream));
            }
        });
        Fake { shared }
    }

    /// Whether a client has connected to this unused address.
    pub fn was_dialled(&self) -> bool {
        self.listener.set_nonblocking(true).expect("a listener's flag");
        self.listener.accept().is_ok()
    }
}

impl Fake {
    pub fn address(&self) -> &str {
        &self.shared.address
    }

    pub fn node(&self) -> NodeId {
        self.shared.welcome.node
    }

    /// Returns all requests so far.
    pub fn seen(&self) -> Vec<RequestBody> {
        self.shared.seen.lock().expect("not poisoned").clone()
    }

    /// Returns the session and sequence number of all writes so far.
    pub fn writes(&self) -> Vec<(u64, u64)> {
        let numbers = |body: &RequestBody| match body {
            RequestBody::Write { session, sequence, .. } => Some((session.0, *sequence)),
            _ => None,
        };
        self.seen().iter().filter_map(numbers).collect()
    }

    /// Returns the number of connections since the last `hang_up`.
    pub fn connections(&self) -> usize {
        self.shared.streams.lock().expect("not poisoned").as_ref().map_or(0, Vec::len)
    }

    /// Closes all connections, so that clients notice at once.
    pub fn hang_up(&self) {
        let mut streams = self.shared.streams.lock().expect("not poisoned");
        for stream in streams.iter_mut().flat_map(|streams| streams.drain(..)) {
            drop(stream.shutdown(Shutdown::Both));
        }
    }
}

impl Drop for Fake {
    fn drop(&mut self) {
        self.hang_up();
        *self.shared.streams.lock().expect("not poisoned") = None;
        // Wake the listener thread so that it exits.
        drop(TcpStream::connect(&self.shared.address));
    }
}

impl Shared {
    /// Records a connection. Returns `false` if the node has stopped.
    fn keep(&self, stream: &TcpStream) -> bool {
        let mut streams = self.streams.lock().expect("not poisoned");
        streams.as_mut().map(|streams| streams.push(stream.try_clone().expect("a handle"))).is_some()
    }

    fn serve(&self, mut stream: TcpStream) {
        let mut reader = FrameReader::new();
        let mut bytes = [0; 4096];
        loop {
            match stream.read(&mut bytes) {
                Ok(0) | Err(_) => return,
                Ok(count) => reader.feed(&bytes[..count]),
            }
            while let Ok(Some(messages)) = reader.next_frame() {
                for message in messages {
                    let is_open = match message.kind {
                        Kind::Hello => self.greet(&mut stream, &message.body),
                        Kind::Request => self.action(&mut stream, &message.body),
                        _ => false,
                    };
                    if !is_open {
                        drop(stream.shutdown(Shutdown::Both));
                        return;
                    }
                }
            }
        }
    }

    fn greet(&self, stream: &mut TcpStream, body: &[u8]) -> bool {
        decode::<Hello>(body).expect("a hello");
        stream.write_all(&FrameBuilder::single(Kind::Welcome, GroupId(0), &self.welcome)).is_ok()
    }

    fn action(&self, stream: &mut TcpStream, body: &[u8]) -> bool {
        let request: Request = decode(body).expect("a request");
        let number = {
            let mut seen = self.seen.lock().expect("not poisoned");
            seen.push(request.body.clone());
            u64::try_from(seen.len()).expect("few")
        };
        let action = (self.script.lock().expect("not poisoned"))(&request);
        let node = self.welcome.node;
        let mut send_reply = |id, reply| {
            let frame = FrameBuilder::single(Kind::Reply, GroupId(1), &Answer { id, node, reply });
            stream.write_all(&frame).is_ok()
        };
        match action {
            Action::Reply(reply) => send_reply(request.id, reply),
            Action::ReplyAll(replies) => replies.into_iter().all(|(id, reply)| send_reply(id, reply)),
            Action::Normal => send_reply(request.id, self.normal_reply(&request.body, number)),
            Action::StatusOfAllGroups => {
                let mut status = self.status();
                let replica = |group| GroupStatus { group: GroupId(group), ..status.groups[0].clone() };
                status.groups = [0, 1, 2].map(replica).into();
                send_reply(request.id, Reply::Status(Box::new(status)))
            }
            Action::Bytes(bytes) => stream.write_all(&bytes).is_ok(),
            Action::Slowly(reply, time) => {
                let answer = Answer { id: request.id, node, reply };
                trickle(stream, &FrameBuilder::single(Kind::Reply, GroupId(1), &answer), time)
            }
            Action::HangUp => false,
            Action::Silence => true,
        }
    }

    fn normal_reply(&self, body: &RequestBody, number: u64) -> Reply {
        match body {
            RequestBody::Status => Reply::Status(Box::new(self.status())),
            RequestBody::OpenSession { .. } => Reply::SessionOpened(SessionId(100 + number)),
            RequestBody::Read { .. } => Reply::Value(Some((b"value".to_vec(), version(7)))),
            RequestBody::Write { op: WriteOp::Txn(bytes), .. } => {
                let txn = Txn::from_bytes(bytes).expect("a good one");
                let results = vec![TxnResult::Written { replaced: None }; txn.then.len()];
                Reply::Txn { succeeded: true, created: version(number), results }
            }
            RequestBody::Write { .. } => written(number),
            RequestBody::ChangeMembers { .. } => Reply::Members { done: true },
            RequestBody::Transfer { .. } => Reply::Transferring { to: self.welcome.node },
            RequestBody::Configuration { .. } | RequestBody::Watch { .. } => {
                Reply::Configuration(Box::new(self.configuration()))
            }
            RequestBody::Changes { behind, .. } => {
                Reply::Changes { changes: Vec::new(), upto: behind.unwrap_or_default() }
            }
            RequestBody::Admin { .. } => Reply::Decided(Decision::Done { number: 2 }),
            RequestBody::Scan(scan) => {
                let entry = KeyValue { key: scan.prefix.clone(), value: Vec::new(), version: version(1) };
                Reply::Page(Box::new(ScanPage { at: version(1), entries: vec![entry], next: None }))
            }
            RequestBody::Usage => Reply::Refused(RefusalReason::invalid("unsupported")),
        }
    }

    /// Returns a configuration without migrations, in which g2 owns all shards. Groups leave it at once.
    fn configuration(&self) -> Configuration {
        let members = self.welcome.members.iter().cloned().collect();
        let info = GroupInfo { members, at: 1, leaving: false };
        let mut groups: BTreeMap<_, _> = [1, 2].map(|group| (GroupId(group), info.clone())).into();
        for request in self.seen.lock().expect("not poisoned").iter() {
            if let RequestBody::Admin { change: AdminChange::Leave(left), .. } = request {
                groups.retain(|group, _| !left.contains(group));
            }
        }
        Configuration {
            number: 2,
            cause: Cause::Created,
            groups,
            owners: vec![Owner { group: GroupId(2), epoch: 1 }; 8],
            moves: BTreeMap::new(),
        }
    }

    fn status(&self) -> NodeStatus {
        let group = GroupStatus {
            group: GroupId(1),
            role: RoleName::Leader,
            term: 3,
            leader: Some(self.welcome.node),
            is_quiesced: false,
            lost: 0,
            commit: 42,
            applied: 41,
            first: 10,
            last: 43,
            log_bytes: 2_048,
            snapshot: 9,
            snapshot_bytes: 1_234,
            digest: 0xd16e57,
            shards: 4,
            keys: 5,
            sessions: 2,
            members: self.welcome.members.clone(),
            voters: self.welcome.members.iter().map(|&(node, _)| node).collect(),
            outgoing: Vec::new(),
            learners: Vec::new(),
            moves: Vec::new(),
            peers: vec![PeerStatus {
                node: NodeId(2),
                matched: 41,
                next: 44,
                mode: PeerMode::Replicate,
                in_flight: 2,
                heard_ms: 30,
            }],
        };
        NodeStatus {
            cluster: CLUSTER,
            node: self.welcome.node,
            directory: DirectoryId(7),
            version: "0.1.0".to_owned(),
            uptime_ms: 1_000,
            log_disk_bytes: 4_096,
            configuration: 1,
            groups: vec![group],
        }
    }
}

/// Sends the bytes in pieces spread over `time`, unless the client disconnects first.
fn trickle(stream: &mut TcpStream, bytes: &[u8], time: Duration) -> bool {
    const PIECES: usize = 40;
    let mut pieces = bytes.chunks(bytes.len().div_ceil(PIECES));
    let pause = time / u32::try_from(pieces.len()).expect("few");
    stream.set_read_timeout(Some(pause)).expect("a pause is longer than 0");
    // A waiting client sends nothing, so a readable stream means that it gave up.
    let is_whole = pieces.all(|piece| stream.peek(&mut [0]).is_err() && stream.write_all(piece).is_ok());
    is_whole && stream.set_read_timeout(None).is_ok()
}
