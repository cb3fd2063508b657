//! The kinds of problem. Each has a name, the cause that decides its exit code, and the promise that it breaks.

use serde::{Deserialize, Serialize};

use crate::checks::Check;
use crate::exit::Cause;

/// The kind of a problem: its `kind` in `problems.json`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProblemKind {
    Anomaly,
    Invariant,
    Assertion,
    Command,
    NotDurable,
    FailedCheck,
    Crash,
    NotRecovered,
    NotRestarted,
    CheckTimeout,
    Requirement,
    Availability,
    Undecided,
    Interrupted,
    SetUp,
    Internal,
    /// A problem of which only the exit code is known, because another release has stored it.
    #[serde(other)]
    Other,
}

pub struct Definition {
    pub cause: Cause,
    pub name: &'static str,
    /// The behaviour that was expected, as a bug report states it.
    pub expectation: &'static str,
}

const SERVES: &str = "No node exits by itself, and the cluster serves again once the faults have ended.";
const DURABLE: &str = "A write that a client has seen survives a power loss.";
const SAFE: &str = "The nodes keep the safety rules of their protocol, such as one leader per term.";
const CHECKED: &str = "The check accepts the files that a crash leaves.";
const MET: &str = "The run meets its requirements.";

impl ProblemKind {
    pub fn definition(self) -> Definition {
        let (cause, name, expectation) = match self {
            Self::Anomaly => (Cause::NotLinearizable, "anomaly", "The history passes its check."),
            Self::Invariant => (Cause::NotLinearizable, "broken invariant", SAFE),
            Self::Assertion => (Cause::NotLinearizable, "assertion", "The system's own assertions hold."),
            Self::Command => (Cause::NotLinearizable, "failed command", "Every command exits with 0."),
            Self::NotDurable => (Cause::NotLinearizable, "not durable", DURABLE),
            Self::FailedCheck => (Cause::NotLinearizable, "failed check", CHECKED),
            Self::Crash => (Cause::Cluster, "server exit", SERVES),
            Self::NotRecovered => (Cause::Cluster, "not recovered", SERVES),
            Self::NotRestarted => (Cause::Cluster, "no recovery", SERVES),
            Self::CheckTimeout => (Cause::Cluster, "check timed out", CHECKED),
            Self::Requirement => (Cause::Requirement, "requirement missed", MET),
            Self::Availability => (Cause::Availability, "availability limit", MET),
            Self::Undecided => (Cause::Undecided, "undecided", MET),
            Self::Interrupted => (Cause::Interrupted, "interrupted", MET),
            Self::SetUp => (Cause::SetUp, "set-up error", MET),
            Self::Internal => (Cause::OwnBug, "internal error", MET),
            Self::Other => (Cause::SetUp, "problem", "The run passes its checks."),
        };
        Definition { cause, name, expectation }
    }

    /// Returns the check that such a problem fails. An error or a limit of the test fails none.
    pub fn check(self) -> Option<Check> {
        match self {
            Self::Anomaly => Some(Check::History),
            Self::Invariant | Self::Assertion => Some(Check::Assertions),
            Self::Command => Some(Check::Commands),
            Self::NotDurable | Self::FailedCheck | Self::CheckTimeout => Some(Check::Durability),
            Self::Crash => Some(Check::Crashes),
            Self::NotRecovered | Self::NotRestarted => Some(Check::Recovery),
            Self::Availability => Some(Check::Availability),
            Self::Requirement
            | Self::Undecided
            | Self::Interrupted
            | Self::SetUp
            | Self::Internal
            | Self::Other => None,
        }
    }

    /// Returns the kind for a failed step, or for a caller of the public API, that has only a cause.
    pub fn of(cause: Cause) -> ProblemKind {
        match cause {
            Cause::NotLinearizable => Self::Invariant,
            Cause::Cluster => Self::NotRecovered,
            Cause::Requirement => Self::Requirement,
            Cause::Availability => Self::Availability,
            Cause::Undecided => Self::Undecided,
            Cause::Interrupted => Self::Interrupted,
            Cause::OwnBug => Self::Internal,
            Cause::SetUp | Cause::BadInput | Cause::Usage => Self::SetUp,
        }
    }
}
