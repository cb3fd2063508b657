//! The names of earlier releases. Each is re-exported, hidden, at its old path, and nothing else uses it.
//!
//! It also has constructors with ordinary names for the released variants that Rust cannot rename.

pub use crate::lab::limits::ResourceLimit as Strain;
pub use crate::lab::net::partition::ParseShapeError as NoShape;
pub use crate::report::text::incidents as troubles;
pub use crate::run::nemesis::active::ActiveFaults as Trouble;
pub use crate::run::nemesis::admin::CHANGE_TIMEOUT as CALM_TIME_MAX;
pub use crate::run::nemesis::target::FaultTarget as Stage;
pub use crate::system::ClusterAdmin as Steward;
pub use crate::workload::bank::read_all as look;
pub use crate::workload::key_workload::KeyState as Known;

use std::collections::BTreeSet;
use std::time::Duration;

use nix::time::ClockId;
use ordeal_history::Value;

use crate::cluster::{Action, Cluster};
use crate::lab::clocks::{ClockFault, ClockFunction, ClockReading, Page};
use crate::lab::corruption::Corruption;
use crate::lab::disk::{Disk, DiskFault};
use crate::lab::limits::ResourceLimit;
use crate::lab::{CutMode, FaultProfile, Impairment, Link, ProxyLab};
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
    pub use crate::lab::net::{impairment as packets, kernel, partition as shape, proxy};
    pub use crate::lab::sandbox::{enter, exec, probe as trial};
    pub use crate::lab::{
        CutMode as Manner, Direction as Way, FaultProfile as Weather, Impairment as Treatment,
        PROBE_TIMEOUT as PATIENCE, corruption as damage, limits as strain,
    };
}

pub mod clocks {
    pub use crate::lab::clocks::{
        ClockFault as Wrong, ClockFunction as Course, ClockReading as Told, install as graft,
    };
}

pub mod corruption {
    pub use crate::lab::corruption::{
        Corruption as Harm, backup_and_corrupt as harm, delete_backup as forget, restore as mend,
    };
}

pub mod disk {
    pub use crate::lab::disk::{DiskFault as Trouble, self_test as reference};
}

pub mod impairment {
    pub use crate::lab::net::impairment::{
        ConnectionFault as Broken, Impairment as Treatment, PacketOutcome as Befell,
        PacketRecord as Sighting, ParseImpairmentError as TreatmentError,
    };
}

pub mod proxy {
    pub use crate::lab::net::proxy::{CutMode as Manner, Direction as Way, FaultProfile as Weather};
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
    ClockFunction: back(now: i64) -> ClockFunction = corrected;
    Page: is_wrong() -> bool = is_faulty;
    Page: ask(clock: ClockId, timeout: Duration) -> anyhow::Result<ClockReading> = read_clock;
    Disk: spoil(fault: DiskFault) = inject;
    Disk: mend() = clear_faults;
    ProxyLab: set_weather(profile: FaultProfile) -> anyhow::Result<()> = set_profile;
    ProxyLab: set_manner(cut_mode: CutMode) -> anyhow::Result<()> = set_cut_mode;
    Fault: treated(cluster: &[NodeId]) -> Option<ImpairedLinks> = impaired_links;
    Words<'_>: wrong(expected: &str) -> SyntaxError = error;
    PlannedFault: as_it_came(at_ms: u64, answered: u64) -> PlannedFault = as_executed;
    Interrupt: asked() -> bool = is_requested;
    KeyPool: saw(drawn: &Drawn, value: Value) = observe_value;
    KeyPool: saw_accounts(drawn: &Drawn, accounts: Accounts) = observe_accounts;
}

impl ClockFunction {
    #[doc(hidden)]
    pub fn apart(from: i64, ahead: i64) -> ClockFunction {
        ClockFunction::with_offset(from, ahead)
    }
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
