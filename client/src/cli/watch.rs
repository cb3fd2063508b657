//! `ordeal kv watch`: prints the changes of a key or prefix until interrupted, and then the position to
//! resume from.

use std::ffi::OsString;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use serde_json::{Map, Value, json};
use signal_hook::consts::{SIGINT, SIGTERM};

use super::outcome::{Printer, bytes_into, line_without_key, outcome_of, quoted};
use super::{Exit, with_codes};
use crate::config::ClientConfig;
use crate::error::ClientError;
use crate::watch::{Watch, WatchEvent, WatchPosition};
use crate::wire::{ClusterId, Interest, Mark, RefusalReason};

/// Polling interval for interrupts.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) fn examples() -> String {
    with_codes(
        "\
Examples:
  ordeal kv watch greeting --endpoints 127.0.0.1:7101
  ordeal kv watch --prefix '{orders}' --from 1.42 --endpoints 127.0.0.1:7101

Every change is printed once, in the order of its shard. Keys with the same {tag} share a shard, so a
prefix with a complete tag is in one shard. Any other prefix, such as '' for all keys, spans all shards,
and changes of different shards are unordered. When interrupted, the command prints how to resume.
`--from 0.0` prints all changes, if none has been discarded yet. A position in the future, or one that
ends with the @CLUSTER of another cluster, is refused.",
    )
}

/// `ordeal kv watch`.
#[derive(Debug, Clone, Args)]
pub(super) struct WatchArgs {
    /// The key
    #[arg(required_unless_present = "prefix")]
    key: Option<OsString>,
    /// Watch all keys with this prefix
    #[arg(long, conflicts_with = "key")]
    prefix: Option<OsString>,
    /// Start after this version, as printed by a watch or a write; 0.0 is the beginning [default: now]
    #[arg(long, value_name = "VERSION[@CLUSTER]", value_parser = parse_from)]
    from: Option<(WatchPosition, Option<ClusterId>)>,
}

fn parse_from(text: &str) -> Result<(WatchPosition, Option<ClusterId>), String> {
    let (position, cluster) = text.split_once('@').map_or((text, None), |(at, cluster)| (at, Some(cluster)));
    let cluster = cluster.map(ClusterId::from_str).transpose().map_err(|error| error.to_string())?;
    Ok((WatchPosition::from_str(position).map_err(|error| error.to_string())?, cluster))
}

/// Watches until interrupted or stdout closes.
pub(super) fn watch(config: ClientConfig, args: WatchArgs, printer: &mut Printer<'_>) -> Exit {
    let WatchArgs { key, prefix, from } = args;
    let interest = match (key, prefix) {
        (Some(key), _) => Interest::Key(key.into_encoded_bytes()),
        (None, prefix) => Interest::Prefix(prefix.unwrap_or_default().into_encoded_bytes()),
    };
    let opened = match from.unzip() {
        (Some(position), Some(Some(cluster))) => Watch::resume(config, interest.clone(), cluster, &position),
        (position, _) => Watch::open(config, interest.clone(), position.as_ref()),
    };
    let mut watch = match opened {
        Ok(watch) => watch,
        Err(error) => return failed(&interest, &error, printer),
    };
    // Before this point a signal may end the process, since there is no position to print.
    let interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        if let Err(error) = signal_hook::flag::register(signal, Arc::clone(&interrupted)) {
            return printer.usage(&format!("signals: {error}"), "run it where signals can be handled");
        }
    }
    // Advances only after printing, so that resuming misses nothing.
    let (mut position, cluster) = (watch.position().to_string(), watch.cluster());
    print_boundary("begun", &describe_start(&watch.position()), &position, cluster, printer);
    let mut is_retrying = false;
    while !interrupted.load(Ordering::Relaxed) && !printer.is_closed() {
        match watch.next(POLL_INTERVAL) {
            Ok(Some(event)) => {
                is_retrying = false;
                print_event(&event, &watch, printer);
                if !printer.is_closed() {
                    position = watch.position().to_string();
                }
            }
            Ok(None) => position = watch.position().to_string(),
            Err(error @ ClientError::Unavailable(_)) => {
                if !is_retrying {
                    printer.diagnostic(
                        &format!("cannot reach the cluster, retrying without missing a change: {error}"),
                        Exit::Done,
                    );
                }
                is_retrying = true;
            }
            Err(error) => {
                if let ClientError::Refused { reason: RefusalReason::Compacted { shard, oldest }, .. } =
                    &error
                    && watch.is_of_many()
                {
                    // Resuming from here misses nothing in the other shards.
                    position = watch.position_with(*shard, *oldest).to_string();
                    print_boundary("ended", &resume_hint(&position, cluster), &position, cluster, printer);
                }
                return failed(&interest, &error, printer);
            }
        }
    }
    print_boundary("ended", &resume_hint(&position, cluster), &position, cluster, printer);
    Exit::Done
}

