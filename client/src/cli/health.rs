//! `ordeal kv health`: succeeds only if every shard serves reads and writes.

use serde_json::json;

use super::Exit;
use super::outcome::{Printer, line_without_key};
use crate::client::Client;
use crate::health::Health;

pub(super) const EXAMPLES: &str = "\
Examples:
  ordeal kv health --endpoints 127.0.0.1:7101
  ordeal kv health --json --timeout 1s --endpoints 127.0.0.1:7101

Exit codes: 0 healthy, 1 a shard is unavailable or its leader has an alarm, 2 usage, 5 no node answers.";

const HINT: &str = "`ordeal kv status` with the same endpoints shows each node";

pub(crate) fn health(client: &mut Client, printer: &mut Printer<'_>) -> Exit {
    let health = match client.health() {
        Ok(health) => health,
        Err(error) => return printer.not_done("health", &error.to_string(), HINT),
    };
    let (verdict, exit) =
        if health.is_healthy() { ("healthy", Exit::Done) } else { ("unhealthy", Exit::Not) };
    let Health { shards, unavailable, alarms } = &health;
    if printer.json {
        let mut line = line_without_key("health", "done");
        line.insert("healthy".into(), json!(health.is_healthy()));
        line.insert("shards".into(), json!(shards));
        line.insert("unavailable".into(), unavailable.keys().map(ToString::to_string).collect());
        let alarms = alarms.iter().map(|(node, alarm)| json!({"node": node.to_string(), "alarm": alarm}));
        line.insert("alarms".into(), alarms.collect());
        return printer.line(&line, exit);
    }
    let mut text = format!("{verdict}: {} of {shards} shards serve\n", *shards as usize - unavailable.len());
    text.extend(unavailable.first_key_value().map(|(shard, reason)| format!("{shard}: {reason}\n")));
    text.extend(alarms.iter().map(|(node, alarm)| format!("{node}: alarm: {alarm}\n")));
    printer.result(text.as_bytes(), exit);
    if health.is_healthy() { exit } else { printer.diagnostic(&format!("hint: {HINT}"), exit) }
}
