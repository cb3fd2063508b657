//! A *step* is a fault, an action, a change of the members or a use of a node, with its role and its target.
//!
//! The end of a fault is no step. Whether it comes before or after the next step is timing.

use std::fmt;

use ordeal_plan::{Absence, FaultKind, Verb};

/// The fault, action or use that a step applies to its node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Kind {
    Leave(Absence),
    Degrade(Degradation),
    Action(String),
    /// Crashes a node at a file-system call of its ordinary work.
    CrashPoint,
    /// The four uses of a node. It starts from its disk, leads, answers clients, or is needed by the quorum.
    Restart,
    Lead,
    Serve,
    Needed,
}

/// A fault under which a node can go on working.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Degradation {
    FullDisk,
    FailingDisk,
    SlowDisk,
    Packets,
    Clocks,
    Limit,
}

/// The node that a step takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Target {
    Leader,
    /// Any other node than the leader and that of the last step.
    Follower,
    All,
    /// The node of the last step. No sequence begins with this.
    Same,
}

impl Kind {
    /// Returns the absences and the degradations of these families of faults, and the restart if they have a crash.
    pub fn of_faults(families: &[FaultKind]) -> Vec<Kind> {
        let mut kinds = Vec::new();
        for absence in Absence::ALL {
            if Verb::Leave(absence).is_allowed(families) {
                kinds.push(Kind::Leave(absence));
            }
        }
        for degradation in Degradation::ALL {
            if families.contains(&degradation.family()) {
                kinds.push(Kind::Degrade(degradation));
            }
        }
        if Verb::Restart.is_allowed(families) {
            kinds.push(Kind::Restart);
        }
        kinds
    }

    /// Returns the family of which it is sure to inject a fault.
    pub fn family(&self) -> Option<FaultKind> {
        match self {
            Kind::Leave(Absence::Kill) => Some(FaultKind::Kill),
            Kind::Leave(Absence::Power) => Some(FaultKind::Power),
            Kind::Leave(Absence::Pause) => Some(FaultKind::Pause),
            Kind::Leave(Absence::Remove) => Some(FaultKind::Members),
            Kind::Degrade(degradation) => Some(degradation.family()),
            _ => None,
        }
    }

    pub(crate) fn is_use(&self) -> bool {
        matches!(self, Kind::Restart | Kind::Lead | Kind::Serve | Kind::Needed)
    }

    pub(crate) fn needs_follower(&self) -> bool {
        matches!(self, Kind::Lead | Kind::Needed)
    }

    /// Returns whether it can take all nodes at once.
    pub(crate) fn is_crash(&self) -> bool {
        matches!(self, Kind::Leave(Absence::Kill | Absence::Power))
    }
}

impl Degradation {
    pub(crate) const ALL: [Degradation; 6] = [
        Degradation::FullDisk,
        Degradation::FailingDisk,
        Degradation::SlowDisk,
        Degradation::Packets,
        Degradation::Clocks,
        Degradation::Limit,
    ];

    pub fn family(self) -> FaultKind {
        match self {
            Degradation::FullDisk | Degradation::FailingDisk | Degradation::SlowDisk => FaultKind::Disk,
            Degradation::Packets => FaultKind::Packets,
            Degradation::Clocks => FaultKind::Clocks,
            Degradation::Limit => FaultKind::Resources,
        }
    }
}

impl Target {
    /// The order is part of the ledger's format.
    pub(crate) const ALL: [Target; 4] = [Target::Leader, Target::Follower, Target::All, Target::Same];
}

/// These names are the keys of a stored ledger.
impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::Leave(absence) => return Verb::Leave(*absence).fmt(f),
            Kind::Action(name) => return write!(f, "action {name}"),
            Kind::Degrade(Degradation::FullDisk) => "full disk",
            Kind::Degrade(Degradation::FailingDisk) => "failing disk",
            Kind::Degrade(Degradation::SlowDisk) => "slow disk",
            Kind::Degrade(Degradation::Packets) => "packets",
            Kind::Degrade(Degradation::Clocks) => "clocks",
            Kind::Degrade(Degradation::Limit) => "limit",
            Kind::CrashPoint => "crash point",
            Kind::Restart => "restart",
            Kind::Lead => "lead",
            Kind::Serve => "serve",
            Kind::Needed => "needed",
        })
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Target::Leader => "leader",
            Target::Follower => "follower",
            Target::All => "all",
            Target::Same => "same node",
        })
    }
}
