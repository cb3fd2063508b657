//! The sections that only a run has: its settings, metrics, coverage and faults.

use maud::{Html, html};
use ordeal_history::display::counted;
use ordeal_lab::LabKind;
use ordeal_plan::{ReadLevel, seconds};
use ordeal_results::artifacts::withheld::Withheld;
use ordeal_results::artifacts::{Coverage, Event, FaultSpan, FaultTable, RunResult};

use super::bands::Band;
use super::markup::{self, cell};
use super::repeat;

const FAULTS_MAX: usize = 300;

pub(super) fn settings(run: &RunResult) -> Html {
    let RunResult { summary, dir, .. } = run;
    let settings = &summary.settings;
    let network = match summary.lab {
        _ if dir.is_routed() => "message router",
        Some(LabKind::Kernel) => "kernel network",
        Some(LabKind::Proxy) => "proxy network",
        Some(LabKind::Existing) => "existing network",
        None => "unknown network",
    };
    let (load, command) = match &summary.scenario {
        Some(name) => {
            (format!("scenario {name}"), format!("ordeal run --scenario {name} --seed {}", settings.seed))
        }
        None => {
            let clients = counted(settings.clients as usize, "client");
            let time = seconds(settings.time_ms);
            let mut load = format!("{clients}, {time}, workload {}", settings.workload);
            // A system that takes no `--read-level` has the default here, however it reads.
            if settings.read_level != ReadLevel::Linearizable {
                load += &format!(", {} reads", settings.read_level);
            }
            (load, repeat::command(dir.path()))
        }
    };
    let options = dir.read_options().unwrap_or_default();
    html! {
        div.about {
            p.dim {
                (cell(&summary.system)) " · " (network) " · " (settings.nodes) "-node cluster, " (cell(&load))
                " · seed " (settings.seed) " · exit code " (summary.exit)
                " · " a href="./" { "files" } " · " (repeat::line(&command))
            }
            @if !options.set.is_empty() {
                (markup::note(&format!("Parameters: {}", options.assignments().join(", "))))
            }
            @if let Some(running) = run.running() {
                p.dim { "Cluster: " (cell(&running.hosts)) " · key prefix " (cell(&running.key_prefix)) }
            }
            @if let Some(withheld) = Withheld::read(dir.path()) {
                p.dim { "Withheld: " (cell(&withheld.sentence())) }
            }
            @if let Some((_, roles)) = run.coverage.as_ref().and_then(Coverage::roles_row) {
                p.dim { "Roles: " (cell(&roles)) }
            }
            @for (label, value) in run.local_speed_rows() {
                p { b { (label) ":" } " " (cell(&value)) }
            }
        }
    }
}

pub(super) fn metrics(run: &RunResult) -> Html {
    let summary = &run.summary;
    let numbers = [
        ("completed", summary.operations.completed.to_string()),
        ("failed", summary.operations.failed.to_string()),
        ("unknown", summary.operations.unknown.to_string()),
        ("per second", format!("{:.0}", summary.ok_per_s)),
        ("latency p50", format!("{:.1} ms", summary.latency_ms.p50)),
        ("latency p99", format!("{:.1} ms", summary.latency_ms.p99)),
        ("final recovery", summary.recovery_ms.map_or("not measured".to_owned(), seconds)),
        ("keys", summary.keys.to_string()),
        ("to check", seconds(summary.check_ms)),
    ];
    let limits =
        summary.measures.iter().map(|limit| format!("{} {limit}", if limit.holds() { "✓" } else { "✗" }));
    let frames = summary.wire.iter().map(|wire| format!("frames on the wire: {}", wire.frames));
    html! {
        h2 { "Metrics" }
        (markup::numbers(numbers))
        (markup::numbers(outages(run)))
        @if let Some(results) = &run.maelstrom {
            @let rows = results.rows().into_iter().map(|(label, value)| [label.to_owned(), value]);
            (markup::table(&["Maelstrom's metric", "value"], rows))
        }
        (markup::list("Limits of the scenario", &Vec::from_iter(limits.chain(frames))))
    }
}

