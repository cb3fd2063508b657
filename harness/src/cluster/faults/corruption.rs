//! Files of a node are damaged while it is dead. It is started with what is left; one that refuses was invited to, and gets back what it
//! had: whose log may have forgotten a promise must not vote again, and so a cluster would lose a member with each fault. One that
//! panics or hangs over what is left gets it back as well, and has crashed: the others may go on, but the run tells it.

use anyhow::Context;
use ordeal_client::wire::NodeId;

use super::Proven;
use crate::cluster::Cluster;
use crate::lab::corruption;
use crate::lab::corruption::Harm;

impl Cluster {
    pub(crate) fn damage(&self, node: NodeId, harm: Harm, seed: u64) -> Proven {
        let (applied, killed) = self.kill(node)?;
        // Damage is synced, too, and would wait behind a sync that is held.
        self.hold_sync(node, None);
        let told = corruption::harm(&self.data_dir(node), self.system.damaged_endings(), harm, seed)?;
        Ok((applied, format!("{killed}; {told}")))
    }

    pub(crate) fn start_damaged(&self, node: NodeId) -> Proven {
        let dir = self.data_dir(node);
        let proof = match self.start_node(node, true) {
            Ok((pid, address)) => format!("pid {pid} listens on {address} with what is left"),
            Err(refusal) => {
                corruption::mend(&dir)?;
                let (pid, address) = self.start_node(node, false).context("with its files as they were")?;
                format!(
                    "with what is left {refusal:#}; pid {pid} listens on {address} with what it had before"
                )
            }
        };
        corruption::forget(&dir);
        Ok(((self.clock)(), proof))
    }
}
