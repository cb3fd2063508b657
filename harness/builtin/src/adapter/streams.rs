//! The client of the listing and watch workloads, whose operations are more than key-value calls.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Context;
use ordeal_client::wire::{Interest, Mark, NodeId, ReadLevel, RefusalReason, Version};
use ordeal_client::{Client as StoreClient, ClientConfig, ClientError, ListOptions, Watch, WatchPosition};
use ordeal_system::KeyValueClient;
use ordeal_system::op::reject::{reject, unsupported};
use ordeal_system::op::{Client, Completion, Op, Value, json};

/// A revision is a version's index plus this times its epoch.
const EPOCH: u64 = 1_000_000_000_000;
/// Far more keys or events than an operation of these workloads can return.
const RESULTS_MAX: usize = 1_000;
/// How long a watch waits for its first event.
const WATCH_WAIT: Duration = Duration::from_millis(100);

/// Performs the operations of any workload.
pub(super) struct Operations {
    pub(super) keys: KeyValueClient,
    /// Takes the transactions of a final reader, which only a leader serves.
    pub(super) transactions: Option<KeyValueClient>,
    pub(super) config: ClientConfig,
    /// The address at which this client reaches each node.
    pub(super) addresses: BTreeMap<NodeId, String>,
    /// Only a leader serves listings and watches, so this client is never pinned. It is created on first use.
    pub(super) streams: Option<StoreClient>,
    pub(super) watch: Option<OpenWatch>,
}

/// A watch that stays open for as long as each operation continues where the last one ended.
pub(super) struct OpenWatch {
    watch: Watch,
    key: String,
    /// The revision after which it continues.
    position: u64,
}

impl Client for Operations {
    fn invoke(&mut self, op: &Op, deadline: Instant) -> Completion {
        let mut completion = match op.workload() {
            "listing" | "watch" => {
                self.perform(op).map_or_else(|error| Completion::of_error(&error), Completion::Ok)
            }
            _ => self
                .transactions
                .as_mut()
                .filter(|_| op.f == "txn")
                .unwrap_or(&mut self.keys)
                .invoke(op, deadline),
        };
        if let Completion::Failed(error) | Completion::Unknown(error) = &mut completion {
            // The client knows a node that it cannot reach only by its address, which means nothing after the run.
            for (node, address) in &self.addresses {
                *error = error.replace(&format!("{address}: "), &format!("{node}: "));
            }
        }
        completion
    }

    fn node(&self) -> Option<NodeId> {
        self.keys.node()
    }
}

impl Operations {
    fn perform(&mut self, op: &Op) -> anyhow::Result<Value> {
        let client = match &mut self.streams {
            Some(client) => client,
            none => none.insert(classify(StoreClient::new(self.config.clone()))?),
        };
        let (key, value) = (op.key_str(), op.value.to_string());
        let child = format!("{key}/{value}");
        Ok(match op.f.as_str() {
            "add" => classify(client.put(child.as_bytes(), value.as_bytes())).map(|_| Value::Null)?,
            "remove" => classify(client.delete(child.as_bytes())).map(|_| Value::Null)?,
            "list" => classify(list(client, &format!("{key}/"), op.value.as_u64().unwrap_or(1)))?,
            "put" => revision(classify(client.put(key.as_bytes(), value.as_bytes()))?.created).into(),
            "delete" => {
                let written = classify(client.delete(key.as_bytes()))?;
                written.replaced.map(|_| revision(written.created)).into()
            }
            "watch" => {
                let after = op.value.as_u64().context("a revision")?;
                let result = classify(watch(&mut self.watch, &self.config, key, after))?;
                if result == json!([]) {
                    // A cluster without a leader is silent too, and must not pass for one that serves.
                    classify(client.get(key.as_bytes(), ReadLevel::Linearizable))?;
                }
                result
            }
            _ => return unsupported(),
        })
    }
}

fn list(client: &mut StoreClient, prefix: &str, limit: u64) -> Result<Value, ClientError> {
    let mut options = ListOptions::default();
    (options.prefix, options.limit) = (prefix.into(), u32::try_from(limit).unwrap_or(u32::MAX));
    let (mut names, mut cursor) = (Vec::new(), None);
    // A cursor that does not advance repeats its keys, which the checker reports.
    while names.len() < RESULTS_MAX {
        let page = client.list(&options, cursor.as_ref())?;
        names.extend(
            page.entries.iter().map(|it| number(it.key.strip_prefix(prefix.as_bytes()).unwrap_or(&it.key))),
        );
        cursor = page.next;
        if cursor.is_none() {
            break;
        }
    }
    Ok(names.into())
}

/// Returns the next changes to `key` after a revision. `kept` holds the watch between calls.
fn watch(
    kept: &mut Option<OpenWatch>,
    config: &ClientConfig,
    key: &str,
    after: u64,
) -> Result<Value, ClientError> {
    let open = match kept {
        Some(open) if open.key == key && open.position == after => open,
        _ => {
            let mark = Mark::after(Version { epoch: after / EPOCH, index: after % EPOCH });
            let watch =
                Watch::open(config.clone(), Interest::Key(key.into()), Some(&WatchPosition::Mark(mark)))?;
            kept.insert(OpenWatch { watch, key: key.to_owned(), position: after })
        }
    };
    let mut events = Vec::new();
    let Err(error) = receive(open, &mut events) else { return Ok(events.into()) };
    // A watch outlasts an unreachable shard, but not a refusal.
    if !matches!(error, ClientError::Unavailable(_) | ClientError::Unknown(_)) {
        *kept = None;
    }
    match error {
        ClientError::Refused { reason: RefusalReason::Compacted { oldest, .. }, .. } => {
            Ok(json!({"events": events, "compacted": revision(oldest.version)}))
        }
        _ if events.is_empty() => Err(error),
        _ => Ok(events.into()),
    }
}

/// Adds the events that have arrived to `events`, after a brief wait for the first.
fn receive(open: &mut OpenWatch, events: &mut Vec<Value>) -> Result<(), ClientError> {
    while events.len() < RESULTS_MAX
        && let Some(event) = open.watch.next(if events.is_empty() { WATCH_WAIT } else { Duration::ZERO })?
    {
        open.position = revision(event.change.mark.version);
        events.push(json!([open.position, event.change.value.as_deref().map(number)]));
    }
    Ok(())
}

fn classify<T>(result: Result<T, ClientError>) -> anyhow::Result<T> {
    result.or_else(
        |error| if error.may_have_happened() { Err(error.into()) } else { reject(error.to_string()) },
    )
}

fn revision(version: Version) -> u64 {
    version.epoch * EPOCH + version.index
}

/// Clients write only numbers, so the checker will report anything else as a value that was never written.
fn number(bytes: &[u8]) -> Value {
    let text = String::from_utf8_lossy(bytes);
    text.parse::<u64>().map_or_else(|_| text.as_ref().into(), Value::from)
}
