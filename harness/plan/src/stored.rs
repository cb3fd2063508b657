//! The JSON of a plan's entries, in `plan.json`, `events.jsonl` and `--dry-run --json`.
//!
//! Three things are stored as text. They are parsed here, once, and text that does not parse is an error.
//!
//! | Entry | Stored |
//! | --- | --- |
//! | A fault without a record of its own | Its words, in the field `text` |
//! | An episode's conditions and steps | Words after its name |
//! | An event trigger | A count of messages from `n0` to `n0`, with the trigger's words as the message |

use ordeal_client::wire::NodeId;
use ordeal_lab::clocks::ClockFault;
use ordeal_lab::corruption::Corruption;
use ordeal_lab::disk::{DiskFault, Loss};
use ordeal_lab::limits::ResourceLimit;
use ordeal_lab::{Impairment, Link, Shape};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::faults::damage::Damage;
use super::faults::packets::Packets;
use super::faults::partition::Sides;
use super::{
    AdminChange, Entry, EventTrigger, Fault, FaultKind, Item, Moment, Part, PlannedEpisode, Reach, Sequence,
    SyntaxError, Trigger, Victims, Ways, Words,
};

const NO_LINK: Link = Link { from: NodeId(0), to: NodeId(0) };

impl Serialize for Entry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let fault = match &self.item {
            Item::Episode(PlannedEpisode { name, sequence, seed }) => {
                StoredItem::Record(Record::Episode { name: format!("{name}{sequence}"), seed: *seed })
            }
            Item::Fault(fault) => match Record::of(fault) {
                Some(record) => StoredItem::Record(record),
                None => StoredItem::Text {
                    kind: fault.kind.category(),
                    true_kind: fault.kind.name(),
                    victims: fault.victims.clone(),
                    text: fault.to_string(),
                },
            },
        };
        let trigger = self.trigger.clone().map(StoredTrigger::from);
        StoredEntry { at_ms: self.at_ms, for_ms: self.for_ms, trigger, fault }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Entry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Entry, D::Error> {
        let stored = StoredEntry::<serde_json::Value>::deserialize(deserializer)?;
        let item = match stored.fault["text"].as_str() {
            Some(text) => parse(text, read_fault).map(Item::Fault),
            None => Record::deserialize(&stored.fault).map_err(Error::custom)?.into_item(),
        };
        let trigger = stored.trigger.map(StoredTrigger::into_trigger).transpose();
        Ok(Entry {
            at_ms: stored.at_ms,
            for_ms: stored.for_ms,
            trigger: trigger.map_err(Error::custom)?,
            item: item.map_err(Error::custom)?,
        })
    }
}

/// Reads the families of a stored plan. That of a replay may list `episode`, which is no fault.
pub(super) fn read_families<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<FaultKind>, D::Error> {
    let mut names = Vec::<serde_json::Value>::deserialize(deserializer)?;
    names.retain(|name| name != "episode");
    serde_json::from_value(names.into()).map_err(Error::custom)
}

#[derive(Serialize, Deserialize)]
struct StoredEntry<F> {
    at_ms: u64,
    for_ms: u64,
    #[serde(rename = "anchor", default, skip_serializing_if = "Option::is_none")]
    trigger: Option<StoredTrigger>,
    fault: F,
}

