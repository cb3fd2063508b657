//! The plan of a run: its settings and faults, drawn from the seed before anything starts.
//!
//! A plan is the same on every machine. Roles such as "leader" are resolved when a fault is injected.
//!
//! It is a list of entries (`entry`), each an episode or a fault (`fault`) of one of the kinds in `faults`.

#![expect(missing_docs, reason = "private to the workspace")]

mod action_interval;
mod conditions;
mod declare;
mod defaults;
pub mod definition;
pub mod entry;
mod event_trigger;
mod fault;
pub mod faults;
pub mod flags;
mod generate;
pub mod goal;
pub mod headings;
pub mod injectable;
mod lexer;
pub mod maelstrom;
mod mix;
mod names;
pub mod node_names;
mod options;
pub mod run_setting;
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

use ordeal_lab::disk::Disks;
pub(crate) use ordeal_output::failure::SettingsError;
pub(crate) use ordeal_system::faults::VOTERS_MIN;
pub use ordeal_system::faults::{FaultKind, FaultSelection, KindSet, Start};
use serde::{Deserialize, Serialize};

pub use self::action_interval::ActionInterval;
pub use self::conditions::{Conditions, LoadLevel, Variation};
pub use self::definition::{Definition, can_attack, is_standard};
pub use self::entry::{
    Entry, Item, KILL_POINT, PlannedEpisode, fault_count, has_episodes, kinds_of, timed_families,
};
pub use self::event_trigger::{EventTrigger, Sequence, Source, Strike};
pub use self::fault::Fault;
pub use self::faults::admin::AdminChange;
pub use self::faults::kill_mover::{Moment, Part};
pub use self::faults::packets::{ImpairedLinks, Reach};
pub use self::faults::partition::{Cut, Ways};
pub use self::generate::draw;
pub use self::goal::Goal;
pub use self::injectable::Injection;
pub use self::lexer::{SyntaxError, Words};
pub use self::mix::{Mix, SIZE_KB_MAX};
pub use self::names::shadowed_names;
pub use self::node_names::NodeNames;
pub use self::options::{Options, Strategy, parse_cluster};
pub use self::schedule::{Schedule, ScheduleError};
pub use self::settings::{
    CLIENTS_MAX, CLIENTS_PER_KEY_MAX, KEYS_MAX, NODES_MAX, RATE_MAX, ReadLevel, Settings, TIME_MS_MAX,
    TIME_MS_MIN,
};
pub use self::support::{FaultSupport, LeftOut};
pub use self::swarm::swarm;
pub use self::text::seconds;
pub use self::trigger::Trigger;
pub use self::victims::{Role, Victims};
pub use self::walk::{
    Absence, DEGRADING_KINDS, FILL_WRITES_MAX, Fill, HOLD_MS_MAX, STEPS_MAX, Verb, WAIT_PERCENT_MAX, WalkStep,
};
pub use self::workload_name::{KeyKind, WorkloadName};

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
