//! The mechanisms of fault injection.
//!
//! [`net`] has the two network backends behind the [`Lab`] trait. [`disk`], [`clocks`], [`limits`] and
//! [`corruption`] provide the other faults, and [`sandbox`] the namespaces that make root unnecessary.

pub use ordeal_harness_lab::{
    Choice, Count, CutMode, Direction, FaultProfile, Frames, Impairment, Impairments, Keep, KernelLab, Lab,
    LabKind, Link, NetChoice, PROBE_TIMEOUT, ProxyLab, SILENCE, Shape, Tally, Traffic, all_links, apart,
    choose, clocks, corruption, disk, is_inside, limits, net, open, reexec_inside, sandbox,
};
pub use ordeal_harness_lab::{directory, image, machine, procfs, router, stalls, tracer};