#[derive(Serialize)]
#[serde(untagged)]
enum StoredItem {
    Record(Record),
    Text { kind: FaultKind, text: String, true_kind: &'static str, victims: Option<Victims> },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
enum Record {
    Kill {
        victims: Victims,
    },
    Pause {
        victims: Victims,
    },
    Power {
        victims: Victims,
        loss: Loss,
    },
    Disk {
        victims: Victims,
        #[serde(rename = "trouble")]
        fault: DiskFault,
    },
    Damage {
        victims: Victims,
        #[serde(rename = "harm")]
        corruption: Corruption,
        seed: u64,
    },
    Clocks {
        victims: Victims,
        #[serde(rename = "wrong")]
        fault: ClockFault,
    },
    Resources {
        victims: Victims,
        #[serde(rename = "strain")]
        limit: ResourceLimit,
    },
    Partition {
        shape: Shape,
        around: Victims,
    },
    Cut {
        victims: Victims,
        ways: Ways,
    },
    Packets {
        reach: Reach,
        victims: Victims,
        #[serde(rename = "treatment")]
        impairment: Impairment,
        seed: u64,
    },
    Members {
        change: MembersChange,
    },
    Transfer {
        order: Vec<NodeId>,
    },
    MoveShards {
        shard: u32,
        steps: u32,
    },
    JoinLeave {
        group: u32,
    },
    KillMover {
        shard: u32,
        steps: u32,
        part: Part,
        moment: Moment,
    },
    Episode {
        name: String,
        seed: u64,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum MembersChange {
    Joins(NodeId),
    Leaves(Victims),
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StoredTrigger {
    Answered(u64),
    Leads { node: NodeId, group: u32 },
    Passed { count: u64, message: String, link: Link },
    BeforeSync { count: u64, node: NodeId },
}

impl Record {
    /// Returns the record of a fault, if the format has one for it.
    fn of(fault: &Fault) -> Option<Record> {
        let victims = fault.victims_or_empty().clone();
        Some(match fault.kind {
            FaultKind::Kill => Record::Kill { victims },
            FaultKind::Pause => Record::Pause { victims },
            FaultKind::Power => Record::Power { victims, loss: *fault.parameters()? },
            FaultKind::Disk => Record::Disk { victims, fault: *fault.parameters()? },
            FaultKind::Clocks => Record::Clocks { victims, fault: *fault.parameters()? },
            FaultKind::Resources => Record::Resources { victims, limit: *fault.parameters()? },
            FaultKind::Damage => {
                let &Damage { corruption, seed } = fault.parameters()?;
                Record::Damage { victims, corruption, seed }
            }
            FaultKind::Partition => match fault.parameters::<Sides>() {
                None => Record::Partition { shape: *fault.parameters()?, around: victims },
                Some(sides) if sides.others.is_empty() => Record::Cut { victims, ways: sides.ways },
                Some(_) => return None,
            },
            FaultKind::Packets => match *fault.parameters()? {
                Packets { reach, ref others, impairment, seed } if others.is_empty() => {
                    Record::Packets { reach, victims, impairment, seed }
                }
                _ => return None,
            },
            _ => match fault.parameters::<AdminChange>()?.clone() {
                AdminChange::Add { node } => Record::Members { change: MembersChange::Joins(node) },
                AdminChange::Remove => Record::Members { change: MembersChange::Leaves(victims) },
                AdminChange::Transfer { order } => Record::Transfer { order },
                AdminChange::MoveShard { shard, steps } => Record::MoveShards { shard, steps },
                AdminChange::Leave { group } => Record::JoinLeave { group },
                AdminChange::KillMover { shard, steps, part, moment } => {
                    Record::KillMover { shard, steps, part, moment }
                }
            },
        })
    }

    fn into_item(self) -> Result<Item, String> {
        Ok(Item::Fault(match self {
            Record::Kill { victims } => Fault::kill(victims),
            Record::Pause { victims } => Fault::pause(victims),
            Record::Power { victims, loss } => Fault::power(victims, loss),
            Record::Disk { victims, fault } => Fault::disk(victims, fault),
            Record::Damage { victims, corruption, seed } => Fault::damage(victims, corruption, seed),
            Record::Clocks { victims, fault } => Fault::clocks(victims, fault),
            Record::Resources { victims, limit } => Fault::limit(victims, limit),
            Record::Partition { shape, around } => Fault::partition(around, shape),
            Record::Cut { victims, ways } => Fault::cut(victims, ways, Vec::new()),
            Record::Packets { reach, victims, impairment, seed } => {
                Fault::packets(reach, victims, impairment, seed)
            }
            Record::Members { change: MembersChange::Joins(node) } => Fault::admin(AdminChange::Add { node }),
            Record::Members { change: MembersChange::Leaves(victims) } => Fault::remove(victims),
            Record::Transfer { order } => Fault::admin(AdminChange::Transfer { order }),
            Record::MoveShards { shard, steps } => Fault::admin(AdminChange::MoveShard { shard, steps }),
            Record::JoinLeave { group } => Fault::admin(AdminChange::Leave { group }),
            Record::KillMover { shard, steps, part, moment } => {
                Fault::admin(AdminChange::KillMover { shard, steps, part, moment })
            }
            Record::Episode { name, seed } => {
                let (name, steps) = name.split_once(' ').unwrap_or((&name, ""));
                let sequence = parse(steps, Sequence::read)?;
                return Ok(Item::Episode(PlannedEpisode { name: name.to_owned(), sequence, seed }));
            }
        }))
    }
}

impl StoredTrigger {
    fn into_trigger(self) -> Result<Trigger, String> {
        Ok(match self {
            StoredTrigger::Passed { message, link: NO_LINK, .. } => {
                Trigger::Event(parse(&message, read_event)?)
            }
            StoredTrigger::Passed { count, message, link } => Trigger::Messages { count, message, link },
            StoredTrigger::Answered(count) => Trigger::Answered(count),
            StoredTrigger::Leads { node, group } => Trigger::Leads { node, group },
            StoredTrigger::BeforeSync { count, node } => Trigger::BeforeSync { count, node },
        })
    }
}

impl From<Trigger> for StoredTrigger {
    fn from(trigger: Trigger) -> StoredTrigger {
        match trigger {
            Trigger::Answered(count) => StoredTrigger::Answered(count),
            Trigger::Leads { node, group } => StoredTrigger::Leads { node, group },
            Trigger::Messages { count, message, link } => StoredTrigger::Passed { count, message, link },
            Trigger::BeforeSync { count, node } => StoredTrigger::BeforeSync { count, node },
            Trigger::Event(event) => {
                StoredTrigger::Passed { count: event.count, message: event.to_string(), link: NO_LINK }
            }
        }
    }
}

/// Parses the whole of a stored text.
fn parse<T>(text: &str, read: fn(&mut Words<'_>) -> Result<T, SyntaxError>) -> Result<T, String> {
    let mut words = Words::of(text);
    let parsed = read(&mut words).and_then(|value| words.end().map(|()| value));
    parsed.map_err(|error| format!("{text:?}: {error}"))
}

fn read_fault(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    // Its victim may be the node of an event.
    words.has_event = true;
    words.has_peer = true;
    Fault::read(words)
}

fn read_event(words: &mut Words<'_>) -> Result<EventTrigger, SyntaxError> {
    EventTrigger::read(words)?.ok_or_else(|| words.error("a trigger like `on elected:`"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn stored_text_that_does_not_parse_is_an_error() {
        let kill = json!({"kind": "kill", "victims": Victims::Nodes(vec![NodeId(1)])});
        let event = |words: &str| json!({"passed": {"count": 1, "message": words, "link": NO_LINK}});
        let episode = |name: &str| json!({"kind": "episode", "name": name, "seed": 1});
        for (trigger, fault, expected) in [
            (json!(null), episode("crash-point on start: kill it"), None),
            (event("on start:"), kill.clone(), None),
            (json!(null), episode("crash-point on start: kil it"), Some("`kil`")),
            (json!(null), episode("crash-point on start: kill it than on start: kill it"), Some("`than`")),
            (json!(null), episode("walk steps fly n1"), Some("`fly`")),
            (json!(null), json!({"kind": "kill", "text": "stop n1 twice"}), Some("`twice`")),
            (event("on strat:"), kill, Some("on strat:")),
        ] {
            let stored = json!({"at_ms": 0, "for_ms": 0, "anchor": trigger, "fault": fault});
            match (Entry::deserialize(&stored), expected) {
                (Ok(entry), None) => assert_eq!(json!(entry)["fault"], fault),
                (Err(error), Some(expected)) => assert!(error.to_string().contains(expected), "{error}"),
                (result, _) => panic!("{stored}: {result:?}"),
            }
        }
    }

    #[test]
    fn the_families_of_a_replay_may_list_episodes() {
        assert_eq!(read_families(json!(["kill", "episode"])).unwrap(), [FaultKind::Kill]);
        assert!(read_families(json!(["flood"])).is_err());
    }
}
