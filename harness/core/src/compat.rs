//! The names of earlier releases. Each is re-exported, hidden, at its old path, and nothing else uses it.
//!
//! It also has constructors with ordinary names for the released variants that Rust cannot rename.

pub use crate::report::text::incidents as troubles;
pub use crate::run::nemesis::active::ActiveFaults as Trouble;
pub use crate::run::nemesis::admin::CHANGE_TIMEOUT as CALM_TIME_MAX;
pub use crate::run::nemesis::target::FaultTarget as Stage;
pub use crate::system::ClusterAdmin as Steward;
pub use crate::workload::bank::read_all as look;
pub use crate::workload::key_workload::KeyState as Known;

use std::collections::BTreeSet;

use ordeal_history::Value;

use crate::cluster::{Action, Cluster};
use crate::lab::clocks::ClockFault;
use crate::lab::corruption::Corruption;
use crate::lab::disk::DiskFault;
use crate::lab::limits::ResourceLimit;
use crate::lab::{Impairment, Link};
use crate::node_id::NodeId;
use crate::plan::{Fault, ImpairedLinks, Moment, PlannedFault, Reach, SyntaxError, Victims, Words};
use crate::run::interrupt::Interrupt;
use crate::workload::bank::Accounts;
use crate::workload::keys::{Drawn, KeyPool};

pub mod artifacts {
    pub use crate::artifacts::{
        FaultUnavailability as FaultAbsence, KindUnavailability as KindAbsence, Metric as Figure,
        REQUIREMENT_SYNTAX as REQUIREMENTS_TELL, RunVerdict as Word, Unavailability as Absence,
    };
}

pub mod lab {
    pub use ordeal_harness_lab::compat::root::*;
}

pub mod plan {
    pub use crate::plan::{
        Capabilities as Means, ImpairedLinks as Treated, Overrides as Asked, SyntaxError as Unread,
        Trigger as Anchor,
    };
}

pub mod report {
    pub use crate::report::{CheckedHistory as Paper, call_text as asked, result_text as came};
}

pub mod run {
    pub use crate::run::nemesis::{active as trouble, admin as changes, schedule, target as stage};
    pub use crate::run::{RunConfig as Order, capabilities as means, progress as screen};
}

pub mod verdict {
    pub use crate::verdict::{
        HistoryCheck as Judged, MergedCheck as Whole, Metrics as Figures, Observations as Shown,
        PartialCheck as Gathered, RequestLog as Asks, RunFacts as Known, RunStats as Course,
        SavedFile as Kept, check_file as judge_file, check_history as judge,
        describe_guarantees as promise_words, metrics as figures, reload as recall, run_verdict as word,
    };
}

pub mod workload {
    pub use crate::workload::{
        Workers as Lanes, WorkersConfig as LanesConfig, calls as generator, workers as lanes,
    };
}

pub mod workers {
    pub use crate::workload::workers::{Worker as Lane, Workers as Lanes, WorkersConfig as LanesConfig};
}

/// Defines methods that call their successors.
macro_rules! renamed {
    ($($type:ty: $old:ident($($argument:ident: $of:ty),*) $(-> $result:ty)? = $new:ident;)*) => {$(
        impl $type {
            #[doc(hidden)]
            pub fn $old(&self, $($argument: $of),*) $(-> $result)? {
                self.$new($($argument),*)
            }
        }
    )*};
}

renamed! {
    Cluster: mend_disks() = clear_disk_faults;
    Fault: treated(cluster: &[NodeId]) -> Option<ImpairedLinks> = impaired_links;
    Words<'_>: wrong(expected: &str) -> SyntaxError = error;
    PlannedFault: as_it_came(at_ms: u64, answered: u64) -> PlannedFault = as_executed;
    Interrupt: asked() -> bool = is_requested;
    KeyPool: saw(drawn: &Drawn, value: Value) = observe_value;
    KeyPool: saw_accounts(drawn: &Drawn, accounts: Accounts) = observe_accounts;
}

impl Moment {
    #[doc(hidden)]
    pub fn told(self) -> &'static str {
        self.description()
    }
}

/// Defines constructors of variants.
macro_rules! constructors {
    ($($type:ident::$name:ident($($argument:ident: $of:ty),*) = $variant:ident { $($field:ident),* };)*) => {$(
        impl $type {
            #[doc = concat!("Creates [`", stringify!($type), "::", stringify!($variant), "`].")]
            pub fn $name($($argument: $of),*) -> $type {
                $type::$variant { $($field: $argument),* }
            }
        }
    )*};
}

constructors! {
    Action::disk_fault(node: NodeId, fault: DiskFault) = SpoilDisk { node, trouble };
    Action::clear_disk_fault(node: NodeId) = MendDisk { node };
    Action::damage(node: NodeId, corruption: Corruption, seed: u64) = Damage { node, harm, seed };
    Action::set_clocks(node: NodeId, fault: ClockFault) = SetClocks { node, wrong };
    Action::reset_clocks(node: NodeId) = RightClocks { node };
    Action::limit(node: NodeId, limit: ResourceLimit) = Strain { node, strain };
    Action::clear_limit(node: NodeId) = Relieve { node };
    Action::impair(links: BTreeSet<Link>, impairment: Impairment, seed: u64) = Treat { links, treatment, seed };
    Fault::disk(victims: Victims, fault: DiskFault) = Disk { victims, trouble };
    Fault::damage(victims: Victims, corruption: Corruption, seed: u64) = Damage { victims, harm, seed };
    Fault::clocks(victims: Victims, fault: ClockFault) = Clocks { victims, wrong };
    Fault::packets(reach: Reach, victims: Victims, impairment: Impairment, seed: u64) =
        Packets { reach, victims, treatment, seed };
}
