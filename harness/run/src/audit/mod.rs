//! The durability audit. It injects nothing, and has two parts:
//!
//! - `values` counts the durable copies of each value when a client is shown it. Too few are a suspicion.
//! - `states` copies all disks at each class of file-system call.
//!
//! After the run, `confirm` restarts clusters from what a power loss would have left at those moments. Only a failed
//! restart is a finding.

mod confirm;
mod states;
mod values;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use ordeal_base::threads::Lock;
use ordeal_base::units::nanos;
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Cluster, roles_of};
use ordeal_lab::disk::image::Image;
use ordeal_lab::disk::{DiskView, Disks};
use ordeal_lab::{LabKind, disk};
use ordeal_plan::{FaultKind, has_episodes};
use ordeal_system::{Capabilities, Copies};
use ordeal_workload::Observers;

pub(super) use self::confirm::Confirmation;
use self::states::States;
use self::values::Values;
use crate::spec::TestSpec;

/// The workloads that write unique strings.
const WORKLOADS: [&str; 4] = ["mixed", "register", "append", "cas"];
const NOT_FOUND: &str = "no values audited: they do not appear on the disks";
/// Images keep old blocks alive, so larger disks are not copied.
const COPY_BYTES_MAX: usize = 1 << 30;

pub(super) struct Audit {
    camera: Arc<Camera>,
    values: Option<Arc<Values>>,
    states: Option<Arc<States>>,
    /// The reasons why a part is off.
    notes: Mutex<Vec<String>>,
}

/// The disks of all nodes at one instant.
struct Moment {
    time_ns: u64,
    images: Vec<(NodeId, Image)>,
}

/// Takes a [`Moment`].
struct Camera {
    origin: Instant,
    /// Empty before and after the audit, since the disks refer back to it.
    disks: Mutex<(Vec<NodeId>, Vec<DiskView>)>,
    has_refused: AtomicBool,
}

impl Audit {
    /// Returns the audit of a run whose clock began at `origin`, if it has one.
    pub(super) fn of(
        spec: &TestSpec,
        capabilities: &Capabilities,
        lab: LabKind,
        origin: Instant,
    ) -> Option<Audit> {
        let settings = spec.settings();
        let is_aimed = has_episodes(&spec.entries);
        if spec.options.audit != Some(true) {
            return None;
        }
        let camera =
            Arc::new(Camera { origin, disks: Mutex::default(), has_refused: AtomicBool::new(false) });
        let workload = settings.workload.to_string();
        let obstacle = || match spec.disks() {
            _ if capabilities.copy_obstacle.is_some() => capabilities.copy_obstacle.clone(),
            _ if !WORKLOADS.contains(&workload.as_str()) => {
                Some(format!("{workload} writes no unique strings"))
            }
            _ if !is_aimed && settings.faults.contains(&FaultKind::Damage) => {
                Some("files are damaged".to_owned())
            }
            Disks::Plain => disk::refused(lab).map(|_| "there are no simulated disks".to_owned()),
            Disks::Forgetting => None,
        };
        let obstacle = capabilities.durable_copies.and_then(|_| obstacle());
        let values = capabilities.durable_copies.filter(|_| obstacle.is_none()).map(|copies| {
            let first_role = roles_of(capabilities, &settings.node_ids()).swap_remove(0).nodes;
            let holders = settings.replicas.or(first_role.len().try_into().ok()).unwrap_or(settings.nodes);
            // A timed schedule may change the members at any time.
            let changes = !is_aimed && settings.faults.contains(&FaultKind::Members);
            let counts = [holders - u32::from(changes), holders - 1].map(|holders| count(copies, holders));
            Arc::new(Values::new(counts.into(), Arc::clone(&camera)))
        });
        let has_states =
            is_aimed && settings.faults.contains(&FaultKind::Power) && capabilities.takes_probe_writes;
        let no_copies = capabilities.copy_obstacle.as_ref().filter(|_| has_states);
        let states = (has_states && no_copies.is_none())
            .then(|| Arc::new(States::new(settings.seed, Arc::clone(&camera))));
        let mut notes = Vec::from_iter(obstacle.map(|obstacle| format!("no values audited: {obstacle}")));
        notes.extend(no_copies.map(|obstacle| format!("no crash states: {obstacle}")));
        if spec.options.audit_time.is_some() && !has_states {
            notes.push("no crash states: they need episodes, power losses and a key-value client".to_owned());
        }
        Some(Audit { camera, values, states, notes: notes.into() })
    }

