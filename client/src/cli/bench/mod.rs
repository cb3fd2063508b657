//! `ordeal kv bench`: measures throughput and latency. One thread runs all clients over a
//! [`Pipeline`](crate::Pipeline), to use little CPU.
//!
//! By default the load is a closed loop with `--depth` operations per client. That suffers from coordinated
//! omission, so check `max` too. With `--rate`, latency is measured from each operation's scheduled time, and
//! operations that never found a free client are counted separately.

mod draw;
mod load;
mod report;

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use signal_hook::consts::SIGINT;

use super::{Exit, attempt_timeout, milliseconds, outcome::Printer};
use crate::client::Client;
use crate::config::ClientConfig;
use crate::error::ClientError;
use crate::pipe::OPERATIONS_MAX;
use crate::wire::{ReadLevel, SESSION_WINDOW_MAX, VALUE_BYTES_MAX};
use load::Load;

/// Maximum concurrent clients.
const CLIENTS_MAX: usize = 10_000;
/// Maximum connections per node, which accepts 400 in total.
const CONNECTIONS_MAX: usize = 64;
/// Default connections per node. Fewer connections batch more per packet.
const CONNECTIONS_DEFAULT: usize = 4;
/// Pending operations per connection before another is added. A node allows 1,000.
const IN_FLIGHT_PER_CONNECTION: usize = 900;
/// Operations in progress of all clients together.
const IN_FLIGHT_MAX: usize = OPERATIONS_MAX / 2;
/// Maximum distinct keys. Their names alone take 100 MB per node.
const KEYS_MAX: u32 = 10_000_000;
/// Upper bound of `--operations` and `--rate`.
const OPERATIONS_COUNT_MAX: u64 = 1_000_000_000;
/// The shortest meaningful measurement.
const TIME_MS_MIN: u64 = 100;
/// The longest measurement, also with `--operations`.
const TIME_MS_MAX: u64 = 3_600_000;

pub(super) const EXAMPLES: &str = "\
Examples:
  ordeal kv bench --clients 4 --time 1s --endpoints 127.0.0.1:7101
  ordeal kv bench --operations 1000 --reads 0.9 --distribution zipf --json \\
    --endpoints 127.0.0.1:7101,127.0.0.1:7102

Each client waits for a reply before its next request; --depth allows more pending requests per client.
Latencies cover successful operations only. Others count as failed (no effect) or unknown. With --rate,
operations that never found a free client count as never started. The first write to each shard opens a
session, which takes an extra commit, so use a warm-up. Ctrl-C ends the measurement and prints the
results so far. The keys `bench-0`, `bench-1`, … are overwritten and not removed.

Exit codes:
  0  at least one operation succeeded
  2  usage
  5  no operation succeeded";

/// Flags of `ordeal kv bench`.
#[derive(Debug, Clone, PartialEq, Args)]
pub(super) struct BenchArgs {
    /// Concurrent clients (1 to 10000)
    #[arg(long, default_value = "16", value_parser = parse_clients, value_name = "N")]
    clients: usize,
    /// Connections to a node, shared by all clients (1 to 64) [default: as many as clients, at most 4, and
    /// one for each 900 operations in progress]
    #[arg(long, value_parser = parse_connections, value_name = "N")]
    connections: Option<usize>,
    /// Pending operations per client (1 to 256)
    #[arg(long, default_value = "1", value_parser = parse_depth, value_name = "N")]
    depth: usize,
    /// Total operations per second, scheduled regardless of replies [default: unlimited]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=OPERATIONS_COUNT_MAX), value_name = "N")]
    rate: Option<u64>,
    /// How long to measure, like 500ms, 5s or 1h (100ms to 1h) [default: 5s]
    #[arg(long, value_parser = parse_time, conflicts_with = "operations")]
    time: Option<Duration>,
    /// Measure this many operations instead, for at most an hour
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=OPERATIONS_COUNT_MAX), value_name = "N")]
    operations: Option<u64>,
    /// Length of the values written (0 to 1048576)
    #[arg(long, visible_alias = "value-size", default_value = "256", value_parser = parse_value_bytes, value_name = "N")]
    value_bytes: usize,
    /// Share of reads among the operations, from 0.0 (writes only) to 1.0 (reads only)
    #[arg(long, default_value = "0.5", value_parser = parse_share, value_name = "SHARE")]
    reads: f64,
    /// Number of distinct keys (1 to 10000000)
    #[arg(long, default_value = "10000", value_parser = clap::value_parser!(u32).range(1..=i64::from(KEYS_MAX)), value_name = "N")]
    keys: u32,
    /// Key distribution
    #[arg(long, value_enum, default_value = "uniform")]
    distribution: Distribution,
    /// Seed for the operations
    #[arg(long, default_value = "1")]
    seed: u64,
    /// Warm-up time before measuring (0s to 1h)
    #[arg(long, default_value = "500ms", value_parser = parse_warm_up)]
    warm_up: Duration,
}

