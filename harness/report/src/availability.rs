//! Tables of the availability around each fault. The name of a fault links to the timeline.

use std::fmt::Write;

use ordeal_base::text::head;
use ordeal_output::escape::Escaped;
use ordeal_plan::{FaultKind, seconds};
use ordeal_results::artifacts::fault_log::LoggedKinds;
use ordeal_results::artifacts::{
    Availability, FaultSpan, FaultUnavailability, Metric, RunDir, SplitMetrics, Unavailability,
};

use super::markup;

const FAULTS_MAX: usize = 300;
const NAME_CHARS: usize = 120;

/// Writes the section, unless no fault was measured.
pub(super) fn table(
    page: &mut String,
    availability: Option<&Availability>,
    spans: &[FaultSpan],
    dir: &RunDir,
    speed: Option<u32>,
) {
    let Some(availability) = availability.filter(|availability| !availability.faults.is_empty()) else {
        return;
    };
    let kinds = &LoggedKinds::read(dir);
    let split = dir.read_split_availability();
    page.push_str(
        "<h2>Availability</h2>\n<p class=\"dim\">first: from the start of a fault to the first success. gap: the longest time \
         in which a shard had requests but no success. lost: the drop in throughput. recover: from the end of the fault \
         until every shard had a success. normal: until throughput was back at 90 %.</p>\n",
    );
    if split.is_some() {
        markup::note(page, "write gap, read gap: the gap of the writes alone, and of the reads alone.");
    }
    if let Some(speed) = speed {
        markup::note(page, &format!("These times are real. The nodes' clocks ran {speed} times faster."));
    }
    header(page, "", split.is_some(), "");
    for worst in availability.worst_by_kind(kinds) {
        let apart = split.as_ref().map(|split| split.worst_of(worst.kind, kinds));
        row(page, &format!("worst of {}", worst.kind.counted(worst.faults)), "", &worst.metrics, apart, "");
    }
    page.push_str("</tbody></table>\n");
    markup::foldable(page, "By fault", availability.faults_count, |page| {
        header(page, "began", split.is_some(), "concurrent faults");
        for fault in availability.faults.iter().take(FAULTS_MAX) {
            let name = Escaped(&shown(&fault.name, kinds.of(fault.fault, fault.kind))).to_string();
            let name = match spans.iter().position(|span| span.fault == fault.fault) {
                Some(band) => format!("<a href=\"#picture\" data-band=\"{band}\">{name}</a>"),
                None => name,
            };
            row(
                page,
                &name,
                &seconds(fault.began_ns / 1_000_000),
                &fault.metrics,
                split.as_ref().map(|split| split.of_fault(fault.fault)),
                &concurrent(fault, spans, kinds),
            );
        }
        page.push_str("</tbody></table>\n");
        markup::omitted(page, availability.faults_count, availability.faults.len().min(FAULTS_MAX));
    });
}

fn header(page: &mut String, second: &str, is_split: bool, last: &str) {
    let mut metrics = Metric::ALL.map(|metric| format!("<th>{metric}</th>")).concat();
    if is_split {
        metrics += "<th>write gap</th><th>read gap</th>";
    }
    let _ = writeln!(
        page,
        "<table><thead><tr><th>fault</th>{}{metrics}{}</tr></thead><tbody>",
        markup::header_cell(second),
        markup::header_cell(last),
    );
}

fn row(
    page: &mut String,
    name: &str,
    began: &str,
    unavailability: &Unavailability,
    apart: Option<SplitMetrics>,
    concurrent: &str,
) {
    let _ = write!(page, "<tr><td>{name}</td><td>{began}</td>");
    for metric in Metric::ALL {
        let _ = write!(page, "<td>{}</td>", unavailability.words(metric));
    }
    if let Some(SplitMetrics { writes, reads }) = apart {
        let _ = write!(page, "<td>{}</td><td>{}</td>", writes.words(Metric::Gap), reads.words(Metric::Gap));
    }
    let _ = writeln!(page, "<td>{}</td></tr>", Escaped(concurrent));
}

/// Names the concurrent faults, which may have affected the measurement.
fn concurrent(fault: &FaultUnavailability, spans: &[FaultSpan], kinds: &LoggedKinds) -> String {
    let named = |number: &usize| spans.iter().find(|span| span.fault == *number);
    let names: Vec<String> = fault
        .concurrent
        .iter()
        .filter_map(named)
        .map(|span| shown(&span.name, kinds.of(span.fault, span.kind)))
        .collect();
    head(&names.join(", "), NAME_CHARS)
}

/// Returns a fault's name with its kind and without its details.
fn shown(name: &str, kind: FaultKind) -> String {
    let short = name.split(" (").next().unwrap_or(name);
    let whole = if short.contains(kind.name()) { short.to_owned() } else { format!("{kind} {short}") };
    head(&whole, NAME_CHARS)
}
