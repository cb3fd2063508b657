//! Episodes that interrupt membership changes, leadership transfers, maintenance actions and shard migrations. They
//! run only on systems with an admin API.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ordeal_client::wire::NodeId;
use ordeal_cluster::{Action, NotVerified};
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_plan::{Entry, FaultKind, Plan};
use ordeal_results::artifacts::Event;
use ordeal_system::{Contact, Moving};
use rand::RngExt;

use super::super::context::names::ACTION_PREFIX;
use super::super::context::{Context, HOP, Halt, Step, TIMEOUT_FAILOVERS};
use super::removal::{Demand, Removal};
use crate::nemesis::action_error::ScheduleError;
use crate::nemesis::active::ActiveFaults;
use crate::nemesis::admin::{CHANGE_TIMEOUT, Changes, restore};
use crate::nemesis::target::FaultTarget;
use crate::recovery::stall_limit;

/// How long a healed cluster may take to finish a change.
pub(super) const FINISH_TIMEOUT: Duration = Duration::from_secs(20);
const TRANSFER_TIMEOUT_MIN: Duration = Duration::from_secs(2);
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Asks a leader in the minority for changes that would give it a quorum, then completes one change for real.
pub fn reconfigure(cx: &mut Context<'_>) -> Step {
    if !cx.capabilities.admits_spares {
        return replace_member(cx);
    }
    with_spare(cx, change_members)
}

/// Starts the spare node, lets `body` change the members, and restores them.
pub(crate) fn with_spare(cx: &mut Context<'_>, body: impl FnOnce(&mut Context<'_>) -> Step) -> Step {
    cx.run.audit.iter().for_each(|audit| audit.begin_membership_change());
    let spare = cx.run.spec.settings().spare();
    if let Some(node) = spare {
        FaultTarget::perform(cx.cluster, &Action::Start { node })
            .map_err(|error| ScheduleError::new(error.cause, "add a node".to_owned(), error.reason))?;
    }
    let outcome = body(cx);
    restore_members(cx)?;
    outcome
}

/// Heals the cluster, and gives it its initial members.
pub(super) fn restore_members(cx: &mut Context<'_>) -> Step {
    cx.heal()?;
    let limit = if cx.run.session.stop.is_set() { Duration::ZERO } else { FINISH_TIMEOUT };
    if restore(cx.cluster, &cx.run.session.plan, limit).is_some() {
        // The end of the run tries again, and reports a failure.
        cx.run.session.stop.set();
    }
    Ok(())
}

/// Removes a running node, restarts one of the others, and adds the node again with an empty data directory. Once
/// begun, the change is completed even if the run is ending.
fn replace_member(cx: &mut Context<'_>) -> Step {
    let node = if cx.coin() { cx.leader } else { cx.sides().pivot[0] };
    let node = cx.cluster.files().corrupted().unwrap_or(node);
    let mut removal = Removal::begin(cx, node);
    removal.remove(cx, Demand::Require)?;
    let mut served = cx.serve(10);
    if cx.coin() && served.is_ok() {
        served = cx.restart(&cx.others(&[node])[..1]);
    }
    removal.finish(cx)?;
    served
}

/// Heals the cluster, and requires that a request which has worked before can finish again.
fn require_again(cx: &mut Context<'_>, name: &str, mut request: impl FnMut() -> Result<(), String>) -> Step {
    cx.recover_midway()?;
    let deadline = cx.now() + stall_limit(cx.run, cx.cluster);
    // The request may need every node.
    while cx.cluster.supervisor().expected_nodes() == cx.cluster.nodes()
        && let Err(error) = request()
        && !cx.run.session.stop.wait(RETRY_PAUSE)
    {
        if cx.now() >= deadline {
            report_stuck(cx, name, &error);
            break;
        }
    }
    Ok(())
}

/// Runs a maintenance action while a follower lags, and then again on a node that crashes meanwhile.
pub fn action(cx: &mut Context<'_>) -> Step {
    // A system may refuse an action while another is running.
    cx.run.suspends_actions.store(true, Ordering::Relaxed);
    let outcome = action_with_crash(cx);
    cx.run.suspends_actions.store(false, Ordering::Relaxed);
    outcome
}

