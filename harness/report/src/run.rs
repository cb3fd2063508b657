//! The sections that only a run has: its settings, metrics, coverage and faults.

use std::fmt::Write;

use ordeal_lab::LabKind;
use ordeal_plan::seconds;
use ordeal_results::artifacts::{Coverage, Event, FaultSpan, FaultTable, RunResult};

use super::markup::{self, cell};
use super::repeat;

const FAULTS_MAX: usize = 300;

pub(super) fn settings(page: &mut String, run: &RunResult) {
    let RunResult { summary, dir, .. } = run;
    let settings = &summary.settings;
    let network = match summary.lab {
        _ if dir.is_routed() => "message router",
        Some(LabKind::Kernel) => "kernel network",
        Some(LabKind::Proxy) => "proxy network",
        None => "unknown network",
    };
    let (load, command) = match &summary.scenario {
        Some(name) => {
            (format!("scenario {name}"), format!("ordeal run --scenario {name} --seed {}", settings.seed))
        }
        None => {
            let (clients, time) = (settings.clients, seconds(settings.time_ms));
            let mut load = format!("{clients} clients, {time}, workload {}", settings.workload.to_string());
            let has_reads =
                run.workload.as_ref().is_none_or(|record| record.histories.iter().any(|it| it.key_value));
            if !dir.is_routed() && has_reads {
                load += &format!(", {} reads", settings.read_level);
            }
            (load, repeat::command(dir.path()))
        }
    };
    let _ = writeln!(
        page,
        "<div class=\"about\"><p class=\"dim\">{} · {network} · {}-node cluster, {} · seed {} · exit code {} · <a href=\"./\">files</a> · {}</p>",
        cell(&summary.system),
        settings.nodes,
        cell(&load),
        settings.seed,
        summary.exit,
        repeat::line(&command),
    );
    let options = dir.read_options().unwrap_or_default();
    if !options.set.is_empty() {
        markup::note(page, &format!("Parameters: {}", options.assignments().join(", ")));
    }
    if let Some((_, roles)) = run.coverage.as_ref().and_then(Coverage::roles_row) {
        let _ = writeln!(page, "<p class=\"dim\">Roles: {}</p>", cell(&roles));
    }
    for (label, value) in run.local_speed_rows() {
        let _ = writeln!(page, "<p><b>{label}:</b> {}</p>", cell(&value));
    }
    page.push_str("</div>\n");
}

pub(super) fn metrics(page: &mut String, run: &RunResult) {
    let summary = &run.summary;
    page.push_str("<h2>Metrics</h2>\n");
    let numbers = [
        ("completed", summary.operations.completed.to_string()),
        ("failed", summary.operations.failed.to_string()),
        ("unknown", summary.operations.unknown.to_string()),
        ("per second", format!("{:.0}", summary.ok_per_s)),
        ("latency p50", format!("{:.1} ms", summary.latency_ms.p50)),
        ("latency p99", format!("{:.1} ms", summary.latency_ms.p99)),
        ("longest outage", seconds(summary.gap_longest_ms)),
        ("final recovery", summary.recovery_ms.map_or("not measured".to_owned(), seconds)),
        ("keys", summary.keys.to_string()),
        ("to check", seconds(summary.check_ms)),
    ];
    markup::numbers(page, numbers);
    if let Some(results) = &run.maelstrom {
        let rows = results.rows().into_iter().map(|(label, value)| [label.to_owned(), value]);
        markup::table(page, ["Maelstrom's metric", "value"], rows);
    }
    let limits =
        summary.measures.iter().map(|limit| format!("{} {limit}", if limit.holds() { "✓" } else { "✗" }));
    let frames = summary.wire.iter().map(|wire| format!("frames on the wire: {}", wire.frames));
    markup::list(page, "Limits of the scenario", &Vec::from_iter(limits.chain(frames)));
}

