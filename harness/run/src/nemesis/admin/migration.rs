//! Starts a migration, polls until it reaches a given stage, and kills a leader involved in it.
//!
//! A stage may last only milliseconds. If it is missed the next one is used, and the fault's name says which.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ordeal_client::wire::{MoveStage, NodeId};
use ordeal_cluster::{Action, Evidence, NodeState, NotVerified};
use ordeal_plan::{Moment, Part};
use ordeal_system::{Moving, NodeView, leaders};

use super::{Change, Changes};

/// How long a migration is polled. A small shard migrates much faster.
const POLL_TIME_MAX: Duration = Duration::from_secs(2);
/// The pause between polls, about as long as a poll itself.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The leader to kill, and the migration stage at which to kill it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MigrationKill {
    pub shard: u32,
    pub steps: u32,
    pub part: Part,
    pub moment: Moment,
}

type Views = BTreeMap<NodeId, NodeView>;

impl Changes<'_> {
    /// Makes one attempt, reusing a migration that is already in progress.
    pub(crate) fn kill_during_migration(
        &self,
        kill: MigrationKill,
        change: &mut Change,
    ) -> Result<Evidence, NotVerified> {
        let moving = self.target.open_move(kill.shard, kill.steps)?;
        let (moment, views) = self.poll_until(&moving, kill.moment);
        let group = match kill.part {
            Part::Source => moving.from,
            Part::Recipient => moving.to,
            Part::Controller => 0,
        };
        let refuse = |reason: String| Err(NotVerified::new("kill-mover", reason));
        let Some(&(_, node)) = leaders(&views).get(&group) else {
            return refuse(format!("no node claims to lead g{group}"));
        };
        let _guard = self.active_faults.turn();
        let states = self.target.states();
        let is_up = |state: &NodeState| matches!(state, NodeState::Up { .. });
        if !states.get(&node).is_some_and(is_up) {
            return refuse(format!("{node}, the leader of g{group}, is no longer running"));
        }
        if states.values().filter(|state| is_up(state)).count() < 2 {
            return refuse(format!("{node}, the leader of g{group}, is the last running node"));
        }
        let proof = self.target.act(&Action::Kill { node })?;
        // The node counts as an active fault until it restarts.
        self.active_faults.begins();
        let Moving { shard, from, to } = moving;
        let (part, description) = (kill.part, moment.description());
        change.name =
            format!("kill {node}, the {part}'s leader of s{shard} from g{from} to g{to}, {description}");
        change.killed = Some(node);
        change.undo = vec![Action::Start { node }, Action::Settle { shard }];
        Ok(proof)
    }

    /// Polls a migration until it reaches `until` or a later stage. Returns the stage and the nodes' status.
    fn poll_until(&self, moving: &Moving, until: Moment) -> (Moment, Views) {
        let since = Instant::now();
        let mut begun = false;
        loop {
            let views = self.target.views();
            let now = moment(&views, moving, &mut begun);
            if now >= until || since.elapsed() >= POLL_TIME_MAX {
                return (now, views);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Returns a migration's stage, according to the leaders of its groups.
fn moment(views: &Views, moving: &Moving, begun: &mut bool) -> Moment {
    let leaders = leaders(views);
    let stage_in = |group: u32| -> Option<Option<MoveStage>> {
        let (_, leader) = leaders.get(&group)?;
        let replica = views.get(leader)?.groups.iter().find(|replica| replica.group == group)?;
        Some(replica.moves.get(&moving.shard).copied())
    };
    match (stage_in(moving.from), stage_in(moving.to)) {
        (Some(Some(MoveStage::Frozen)), _) => {
            *begun = true;
            Moment::Frozen
        }
        (Some(Some(_)), _) | (_, Some(Some(_))) => {
            *begun = true;
            Moment::Copied
        }
        (Some(None), Some(None)) if *begun => Moment::Over,
        _ => Moment::Opened,
    }
}

#[cfg(test)]
mod tests;
