//! The episode `grow`: the spare node joins, gets a group of its own and a share of the shards, and gives them back.
//!
//! A crash or a partition interrupts each of those changes, which must then finish in the healed cluster.

use std::time::Duration;

use ordeal_client::wire::NodeId;
use ordeal_cluster::Action;
use ordeal_plan::FaultKind;
use ordeal_system::Contact;
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::super::context::{Context, Halt, Step};
use super::admin::{FINISH_TIMEOUT, RETRY_PAUSE, contact, report_stuck, with_spare};
use crate::nemesis::action_error::ScheduleError;
use crate::nemesis::target::FaultTarget;

/// The group that holds the shard map, and no data.
const CONTROLLER: u32 = 0;
/// The fault comes within this many failover times of the request, and lasts for up to that many.
const DELAY_FAILOVERS: f64 = 0.5;
const FAULT_FAILOVERS: f64 = 1.5;
/// The timeout of one request in the healed cluster.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// An idempotent request to the admin API, which returns its evidence.
type Change<'a> = &'a (dyn Fn(&Contact) -> Result<String, String> + Sync);

pub fn grow(cx: &mut Context<'_>) -> Step {
    let settings = cx.run.spec.settings();
    if !cx.capabilities.creates_groups || settings.spare().is_none() || settings.shards <= settings.groups {
        return Err(
            cx.not_reached("only the built-in store can grow, with a spare node and more shards than groups")
        );
    }
    with_spare(cx, grow_and_shrink)
}

fn grow_and_shrink(cx: &mut Context<'_>) -> Step {
    let admin = cx.cluster.system().admin().ok_or(Halt::NotReached)?;
    let spare = cx.run.spec.settings().spare().ok_or(Halt::NotReached)?;
    let group = cx.run.spec.settings().groups + 1;
    // The new group keeps one copy of its data.
    if let Some(audit) = &cx.run.audit {
        audit.suspend();
    }
    let add = |contact: &Contact| {
        admin.add(contact, CONTROLLER, spare, &contact.members[&spare])?;
        Ok("the leader committed the change".to_owned())
    };
    change_under_fault(cx, spare, format!("add {spare} in g{CONTROLLER}"), &add)?;
    cx.wait(0.0)?;

    // From here on, the spare has data that the final reads need, so the end of the run's time must not end the episode.
    let create = |contact: &Contact| admin.create_group(contact, group, spare);
    change_under_fault(cx, spare, format!("grow by g{group} on {spare}"), &create)?;
    let served = cx.serve(30);
    let leave = |contact: &Contact| admin.dissolve_group(contact, group);
    change_under_fault(cx, spare, format!("shrink by g{group} on {spare}"), &leave)?;
    served
}

fn change_under_fault(cx: &mut Context<'_>, spare: NodeId, name: String, change: Change<'_>) -> Step {
    // 1. The first attempt meets a fault, if there is time for one.
    cx.renew();
    let since_ns = cx.run.session.now_ns();
    let mut contact = contact(cx, 2.0);
    let interrupted = std::thread::scope(|scope| {
        scope.spawn(|| change(&contact));
        interrupt(cx, spare)
    });
    if let Err(Halt::Failed(_)) = interrupted {
        return interrupted;
    }

    // 2. The healed cluster must finish the change.
    contact.deadline = ATTEMPT_TIMEOUT;
    let deadline = cx.now() + FINISH_TIMEOUT;
    loop {
        match change(&contact) {
            Ok(proof) => return cx.log(FaultKind::Members, name, since_ns, &proof),
            // The signal may have stopped the nodes too.
            Err(_) if cx.run.session.interrupt.is_requested() && !cx.is_up(spare) => {
                return Err(Halt::NotReached);
            }
            Err(_) if cx.now() < deadline => std::thread::sleep(RETRY_PAUSE),
            Err(error) => {
                report_stuck(cx, "a change of the cluster's size", &format!("{name}: {error}"));
                cx.run.session.stop.set();
                return Err(Halt::NotReached);
            }
        }
    }
}

/// Takes the spare or another node away for a moment.
fn interrupt(cx: &mut Context<'_>, spare: NodeId) -> Step {
    cx.wait_up_to(DELAY_FAILOVERS)?;
    let victim = *[spare, cx.leader, cx.nodes[0]].choose(&mut cx.rng).expect("there are candidates");
    let kills = cx.allows(FaultKind::Kill) && (!cx.can_split() || cx.rng.random());
    if kills && victim == spare {
        return restart_spare(cx, spare);
    }
    if kills {
        cx.crash(&[victim])?;
    } else {
        cx.block(|from, to| from == victim || to == victim)?;
    }
    let waited = cx.wait_up_to(FAULT_FAILOVERS);
    cx.heal()?;
    waited
}

/// The injector's faults never hit the spare, because a schedule cannot name it.
fn restart_spare(cx: &mut Context<'_>, node: NodeId) -> Step {
    let name = format!("kill {node}");
    let since_ns = cx.run.session.now_ns();
    let perform = |action| {
        FaultTarget::perform(cx.cluster, &action)
            .map_err(|error| ScheduleError::new(error.cause, name.clone(), error.reason))
    };
    let killed = perform(Action::Kill { node })?;
    perform(Action::Start { node })?;
    cx.log(FaultKind::Kill, name, since_ns, &killed.proof)
}
