//! Converts a schedule of `ordeal run --schedule` to a simulation with the same faults at the same times.
//!
//! There are no other faults. Those that need real processes are rejected by name.

use ordeal_client::wire::{GroupId, NodeId};
use ordeal_harness::lab::Shape;
use ordeal_harness::lab::disk::Trouble;
use ordeal_harness::plan::{self, Anchor, MembersChange, PlannedFault, ReadLevel, Role, Victims, kinds};

use crate::crashes::{Death, Power};
use crate::plan::Plan;
use crate::script::{Act, Fault, Line, Script, Ways, When, Who, Wish, calls};
use crate::shards::Reshape;

/// The world of a schedule; the error says what it cannot play.
pub fn world(schedule: &plan::Script) -> Result<(Plan, Script), String> {
    let asked = schedule.asked.settings(1, kinds(&schedule.faults));
    let plan = Plan {
        seed: asked.seed,
        nodes: asked.nodes.into(),
        groups: asked.groups.into(),
        shards: asked.shards.into(),
        replicas: asked.replicas.map_or(0, u64::from),
        clients: asked.clients.into(),
        slots: asked.keys.into(),
        seconds: asked.time_ms.div_ceil(1_000),
        deadline_us: asked.op_timeout_ms * 1_000,
        stale_reads: u64::from(asked.read_level == ReadLevel::Stale),
        follower_reads: u64::from(asked.read_level == ReadLevel::Follower),
        sharing: 1,
        snapshot_entries: 1_000,
        trailing_entries: 50,
        chunk_bytes: 256 << 10,
        append_bytes: 1 << 20,
        election_ticks: 25,
        delay_us_min: 100,
        delay_us_max: 500,
        ..Plan::default()
    };
    let mut lines = calls(&plan);
    for planned in &schedule.faults {
        let told = |what: String| format!("`{planned}`: the simulator {what}");
        lines.extend(lines_of(planned, &plan).map_err(told)?);
    }
    lines.sort_by_key(|line| line.at_us);
    Ok((plan, Script(lines)))
}

/// A fault with its end: one line, or one for each.
fn lines_of(planned: &PlannedFault, plan: &Plan) -> Result<Vec<Line>, String> {
    if let Some(Anchor::Leads { .. } | Anchor::Passed { .. } | Anchor::BeforeSync { .. }) = planned.anchor {
        return Err("begins nothing but at a time".to_owned());
    }
    let (at_us, lasts_us) = (planned.at_ms * 1_000, planned.for_ms * 1_000);
    let nodes = |victims: &Victims| who(victims, plan);
    let lasting = |fault: Fault| vec![Line { at_us, act: Act::Fault { fault, lasts_us } }];
    let both =
        |begin: Act, end: Act| vec![Line { at_us, act: begin }, Line { at_us: at_us + lasts_us, act: end }];
    let ask = |who: Who, what: Wish| Act::Fault { fault: Fault::Ask { who, what }, lasts_us: 0 };
    Ok(match &planned.fault {
        plan::Fault::Kill { victims } => {
            lasting(Fault::Crash { who: nodes(victims)?, when: When::Now, death: Death::AT_ONCE })
        }
        plan::Fault::Pause { victims } => lasting(Fault::Pause { who: nodes(victims)? }),
        plan::Fault::Power { victims, loss } => {
            let keep_percent = u64::from(loss.keep_percent);
            let torn_bytes = u64::try_from(loss.torn.bytes()).expect("a block is small");
            let power = Some(Power { torn_bytes, keep_percent, again: 0 });
            let death = Death { after: Some(0), power };
            lasting(Fault::Crash { who: nodes(victims)?, when: When::Now, death })
        }
        plan::Fault::Disk { victims, trouble: Trouble::Errors { from } } => {
            vec![Line {
                at_us,
                act: Act::Fault {
                    fault: Fault::FailDisk { who: nodes(victims)?, after: from - 1 },
                    lasts_us: 0,
                },
            }]
        }
        plan::Fault::Disk { victims, trouble: Trouble::Full } => {
            lasting(Fault::Fill { who: nodes(victims)? })
        }
        plan::Fault::Cut { victims, ways } => {
            let ways = match ways {
                plan::Ways::Out => Ways::Out,
                plan::Ways::In => Ways::In,
                plan::Ways::Both => Ways::Both,
            };
            lasting(Fault::Cut { who: nodes(victims)?, ways })
        }
        plan::Fault::Partition { shape, around } => {
            let (few, ways) = match shape {
                Shape::Isolate | Shape::Minority => (1, Ways::Both),
                Shape::Halves => (around.named().len() / 2, Ways::Both),
                Shape::Mute => (1, Ways::Out),
                Shape::Deaf => (1, Ways::In),
                Shape::Bridge | Shape::Ring => return Err(format!("knows no {shape}")),
            };
            let who = match around {
                Victims::Role { role: Role::Leader, .. } if few <= 1 => Who::Leader,
                Victims::Role { .. } | Victims::Nodes(_) => {
                    Who::Nodes(around.named().iter().copied().take(few).collect())
                }
            };
            lasting(Fault::Cut { who, ways })
        }
        plan::Fault::Members { change: MembersChange::Leaves(victims) } => match nodes(victims)? {
            Who::Leader => return Err("removes nodes by their names only".to_owned()),
            who @ Who::Nodes(_) => both(ask(who.clone(), Wish::Remove), ask(who, Wish::Add)),
        },
        plan::Fault::Transfer { order } => {
            vec![Line { at_us, act: ask(Who::Nodes(order[..1].to_vec()), Wish::Transfer) }]
        }
        plan::Fault::JoinLeave { group } => {
            let group = GroupId(*group);
            both(Act::Reshape(Reshape::Leave(group)), Act::Reshape(Reshape::Join(group)))
        }
        plan::Fault::Members { change: MembersChange::Joins(_) }
        | plan::Fault::MoveShards { .. }
        | plan::Fault::Packets { .. }
        | plan::Fault::Disk { trouble: Trouble::Slow { .. }, .. }
        | plan::Fault::Damage { .. }
        | plan::Fault::Clocks { .. }
        | plan::Fault::Resources { .. }
        | plan::Fault::Episode { .. }
        | plan::Fault::KillMover { .. } => return Err("has nothing of the kind".to_owned()),
    })
}

/// The nodes of a role that is the same at any time, or the leader.
fn who(victims: &Victims, plan: &Plan) -> Result<Who, String> {
    let Victims::Role { role, otherwise } = victims else { return Ok(Who::Nodes(victims.named().to_vec())) };
    let count = match role {
        Role::Leader => return Ok(Who::Leader),
        Role::Minority | Role::Majority | Role::All => {
            role.count(usize::try_from(plan.nodes).expect("a world is small"))
        }
        Role::Follower | Role::Controller | Role::Source | Role::Recipient | Role::Fresh => {
            return Err(format!("does not know who is `{role}`"));
        }
    };
    let others = plan.node_ids().filter(|node| !otherwise.contains(node));
    let mut nodes: Vec<NodeId> = otherwise.iter().copied().chain(others).take(count).collect();
    nodes.sort();
    Ok(Who::Nodes(nodes))
}
