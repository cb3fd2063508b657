//! Waits for the ports of a new cluster that no `ready` probe covers.
//!
//! A declared port may never open: compose files list debug ports, and a standby may listen only once it leads. These
//! waits therefore end with a note, and never with an error.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use ordeal_client::wire::NodeId;
use ordeal_output::waits::Waits;
use ordeal_system::{NodeRole, Readiness};

use super::READY_INTERVAL;
use crate::environment::Environment;

/// How long a node gets to open its first port.
const FIRST_PORT_TIME: Duration = Duration::from_secs(20);
/// How long it gets if it has shown in another way that it runs.
const FURTHER_PORT_TIME: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// The ports that did not open.
#[derive(Debug, Default)]
pub(super) struct ClosedPorts {
    /// The time at the end of the start that was spent only on them. It says nothing about how long a node takes.
    pub(super) wasted: Duration,
    /// The roles that get requests at an inherited port on which they do not listen.
    pub(super) roles: Vec<String>,
}

/// The wait for the ports of a node that has just been started.
pub(super) struct PortWait {
    node: NodeId,
    declared: usize,
    closed: BTreeSet<u16>,
    since: Instant,
    /// When the node started, or last opened a port.
    pub(super) progress: Instant,
}

impl PortWait {
    /// Returns `None` for a node that has no ports, or whose probe decides when it is ready.
    pub(super) fn begin(env: &Environment, readiness: &dyn Readiness, node: NodeId) -> Option<PortWait> {
        let closed = env.settings(node).ports;
        let since = Instant::now();
        let is_needed = !closed.is_empty() && !readiness.has_ready_probe(node);
        is_needed.then_some(PortWait { node, declared: closed.len(), closed, since, progress: since })
    }

    /// Returns what the start still waits for, or `None` once all ports are open or their time is up.
    pub(super) fn poll(&mut self, env: &Environment, waits: &Waits) -> Option<String> {
        let before = self.closed.len();
        self.closed.retain(|&port| !accepts(env, self.node, port));
        if self.closed.len() < before {
            self.progress = Instant::now();
        }
        if self.closed.is_empty() {
            return None;
        }
        let limit = if self.closed.len() == self.declared { FIRST_PORT_TIME } else { FURTHER_PORT_TIME };
        // A node that needs this one must still have time to start.
        let limit = limit.min(env.capabilities.start_timeout / 2);
        let label = env.system.label(self.node);
        let ports = describe(&self.closed);
        if self.since.elapsed() < limit {
            return Some(format!("{label} to open {ports}"));
        }
        waits.note(&format!(
            "note: {label} did not open {ports} within {limit:?}, and counts as ready\n\
             hint: give it a health check or a `ready` probe, which replaces this wait"
        ));
        None
    }
}

impl ClosedPorts {
    /// Waits until some node of each role that inherits the client port listens on it, and notes the other roles.
    pub(super) fn await_inherited(
        &mut self,
        mut roles: Vec<NodeRole>,
        env: &Environment,
        waits: &Waits,
        give_up: &dyn Fn() -> bool,
    ) {
        let port_of = |nodes: &[NodeId]| env.settings(*nodes.first()?).inherited_client_port;
        let limit = FURTHER_PORT_TIME.min(env.capabilities.start_timeout / 2);
        let since = Instant::now();
        let wait = waits.begin("the client port");
        loop {
            roles.retain(|role| {
                port_of(&role.nodes)
                    .is_some_and(|port| !role.nodes.iter().any(|&node| accepts(env, node, port)))
            });
            let Some(first) = roles.first().filter(|_| !give_up()) else { return };
            if since.elapsed() >= limit {
                break;
            }
            wait.set(&format!("the role {} to open the client port", first.name));
            std::thread::sleep(READY_INTERVAL);
        }
        self.wasted += limit;
        for role in roles {
            let port = port_of(&role.nodes).expect("the others have been removed");
            waits.note(&format!(
                "warning: the role {} inherits the client port {port} and does not listen on it, so its share of the \
                 requests will fail\nhint: if it serves no clients, give it `ports = {{}}`",
                role.name
            ));
            self.roles.push(role.name);
        }
    }
}

fn accepts(env: &Environment, node: NodeId, port: u16) -> bool {
    env.address(node).is_some_and(|address| {
        TcpStream::connect_timeout(&SocketAddr::new(address.ip(), port), CONNECT_TIMEOUT).is_ok()
    })
}

fn describe(ports: &BTreeSet<u16>) -> String {
    const SHOWN_MAX: usize = 5;
    let shown = Vec::from_iter(ports.iter().take(SHOWN_MAX).map(u16::to_string)).join(", ");
    match ports.len() {
        1 => format!("port {shown}"),
        2..=SHOWN_MAX => format!("ports {shown}"),
        count => format!("ports {shown} and {} more", count - SHOWN_MAX),
    }
}
