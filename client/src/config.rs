//! A [`Client`](crate::Client)'s endpoints and timeouts.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::error::ClientError;
use crate::wire::{ClusterId, NodeId};

/// Default deadline per operation, including retries. It allows for an election or two.
pub const DEADLINE_DEFAULT: Duration = Duration::from_secs(5);

/// Default maximum per attempt. The first attempt gets 150 ms, so a paused leader costs little more than the
/// election.
pub const ATTEMPT_TIMEOUT_DEFAULT: Duration = Duration::from_millis(500);

/// Client settings. [`ClientConfig::new`] supplies the defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientConfig {
    /// At least one `host:port`; the other nodes are discovered. Name resolution is not bounded by the
    /// deadline, so use IP addresses where latency matters.
    pub endpoints: Vec<String>,
    /// Overrides of advertised addresses, for proxies and forwarded ports.
    pub dial: BTreeMap<NodeId, String>,
    /// The expected cluster; `None` adopts that of most endpoints.
    pub cluster: Option<ClusterId>,
    /// Time for one operation, all its attempts together.
    pub deadline: Duration,
    /// Maximum time to connect, and again for a reply. The first attempt gets 30% of it, doubling after each
    /// timeout. Large values add 1 s per MB, and a reply that keeps arriving may use the whole deadline.
    /// So may a request that a node reports as waiting for disks. Raise it for distant nodes.
    pub attempt_timeout: Duration,
    /// Seed of the jitter in pauses, and of the endpoint to begin with (`seed` modulo their number).
    pub seed: u64,
    /// The target of stale reads, follower reads and first attempts.
    pub prefer: Option<Prefer>,
}

/// A client's preferred node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Prefer {
    /// This node, wherever it is found.
    Node(NodeId),
    /// The node at this index of [`ClientConfig::endpoints`].
    Endpoint(usize),
}

impl ClientConfig {
    /// The defaults for these endpoints.
    pub fn new<I>(endpoints: I) -> Self
    where
        I: IntoIterator,
        I::Item: Into<String>,
    {
        ClientConfig {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            dial: BTreeMap::new(),
            cluster: None,
            deadline: DEADLINE_DEFAULT,
            attempt_timeout: ATTEMPT_TIMEOUT_DEFAULT,
            seed: 0,
            prefer: None,
        }
    }

    /// Validates the settings.
    pub(crate) fn check(&self) -> Result<(), ClientError> {
        let invalid = |message: String| Err(ClientError::Config(message));
        if self.endpoints.is_empty() {
            return invalid("no endpoints, expected at least one host:port".to_owned());
        }
        for address in self.endpoints.iter().chain(self.dial.values()) {
            check_address(address)?;
        }
        if self.deadline.is_zero() || self.attempt_timeout.is_zero() {
            return invalid("the deadline must be greater than 0".to_owned());
        }
        match self.prefer {
            Some(Prefer::Endpoint(index)) if index >= self.endpoints.len() => invalid(format!(
                "preferred endpoint {index} is out of range: there are {} endpoints",
                self.endpoints.len()
            )),
            _ => Ok(()),
        }
    }
}

/// Whether this has the form `host:port`. Whether the host exists is seen when it is dialled.
pub(crate) fn check_address(address: &str) -> Result<(), ClientError> {
    let good = address
        .rsplit_once(':')
        .filter(|(host, _)| !host.is_empty() && !host.contains('/'))
        .is_some_and(|(_, port)| port.parse::<u16>().is_ok_and(|port| port > 0));
    if good {
        return Ok(());
    }
    Err(ClientError::Config(format!(
        "`{address}` is not an endpoint, expected host:port like 127.0.0.1:7101"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(endpoints: &[&str]) -> bool {
        ClientConfig::new(endpoints.iter().copied()).check().is_ok()
    }

    #[test]
    fn endpoints_are_hosts_with_ports() {
        assert!(check(&["127.0.0.1:7101", "localhost:1", "[::1]:7101"]));
        for invalid in [
            "",
            "http://localhost:2379",
            "localhost",
            ":7101",
            "localhost:",
            "localhost:0",
            "localhost:70000",
            "a:b",
        ] {
            assert!(!check(&[invalid]), "`{invalid}` was accepted");
        }
        assert!(!check(&[]));
    }

    #[test]
    fn a_preferred_endpoint_exists_and_time_is_not_zero() {
        let config = ClientConfig::new(["a:1", "b:1"]);
        assert!(ClientConfig { prefer: Some(Prefer::Endpoint(1)), ..config.clone() }.check().is_ok());
        assert!(ClientConfig { prefer: Some(Prefer::Endpoint(2)), ..config.clone() }.check().is_err());
        assert!(ClientConfig { deadline: Duration::ZERO, ..config.clone() }.check().is_err());
        assert!(ClientConfig { attempt_timeout: Duration::ZERO, ..config }.check().is_err());
    }
}
