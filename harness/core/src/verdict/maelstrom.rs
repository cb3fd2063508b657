//! The metrics of a Maelstrom test, and its `--availability`.

use ordeal_history::check::SetStatistics;
use ordeal_history::display::{Row, Status};

use crate::artifacts::{Net, OkFraction, Results, RunDir, SetResults};
use crate::exit::Cause;
use crate::plan::maelstrom::Parameters;

/// The quantiles of the stable latencies, in percent.
const QUANTILES: [u8; 5] = [0, 50, 95, 99, 100];

/// Returns the metrics, and adds to `causes` if too few operations succeeded.
pub(super) fn measure(
    dir: &RunDir,
    rows: &[Row],
    set: Option<&SetStatistics>,
    causes: &mut Vec<(Cause, String)>,
) -> anyhow::Result<Results> {
    // Maelstrom counts a poll and the commit that follows it as one operation, which needs both to succeed.
    let counted = || rows.iter().filter(|row| row.function != "commit_offsets");
    let refused = rows.iter().filter(|row| row.function == "commit_offsets" && row.status != Status::Ok);
    let count = counted().count();
    let ok_count = counted().filter(|row| row.status == Status::Ok).count().saturating_sub(refused.count());
    let ok_fraction = ok_count as f64 / count.max(1) as f64;
    if let Some(required) = Parameters::of(&dir.read_options()?)?.availability.filter(|it| ok_fraction < *it)
    {
        let description =
            format!("{ok_count} of {count} operations succeeded, but --availability requires {required}");
        causes.push((Cause::Availability, description));
    }
    let set = set.map(set_results);
    let net = dir.read_network_counts().map(|counts| Net::of(counts, count));
    Ok(Results { net, availability: OkFraction { count, ok_count, ok_fraction }, workload: set })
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
