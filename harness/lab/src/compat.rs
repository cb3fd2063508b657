//! The names of earlier releases. Each is re-exported, hidden, at its old path, and nothing else uses it.

pub use crate::limits::ResourceLimit as Strain;
pub use crate::net::partition::ParseShapeError as NoShape;

use std::time::Duration;

use nix::time::ClockId;

use crate::clocks::{ClockFunction, ClockReading, Page};
use crate::disk::{Disk, DiskFault};
use crate::{CutMode, FaultProfile, ProxyLab};

pub mod root {
    pub use crate::net::{impairment as packets, kernel, partition as shape, proxy};
    pub use crate::sandbox::{enter, exec, probe as trial};
    pub use crate::{
        CutMode as Manner, Direction as Way, FaultProfile as Weather, Impairment as Treatment,
        PROBE_TIMEOUT as PATIENCE, corruption as damage, limits as strain,
    };
}

pub mod clocks {
    pub use crate::clocks::{
        ClockFault as Wrong, ClockFunction as Course, ClockReading as Told, install as graft,
    };
}

pub mod corruption {
    pub use crate::corruption::{
        Corruption as Harm, backup_and_corrupt as harm, delete_backup as forget, restore as mend,
    };
}

pub mod disk {
    pub use crate::disk::{DiskFault as Trouble, self_test as reference};
}

pub mod impairment {
    pub use crate::net::impairment::{
        ConnectionFault as Broken, Impairment as Treatment, PacketOutcome as Befell,
        PacketRecord as Sighting, ParseImpairmentError as TreatmentError,
    };
}

pub mod proxy {
    pub use crate::net::proxy::{CutMode as Manner, Direction as Way, FaultProfile as Weather};
}

impl ClockFunction {
    #[doc(hidden)]
    pub fn apart(from: i64, ahead: i64) -> ClockFunction {
        ClockFunction::with_offset(from, ahead)
    }

    #[doc(hidden)]
    pub fn back(&self, now: i64) -> ClockFunction {
        self.corrected(now)
    }
}

impl Page {
    #[doc(hidden)]
    pub fn is_wrong(&self) -> bool {
        self.is_faulty()
    }

    #[doc(hidden)]
    pub fn ask(&self, clock: ClockId, timeout: Duration) -> anyhow::Result<ClockReading> {
        self.read_clock(clock, timeout)
    }
}

impl Disk {
    #[doc(hidden)]
    pub fn spoil(&self, fault: DiskFault) {
        self.inject(fault);
    }

    #[doc(hidden)]
    pub fn mend(&self) {
        self.clear_faults();
    }
}

impl ProxyLab {
    #[doc(hidden)]
    pub fn set_weather(&self, profile: FaultProfile) -> anyhow::Result<()> {
        self.set_profile(profile)
    }

    #[doc(hidden)]
    pub fn set_manner(&self, cut_mode: CutMode) -> anyhow::Result<()> {
        self.set_cut_mode(cut_mode)
    }
}
