//! Tables of the availability around each fault. The name of a fault links to the timeline.

use maud::{Html, html};
use ordeal_base::text::head;
use ordeal_plan::{FaultKind, seconds};
use ordeal_results::artifacts::fault_log::LoggedKinds;
use ordeal_results::artifacts::{
    Availability, FaultSpan, FaultUnavailability, Metric, RunDir, SplitMetrics, Unavailability,
};

use super::markup::{self, Text};

const FAULTS_MAX: usize = 300;
const NAME_CHARS: usize = 120;
const LEGEND: &str = "first: from the start of a fault to the first success. gap: the longest time with requests \
    but no success. lost: the drop in throughput. recover: from the end of the fault to the next success. normal: until \
    throughput was back at 90 %.";
const SHARDS_LEGEND: &str = "gap and recover are those of the worst shard.";

/// Returns the section, unless no fault was measured.
pub(super) fn section(
    availability: &Availability,
    spans: &[FaultSpan],
    dir: &RunDir,
    shards: u32,
    speed: Option<u32>,
) -> Html {
    if availability.faults.is_empty() {
        return Html::default();
    }
    let kinds = &LoggedKinds::read(dir);
    let split = dir.read_split_availability();
    let by_fault = html! {
        table.cards {
            (header("began", split.is_some(), "concurrent faults"))
            tbody {
                @for fault in availability.faults.iter().take(FAULTS_MAX) {
                    tr {
                        td { (linked_name(fault, spans, kinds)) }
                        td data-label="began" { (seconds(fault.began_ns / 1_000_000)) }
                        (metrics(&fault.metrics, split.as_ref().map(|split| split.of_fault(fault.fault))))
                        td data-label="concurrent faults" { (Text(concurrent(fault, spans))) }
                    }
                }
            }
        }
        (markup::omitted(availability.faults_count, availability.faults.len().min(FAULTS_MAX)))
    };
    html! {
        h2 { "Availability" }
        p.dim { (LEGEND) @if shards > 1 { " " (SHARDS_LEGEND) } }
        @if split.is_some() {
            p.dim { "write gap, read gap: the gap of the writes alone, and of the reads alone." }
        }
        @if let Some(speed) = speed {
            p.dim { "These times are real. The nodes' clocks ran " (speed) " times faster." }
        }
        table.cards {
            (header("", split.is_some(), ""))
            tbody {
                @for worst in availability.worst_by_kind(kinds) {
                    tr {
                        td { "worst of " (worst.kind.counted(worst.faults)) }
                        td {}
                        (metrics(&worst.metrics, split.as_ref().map(|split| split.worst_of(worst.kind, kinds))))
                        td {}
                    }
                }
            }
        }
        (markup::foldable("By fault", availability.faults_count, &by_fault))
    }
}

fn header(second: &str, is_split: bool, last: &str) -> Html {
    html! {
        thead {
            tr {
                th { "fault" }
                (markup::header_cell(second))
                @for metric in Metric::ALL { th { (metric) } }
                @if is_split { th { "write gap" } th { "read gap" } }
                (markup::header_cell(last))
            }
        }
    }
}

/// Returns a cell for each metric.
fn metrics(unavailability: &Unavailability, apart: Option<SplitMetrics>) -> Html {
    html! {
        @for metric in Metric::ALL { td data-label=(metric) { (unavailability.words(metric)) } }
        @if let Some(SplitMetrics { writes, reads }) = apart {
            td data-label="write gap" { (writes.words(Metric::Gap)) }
            td data-label="read gap" { (reads.words(Metric::Gap)) }
        }
    }
}

fn linked_name(fault: &FaultUnavailability, spans: &[FaultSpan], kinds: &LoggedKinds) -> Html {
    let name = Text(shown(&fault.name, kinds.of(fault.fault, fault.kind)));
    match spans.iter().position(|span| span.fault == fault.fault) {
        Some(band) => html! { a href="#picture" data-band=(band) { (name) } },
        None => html! { (name) },
    }
}

/// Names the concurrent faults, which may have affected the measurement.
fn concurrent(fault: &FaultUnavailability, spans: &[FaultSpan]) -> String {
    let named = |number: &usize| spans.iter().find(|span| span.fault == *number);
    let names: Vec<String> =
        fault.concurrent.iter().filter_map(named).map(|span| shown(&span.name, span.kind)).collect();
    head(&names.join(", "), NAME_CHARS)
}

/// Returns a fault's name with its kind and without its details.
fn shown(name: &str, kind: FaultKind) -> String {
    let short = name.split(" (").next().unwrap_or(name);
    let whole = if short.contains(kind.name()) { short.to_owned() } else { format!("{kind} {short}") };
    head(&whole, NAME_CHARS)
}
