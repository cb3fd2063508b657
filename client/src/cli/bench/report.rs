//! Prints benchmark results as a table or as a JSON object (version 1).

use std::time::Duration;

use serde_json::{Map, Value, json};

use super::load::{Results, Side};
use super::{BenchArgs, Distribution};
use crate::cli::Exit;
use crate::cli::outcome::{JSON_VERSION, Printer};
use crate::error::ClientError;
use crate::table::align;

const HEADINGS: [&str; 9] =
    ["", "answered", "ops/s", "p50 ms", "p99 ms", "p99.9 ms", "max ms", "failed", "unknown"];
const QUANTILES: [f64; 4] = [0.5, 0.99, 0.999, 1.0];
const QUANTILE_NAMES: [&str; 4] = ["p50_us", "p99_us", "p99_9_us", "max_us"];

const HINT: &str = "`ordeal kv status` with the same endpoints shows which nodes answer";

/// Prints the results. Succeeds if any operation did.
pub(super) fn report(args: &BenchArgs, results: &Results, printer: &mut Printer<'_>) -> Exit {
    let mut all = results.reads.clone();
    all.add(&results.writes);
    let exit = if all.done() > 0 { Exit::Done } else { Exit::NotDone };
    if printer.json {
        printer.line(&json_of(args, results, &all, exit), exit);
    } else {
        printer.result(table(args, results, &all).as_bytes(), exit);
    }
    let reason = results.error.iter().map(|error| format!("; for example: {error}")).collect::<String>();
    let lost = all.failed + all.unknown;
    match exit {
        Exit::NotDone if lost == 0 => printer.diagnostic(
            "error: no operation started during the measurement, because earlier ones were still pending\n\
             hint: give a longer --time",
            exit,
        ),
        Exit::NotDone => printer.diagnostic(
            &format!("error: no operation succeeded, {lost} failed or are unknown{reason}\nhint: {HINT}"),
            exit,
        ),
        _ if lost > 0 => {
            printer.diagnostic(&format!("warning: {lost} operations failed or are unknown{reason}"), exit)
        }
        _ => exit,
    }
}

/// Reports that the first read failed.
pub(super) fn probe_failed(error: &ClientError, printer: &mut Printer<'_>) -> Exit {
    if printer.json {
        let mut line = summary(Exit::NotDone);
        line.insert("error".into(), json!(error.to_string()));
        printer.line(&line, Exit::NotDone);
    }
    let message = format!("error: bench: the first read failed: {error}\nhint: {HINT}");
    printer.diagnostic(&message, Exit::NotDone)
}

/// The rate per second.
pub(super) fn per_second(count: u64, time: Duration) -> f64 {
    if time.is_zero() { 0.0 } else { count as f64 / time.as_secs_f64() }
}

fn table(args: &BenchArgs, results: &Results, all: &Side) -> String {
    let sides = [("reads", &results.reads), ("writes", &results.writes), ("both", all)];
    let mut rows = vec![HEADINGS.map(str::to_owned)];
    rows.extend(sides.map(|(name, side)| row(name, side, results.time)));
    let mut text = format!(
        "clients {}, depth {}, connections {}, values of {} bytes, reads {}, keys {} ({}), seed {}, \
         measured {:.2} s\n",
        args.clients,
        args.depth,
        args.connections(),
        args.value_bytes,
        args.reads,
        args.keys,
        distribution(args.distribution),
        args.seed,
        results.time.as_secs_f64()
    );
    text += &align(&rows, 1..HEADINGS.len());
    if results.reads.absent > 0 {
        let hint = "`ordeal kv bench --reads 0` writes keys";
        text += &format!("{} reads found no value, which is faster: {hint}\n", results.reads.absent);
    }
    if results.never_started > 0 {
        text += &format!("never started: {}, because no client was free\n", results.never_started);
    }
    text
}

fn row(name: &str, side: &Side, time: Duration) -> [String; HEADINGS.len()] {
    let [p50, p99, p99_9, max] = quantiles_us(side)
        .map(|us| us.map_or_else(|| "-".to_owned(), |us| format!("{}.{:03}", us / 1_000, us % 1_000)));
    let per_second = format!("{:.1}", per_second(side.done(), time));
    let [failed, unknown] = [side.failed, side.unknown].map(|count| count.to_string());
    [name.to_owned(), side.done().to_string(), per_second, p50, p99, p99_9, max, failed, unknown]
}

/// Latency quantiles of the successful operations, if there were any.
fn quantiles_us(side: &Side) -> [Option<u64>; 4] {
    QUANTILES.map(|quantile| (side.done() > 0).then(|| side.latency_us.value_at_quantile(quantile)))
}

fn json_of(args: &BenchArgs, results: &Results, all: &Side, exit: Exit) -> Map<String, Value> {
    let mut line = summary(exit);
    line.insert("clients".into(), json!(args.clients));
    line.insert("connections".into(), json!(args.connections()));
    line.insert("depth".into(), json!(args.depth));
    line.insert("rate".into(), json!(args.rate));
    line.insert("value_bytes".into(), json!(args.value_bytes));
    line.insert("reads_share".into(), json!(args.reads));
    line.insert("keys".into(), json!(args.keys));
    line.insert("distribution".into(), json!(distribution(args.distribution)));
    line.insert("seed".into(), json!(args.seed));
    line.insert("time_us".into(), json!(us(results.time)));
    line.insert("never_begun".into(), json!(results.never_started));
    line.insert("absent".into(), json!(results.reads.absent));
    for (name, side) in [("reads", &results.reads), ("writes", &results.writes), ("both", all)] {
        line.insert(name.into(), json_of_side(side, results.time));
    }
    if let Some(error) = &results.error {
        line.insert("error".into(), json!(error));
    }
    line
}

fn summary(exit: Exit) -> Map<String, Value> {
    let mut line = Map::new();
    line.insert("v".into(), json!(JSON_VERSION));
    line.insert("command".into(), json!("bench"));
    line.insert("outcome".into(), json!(if exit == Exit::Done { "done" } else { "not_done" }));
    line
}

fn json_of_side(side: &Side, time: Duration) -> Value {
    let mut map = Map::new();
    map.insert("answered".into(), json!(side.done()));
    map.insert("per_second".into(), json!(per_second(side.done(), time)));
    for (name, us) in QUANTILE_NAMES.into_iter().zip(quantiles_us(side)) {
        map.insert(name.into(), json!(us));
    }
    map.insert("failed".into(), json!(side.failed));
    map.insert("unknown".into(), json!(side.unknown));
    Value::Object(map)
}

fn distribution(distribution: Distribution) -> &'static str {
    match distribution {
        Distribution::Uniform => "uniform",
        Distribution::Zipf => "zipf",
    }
}

fn us(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_counts_divided_by_time() {
        assert_eq!(per_second(500, Duration::from_millis(250)).round(), 2_000.0);
        assert_eq!(per_second(0, Duration::ZERO), 0.0);
    }

    #[test]
    fn a_row_shows_milliseconds_or_a_placeholder() {
        let mut side = Side::new();
        side.failed = 3;
        assert_eq!(
            row("reads", &side, Duration::from_secs(1))[1..],
            ["0", "0.0", "-", "-", "-", "-", "3", "0"]
        );
        for us in 1..=1_000 {
            side.record(Duration::from_micros(us));
        }
        let cells = row("reads", &side, Duration::from_secs(1));
        assert_eq!(cells[1..], ["1000", "1000.0", "0.500", "0.990", "0.999", "1.000", "3", "0"]);
    }
}
