//! The rules by which a run is judged: Ordeal's own, or Maelstrom's with its metrics and `--availability`.

use ordeal_history::check::{SetStatistics, Strictness};
use ordeal_history::display::{Row, Status};
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_plan::Options;
use ordeal_plan::maelstrom::Parameters;

use crate::artifacts::{Net, OkFraction, Results, RunDir, SetResults};

/// The quantiles of the stable latencies, in percent.
const QUANTILES: [u8; 5] = [0, 50, 95, 99, 100];

pub(super) struct Rules {
    pub(super) strictness: Strictness,
    /// Whether each node should answer a final read.
    pub(super) reads_every_node: bool,
    /// The share of operations that must succeed, if the run reports that share.
    pub(super) availability: Option<f64>,
}

impl Rules {
    pub(super) fn of(options: &Options) -> anyhow::Result<Rules> {
        Ok(match Parameters::of(options).transpose()? {
            None => Rules { strictness: Strictness::Standard, reads_every_node: true, availability: None },
            Some(parameters) => Rules {
                strictness: if parameters.strict { Strictness::Strict } else { Strictness::Maelstrom },
                reads_every_node: false,
                availability: Some(parameters.availability.unwrap_or(0.0)),
            },
        })
    }
}

/// Returns the metrics, and adds to `problems` if too few operations succeeded.
pub(super) fn measure(
    dir: &RunDir,
    required: f64,
    rows: &[Row],
    set: Option<&SetStatistics>,
    problems: &mut Vec<Problem>,
) -> Results {
    // Maelstrom counts a poll and the commit that follows it as one operation, which needs both to succeed.
    let counted = || rows.iter().filter(|row| row.function != "commit_offsets");
    let refused = rows.iter().filter(|row| row.function == "commit_offsets" && row.status != Status::Ok);
    let count = counted().count();
    let ok_count = counted().filter(|row| row.status == Status::Ok).count().saturating_sub(refused.count());
    let ok_fraction = ok_count as f64 / count.max(1) as f64;
    if ok_fraction < required {
        let description =
            format!("{ok_count} of {count} operations succeeded, but --availability requires {required}");
        problems.push(Problem::new(ProblemKind::Availability, description));
    }
    let set = set.map(set_results);
    let net = dir.read_network_counts().map(|counts| Net::of(counts, count));
    Results { net, availability: OkFraction { count, ok_count, ok_fraction }, workload: set }
}

fn set_results(set: &SetStatistics) -> SetResults {
    let sorted = &set.stable_latencies_ms;
    let quantile = |percent: u8| {
        let ms = sorted.get(sorted.len() * usize::from(percent) / 100).or(sorted.last())?;
        Some(((f64::from(percent) / 100.0).to_string(), *ms))
    };
    let stable_latencies = QUANTILES.into_iter().filter_map(quantile).collect();
    SetResults { stable_count: set.stable, stale_count: set.stale, lost_count: set.lost, stable_latencies }
}