    pub(super) fn needs_disks(&self) -> bool {
        self.values.is_some()
    }

    /// Begins, in a cluster that serves.
    pub(super) fn begin(&self, cluster: &Cluster, clients: &Observers) {
        *self.camera.disks.locked() =
            cluster.all_nodes().into_iter().zip(cluster.disks().all().map(|disk| disk.view())).unzip();
        if let Some(values) = &self.values {
            for (index, disk) in cluster.disks().all().enumerate() {
                disk.track(values.marks(index));
            }
            let _ = clients.witness.set(values.clone());
        }
        if let Some(states) = self.states.clone() {
            cluster.hub().listen(Box::new(move |node, side, call| states.note(node, side, call)));
        }
    }

    /// Switches the audit of values off if they cannot be found on the disks. It is called again and again.
    pub(super) fn calibrate(&self, cluster: &Cluster) {
        // A node that syncs nothing may hold all of its writes in a mapping.
        let write_back = || {
            for disk in cluster.disks().all() {
                let _ = disk.write_back();
            }
        };
        if self.values.as_ref().is_some_and(|values| !values.calibrate(&write_back)) {
            self.note(NOT_FOUND);
        }
    }

    /// Pauses until [`Audit::resume`], because a fault is about to change files.
    pub(super) fn suspend(&self) {
        self.values.iter().for_each(|values| values.set_suspended(true));
        self.suspend_states();
    }

    /// Pauses the copies of the disks, because a node may now have a reason not to start.
    pub(super) fn suspend_states(&self) {
        self.states.iter().for_each(|states| states.set_suspended(true));
    }

    /// Until [`Audit::resume`], a quorum of one node less will do.
    pub(super) fn begin_membership_change(&self) {
        self.values.iter().for_each(|values| values.set_changing(true));
        self.suspend_states();
    }

    /// Carries on in a cluster that has recovered, if it has all of its nodes.
    pub(super) fn resume(&self, cluster: &Cluster) {
        let is_whole =
            cluster.supervisor().expected_nodes() == cluster.nodes() && cluster.files().corrupted().is_none();
        self.values.iter().for_each(|values| values.set_suspended(!is_whole));
        self.values.iter().for_each(|values| values.set_changing(false));
        self.states.iter().for_each(|states| states.set_suspended(!is_whole));
    }

    fn end(&self) {
        self.suspend();
        *self.camera.disks.locked() = Default::default();
    }

    fn note(&self, note: &str) {
        self.notes.locked().push(note.to_owned());
    }
}

impl Camera {
    fn take(&self) -> Option<Moment> {
        let (nodes, views) = &*self.disks.locked();
        let (images, time_ns) = Image::of_all(views, || nanos(self.origin.elapsed()));
        let is_large = images.iter().map(Image::allocated).sum::<usize>() > COPY_BYTES_MAX;
        self.has_refused.fetch_or(is_large, Ordering::Relaxed);
        (!is_large && !nodes.is_empty())
            .then(|| Moment { time_ns, images: nodes.iter().copied().zip(images).collect() })
    }
}

/// Returns the number of copies that are promised among so many nodes.
fn count(copies: Copies, nodes: u32) -> u32 {
    match copies {
        Copies::Majority => nodes / 2 + 1,
        Copies::All => nodes.max(1),
        Copies::AtLeast(count) => count.min(nodes).max(1),
    }
}
