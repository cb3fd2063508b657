//! The part of a request that only another command gives: what a night or a replay knows already, and wants of this run.
//!
//! None of it changes the test, so neither a schedule nor a printed command has it.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::str::FromStr;

use ordeal_plan::flags::FlagValue;
use ordeal_search::Portion;
use serde::{Deserialize, Serialize};

/// The default is right for a person who waits for one run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Guidance {
    pub after_failure: AfterFailure,
    /// The signatures of failures that the night has seen. The run need not prove those again.
    pub known_failures: Vec<String>,
    /// The signature of the failure that a replay looks for. The run ends as soon as that shows.
    pub sought: Option<String>,
    /// Classes of events at which the run chooses no strike.
    pub avoided_events: Vec<String>,
    /// The file with the sequences of steps that the night has covered, and its shard's part of the rest.
    pub ledger: Option<PathBuf>,
    pub portion: Portion,
    pub skipped_replays: SkippedReplays,
    /// The number of jobs among which the cores are divided.
    pub jobs: Option<usize>,
    /// A file for the microseconds of processor time that the run has used itself, without its nodes.
    pub cpu_time_file: Option<PathBuf>,
}

/// How much a run still checks once it has failed. A person wants the first failure soon. A night wants all of them,
/// because it may accept the first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AfterFailure {
    /// The faults go on, but the run waits only briefly for a recovery.
    #[default]
    Hurry,
    /// Every other check is made in full, even after an interrupt.
    Finish,
    /// The first violation ends the faults, and no wait for a recovery is long.
    Stop,
}

/// The failures that a run at a higher speed does not replay at speed 1.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SkippedReplays {
    #[default]
    None,
    All,
    Listed {
        /// Signatures, or the other names that an entry of `[[known]]` may have for them.
        names: BTreeSet<String>,
        /// Whether it also skips every replay that cannot change the verdict. That of a missed deadline can.
        all_but_deadlines: bool,
    },
}

impl FromStr for Guidance {
    type Err = serde_json::Error;

    fn from_str(text: &str) -> Result<Guidance, serde_json::Error> {
        serde_json::from_str(text)
    }
}

impl FlagValue for Guidance {
    fn values(&self) -> Vec<String> {
        Vec::from_iter(serde_json::to_string(self))
    }
}
