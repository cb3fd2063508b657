//! The blocking retry loop: attempts one operation at the most promising node, with backoff, until its
//! deadline. Tracks whether any attempt may have been received.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use rand::SeedableRng;
use rand_pcg::Pcg32;

use crate::affinity::Affinity;
use crate::classify::{Disposition, classify};
use crate::config::ClientConfig;
use crate::error::{ClientError, LinkError};
use crate::link::{CallError, Expect, Link};
use crate::mutant::mutant;
use crate::retry::{Next, RetryState, Stop, Target};
use crate::router::{Destination, Router};
use crate::wire::{ClusterId, GroupId, NodeId, Reply, Request, RequestBody, ShardId, Usage, Vitals};

/// Maximum open connections, one per node.
const LINKS_MAX: usize = 32;

/// Connections, routing table and retry settings.
#[derive(Debug)]
pub(crate) struct Caller {
    pub(crate) router: Router,
    links: BTreeMap<NodeId, Link>,
    pub(crate) affinity: Affinity,
    attempt_timeout: Duration,
    jitter: Pcg32,
    next_id: u64,
    /// See [`Client::pin`](crate::Client::pin).
    pub(crate) pinned: Option<NodeId>,
}

impl Caller {
    pub(crate) fn new(config: ClientConfig) -> Caller {
        Caller {
            links: BTreeMap::new(),
            affinity: Affinity::new(&config),
            attempt_timeout: config.attempt_timeout,
            jitter: Pcg32::seed_from_u64(config.seed),
            next_id: 1,
            pinned: None,
            router: Router::new(config),
        }
    }

    /// Returns a key's shard, first connecting to learn the shard count if necessary.
    pub(crate) fn shard(&mut self, retry: &mut RetryState, key: &[u8]) -> Result<ShardId, Stop> {
        loop {
            if let Some(shard) = self.router.shard(key) {
                return Ok(shard);
            }
            let destination = self.choose(retry, Target::Any);
            if self.link(retry, &destination)?.is_none() {
                self.pause(retry)?;
            }
        }
    }

    /// Returns the cluster's id and shard count, first connecting if necessary.
    pub(crate) fn cluster(&mut self, time: Duration) -> Result<(ClusterId, u32), ClientError> {
        let mut retry = RetryState::new(Instant::now(), time);
        self.shard(&mut retry, b"").map_err(|stop| retry.error(stop, Instant::now()))?;
        let shards = self.router.shards().and_then(|count| u32::try_from(count).ok());
        Ok(self.affinity.cluster().zip(shards).expect("a handshake has succeeded"))
    }

    /// Retries a request that has no effect, and so no unknown outcome, at a shard's leader.
    pub(crate) fn query(
        &mut self,
        shard: ShardId,
        body: RequestBody,
        time: Duration,
    ) -> Result<(NodeId, Reply), ClientError> {
        let mut retry = RetryState::new(Instant::now(), time);
        let outcome = self.send(&mut retry, Target::Leader(shard), body);
        retry.may_be_received = false;
        outcome.map_err(|stop| retry.error(stop, Instant::now()))
    }

    /// Asks one node for its resource use, once. `None` if it does not answer or predates the request.
    pub(crate) fn usage(&mut self, node: NodeId, time: Duration) -> Option<Usage> {
        match self.query_node(node, RequestBody::Usage, time)? {
            Reply::Usage(usage) => Some(*usage),
            _ => None,
        }
    }

    /// Whether a connected node closes the connection on a request, as it does on one that it cannot decode.
    pub(crate) fn is_closed_by(&mut self, node: NodeId, body: RequestBody, time: Duration) -> bool {
        let Some(mut link) = self.links.remove(&node) else { return false };
        let request = Request { id: self.next_id, epoch: 0, body };
        let outcome = link.call(&request, GroupId(0), time, Instant::now() + time);
        matches!(outcome, Err(CallError::Lost(LinkError::Closed)))
    }

    /// The vitals that came with a node's last reply.
    pub(crate) fn vitals(&self, node: NodeId) -> Option<Vitals> {
        self.links.get(&node)?.vitals
    }

