//! Takes a node out of the cluster, and adds it again.
//!
//! A system that admits spares lets the node run on. In any other, it stops, and later joins with an empty data directory.
//! Under faults a request may fail, or take effect although it times out. So each stage can be tried again, and
//! [`Removal::finish`] requires that a healed cluster gets through the rest.

use std::time::Duration;

use ordeal_client::wire::NodeId;
use ordeal_cluster::Replacement;
use ordeal_output::exit::Cause;
use ordeal_plan::FaultKind;
use ordeal_system::Contact;

use super::super::context::{Context, Halt, Step};
use super::admin::{contact, report_stuck, restore_members};
use crate::nemesis::action_error::ScheduleError;
use crate::recovery::stall_limit;

/// The failover times for which a request is tried while other faults last.
const ATTEMPT_FAILOVERS: f64 = 2.0;
const ATTEMPT_TIME_MIN: Duration = Duration::from_secs(1);

/// A node between the request to remove it and its return.
pub(crate) struct Removal {
    pub node: NodeId,
    /// Whether the cluster has confirmed that it is out.
    is_out: bool,
    /// Whether a change of the members had worked before this one.
    has_worked: bool,
}

/// The consequence of a failed request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Demand {
    /// Nothing, since other faults last.
    Attempt,
    /// The run ends, because the cluster is healed.
    Require,
}

impl Removal {
    /// Returns whether the run can remove a node of the role under attack now.
    pub fn is_possible(cx: &Context<'_>) -> bool {
        cx.allows(FaultKind::Members)
            && cx.role_index == 0
            && cx.nodes.len() >= 3
            && cx.cluster.system().admin().is_some()
            && cx.cluster.supervisor().lost().is_empty()
    }

    /// Tells the run that a node is about to be removed.
    pub fn begin(cx: &Context<'_>, node: NodeId) -> Removal {
        match &cx.run.audit {
            Some(audit) if cx.capabilities.admits_spares => audit.begin_membership_change(),
            Some(audit) => audit.suspend(),
            None => {}
        }
        Removal { node, is_out: false, has_worked: cx.injected.contains(&FaultKind::Members) }
    }

    /// Removes the node, unless that has happened.
    pub fn remove(&mut self, cx: &mut Context<'_>, demand: Demand) -> Step {
        if self.is_out {
            return Ok(());
        }
        let admin = cx.cluster.system().admin().ok_or(Halt::NotReached)?;
        let name = format!("remove {}", self.node);
        let since_ns = cx.run.session.now_ns();
        self.request(cx, &name, demand, |contact| match cx.capabilities.admits_spares {
            true => admin.remove(contact, cx.group, self.node),
            false => self.replacement(cx, contact.deadline).remove(),
        })?;
        self.is_out = true;
        cx.log(FaultKind::Members, name, since_ns, "the others no longer count it")
    }

    /// Adds the node again, after its removal.
    pub fn add(&mut self, cx: &mut Context<'_>, demand: Demand) -> Step {
        self.remove(cx, demand)?;
        let admin = cx.cluster.system().admin().ok_or(Halt::NotReached)?;
        let node = self.node;
        let name = format!("add {node}");
        let joins_empty = !cx.capabilities.admits_spares;
        let since_ns = cx.run.session.now_ns();
        self.request(cx, &name, demand, |contact| {
            if !joins_empty {
                return admin.add(contact, cx.group, node, &contact.members[&node]);
            }
            let replacement = self.replacement(cx, contact.deadline);
            // A join that has failed needs another removal.
            replacement.remove().and_then(|()| replacement.invite())
        })?;
        let proof = if joins_empty {
            let joined = self.replacement(cx, cx.capabilities.start_timeout).join();
            joined.map_err(|error| ScheduleError::of_step(name.clone(), &error))?
        } else {
            "the leader committed the change".to_owned()
        };
        cx.log(FaultKind::Members, name, since_ns, &proof)
    }

    /// Heals the cluster and brings the node back, even if the run is ending.
    pub fn finish(mut self, cx: &mut Context<'_>) -> Step {
        if cx.capabilities.admits_spares {
            return restore_members(cx);
        }
        cx.heal()?;
        self.add(cx, Demand::Require)
    }

    fn replacement<'a>(&self, cx: &Context<'a>, limit: Duration) -> Replacement<'a> {
        Replacement { cluster: cx.cluster, node: self.node, limit }
    }

    fn request(
        &self,
        cx: &Context<'_>,
        name: &str,
        demand: Demand,
        change: impl FnOnce(&Contact) -> Result<(), String>,
    ) -> Step {
        let mut contact = contact(cx, ATTEMPT_FAILOVERS);
        contact.deadline = match demand {
            Demand::Attempt => contact.deadline.max(ATTEMPT_TIME_MIN),
            Demand::Require => stall_limit(cx.run, cx.cluster).max(cx.capabilities.start_timeout),
        };
        let writes = cx.clients.writes();
        let Err(error) = cx.with_all_writers(|| change(&contact)) else { return Ok(()) };
        if demand == Demand::Attempt {
            return Err(Halt::NotReached);
        }
        // If the cluster serves and no change has ever worked, the mistake may be in the system file.
        let is_healthy = cx.clients.writes() > writes && !cx.cluster.supervisor().has_any_failed(cx.began);
        if is_healthy && !self.has_worked {
            return Err(ScheduleError::of(Cause::SetUp, name.to_owned(), &error).into());
        }
        report_stuck(cx, name, &error);
        cx.run.session.stop.set();
        Err(Halt::NotReached)
    }
}
