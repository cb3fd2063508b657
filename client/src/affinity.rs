//! Decides which cluster a client belongs to, and keeps it there.
//!
//! Unless its configuration names one, a client belongs to the cluster of most of its endpoints. The first node to
//! answer cannot decide that, since it may be a copy or belong to another cluster. The other endpoints are asked
//! in parallel, until a majority agrees.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use crate::config::ClientConfig;
use crate::error::LinkError;
use crate::link::{Expect, Link};
use crate::wire::{ClusterId, Welcome};

/// A client's cluster.
#[derive(Debug, Clone)]
pub(crate) struct Affinity {
    named: Option<ClusterId>,
    found: Option<ClusterId>,
    endpoints: BTreeSet<String>,
    /// Each endpoint's last answer. It outlives a tie, which would otherwise end as soon as one side is slow to answer.
    answers: BTreeMap<String, Welcome>,
    attempt_timeout: Duration,
}

impl Affinity {
    pub(crate) fn new(config: &ClientConfig) -> Affinity {
        let endpoints = config.endpoints.iter().cloned().collect();
        Affinity {
            named: config.cluster,
            found: config.cluster,
            endpoints,
            answers: BTreeMap::new(),
            attempt_timeout: config.attempt_timeout,
        }
    }

    /// The id to send in a handshake. One that was only found is not sent: a copy answers to the id of its
    /// original, but otherwise gives its own.
    pub(crate) fn named(&self) -> Option<ClusterId> {
        self.named
    }

    /// The cluster, once it is known.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.found
    }

    /// Checks that the node at `address` belongs to the cluster. Until the cluster is known, this may block for half
    /// of `time_left`, which leaves time for the request itself.
    pub(crate) fn admit(
        &mut self,
        address: &str,
        welcome: &Welcome,
        time_left: Duration,
    ) -> Result<(), LinkError> {
        let expected = match self.found {
            Some(cluster) => cluster,
            None => {
                // The choice is final, so the others get a whole attempt's time, and not the first attempt's share.
                let timeout = self.attempt_timeout.min(time_left / 2);
                let cluster = self.find_majority_cluster(address, welcome, timeout)?;
                *self.found.insert(cluster)
            }
        };
        if welcome.cluster != expected {
            return Err(LinkError::WrongCluster { found: welcome.cluster, expected });
        }
        Ok(())
    }

    fn find_majority_cluster(
        &mut self,
        address: &str,
        first: &Welcome,
        timeout: Duration,
    ) -> Result<ClusterId, LinkError> {
        self.answers.insert(address.to_owned(), first.clone());
        let mut others =
            handshake_all(self.endpoints.iter().filter(|endpoint| *endpoint != address), timeout);
        let mut last = first.cluster;
        while !self.has_majority(last)
            && let Some((endpoint, welcome)) = others.next()
        {
            last = welcome.cluster;
            self.answers.insert(endpoint, welcome);
        }
        choose(&self.answers, &self.endpoints)
    }

    fn has_majority(&self, cluster: ClusterId) -> bool {
        let count = self.answers.values().filter(|welcome| welcome.cluster == cluster).count();
        2 * count > self.endpoints.len()
    }
}

/// Removes the endpoints that belong to another cluster than most, for commands that ask each one directly.
pub(crate) fn without_foreign(mut endpoints: Vec<String>, timeout: Duration) -> Vec<String> {
    let all: BTreeSet<String> = endpoints.iter().cloned().collect();
    if all.len() > 1 {
        let answers: BTreeMap<String, Welcome> = handshake_all(all.iter(), timeout).collect();
        if let Ok(cluster) = choose(&answers, &all) {
            endpoints
                .retain(|endpoint| answers.get(endpoint).is_none_or(|welcome| welcome.cluster == cluster));
        }
    }
    endpoints
}

/// Shakes hands with all `addresses` at once, and yields the answers as they arrive within `timeout`.
pub(crate) fn handshake_all<'a>(
    addresses: impl Iterator<Item = &'a String>,
    timeout: Duration,
) -> impl Iterator<Item = (String, Welcome)> {
    let (deadline, (sender, answers)) = (Instant::now() + timeout, mpsc::channel());
    for address in addresses.cloned() {
        let sender = sender.clone();
        // An endpoint without a thread counts as silent.
        let _detached = thread::Builder::new().name("handshake".to_owned()).spawn(move || {
            if let Ok((_, welcome)) = Link::dial(&address, Expect::default(), timeout) {
                let _unneeded = sender.send((address, welcome));
            }
        });
    }
    std::iter::from_fn(move || answers.recv_timeout(deadline.saturating_duration_since(Instant::now())).ok())
}

/// The cluster with the most answers or, among equals, with the most endpoints among its members.
fn choose(answers: &BTreeMap<String, Welcome>, endpoints: &BTreeSet<String>) -> Result<ClusterId, LinkError> {
    let mut scores: BTreeMap<ClusterId, (usize, usize)> = BTreeMap::new();
    for welcome in answers.values() {
        let listed = welcome.members.iter().filter(|(_, address)| endpoints.contains(address)).count();
        let score = scores.entry(welcome.cluster).or_default();
        *score = (score.0 + 1, score.1.max(listed));
    }
    let best = scores.values().max().copied();
    scores.retain(|_, score| Some(*score) == best);
    match scores.keys().collect::<Vec<_>>()[..] {
        [&cluster] => Ok(cluster),
        ref tied => {
            let names: Vec<String> = tied.iter().map(ToString::to_string).collect();
            Err(LinkError::Protocol(format!(
                "the endpoints belong to different clusters: {}",
                names.join(", ")
            )))
        }
    }
}