    /// Asks one node about itself, once.
    pub(crate) fn query_node(&mut self, node: NodeId, body: RequestBody, time: Duration) -> Option<Reply> {
        let mut retry = RetryState::new(Instant::now(), time);
        let mut request = Request { id: 0, epoch: 0, body };
        self.request_once(&mut retry, Target::Any, node, &mut request).ok().map(|(_, reply)| reply)
    }

    /// Retries a request until it gets a reply of the matching type.
    pub(crate) fn send(
        &mut self,
        retry: &mut RetryState,
        target: Target,
        body: RequestBody,
    ) -> Result<(NodeId, Reply), Stop> {
        let mut request = Request { id: 0, epoch: 0, body };
        if let (Some(node), RequestBody::Read { .. } | RequestBody::Write { .. }) =
            (self.pinned, &request.body)
        {
            return self.request_once(retry, target, node, &mut request);
        }
        loop {
            let next = match self.attempt(retry, target, &mut request)? {
                Ok(answer) => return Ok(answer),
                Err(next) => next,
            };
            match next {
                Next::Follow if retry.hop() => {}
                Next::Follow | Next::Pause => self.pause(retry)?,
            }
        }
    }

    /// The single attempt of a pinned client, which may use all of the remaining time.
    fn request_once(
        &mut self,
        retry: &mut RetryState,
        target: Target,
        node: NodeId,
        request: &mut Request,
    ) -> Result<(NodeId, Reply), Stop> {
        let Some(destination) = self.router.destination_of(node) else {
            retry.note(node, "address unknown");
            return Err(Stop::OutOfTime);
        };
        self.connect_within(retry, &destination, Duration::MAX)?.ok_or(Stop::OutOfTime)?;
        let timeout = retry.left(Instant::now()).ok_or(Stop::OutOfTime)?;
        self.call(retry, target, node, request, timeout)?.map_err(|_retry| Stop::OutOfTime)
    }

    /// One attempt at one node.
    fn attempt(
        &mut self,
        retry: &mut RetryState,
        target: Target,
        request: &mut Request,
    ) -> Result<Result<(NodeId, Reply), Next>, Stop> {
        let destination = self.choose(retry, target);
        let Some(node) = self.link(retry, &destination)? else { return Ok(Err(Next::Pause)) };
        if target == Target::Any
            && retry.keeps_preference()
            && self.router.prefers_other_than(node, Instant::now())
        {
            return Ok(Err(Next::Follow));
        }
        let timeout = retry.reply_timeout(Instant::now(), self.attempt_timeout, &request.body)?;
        self.call(retry, target, node, request, timeout)
    }

    /// Sends `request` on the open connection to `node` and classifies the result.
    fn call(
        &mut self,
        retry: &mut RetryState,
        target: Target,
        node: NodeId,
        request: &mut Request,
        timeout: Duration,
    ) -> Result<Result<(NodeId, Reply), Next>, Stop> {
        let group = self.group(target);
        request.epoch = match target {
            Target::Leader(shard) => self.router.epoch(shard),
            Target::Group(_) | Target::Any => 0,
        };
        request.id = self.next_id;
        self.next_id += 1;
        let link = self.links.get_mut(&node).expect("linked just now");
        let destination = Destination { address: link.address.clone(), node: Some(node) };
        let outcome = link.call(request, group, timeout, retry.deadline);
        if let Some(vitals) = link.vitals {
            retry.note_vitals(node, vitals);
        }
        let error = match outcome {
            Ok(answer) => {
                let group = (target != Target::Any).then_some(group);
                return match classify(&mut self.router, retry, group, &request.body, node, answer.reply) {
                    Disposition::Answer(reply) => Ok(Ok((node, reply))),
                    Disposition::Retry(next) => Ok(Err(next)),
                    Disposition::Reconnect(next) => {
                        self.links.remove(&node);
                        Ok(Err(next))
                    }
                    Disposition::Stop(stop) => Err(stop),
                };
            }
            Err(CallError::NotSent(error)) => error,
            Err(CallError::Lost(error)) => {
                retry.may_be_received |= !mutant("timeout-reported-as-failure");
                error
            }
        };
        if !(mutant("late-reply-answers-next-request") && matches!(error, LinkError::Timeout(_))) {
            self.links.remove(&node);
        }
        self.give_up_on(retry, &destination, &error);
        Ok(Err(Next::Pause))
    }

