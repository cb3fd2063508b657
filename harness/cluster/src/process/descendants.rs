//! Notices when a process that a node has started itself dies of a fatal signal, such as a worker that its master replaces.
//!
//! Only a parent can wait for a process, but a pidfd tells anyone how it has ended. The processes are listed at intervals,
//! so one that lives for less than that may be missed.

use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use ordeal_base::threads::Lock;
use ordeal_lab::exit_watch::ExitWatch;
use ordeal_system::FatalSignal;

use super::Process;

const LIST_INTERVAL: Duration = Duration::from_millis(200);
/// Each watch takes one of the harness's descriptors.
const WATCHES_MAX: usize = 64;

impl Process {
    /// Watches the descendants of one start in the background, until `stopped` closes.
    pub(super) fn watch_descendants(
        self: &Arc<Self>,
        generation: u64,
        stopped: mpsc::Receiver<()>,
    ) -> anyhow::Result<()> {
        let this = Arc::clone(self);
        self.thread("workers", move || {
            let mut watches: BTreeMap<i32, ExitWatch> = BTreeMap::new();
            while stopped.recv_timeout(LIST_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
                watches.retain(|_, watch| {
                    let Some(status) = watch.status() else { return true };
                    if status.signal().is_some()
                        && let Some(signal) = FatalSignal::of_status(status)
                    {
                        this.note_dead_descendant(generation, signal);
                    }
                    false
                });
                let roots = this.life.locked().current.roots.clone();
                for pid in this.own_pids() {
                    if watches.len() < WATCHES_MAX
                        && !roots.contains(&pid)
                        && !watches.contains_key(&pid)
                        && let Some(watch) = ExitWatch::open(pid)
                    {
                        watches.insert(pid, watch);
                    }
                }
            }
        })
    }

    fn note_dead_descendant(&self, generation: u64, signal: FatalSignal) {
        let mut life = self.life.locked();
        if life.generation == generation && life.current.ended.is_none() && !self.accepts(signal) {
            life.crash(self.node, &format!("one of its processes died of {signal}")).signal = Some(signal);
        }
    }
}
