//! The steps of the probe of the kernel backend.

/// The meaning of each of a trial's steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepKind {
    FindIp,
    Veth,
    Bridge,
    Partition,
}

impl StepKind {
    /// In the order of a trial's steps.
    pub const ALL: [StepKind; 4] = [StepKind::FindIp, StepKind::Veth, StepKind::Bridge, StepKind::Partition];
}
