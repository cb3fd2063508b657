//! Operations for a local cluster: readiness, new nodes, and faults that a run would refuse.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ordeal_base::node_id::NodeId;
use ordeal_lab::disk::Disks;

use super::external::MARKER;
use super::{Cluster, NodeState, roles_of};

/// A node that needs a quorum may never be ready while other faults last.
const IMPAIRED_START_TIME_MIN: Duration = Duration::from_secs(5);

impl Cluster {
    /// Returns whether this machine can replace the clocks of any program.
    #[must_use]
    pub fn can_replace_clocks() -> bool {
        ordeal_lab::clocks::follows_exec()
    }

    /// Returns whether the first start of the system file in this directory has succeeded.
    #[must_use]
    pub fn is_set_up(dir: &Path) -> bool {
        dir.join(MARKER).exists()
    }

    /// Allows the faults that a run injects only into systems that claim to tolerate them.
    pub fn allow_untolerated_faults(&mut self) {
        self.capabilities.tolerates_corrupt_packets = true;
        self.capabilities.allows_clock_drift = true;
    }

    /// Prepares a node that will join the others, but does not start it. The network must have an address for it.
    pub fn add_node(&mut self, node: NodeId) -> anyhow::Result<()> {
        self.add_slot(node)?;
        self.slot(node)?.has_rejoined.store(true, Ordering::Relaxed);
        self.config.nodes.push(node);
        self.config.nodes.sort();
        self.roles = roles_of(&self.capabilities, &self.config.nodes);
        if self.config.disks == Disks::Forgetting {
            self.mount_disks(&[node])?;
        }
        self.replace_clocks(&[node])
    }

    /// Kills a node and forgets it. Its files stay, and a simulated disk is not written to them.
    pub fn remove_node(&mut self, node: NodeId) -> anyhow::Result<()> {
        if matches!(self.state(node), NodeState::Up { .. }) {
            self.act(&super::Action::Kill { node })?;
        }
        let slot = self.slot(node)?;
        slot.kill_guests();
        if let Some(disk) = &slot.disk {
            disk.unmount()?;
        }
        self.slots.remove(&node);
        self.config.nodes.retain(|other| *other != node);
        self.roles = roles_of(&self.capabilities, &self.config.nodes);
        Ok(())
    }

    /// Returns why the cluster did not serve at its start, if it did not.
    #[must_use]
    pub fn start_problem(&self) -> Option<&str> {
        self.start_problem.get().map(String::as_str)
    }

    /// Ends a start that cannot succeed. An existing local cluster keeps running, because only then can it be repaired.
    pub(super) fn give_up_start(&self, problem: &str, hint: &str) -> anyhow::Result<()> {
        anyhow::ensure!(self.may_start_partly(), "{problem}\nhint: {hint}");
        self.start_problem.get_or_init(|| problem.to_owned());
        Ok(())
    }

    /// Returns why a running node is not ready, if it is not.
    #[must_use]
    pub fn unready_reason(&self, node: NodeId) -> Option<String> {
        if !self.is_listening(node) {
            return Some("it has no port open".to_owned());
        }
        self.lifecycle().probe_ready(node, &|| self.output(node)).err().map(|error| format!("{error:#}"))
    }

    /// Returns how long a restarted node may take to become ready.
    #[must_use]
    pub fn ready_timeout(&self, has_faults: bool) -> Duration {
        let impaired = (2 * self.start_time).max(IMPAIRED_START_TIME_MIN);
        if has_faults { impaired } else { self.capabilities.start_timeout }
    }
}