fn action_with_crash(cx: &mut Context<'_>) -> Step {
    let (system, name) =
        (cx.cluster.system(), cx.name.strip_prefix(ACTION_PREFIX).unwrap_or_default().to_owned());
    let lagging = if cx.can_split() && cx.coin() { cx.sides().pivot } else { Vec::new() };
    if !lagging.is_empty() {
        cx.isolate(&lagging)?;
    }
    cx.serve(20)?;
    let (node, since) = (cx.others(&lagging)[0], Instant::now());
    let answer =
        system.action(&name, node).map_err(|error| cx.not_reached(format!("{name} failed: {error:#}")))?;
    let took = since.elapsed();
    cx.note(format!("{name} on {node}: {answer}"));
    cx.heal()?;
    cx.serve(20)?;
    std::thread::scope(|scope| {
        scope.spawn(|| system.action(&name, node));
        let delay = took.mul_f64(cx.rng.random());
        cx.sleep(delay)?;
        cx.restart(&[node])
    })?;
    // Only the leader may take it.
    let mut nodes = [vec![node], cx.others(&[node])].concat().into_iter().cycle();
    require_again(cx, &format!("the action {name}"), || {
        system.action(&name, nodes.next().unwrap_or(node)).map(drop).map_err(|error| format!("{error:#}"))
    })
}

/// A request to the cluster's admin API.
type Request<'a> = Box<dyn Fn(&Contact) -> Result<(), String> + Sync + 'a>;

/// Draws a change of the members. Returns its node, whether that is added, and the request.
pub(crate) fn draw_change<'a>(cx: &mut Context<'a>) -> Step<(NodeId, bool, Request<'a>)> {
    let admin = cx.cluster.system().admin().ok_or(Halt::NotReached)?;
    let group = cx.group;
    let (subject, adds) = match cx.run.spec.settings().spare() {
        Some(node) if cx.coin() => (node, true),
        _ => (cx.sides().pivot[0], false),
    };
    let change = move |contact: &Contact| match adds {
        true => admin.add(contact, group, subject, &contact.members[&subject]),
        false => admin.remove(contact, group, subject),
    };
    Ok((subject, adds, Box::new(change)))
}

fn change_members(cx: &mut Context<'_>) -> Step {
    let (sides, old, group) = (cx.sides(), cx.leader, cx.group);
    let (subject, adds, change) = draw_change(cx)?;
    let since_ns = cx.run.session.now_ns();
    let bystander = *cx.others(&[old, subject]).first().ok_or(Halt::NotReached)?;
    // Only a cluster that grows keeps its quorum without the bystander.
    let misses_change = adds && cx.allows(FaultKind::Kill) && cx.coin();
    if misses_change {
        cx.crash(&[bystander])?;
    } else if cx.can_split() {
        // The request times out before a successor could receive it.
        let (short_timeout_contact, majority) = (contact(cx, 0.9), cx.others(&sides.leading));
        cx.slow_links()?;
        std::thread::scope(|scope| {
            scope.spawn(|| change(&short_timeout_contact));
            let hops = if cx.coin() { 0.5 } else { 6.0 };
            cx.wait_up_to(hops * HOP)?;
            cx.isolate(&majority)
        })?;
        // A change that got far enough leaves neither side with a quorum.
        if cx.elected_within(2.0, &majority).is_ok() {
            cx.replaced(old, &majority)?;
        }
        cx.heal()?;
        compare_replicas(cx)?;
    }
    cx.until(20.0, || change(&contact(cx, 4.0)).ok())?;
    // The bystander must find the change in its log, in its own snapshot, or in the leader's.
    if misses_change || cx.coin() {
        cx.compact_log(if misses_change { old } else { bystander })?;
    }
    if misses_change {
        cx.heal()?;
    } else {
        cx.restart(&[bystander])?;
    }
    compare_replicas(cx)?;
    if adds && cx.can_split() {
        // Splits the new configuration evenly. A node that counts the old one would see a quorum.
        let followers = cx.others(&[cx.elected(&cx.cluster.all_nodes())?]);
        cx.isolate(&followers[..=cx.nodes.len() / 2])?;
        cx.wait(1.5)?;
    }
    let verb = if adds { "add" } else { "remove" };
    let name = format!("{verb} {subject}{}", cx.capabilities.group_phrase(" in ", group));
    cx.log(FaultKind::Members, name, since_ns, "the leader committed the change")
}