pub(super) fn coverage(coverage: &Coverage) -> Html {
    let counts = [
        ("episodes", Some(coverage.episodes.len() as u64).filter(|&count| count > 0)),
        (coverage.leader_count().1, coverage.leader_count().0),
        ("completed during faults", Some(coverage.operations_during_faults)),
        ("reads sent to a deposed leader", coverage.deposed_leader_reads),
        ("snapshots installed", coverage.snapshots_installed),
        ("operations a second after backing off", coverage.lowest_rate),
    ];
    let counts = counts.into_iter().filter_map(|(label, count)| Some((label, count?.to_string())));
    let failover = coverage.failover_ms.map(|ms| ("median failover", seconds(ms)));
    let goals = coverage.reached.iter().map(|(name, count)| [name.clone(), count.to_string()]);
    let episodes = coverage.episodes.iter().map(|it| {
        let result = if it.reached { "reached" } else { it.missing.as_deref().unwrap_or_default() };
        [seconds(it.from_ns / 1_000_000), it.name.clone(), result.to_owned(), it.evidence.join("; ")]
    });
    let events = [("Crash points", &coverage.crash_points), ("Log templates", &coverage.log_templates)];
    let damaged = coverage.damaged_files.iter().map(|(class, count)| [class.clone(), count.to_string()]);
    html! {
        h2 { "Coverage" }
        (markup::numbers(counts.chain(failover)))
        @if let [header, rows @ ..] = &coverage.by_role.grid()[..] && !rows.is_empty() {
            (markup::table(header, rows))
            (markup::note(FaultTable::LEGEND))
        }
        @if !coverage.never_reached.is_empty() {
            p { b { "Not reached:" } " " (markup::sentence(&coverage.never_reached.join(", "))) "." }
        }
        (super::assertions::tables(coverage))
        (markup::foldable_table("Goals reached", ["goal", "times"], goals))
        @let steps = coverage.steps.iter().map(|(name, hits)| [name.clone(), hits.to_string()]);
        (markup::foldable_table("Steps of walks", ["step", "times"], steps))
        (markup::foldable_table("Episodes and their evidence", ["start", "episode", "result", "evidence"], episodes))
        @for (title, counts) in events {
            @let rows = counts.iter().map(|it| [it.event.clone(), it.seen.to_string(), it.struck.to_string()]);
            (markup::foldable_table(title, ["event", "seen", "faults injected"], rows))
        }
        (markup::foldable_table("Classes of files that were corrupted", ["files", "times"], damaged))
    }
}

pub(super) fn faults(spans: &[FaultSpan], events: &[Event]) -> Html {
    let at = |ns: u64| seconds(ns / 1_000_000);
    let rows = spans.iter().zip(Band::of_spans(spans)).take(FAULTS_MAX).map(|(span, band)| {
        let healed = span.undone_ns().map_or("never".to_owned(), at);
        [
            span.name.clone(),
            band.id(),
            at(span.asked_ns()),
            at(span.applied_ns()),
            at(span.verified_ns()),
            healed,
            span.proof(),
        ]
    });
    let injected = html! {
        (markup::wide_table(&["fault", "id", "requested", "applied", "verified", "healed", "evidence"], rows))
        (markup::omitted(spans.len(), FAULTS_MAX))
    };
    let mut missed = Vec::new();
    for event in events {
        if let Event::FaultMissed { at_ns, name, reason, .. } = event {
            missed.push(format!("{name}, at {}: {reason}", at(*at_ns)));
        }
    }
    html! {
        h2 { "Faults" }
        @if spans.is_empty() { p { "No fault was injected." } }
        (markup::foldable("Injected and verified", spans.len(), &injected))
        (markup::foldable("Abandoned", missed.len(), &markup::items(&missed, missed.len())))
    }
}

/// Returns the longest times without a success. Reads may go on while writes fail, so these differ.
fn outages(run: &RunResult) -> Vec<(&'static str, String)> {
    let mut outages = vec![("longest time without any success", seconds(run.summary.gap_longest_ms))];
    if let Some(coverage) = &run.coverage {
        if let Some(ms) = coverage.write_outage_ms {
            outages.push(("longest outage of writes alone", seconds(ms)));
        }
        if let Some(ms) = coverage.read_outage_ms {
            outages.push(("longest outage of reads alone", seconds(ms)));
        }
    }
    outages
}