pub(super) fn coverage(page: &mut String, coverage: &Coverage) {
    page.push_str("<h2>Coverage</h2>\n");
    let counts = [
        ("episodes", Some(coverage.episodes.len() as u64).filter(|&count| count > 0)),
        (coverage.leader_count().1, coverage.leader_count().0),
        ("completed during faults", Some(coverage.operations_during_faults)),
        ("reads sent to a deposed leader", coverage.deposed_leader_reads),
        ("snapshots installed", coverage.snapshots_installed),
        ("operations a second after backing off", coverage.lowest_rate),
    ];
    let counts = counts.into_iter().filter_map(|(label, count)| Some((label, count?.to_string())));
    let times = [
        ("median failover", coverage.failover_ms),
        ("longest write outage", coverage.write_outage_ms),
        ("longest read outage", coverage.read_outage_ms),
    ];
    let times = times.into_iter().filter_map(|(label, ms)| Some((label, format!("{} ms", ms?))));
    markup::numbers(page, counts.chain(times));
    if let [header, rows @ ..] = &coverage.by_role.grid()[..]
        && !rows.is_empty()
    {
        markup::grid(page, header, rows.iter());
        markup::note(page, FaultTable::LEGEND);
    }
    if !coverage.never_reached.is_empty() {
        let names = markup::sentence(&coverage.never_reached.join(", "));
        let _ = writeln!(page, "<p><b>Not reached:</b> {names}.</p>");
    }
    super::assertions::tables(page, coverage);
    markup::foldable(page, "Goals reached", coverage.reached.len(), |page| {
        let rows = coverage.reached.iter().map(|(name, count)| [name.clone(), count.to_string()]);
        markup::table(page, ["goal", "times"], rows);
    });
    markup::foldable(page, "Episodes and their evidence", coverage.episodes.len(), |page| {
        let rows = coverage.episodes.iter().map(|it| {
            let result = if it.reached { "reached" } else { it.missing.as_deref().unwrap_or_default() };
            [seconds(it.from_ns / 1_000_000), it.name.clone(), result.to_owned(), it.evidence.join("; ")]
        });
        markup::table(page, ["start", "episode", "result", "evidence"], rows);
    });
    for (title, counts) in
        [("Crash points", &coverage.crash_points), ("Log templates", &coverage.log_templates)]
    {
        markup::foldable(page, title, counts.len(), |page| {
            let rows = counts.iter().map(|it| [it.event.clone(), it.seen.to_string(), it.struck.to_string()]);
            markup::table(page, ["event", "seen", "faults injected"], rows);
        });
    }
    markup::foldable(page, "Classes of files that were corrupted", coverage.damaged_files.len(), |page| {
        let rows = coverage.damaged_files.iter().map(|(class, count)| [class.clone(), count.to_string()]);
        markup::table(page, ["files", "times"], rows);
    });
}

pub(super) fn faults(page: &mut String, spans: &[FaultSpan], events: &[Event]) {
    page.push_str("<h2>Faults</h2>\n");
    if spans.is_empty() {
        page.push_str("<p>No fault was injected.</p>\n");
    }
    let at = |ns: u64| seconds(ns / 1_000_000);
    markup::foldable(page, "Injected and verified", spans.len(), |page| {
        let rows = spans.iter().take(FAULTS_MAX).map(|span| {
            let healed = span.undone_ns().map_or("never".to_owned(), at);
            [
                span.name.clone(),
                at(span.asked_ns()),
                at(span.applied_ns()),
                at(span.verified_ns()),
                healed,
                span.proof(),
            ]
        });
        markup::table(page, ["fault", "requested", "applied", "verified", "healed", "evidence"], rows);
        markup::omitted(page, spans.len(), FAULTS_MAX);
    });
    let missed = events.iter().filter_map(|event| match event {
        Event::FaultMissed { at_ns, name, reason, .. } => {
            Some(format!("{name}, at {}: {reason}", at(*at_ns)))
        }
        _ => None,
    });
    let missed: Vec<String> = missed.collect();
    markup::foldable(page, "Abandoned", missed.len(), |page| markup::items(page, &missed, missed.len()));
}
