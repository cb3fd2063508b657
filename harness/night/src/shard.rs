//! One machine's share of a night, given as `I/N` or read from the variables of a batch system.

use std::fmt;
use std::str::FromStr;

use ordeal_search::Portion;
use serde::{Deserialize, Serialize};

const SHARDS_MAX: u64 = 1_000;

/// One of several machines, counted from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Shard {
    pub index: u64,
    pub count: u64,
}

impl Shard {
    /// Parses the value of `--shard`: `I/N`, or `auto`.
    pub fn parse_flag(text: &str) -> Result<Shard, String> {
        if text != "auto" {
            return text.parse();
        }
        let task = Shard::from_batch_job(&environment).map(|(shard, _)| shard);
        task.map_err(|error| {
            format!("{error}\nhint: give the index and the count yourself, like --shard 1/4")
        })
    }

    /// Returns the job of a batch system whose tasks are the shards, if this process is this shard of one.
    pub fn batch_job(self) -> Option<String> {
        let (shard, job) = Shard::from_batch_job(&environment).ok()?;
        job.filter(|_| shard == self)
    }

    /// Returns this shard's `n`th seed. Shards use different residues, so they never share a seed.
    pub(super) fn seed(self, n: u64) -> u64 {
        n * self.count + self.index - 1
    }

    /// Returns this shard's part of the sequences of steps.
    pub(super) fn portion(self) -> Portion {
        Portion { index: self.index - 1, count: self.count }
    }

    /// Whether the `n`th item of a list, counted from 0, belongs to this shard.
    pub(super) fn owns(self, n: u64) -> bool {
        n % self.count == self.index - 1
    }

    /// Returns the shard and the job. Slurm comes first, because an array that a CI job submits inherits that job's
    /// variables.
    fn from_batch_job(variable: &dyn Fn(&str) -> Option<String>) -> Result<(Shard, Option<String>), String> {
        let is_set = |name| variable(name).is_some_and(|value| !value.is_empty());
        let number = |name| {
            let text = variable(name).ok_or_else(|| format!("{name} is not set"))?;
            text.parse::<u32>().map(u64::from).map_err(|_| format!("{name} is {text:?}, not a number"))
        };
        let (system, job, index, count) = if is_set("SLURM_ARRAY_TASK_ID") {
            let (id, count) = (number("SLURM_ARRAY_TASK_ID")?, number("SLURM_ARRAY_TASK_COUNT")?);
            let (first, last) = (number("SLURM_ARRAY_TASK_MIN")?, number("SLURM_ARRAY_TASK_MAX")?);
            let step = last.saturating_sub(first) / count.saturating_sub(1).max(1);
            let position = id.saturating_sub(first) / step.max(1);
            if first + position * step != id || first + count.saturating_sub(1) * step != last {
                return Err("the task ids of this Slurm array are not evenly spaced".to_owned());
            }
            ("Slurm", "SLURM_ARRAY_JOB_ID", position + 1, count)
        } else if is_set("BUILDKITE_PARALLEL_JOB") {
            (
                "Buildkite",
                "BUILDKITE_BUILD_ID",
                number("BUILDKITE_PARALLEL_JOB")? + 1,
                number("BUILDKITE_PARALLEL_JOB_COUNT")?,
            )
        } else if is_set("CI_NODE_INDEX") {
            ("GitLab", "CI_PIPELINE_ID", number("CI_NODE_INDEX")?, number("CI_NODE_TOTAL")?)
        } else {
            return Err(
                "this is not a task of a Slurm array, or a parallel job of GitLab or Buildkite".to_owned()
            );
        };
        let shard = format!("{index}/{count}");
        let shard = shard.parse().map_err(|error| format!("{system} makes this shard {shard}: {error}"))?;
        Ok((shard, variable(job).filter(|id| !id.is_empty()).map(|id| format!("{system} {id}"))))
    }
}