/// Transfers leadership, and keeps the old leader from hearing the result.
pub fn transfer(cx: &mut Context<'_>) -> Step {
    let admin = cx.cluster.system().admin().ok_or(Halt::NotReached)?;
    let (old, followers, group) = (cx.leader, cx.others(&[cx.leader]), cx.group);
    let (term, contact, since_ns) = (cx.term(old), contact(cx, 2.0), cx.run.session.now_ns());
    // Quick enough that the successor serves before the old leader times out.
    cx.delay_links(HOP / 3.0)?;
    let (request, has_begun) = std::thread::scope(|scope| {
        let request = scope.spawn(|| admin.transfer(&contact, group, followers[0]));
        let has_begun = cx.until(TIMEOUT_FAILOVERS, || {
            followers
                .iter()
                .find(|&&node| cx.view(node).is_some_and(|view| view.term > term || view.leads && term == 0))
        });
        let has_begun = has_begun.and_then(|_| if cx.can_split() { cx.isolate(&[old]) } else { Ok(()) });
        (request.join(), has_begun)
    });
    if let (Ok(Err(error)), Err(Halt::NotReached)) = (request, &has_begun) {
        cx.not_reached(format!("the transfer failed: {error}"));
    }
    has_begun?;
    let new = cx.elected(&followers)?;
    // The transfer has happened, even if the episode's time ends before the new leader serves.
    log_transfer(cx, old, new, since_ns)?;
    if cx.can_split() {
        cx.replaced(old, &followers)?;
    }
    if !cx.can_split() {
        return cx.serve(100);
    }
    // Another episode may be using this one as its situation.
    if cx.done.during.is_some() {
        return Ok(());
    }
    require_transfer(cx, followers[0])
}

/// Logs a transfer that began at `since_ns`, and whose result a probe has shown.
pub(crate) fn log_transfer(cx: &mut Context<'_>, old: NodeId, new: NodeId, since_ns: u64) -> Step {
    let name = format!("transfer{} from {old} to {new}", cx.capabilities.group_phrase(" ", cx.group));
    cx.log(FaultKind::Transfer, name, since_ns, "the new leader reports it")
}

/// Heals the cluster, and requires that it can transfer the leadership.
pub(crate) fn require_transfer(cx: &mut Context<'_>, to: NodeId) -> Step {
    let (admin, group, contact) =
        (cx.cluster.system().admin().ok_or(Halt::NotReached)?, cx.group, contact(cx, 2.0));
    let contact = Contact { deadline: contact.deadline.max(TRANSFER_TIMEOUT_MIN), ..contact };
    require_again(cx, "a leadership transfer", || admin.transfer(&contact, group, to))
}

/// Moves shards while clients retry old writes, and removes a leader or restarts everything midway.
pub(crate) fn interrupt_migration(cx: &mut Context<'_>) -> Step {
    let shards = cx.run.spec.settings().shards;
    let first = cx.rng.random_range(0..shards);
    cx.clients.lose_replies(true);
    cx.serve(10)?;
    let since_ns = cx.run.session.now_ns();
    cx.slow_links()?;
    let moves: Vec<_> = (0..shards.min(4))
        .flat_map(|next| cx.cluster.membership().open_move((first + next) % shards, 1))
        .collect();
    let last = moves.last().ok_or(Halt::NotReached)?;
    cx.group = [last.from, last.to, 0][cx.rng.random_range(0..3)];
    cx.nodes = cx.cluster.nodes().to_vec();
    let leader = cx.elected(&cx.nodes)?;
    cx.wait_up_to(12.0 * HOP)?;
    if cx.can_split() && cx.coin() {
        cx.isolate(&[leader])?;
        cx.wait(3.0)?;
    } else if cx.coin() {
        cx.restart(&cx.nodes.clone())?;
    } else {
        cx.restart(&[leader])?;
    }
    cx.heal()?;
    settle(cx, moves, since_ns)
}

