//! The `[jobs]` table of a system file, and the files in which workers record the jobs that they ran.
//!
//! Each node has a file of its own, which shows where a job ran. It lies outside the data directory, so no fault of
//! the disk reaches it.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use ordeal_client::wire::NodeId;
use serde::{Deserialize, Serialize};

use super::definition::Definition;
use super::excerpt;
use super::schema::{Scalar, Timeout};

/// The name of the workload.
pub const WORKLOAD: &str = "jobs";
/// Names a node's file.
pub const EFFECTS_VARIABLE: &str = "ORDEAL_EFFECTS";
pub(super) const CONTAINER_FILE: &str = "/.ordeal-effects";
/// Many queues deliver a job again 30 to 90 s after its worker has died.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The default limit of the whole wait is the longer of this time and so many idle timeouts.
const WAIT_LIMIT: Duration = Duration::from_secs(600);
const WAIT_LIMIT_IDLE_TIMEOUTS: u32 = 3;

/// How often a job that the system has accepted runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Promise {
    AtLeastOnce,
    AtMostOnce,
    ExactlyOnce,
}

/// The values of `[jobs]`. Its times are on the nodes' clocks.
#[derive(Debug, Clone, Copy)]
pub struct JobSettings {
    pub promise: Promise,
    /// The wait ends once no job has finished for this long.
    pub idle_timeout: Duration,
    /// It ends after this time in any case.
    pub wait_limit: Duration,
}

/// The `[jobs]` table, whose values are templates.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct JobsSpec {
    promise: Option<Scalar>,
    idle_timeout: Option<Scalar>,
    wait_limit: Option<Scalar>,
}

impl Promise {
    const ALL: [Promise; 3] = [Promise::AtLeastOnce, Promise::AtMostOnce, Promise::ExactlyOnce];

    pub fn allows_loss(self) -> bool {
        self == Promise::AtMostOnce
    }

    pub fn allows_repeats(self) -> bool {
        self == Promise::AtLeastOnce
    }
}

impl fmt::Display for Promise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Promise::AtLeastOnce => "at-least-once",
            Promise::AtMostOnce => "at-most-once",
            Promise::ExactlyOnce => "exactly-once",
        })
    }
}

pub(super) fn job_settings(definition: Definition<'_>) -> anyhow::Result<JobSettings> {
    ensure!(
        definition.file.jobs.is_none() || definition.takes_jobs(),
        "the table is for the built-in workload `jobs`\nhint: add \"jobs\" to `workloads`"
    );
    let spec = definition.file.jobs.clone().unwrap_or_default();
    let render = |value: Option<Scalar>| value.map(|value| definition.scope().render(&value.0)).transpose();
    let promise = render(spec.promise)?.map(|text| parse_promise(&text)).transpose()?;
    let idle_timeout = parse_time(render(spec.idle_timeout)?).context("`idle_timeout`")?;
    let recovery_timeout = definition.file.recovery_timeout.map(|timeout| timeout.0).unwrap_or_default();
    let idle_timeout = idle_timeout.unwrap_or(IDLE_TIMEOUT.max(recovery_timeout));
    let wait_limit = parse_time(render(spec.wait_limit)?).context("`wait_limit`")?;
    let wait_limit = wait_limit.unwrap_or(WAIT_LIMIT.max(WAIT_LIMIT_IDLE_TIMEOUTS * idle_timeout));
    ensure!(
        wait_limit > idle_timeout,
        "`wait_limit` must exceed `idle_timeout`, which is {idle_timeout:?}\nhint: raise it, or leave it out"
    );
    Ok(JobSettings { promise: promise.unwrap_or(Promise::AtLeastOnce), idle_timeout, wait_limit })
}

/// Returns the file of a node. `cluster` is the directory of the nodes.
pub fn effects_file(cluster: &Path, node: NodeId) -> PathBuf {
    effects_dir(cluster).join(node.to_string())
}

/// Returns the directory in which the nodes of a cluster report the effects of jobs.
pub fn effects_dir(cluster: &Path) -> PathBuf {
    cluster.join("effects")
}

fn parse_promise(text: &str) -> anyhow::Result<Promise> {
    Promise::ALL.into_iter().find(|promise| promise.to_string() == text).with_context(|| {
        let names = Promise::ALL.map(|promise| promise.to_string()).join(", ");
        format!("unknown promise {}\nhint: use one of {names}", excerpt(text))
    })
}

fn parse_time(text: Option<String>) -> anyhow::Result<Option<Duration>> {
    let Some(text) = text else { return Ok(None) };
    match Timeout::try_from(text.clone()) {
        Ok(Timeout(time)) if !time.is_zero() => Ok(Some(time)),
        _ => bail!(
            "invalid value {}\nhint: use a positive duration of at most an hour, such as \"30s\"",
            excerpt(&text)
        ),
    }
}