/// The key distribution.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Distribution {
    /// All keys are equally likely
    Uniform,
    /// The n-th key has a weight of n^-0.99, so a few keys are hot
    Zipf,
}

/// Runs the benchmark and prints the report. `deadline` is per operation; `progress` prints a line per second
/// to stderr.
pub(super) fn bench(
    endpoints: Vec<String>,
    deadline: Duration,
    args: &BenchArgs,
    progress: bool,
    printer: &mut Printer<'_>,
) -> Exit {
    let attempt_timeout = attempt_timeout(deadline);
    let config = ClientConfig { deadline, attempt_timeout, ..ClientConfig::new(endpoints) };
    if let Err(error) = probe(&config) {
        return match error {
            ClientError::Config(_) => {
                printer.usage(&error.to_string(), "an endpoint is host:port, like 127.0.0.1:7101")
            }
            error => report::probe_failed(&error, printer),
        };
    }
    let in_flight = args.clients * args.depth;
    if in_flight > IN_FLIGHT_MAX {
        return printer.usage(
            &format!("{in_flight} concurrent operations, the limit is {IN_FLIGHT_MAX}"),
            "lower --clients or --depth",
        );
    }
    let stop = Arc::new(AtomicBool::new(false));
    if let Err(error) = stop_on_interrupt(&stop) {
        return printer.diagnostic(&format!("error: cannot handle signals: {error}"), Exit::NotDone);
    }
    let shown = progress.then_some(printer as &mut Printer<'_>);
    match Load::new(config, args).and_then(|load| load.run(shown, &stop)) {
        Ok(results) => report::report(args, &results, printer),
        Err(error) => printer.diagnostic(
            &format!("error: {error}\nhint: check the file descriptor limit with `ulimit -n`"),
            Exit::NotDone,
        ),
    }
}

/// Makes Ctrl-C end the measurement and print the results. A second one ends the process.
fn stop_on_interrupt(stop: &Arc<AtomicBool>) -> io::Result<()> {
    signal_hook::flag::register_conditional_shutdown(SIGINT, 130, Arc::clone(stop))?;
    signal_hook::flag::register(SIGINT, Arc::clone(stop)).map(drop)
}

/// Tries one read first, so that an unreachable cluster fails quickly.
fn probe(config: &ClientConfig) -> Result<(), ClientError> {
    let mut key = Vec::new();
    draw::key_into(0, &mut key);
    Client::new(config.clone())?.get(&key, ReadLevel::Linearizable).map(|_| ())
}

impl BenchArgs {
    /// Connections to a node.
    fn connections(&self) -> usize {
        let in_flight = self.clients * self.depth;
        let connections_default = CONNECTIONS_DEFAULT.max(in_flight.div_ceil(IN_FLIGHT_PER_CONNECTION));
        self.connections.unwrap_or(connections_default).min(in_flight)
    }

    /// The end of a measurement that starts at `from`.
    fn end(&self, from: Instant) -> Instant {
        const TIME_DEFAULT: Duration = Duration::from_secs(5);
        let counted = self.operations.map(|_| Duration::from_millis(TIME_MS_MAX));
        from + self.time.or(counted).unwrap_or(TIME_DEFAULT)
    }
}

fn parse_clients(text: &str) -> Result<usize, String> {
    count(text, 1, CLIENTS_MAX)
}

fn parse_connections(text: &str) -> Result<usize, String> {
    count(text, 1, CONNECTIONS_MAX)
}

fn parse_depth(text: &str) -> Result<usize, String> {
    count(text, 1, usize::try_from(SESSION_WINDOW_MAX).expect("a window is small"))
}

fn parse_value_bytes(text: &str) -> Result<usize, String> {
    crate::size::parse(text, 0..=VALUE_BYTES_MAX as u64)
}

fn count(text: &str, min: usize, max: usize) -> Result<usize, String> {
    let number = text.parse().ok().filter(|number| (min..=max).contains(number));
    number.ok_or_else(|| format!("expected a number from {min} to {max}"))
}

fn parse_share(text: &str) -> Result<f64, String> {
    let share = text.parse().ok().filter(|share| (0.0..=1.0).contains(share));
    share.ok_or_else(|| "expected a share from 0.0 to 1.0, like 0.5".to_owned())
}

fn parse_time(text: &str) -> Result<Duration, String> {
    time_from(text, TIME_MS_MIN)
}

fn parse_warm_up(text: &str) -> Result<Duration, String> {
    time_from(text, 0)
}

fn time_from(text: &str, min_ms: u64) -> Result<Duration, String> {
    match milliseconds(text)? {
        Some(ms) if (min_ms..=TIME_MS_MAX).contains(&ms) => Ok(Duration::from_millis(ms)),
        _ => {
            let [min, max] =
                [min_ms, TIME_MS_MAX].map(|ms| crate::duration::format(Duration::from_millis(ms)));
            Err(format!("expected {min} to {max}"))
        }
    }
}
