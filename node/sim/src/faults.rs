//! Injects and heals a script's faults.

use ordeal_client::wire::{GroupId, NodeId};
use ordeal_node::raft::Role;

use crate::node::REDIAL_US;
use crate::packet::link_index;
use crate::script::{CrashPoint, Directions, Fault, Target};
use crate::world::{Event, World};

impl World {
    /// Injects a fault and schedules its end.
    pub fn inject(&mut self, fault: Fault, lasts_us: u64) {
        let target = self.resolve(fault.target());
        if target.is_empty() {
            return;
        }
        self.faults += 1;
        self.trace.record(self.now_us, &[8, target.len() as u64], || format!("fault at {target:?}: {fault}"));
        for &id in &target {
            match &fault {
                Fault::Crash { when: CrashPoint::Now, mode, .. } => self.crash(id, *mode),
                Fault::Crash { when, mode, .. } => self.node_mut(id).pending_crash = Some((*when, *mode)),
                Fault::FailDisk { after, .. } => self.node_mut(id).disk.fail_after(*after),
                Fault::Fill { .. } => self.node_mut(id).disk.fill(),
                Fault::Rot { .. } => match self.node_mut(id).disk.rot() {
                    Ok(corrupted) => self.corrupted += u64::from(corrupted),
                    Err(error) => self.disk_failed(id, &error),
                },
                Fault::Pause { .. } => self.node_mut(id).paused += 1,
                Fault::Cut { directions, .. } => {
                    self.change_links(id, &target, *directions, |count| *count += 1);
                }
                Fault::Stall { .. } => self.node_mut(id).stalled += 1,
                Fault::Reset { .. } => self.reset(id),
                Fault::Jump { ticks, .. } => self.jump(id, *ticks),
                Fault::Admin { what, .. } => self.start_admin_requests(id, *what),
            }
        }
        if lasts_us > 0 {
            self.schedule(lasts_us, Event::Heal { fault, target });
        }
    }

    /// Ends a fault, which `heal_all` may already have done.
    pub fn heal(&mut self, fault: &Fault, target: &[NodeId]) {
        self.trace
            .record(self.now_us, &[9, target.len() as u64], || format!("healed at {target:?}: {fault}"));
        for &id in target {
            match fault {
                Fault::Crash { .. } => self.restart(id),
                Fault::Pause { .. } if self.node(id).paused > 0 => {
                    self.node_mut(id).paused -= 1;
                    if self.node(id).paused == 0 {
                        self.resume(id);
                    }
                }
                Fault::Cut { directions, .. } => {
                    self.change_links(id, target, *directions, |count| *count = count.saturating_sub(1));
                }
                Fault::Stall { .. } if self.node(id).stalled > 0 => {
                    self.node_mut(id).stalled -= 1;
                    if self.node(id).stalled == 0 {
                        self.end_stall(id);
                    }
                }
                Fault::Fill { .. } => self.node_mut(id).disk.free(),
                Fault::Pause { .. }
                | Fault::Stall { .. }
                | Fault::FailDisk { .. }
                | Fault::Rot { .. }
                | Fault::Reset { .. }
                | Fault::Jump { .. }
                | Fault::Admin { .. } => {}
            }
        }
    }

    /// Ends all faults, and disables the random network and disk faults.
    pub fn heal_all(&mut self) {
        self.trace.record(self.now_us, &[10], || "all healed".to_owned());
        self.cut.fill(0);
        (self.plan.lost_permille, self.plan.doubled_permille, self.plan.late_permille) = (0, 0, 0);
        self.plan.slow_sync_permille = 0;
        for id in self.plan.node_ids() {
            self.node_mut(id).disk.free();
            if std::mem::take(&mut self.node_mut(id).stalled) > 0 {
                self.end_stall(id);
            }
            if std::mem::take(&mut self.node_mut(id).paused) > 0 {
                self.resume(id);
            }
            self.restart(id);
        }
    }

    /// Restarts a node if it is down. Two crashes may have overlapped, and a crash that waits for a write may
    /// never have fired.
    pub fn restart(&mut self, id: NodeId) {
        self.node_mut(id).pending_crash = None;
        if self.node(id).engine.is_none() && !self.node(id).dead {
            self.start(id);
        }
    }

    fn resolve(&self, target: &Target) -> Vec<NodeId> {
        match target {
            Target::Nodes(nodes) => nodes.clone(),
            Target::Leader => {
                let group = self.plan.group_ids().nth(1).expect("a plan has data groups");
                self.leader(group).into_iter().collect()
            }
        }
    }

    /// The leader of a group in the highest term.
    pub fn leader(&self, group: GroupId) -> Option<NodeId> {
        let leads = |id: &NodeId| {
            let status = self.node(*id).engine.as_ref()?.member(group)?;
            (status.role == Role::Leader).then_some((status.term, *id))
        };
        self.plan.node_ids().filter_map(|id| leads(&id)).max().map(|(_, id)| id)
    }

    fn change_links(
        &mut self,
        id: NodeId,
        side: &[NodeId],
        directions: Directions,
        change: impl Fn(&mut u32),
    ) {
        for other in self.plan.node_ids().filter(|other| !side.contains(other)) {
            if directions != Directions::In {
                change(&mut self.cut[link_index(id, other)]);
            }
            if directions != Directions::Out {
                change(&mut self.cut[link_index(other, id)]);
            }
        }
    }

    fn reset(&mut self, id: NodeId) {
        for other in self.plan.node_ids().filter(|&other| other != id) {
            for (from, to) in [(id, other), (other, id)] {
                self.epochs[link_index(from, to)] += 1;
                self.close(from, to);
                self.connect(from, to, REDIAL_US);
            }
        }
    }
}
