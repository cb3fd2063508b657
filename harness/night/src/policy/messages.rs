//! What a night learns from its executor, and what it asks of it.

use std::path::PathBuf;
use std::time::Duration;

use ordeal_lab::NetChoice;
use ordeal_plan::Schedule;
use ordeal_run::request::Guidance;
use ordeal_search::Progress;

use crate::outcome::{Failure, Outcome};
use crate::recipe::{Recipe, Request};
use ordeal_reproduce::shrink::Rate;
use ordeal_reproduce::sought::Sought;

/// A job is named by its id.
#[derive(Debug)]
pub(crate) enum Event {
    /// Time has passed. Only this event starts jobs.
    Tick,
    /// The user has asked the night to stop.
    Interrupted,
    Ended {
        job: String,
        result: Box<JobResult>,
        cpu_time: CpuTime,
    },
    /// Whether a run is past its faults, for now or for good.
    Waiting {
        job: String,
        is_waiting: bool,
    },
    /// A sample of the machine's load, and one of its free memory.
    IdleCores(f64),
    FreeBytes(u64),
    /// The current coverage of the ledger of the results directory.
    Covered(Progress),
    /// The disk space of the largest job.
    JobBytes(u64),
    /// A job does not fit into the results directory.
    Oversized {
        job: String,
    },
}

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a job has one, which its event boxes")]
pub(crate) enum JobResult {
    /// A run or a crash test, and those of its replays at speed 1 that found a bug.
    Test { outcome: Outcome, replays: Vec<Outcome> },
    /// A shrink: its best schedule, the rate and the failures of that, and the replays that found another bug.
    Shrink { schedule: Option<Schedule>, rate: Rate, failures: Option<Vec<Failure>>, replays: Vec<Outcome> },
}

/// The processor time of a job that has ended.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CpuTime {
    /// That of all its processes.
    pub(crate) job: Duration,
    /// The part of Ordeal's own process, if it has reported that.
    pub(crate) own: Option<Duration>,
    /// What the night's process has used since the last job that had.
    pub(crate) night: Duration,
}

#[derive(Debug)]
pub(crate) enum Command {
    Start {
        job: String,
        work: Box<Work>,
    },
    /// Asks a job to heal its cluster, check its history and end.
    Terminate {
        job: String,
    },
    Kill {
        job: String,
    },
    /// Moves the files of a run into the store, under `id`. A job that created no directory leaves its own.
    Keep {
        job: String,
        dir: Option<PathBuf>,
        id: String,
        is_canary: bool,
    },
    /// Moves the result of a shrink from its copy of an example to the example itself.
    KeepShrunk {
        job: String,
        example: String,
    },
    /// Prints a line of the log.
    Say(String),
    /// Writes the report as it stands.
    Report,
}

#[derive(Debug)]
pub(crate) enum Work {
    Test {
        recipe: Recipe<Request>,
        guidance: Box<Guidance>,
        /// Whether it shares the night's memory of crash points, and its ledger of steps.
        uses_memory: bool,
    },
    Shrink {
        example: String,
        budget: Duration,
        jobs: Option<u16>,
        net: Option<NetChoice>,
        /// The failure to keep, unless it is the example's most serious one.
        signature: Option<String>,
    },
}

/// What the executor must know in order to read the result of a job.
#[derive(Debug)]
pub(crate) struct Reading {
    pub(crate) is_shrink: bool,
    /// The profile from which it or its schedule came.
    pub(crate) profile: Option<String>,
    /// The profile of a crash test.
    pub(crate) crash_test: Option<String>,
    /// The failure that it replays.
    pub(crate) sought: Option<Sought>,
    pub(crate) stop: Option<Stop>,
}

/// Why the night has stopped a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Stop {
    /// The night has ended, or its process has.
    Interrupted,
    /// The budget is used up, and the job has had further time to prove a hang.
    Overtime,
    /// It has exceeded this limit.
    Limit(String),
}