/// Qualifies a position with its cluster, except for the beginning, which is the same in all clusters.
fn resume_hint(position: &str, cluster: ClusterId) -> String {
    let suffix = if position == Mark::BEGINNING.to_string() { String::new() } else { format!("@{cluster}") };
    format!("resume with --from {position}{suffix}")
}

/// Describes the starting position. The marks of many shards are printed only at the end.
fn describe_start(position: &WatchPosition) -> String {
    match position {
        WatchPosition::Mark(mark) => format!("watching from {mark}"),
        WatchPosition::Shards(marks) => format!("watching {} shards", marks.len()),
    }
}

/// Prints the start or end of the watch.
fn print_boundary(kind: &str, message: &str, position: &str, cluster: ClusterId, printer: &mut Printer<'_>) {
    if printer.json {
        let mut line = line_without_key("watch", "done");
        line.insert("what".into(), json!(kind));
        line.insert("from".into(), json!(position));
        line.insert("cluster".into(), json!(cluster.to_string()));
        printer.line(&line, Exit::Done);
    } else {
        printer.diagnostic(message, Exit::Done);
    }
}

fn print_event(event: &WatchEvent, watch: &Watch, printer: &mut Printer<'_>) {
    let WatchEvent { shard, change } = event;
    if printer.json {
        let mut line: Map<String, Value> = line_without_key("watch", "done");
        line.insert("what".into(), json!(if change.value.is_some() { "put" } else { "delete" }));
        bytes_into(&mut line, "key", &change.key);
        if let Some(value) = &change.value {
            bytes_into(&mut line, "value", value);
        }
        line.insert("version".into(), json!(change.mark.version.to_string()));
        line.insert("shard".into(), json!(shard.to_string()));
        line.insert("from".into(), json!(change.mark.to_string()));
        line.insert("cluster".into(), json!(watch.cluster().to_string()));
        printer.line(&line, Exit::Done);
        return;
    }
    let kind = match &change.value {
        Some(value) => format!("put {} {}", quoted(&change.key), quoted(value)),
        None => format!("delete {}", quoted(&change.key)),
    };
    let suffix = if watch.is_of_many() { format!(" of {shard}") } else { String::new() };
    printer.result(format!("{kind}, version {}{suffix}\n", change.mark).as_bytes(), Exit::Done);
}

fn failed(interest: &Interest, error: &ClientError, printer: &mut Printer<'_>) -> Exit {
    match error {
        ClientError::Config(kind) => printer
            .usage(kind, "`--from` takes the position that a watch of the same keys printed at its end"),
        ClientError::Refused { reason: RefusalReason::Compacted { shard, oldest }, .. } => {
            let (outcome, exit) = outcome_of(error);
            if printer.json {
                let mut line = line_without_key("watch", outcome);
                line.insert("what".into(), json!("compacted"));
                line.insert("shard".into(), json!(shard.to_string()));
                line.insert("oldest".into(), json!(oldest.to_string()));
                printer.line(&line, exit);
            }
            let hint = format!(
                "hint: read the keys again, then watch from {oldest} in {shard}, or omit --from to start now"
            );
            printer.diagnostic(&format!("error: watch {}: {error}\n{hint}", quoted(interest.bytes())), exit)
        }
        error => printer.failed("watch", interest.bytes(), error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watch_of_many_shards_begins_with_a_short_line() {
        for (position, message) in [("1.42", "watching from 1.42"), ("s0=0.0,s1=1.42", "watching 2 shards")] {
            assert_eq!(describe_start(&position.parse::<WatchPosition>().expect("a position")), message);
        }
    }
}
