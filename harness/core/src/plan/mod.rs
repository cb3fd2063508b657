//! The plan of a run: its settings and faults, drawn from the seed before anything starts.
//!
//! A plan is the same on every machine. Roles such as "leader" are resolved when a fault is injected.
//!
//! It is a list of entries (`entry`), each an episode or a fault (`fault`) of one of the kinds in `faults`.

mod action_interval;
mod conditions;
mod declare;
mod defaults;
pub mod definition;
pub mod entry;
mod event_trigger;
mod fault;
pub mod faults;
mod generate;
pub mod injectable;
mod lexer;
pub mod maelstrom;
mod mix;
mod names;
pub mod node_names;
mod options;
pub mod schedule;
mod settings;
pub mod shared_slots;
mod slot;
mod stored;
mod support;
mod swarm;
mod text;
pub mod timing;
mod trigger;
pub mod validate;
mod victims;
mod walk;
mod workload_name;

use serde::{Deserialize, Serialize};

pub use crate::failure::SettingsError;
use crate::lab::disk::Disks;
pub use crate::system::faults::{FaultKind, FaultSelection, KindSet, Start, VOTERS_MIN};
pub use action_interval::ActionInterval;
pub use conditions::Variation;
pub use conditions::{Conditions, LoadLevel};
pub use definition::{Definition, can_attack, is_standard};
pub use entry::{Entry, Item, KILL_POINT, PlannedEpisode, has_episodes, kinds_of, timed_families};
pub use event_trigger::{EventTrigger, Sequence, Source, Strike};
pub use fault::Fault;
pub use faults::admin::AdminChange;
pub use faults::kill_mover::{Moment, Part};
pub use faults::packets::{ImpairedLinks, Reach};
pub use faults::partition::{Cut, Ways};
pub use generate::draw;
pub use injectable::Injection;
pub use lexer::{SyntaxError, Words};
pub use mix::Mix;
pub use mix::SIZE_KB_MAX;
pub use names::shadowed_names;
pub use node_names::NodeNames;
pub use options::{Options, Strategy};
pub use schedule::{Schedule, ScheduleError};
pub use settings::{
    CLIENTS_MAX, CLIENTS_PER_KEY_MAX, KEYS_MAX, NODES_MAX, RATE_MAX, ReadLevel, Settings, TIME_MS_MAX,
    TIME_MS_MIN,
};
pub use support::{FaultSupport, LeftOut};
pub use swarm::swarm;
pub use text::seconds;
pub use trigger::Trigger;
pub use victims::{Role, Victims};
pub use walk::{Absence, DEGRADING_KINDS, HOLD_MS_MAX, Verb, WalkStep};
pub use workload_name::{KeyKind, WorkloadName};

/// The version of `plan.json`.
pub const PLAN_VERSION: u32 = 2;

/// The settings and faults of a run.
///
/// * Faults are sorted by start time, and each is undone before the run's time is over.
/// * A fault of zero duration is undone immediately, before the next one starts.
/// * Faults of one kind never overlap. Faults of different kinds may, on purpose.
/// * At least three voters remain after any removal, and a joining node is not an initial member.
/// * With three nodes or more, at least one is neither killed nor paused at any time. With fewer, kills and
///   pauses alternate. A kill during a migration first checks that another node is running.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// [`PLAN_VERSION`].
    pub version: u32,
    /// The scenario that runs in place of the faults, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scenario: Option<String>,
    /// The settings for which it was generated.
    pub settings: Settings,
    /// The timed faults, or the episodes.
    #[serde(rename = "faults")]
    pub entries: Vec<Entry>,
}

impl Plan {
    /// Returns the plan of a run without a scenario.
    pub fn of(settings: Settings, entries: Vec<Entry>) -> Plan {
        Plan { version: PLAN_VERSION, scenario: None, settings, entries }
    }

    /// Returns the file system that the nodes' data directories need.
    #[must_use]
    pub fn disks(&self) -> Disks {
        self.settings.disks_for(&self.entries)
    }

    /// Returns the number of timed faults that results count under a base kind.
    #[must_use]
    pub fn count(&self, category: FaultKind) -> usize {
        self.entries.iter().filter_map(Entry::fault).filter(|fault| fault.kind.category() == category).count()
    }
}

#[cfg(test)]
mod tests;