/// Requires that migrations which began at `since_ns` finish in the healed cluster.
pub fn settle(cx: &mut Context<'_>, moves: Vec<Moving>, since_ns: u64) -> Step {
    // The faults are over, so this wait is recovery, and the run's time does not limit it.
    cx.allow_overrun(FINISH_TIMEOUT * 5);
    cx.group = 0;
    for moving in moves {
        let (settle, deadline) = (Action::Settle { shard: moving.shard }, cx.now() + FINISH_TIMEOUT);
        let evidence = loop {
            match cx.cluster.act(&settle) {
                Ok(evidence) => break evidence,
                Err(_) if cx.now() < deadline => cx.wait(0.2)?,
                Err(reason) => {
                    report_stuck_migration(cx, &reason);
                    return Ok(());
                }
            }
        };
        let name = format!("move s{} from g{} to g{}", moving.shard, moving.from, moving.to);
        cx.log(FaultKind::MoveShards, name, since_ns, &evidence.proof)?;
    }
    Ok(())
}

/// Runs one admin fault of the uniform strategy.
pub fn random(cx: &mut Context<'_>, kind: FaultKind) -> Step {
    let for_ms = cx.failover().as_millis().try_into().expect("the failover time is bounded");
    let faults = vec![Entry::timed(0, for_ms, cx.sample(kind))];
    let session = &cx.run.session;
    let plan = Plan::of(session.plan.settings.clone(), faults);
    let changes = Changes {
        plan: &plan,
        target: cx.cluster,
        events: &session.events,
        now_ns: &|| session.now_ns(),
        active_faults: &ActiveFaults::default(),
        start: Instant::now(),
        timeout: CHANGE_TIMEOUT,
        stop: session.stop,
        cutoff: None,
    };
    let id = cx.next_id().0;
    match changes.run_numbered(kind, id) {
        // No other fault is active, so the change must succeed.
        Err(ScheduleError::NotVerified { reason, .. }) => report_stuck_migration(cx, &reason),
        Err(error) => return Err(error.into()),
        Ok(_) => {}
    }
    let began = session.dir.read_events()?.into_iter().rev().find_map(|event| match event {
        Event::FaultBegan { fault, name, evidence, .. } if fault == id => {
            Some((name, evidence.last()?.proof.clone()))
        }
        _ => None,
    });
    let (name, proof) = began.ok_or_else(|| cx.not_reached("the change did not finish"))?;
    cx.note_verified(kind, format!("{name}: {proof}"));
    Ok(())
}

pub fn contact(cx: &Context<'_>, failovers: f64) -> Contact {
    Contact { members: cx.cluster.lab().members(), deadline: cx.failover().mul_f64(failovers) }
}

/// A request may need a node that is lost, and that loss has been reported.
pub(super) fn report_stuck(cx: &Context<'_>, request: &str, reason: &str) {
    if cx.cluster.supervisor().lost().is_empty() {
        let text = format!("{request} did not finish in a healthy cluster: {reason}");
        cx.run.session.report(Problem::new(ProblemKind::NotRecovered, text));
    }
}

fn report_stuck_migration(cx: &Context<'_>, reason: &NotVerified) {
    report_stuck(cx, "a migration", &reason.to_string());
    cx.run.session.stop.set();
}

/// Probes until the replicas are seen at the same position, so that the monitor can compare them.
fn compare_replicas(cx: &Context<'_>) -> Step {
    let mut converged = 0;
    cx.wait_at_most(3.0, || {
        let mut views: Vec<_> = cx.nodes.iter().filter_map(|&node| cx.view(node)).collect();
        let voters = views.iter().find(|view| view.leads).map_or(usize::MAX, |view| view.voters.len());
        let newest = views.iter().map(|view| view.last).max();
        views.retain(|view| Some(view.applied) == newest);
        converged += usize::from(views.len() >= voters.min(cx.nodes.len()));
        converged >= 2
    })
}
