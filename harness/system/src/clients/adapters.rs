//! Adapters between clients: from key-value calls to operations, and from one node to several.

use std::time::Instant;

use anyhow::bail;
use ordeal_base::text::printable;
use ordeal_client::wire::NodeId;
use ordeal_history::{Call, Outcome};
use ordeal_output::secrets;

use crate::SystemClient;
use crate::op::{Client, Completion, Keys, Op, reject};

/// The nodes that a client may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Routing {
    /// Any node, starting with the preferred one.
    Any,
    /// Only the preferred node.
    Pinned,
    /// Like `Pinned`, for the final reads: where the system has a choice, it reads that node's own replica.
    Replica,
}

/// Performs operations with a key-value client. Those of other workloads are emulated.
pub struct KeyValueClient {
    inner: Box<dyn SystemClient>,
    node: Option<NodeId>,
}

/// Stays with one node until an operation does not succeed, then sends the next operation to the next node. The errors
/// of all foreign clients enter here, and are masked.
pub struct RoundRobin {
    clients: Vec<(NodeId, Box<dyn Client>)>,
    first: usize,
    current: usize,
    answered: Option<NodeId>,
}

impl KeyValueClient {
    /// Wraps a key-value client.
    #[must_use]
    pub fn new(inner: Box<dyn SystemClient>) -> Self {
        KeyValueClient { inner, node: None }
    }
}

impl Client for KeyValueClient {
    fn invoke(&mut self, op: &Op, _deadline: Instant) -> Completion {
        let mut perform = |key: &str, call: &Call| {
            let (outcome, node) = self.inner.call(key, call);
            self.node = node;
            outcome
        };
        if let Some(call) = op.call() {
            return perform(op.key_str(), call).into();
        }
        let result = op.emulate(Keys(&mut |key, call| match perform(key, call) {
            Outcome::Ok(answer, _) => Ok(answer),
            Outcome::Failed(reason) => reject(reason),
            Outcome::Unknown(reason) => bail!(reason),
        }));
        result.map_or_else(|error| Completion::of_error(&error), Completion::Ok)
    }

    fn node(&self) -> Option<NodeId> {
        self.node
    }
}

impl RoundRobin {
    pub fn new(clients: Vec<(NodeId, Box<dyn Client>)>, first: NodeId) -> RoundRobin {
        assert!(!clients.is_empty(), "a client needs at least one node");
        let current = clients.iter().position(|(node, _)| *node == first).unwrap_or(0);
        RoundRobin { clients, first: current, current, answered: None }
    }
}

impl Client for RoundRobin {
    fn invoke(&mut self, op: &Op, deadline: Instant) -> Completion {
        let (node, client) = &mut self.clients[self.current];
        let mut completion = client.invoke(op, deadline);
        self.answered = completion.is_ok().then(|| client.node().unwrap_or(*node));
        if let Completion::Failed(reason) | Completion::Unknown(reason) = &mut completion {
            *reason = printable(&format!("{node}: {}", secrets::mask(reason)));
            self.current = (self.current + 1) % self.clients.len();
        }
        completion
    }

    fn node(&self) -> Option<NodeId> {
        self.answered
    }

    fn set_paused(&mut self, is_paused: bool) {
        self.clients.iter_mut().for_each(|(_, client)| client.set_paused(is_paused));
    }

    fn next_node(&self) -> Option<NodeId> {
        Some(self.clients[self.current].0)
    }

    fn return_to_first_node(&mut self) -> bool {
        std::mem::replace(&mut self.current, self.first) != self.first
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Refusing(String);

    impl Client for Refusing {
        fn invoke(&mut self, _: &Op, _: Instant) -> Completion {
            Completion::Failed(self.0.clone())
        }
    }

    #[test]
    fn the_error_of_any_client_is_masked_before_it_is_shortened() {
        let secret = "Rr4".repeat(200);
        secrets::mark(|marks| marks.secret("A", &secret));
        let mut client = RoundRobin::new(vec![(NodeId(1), Box::new(Refusing(secret.clone())))], NodeId(1));
        let completion = client.invoke(&Op::new("read", ()), Instant::now());
        assert_eq!(completion, Completion::Failed(format!("n1: {}", secrets::mask(&secret))));
    }
}