fn environment(name: &str) -> Option<String> {
    Some(std::env::var_os(name)?.to_string_lossy().into_owned())
}

impl Default for Shard {
    fn default() -> Self {
        Shard { index: 1, count: 1 }
    }
}

impl FromStr for Shard {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        text.split_once('/')
            .and_then(|(index, count)| Some(Shard { index: index.parse().ok()?, count: count.parse().ok()? }))
            .filter(|shard| (1..=shard.count).contains(&shard.index) && shard.count <= SHARDS_MAX)
            .ok_or_else(|| format!("expected I/N with 1 <= I <= N <= {SHARDS_MAX}, like 1/4"))
    }
}

impl fmt::Display for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.index, self.count)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn shards_share_no_seed() {
        let seeds = (1..=3).flat_map(|index| (0..100).map(move |n| Shard { index, count: 3 }.seed(n)));
        assert_eq!(seeds.collect::<BTreeSet<_>>().len(), 300);
        assert!(["0/2", "3/2", "1/0", "1"].iter().all(|text| text.parse::<Shard>().is_err()));
    }

    #[test]
    fn batch_systems_give_the_index_and_the_count() {
        let slurm = |id, min, max, count| {
            format!("ID={id} MIN={min} MAX={max} COUNT={count}")
                .split(' ')
                .map(|pair| format!("SLURM_ARRAY_TASK_{pair} "))
                .collect::<String>()
        };
        for (variables, expected) in [
            (slurm(0, 0, 3, 4), "1/4"),
            (slurm(4, 1, 4, 4), "4/4"),
            (slurm(5, 1, 7, 4), "3/4"),
            (slurm(9, 9, 9, 1), "1/1"),
            (slurm(2, 1, 2, 2) + "CI_NODE_INDEX=1 CI_NODE_TOTAL=5", "2/2"),
            (slurm(2, 1, 2, 2) + "SLURM_ARRAY_JOB_ID=7 CI_PIPELINE_ID=8", "2/2 Slurm 7"),
            ("CI_NODE_INDEX=3 CI_NODE_TOTAL=3 CI_PIPELINE_ID=8".into(), "3/3 GitLab 8"),
            (
                "BUILDKITE_PARALLEL_JOB=0 BUILDKITE_PARALLEL_JOB_COUNT=3 BUILDKITE_BUILD_ID=a".into(),
                "1/3 Buildkite a",
            ),
            (slurm(2, 1, 7, 3), "the task ids of this Slurm array are not evenly spaced"),
            (slurm(1, 1, 4, 3), "the task ids"),
            (slurm(0, 1, 0, 0), "the task ids"),
            (slurm(1, 1, 1001, 1001), "Slurm makes this shard 1/1001"),
            ("SLURM_ARRAY_TASK_ID=1".into(), "SLURM_ARRAY_TASK_COUNT is not set"),
            ("CI_NODE_INDEX=0 CI_NODE_TOTAL=3".into(), "GitLab makes this shard 0/3"),
            ("CI_NODE_INDEX=-1 CI_NODE_TOTAL=3".into(), "CI_NODE_INDEX is \"-1\", not a number"),
            (
                "BUILDKITE_PARALLEL_JOB=3 BUILDKITE_PARALLEL_JOB_COUNT=3".into(),
                "Buildkite makes this shard 4/3",
            ),
            ("CI_NODE_TOTAL=1 BUILDKITE_PARALLEL_JOB=".into(), "this is not a task"),
        ] {
            let variable = |name: &str| {
                variables
                    .split(' ')
                    .find_map(|pair| Some(pair.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
            };
            let describe =
                |(shard, job): (Shard, Option<String>)| format!("{shard} {}", job.unwrap_or_default());
            let found = Shard::from_batch_job(&variable).map_or_else(|error| error, describe);
            assert!(found.starts_with(expected), "{variables}: {found}");
        }
    }
}
