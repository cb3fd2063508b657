//! `ordeal kv health`: succeeds only if every shard serves reads and writes.

use std::time::Duration;

use serde_json::json;

use super::Exit;
use super::outcome::{Printer, line_without_key};
use super::status::query_statuses;
use crate::client::Client;
use crate::error::ClientError;
use crate::health::Health;

pub(super) const EXAMPLES: &str = "\
Examples:
  ordeal kv health --endpoints 127.0.0.1:7101
  ordeal kv health --json --timeout 1s --endpoints 127.0.0.1:7101

Exit codes: 0 healthy, 1 a shard is unavailable or its leader has an alarm, 2 usage, 5 no node answers.
A quarantined node is named, but does not change the exit code while the others serve.";

const HINT: &str = "`ordeal kv status` with the same endpoints shows each node";
const QUARANTINE_HINT: &str =
    "a quarantined node neither votes nor serves; its log has the commands that end this";
/// A quarantined node holds back its answer for a second after it starts.
const SURVEY_TIMEOUT: Duration = Duration::from_millis(1_250);

/// The request of a health check.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// The shards' leaders, so that a silent follower causes no delay.
    Leaders,
    /// Also every node, for whether it is quarantined.
    AllNodes,
}

pub(crate) fn health(client: &mut Client, scope: Scope, printer: &mut Printer<'_>) -> Exit {
    let health = match client.health() {
        Ok(health) => health,
        Err(error) => return printer.not_done("health", &error.to_string(), HINT),
    };
    let (verdict, exit) =
        if health.is_healthy() { ("healthy", Exit::Done) } else { ("unhealthy", Exit::Not) };
    let Health { shards, unavailable, alarms } = &health;
    let quarantined = (scope == Scope::AllNodes).then(|| quarantined(client));
    if printer.json {
        let mut line = line_without_key("health", "done");
        line.insert("healthy".into(), json!(health.is_healthy()));
        line.insert("shards".into(), json!(shards));
        line.insert("unavailable".into(), unavailable.keys().map(ToString::to_string).collect());
        let alarms = alarms.iter().map(|(node, alarm)| json!({"node": node.to_string(), "alarm": alarm}));
        line.insert("alarms".into(), alarms.collect());
        line.extend(quarantined.map(|nodes| ("quarantined".into(), nodes.into())));
        return printer.line(&line, exit);
    }
    let mut text = format!("{verdict}: {} of {shards} shards serve\n", *shards as usize - unavailable.len());
    text.extend(unavailable.first_key_value().map(|(shard, reason)| format!("{shard}: {reason}\n")));
    text.extend(alarms.iter().map(|(node, alarm)| format!("{node}: alarm: {alarm}\n")));
    text.extend(quarantined.iter().flatten().map(|node| format!("{node}: quarantined\n")));
    printer.result(text.as_bytes(), exit);
    if quarantined.is_some_and(|nodes| !nodes.is_empty()) {
        return printer.diagnostic(&format!("hint: {QUARANTINE_HINT}"), exit);
    }
    if health.is_healthy() { exit } else { printer.diagnostic(&format!("hint: {HINT}"), exit) }
}

/// The quarantined members and endpoints, by id if that is known and otherwise by address.
fn quarantined(client: &Client) -> Vec<String> {
    let nodes = client.caller.router.destinations();
    let addresses = Vec::from_iter(nodes.iter().map(|node| node.address.clone()));
    let answers = query_statuses(&addresses, SURVEY_TIMEOUT.min(client.deadline / 2));
    let refusing = nodes
        .into_iter()
        .zip(answers)
        .filter(|(_, (_, it))| it.as_ref().is_err_and(ClientError::is_quarantined));
    refusing.map(|(it, _)| it.node.map_or(it.address, |node| node.to_string())).collect()
}