    fn group(&self, target: Target) -> GroupId {
        match target {
            Target::Leader(shard) => self.router.group(shard).unwrap_or(GroupId(0)),
            Target::Group(group) => group,
            Target::Any => GroupId(0),
        }
    }

    /// Picks the leader if the request needs it. Otherwise picks the preferred or a connected node, and after
    /// a failure goes round-robin.
    fn choose(&mut self, retry: &RetryState, target: Target) -> Destination {
        let now = Instant::now();
        let error_free = retry.is_error_free();
        let undiscovered = target == Target::Any && self.router.is_preferred_undiscovered(now);
        let known = match target {
            Target::Leader(_) | Target::Group(_) => {
                let group = self.group(target);
                let leader = self.router.leader(group, now).or_else(|| self.router.member(group, now));
                leader.or_else(|| self.router.preferred(now).filter(|_| error_free))
            }
            Target::Any => self.router.preferred(now).filter(|_| retry.keeps_preference()),
        };
        let connected = || {
            self.links
                .keys()
                .find_map(|&node| self.router.destination_of(node))
                .filter(|_| error_free && !undiscovered)
        };
        known.or_else(connected).unwrap_or_else(|| self.router.next_round_robin(now))
    }

    /// Ensures a connection to `destination`. Returns its node, or `None` if connecting failed.
    fn link(&mut self, retry: &mut RetryState, destination: &Destination) -> Result<Option<NodeId>, Stop> {
        let attempt = retry.attempt_time(self.attempt_timeout);
        self.connect_within(retry, destination, attempt)
    }

    fn connect_within(
        &mut self,
        retry: &mut RetryState,
        destination: &Destination,
        attempt: Duration,
    ) -> Result<Option<NodeId>, Stop> {
        let timeout = retry.left(Instant::now()).ok_or(Stop::OutOfTime)?.min(attempt);
        retry.attempt();
        if let Some(node) = destination.node.filter(|node| self.links.contains_key(node)) {
            if self.links[&node].is_open() {
                return Ok(Some(node));
            }
            self.links.remove(&node);
        }
        let expect = Expect { cluster: self.affinity.named(), node: destination.node };
        let dialled = Link::dial(&destination.address, expect, timeout).and_then(|(link, welcome)| {
            let left = retry.left(Instant::now()).unwrap_or_default();
            self.affinity.admit(&destination.address, &welcome, left)?;
            match self.router.shards().filter(|&shards| shards != welcome.owners.len()) {
                None => Ok((link, welcome)),
                Some(shards) => Err(LinkError::Protocol(format!(
                    "the node reports {} shards, but others reported {shards}",
                    welcome.owners.len()
                ))),
            }
        });
        match dialled {
            Ok((link, welcome)) => {
                let node = link.node;
                self.router.on_welcome(&destination.address, &welcome);
                if self.links.len() >= LINKS_MAX {
                    self.links.pop_first();
                }
                self.links.insert(node, link);
                Ok(Some(node))
            }
            Err(error) => {
                self.give_up_on(retry, destination, &error);
                if retry.are_all_foreign(self.router.endpoints()) {
                    return Err(Stop::ForeignCluster(format!("{}: {error}", destination.address)));
                }
                Ok(None)
            }
        }
    }

    fn give_up_on(&mut self, retry: &mut RetryState, destination: &Destination, error: &LinkError) {
        retry.failed(&destination.address, error, self.attempt_timeout);
        self.router.failed(destination, Instant::now());
        if let LinkError::WrongNode { .. } = error {
            self.router.forget_identity(&destination.address);
        }
    }

    /// Sleeps for the next backoff interval, unless that would pass the deadline.
    pub(crate) fn pause(&mut self, retry: &mut RetryState) -> Result<(), Stop> {
        let pause = retry.pause(Instant::now(), &mut self.jitter)?;
        thread::sleep(pause);
        Ok(())
    }
}
