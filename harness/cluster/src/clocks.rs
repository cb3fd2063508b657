//! Gives nodes replacement clocks. Injects and clears clock faults, and verifies them with a reading taken inside the
//! node.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use ordeal_client::wire::NodeId;
use ordeal_lab::clocks::{ClockFault, Clocks, Speed};
use ordeal_system::NodeRole;

use crate::disks::NodeDisks;
use crate::environment::{Environment, Purpose};
use crate::per_node::PerNode;
use crate::process::Process;
use crate::{NodeState, Unmet, Verification};

/// How long to wait for a node to read its clock. Any node with timers does so far more often.
const READING_TIME_MAX: Duration = Duration::from_secs(2);

/// The replacement clocks of the nodes that need them, for a higher speed or for faults.
pub struct NodeClocks {
    env: Arc<Environment>,
    disks: Arc<NodeDisks>,
    speed: Speed,
    /// Whether the cluster was prepared for clock faults.
    allows_faults: bool,
    replaced: PerNode<Replaced>,
}

struct Replaced {
    clocks: Arc<Clocks>,
    takes_faults: bool,
}

impl NodeClocks {
    /// Returns how fast the nodes' time passes.
    pub fn speed(&self) -> Speed {
        self.speed
    }

    /// Fails if a program has kept real time while the others ran faster. No system need tolerate that.
    pub fn check_speed(&self) -> anyhow::Result<()> {
        if !self.speed.is_fast() {
            return Ok(());
        }
        for (node, replaced) in self.replaced.all() {
            replaced.clocks.check().map_err(|error| {
                anyhow::anyhow!("a process of {node} kept real time: {error:#}\nhint: use --speed 1")
            })?;
        }
        Ok(())
    }

    pub(crate) fn new(
        env: Arc<Environment>,
        disks: Arc<NodeDisks>,
        speed: Speed,
        allows_faults: bool,
    ) -> NodeClocks {
        NodeClocks { env, disks, speed, allows_faults, replaced: PerNode::new() }
    }

    /// Creates the clocks of a node, if it needs them. Its disk must be mounted.
    pub(crate) fn replace(&self, node: NodeId, role: &NodeRole) -> anyhow::Result<()> {
        let takes_faults = self.allows_faults && role.allows("clocks");
        if self.speed.is_fast() || takes_faults {
            let clocks = Clocks::new(self.speed, self.disks.find(node).map(|disk| disk.handler()))?;
            self.replaced.insert(node, Replaced { clocks: Arc::new(clocks), takes_faults });
        }
        Ok(())
    }

    pub(crate) fn remove(&self, node: NodeId) {
        self.replaced.remove(node);
    }

    pub(crate) fn find(&self, node: NodeId) -> Option<Arc<Clocks>> {
        Some(Arc::clone(&self.replaced.find(node)?.clocks))
    }

    pub(crate) fn is_faulty(&self, node: NodeId) -> bool {
        self.find(node).is_some_and(|clocks| clocks.page().is_faulty())
    }

    pub(crate) fn set(&self, process: &Process, fault: ClockFault) -> Verification {
        let drifts = matches!(fault, ClockFault::Leap { .. } | ClockFault::Pace { .. });
        // The user of a local cluster may try what the system does not claim to tolerate.
        if drifts && !self.env.capabilities.allows_clock_drift && self.env.purpose == Purpose::Test {
            return Err(Unmet("the system file does not set `tolerates_clock_drift`").into());
        }
        let pid = process.running_pid()?;
        let clocks = self.target(process.node())?;
        let page = clocks.page();
        page.set(Some(fault))?;
        // A thread that is blocked on a held sync does not read the clock.
        self.disks.hold_sync(process.node(), None);
        let applied = self.env.now_ns();
        let proof = match page.prove(Some(fault), READING_TIME_MAX) {
            // A server need not read its clock while it is idle or blocked.
            Err(error) if !self.env.capabilities.polls_clock => {
                page.set(None)?;
                return Err(error.context(Unmet("the node did not observe the clock fault")));
            }
            proof => proof.with_context(|| format!("pid {pid}"))?,
        };
        Ok((applied, format!("pid {pid}: {proof}")))
    }

    pub(crate) fn reset(&self, process: &Process) -> Verification {
        let clocks = self.target(process.node())?;
        let page = clocks.page();
        page.set(None)?;
        let applied = self.env.now_ns();
        let proof = match process.state() {
            NodeState::Up { pid } => {
                let proof = match page.prove(None, READING_TIME_MAX) {
                    Err(error) if !self.env.capabilities.polls_clock => {
                        format!("its clocks are reset; {error}")
                    }
                    proof => proof.with_context(|| format!("pid {pid}"))?,
                };
                format!("pid {pid}: {proof}")
            }
            NodeState::Paused { pid } => {
                format!("pid {pid} is paused, and will resume with correct clocks")
            }
            NodeState::Down | NodeState::Crashed { .. } => {
                "it is down, and will start with correct clocks".to_owned()
            }
        };
        Ok((applied, proof))
    }

    /// Returns the clocks of a node that may get clock faults.
    fn target(&self, node: NodeId) -> anyhow::Result<Arc<Clocks>> {
        ensure!(self.allows_faults, "this cluster was started without clock faults");
        match self.replaced.find(node) {
            Some(replaced) if replaced.takes_faults => Ok(Arc::clone(&replaced.clocks)),
            _ => anyhow::bail!("its role gets no clock faults"),
        }
    }
}
