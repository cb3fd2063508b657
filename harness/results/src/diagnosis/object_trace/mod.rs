//! Follows the value that a set, a log, a queue or a counter lost through the reads of that object.
//!
//! Each model only says what a read shows. [`Bracket`] then finds the last sighting and the first miss. Nothing here
//! decides a verdict, so a model may count evidence that falls short of proof.

mod counter;
mod elements;
mod queue;
#[cfg(test)]
mod tests;

use ordeal_history::check::Violation;
use ordeal_history::display::{moment, shortened};
use ordeal_history::models::ModelKind;
use ordeal_system::op::Completion;
use ordeal_workload::Operation;
use serde_json::Value;

use super::interval::{Bracket, Interval, Missed, Scope};
use super::mentions::Subject;
use crate::artifacts::Observation;
use crate::verdict::check::DIVERGENT;

/// The characters of a value that are shown.
const VALUE_CHARS: usize = 24;

/// When a value went missing.
pub(crate) struct ObjectTrace {
    pub(super) interval: Interval,
    pub(super) observations: Vec<Observation>,
    /// From the write, or else the last sighting, until the first miss.
    pub(super) window_ns: (u64, u64),
    pub(super) subject: Subject,
}

type Look<'a> = super::interval::Look<'a, &'a Operation>;

/// What a model has found out about the value.
struct Evidence<'a> {
    /// The element or the message. A counter has none.
    value: Option<&'a Value>,
    write: Option<&'a Operation>,
    looks: Vec<Look<'a>>,
    /// The miss that the checker cites.
    culprit: &'a Operation,
}

impl ObjectTrace {
    /// Returns `None` if the violation is about neither a value that a read lacks nor a single read.
    pub(crate) fn of(model: &ModelKind, violation: &Violation, all: &[Operation]) -> Option<ObjectTrace> {
        let mut scope = match violation.kind {
            "lost element" | "lost message" | "lost add" | "wrong final value" | "resurrected element" => {
                Scope::Lost
            }
            DIVERGENT => Scope::Divergent,
            "stale read" | "nonmonotonic read" | "missed own write" | "skipped message" => Scope::Stale,
            _ => return ObjectTrace::of_wrong_read(&violation.operations, all),
        };
        let cited = cited(&violation.operations, all);
        let key = &cited.first()?.op.key;
        let related = Vec::from_iter(all.iter().filter(|operation| operation.op.key == *key));
        let Evidence { value, write, looks, culprit } = match model {
            ModelKind::SetFull | ModelKind::GSet => elements::follow(elements::Layout::Set, &cited, &related),
            ModelKind::Log => elements::follow(elements::Layout::Log, &cited, &related),
            ModelKind::TotalQueue => queue::follow(&cited, &related),
            ModelKind::CounterBounds | ModelKind::PnCounter => counter::follow(&cited, &related),
            _ => None,
        }?;
        if scope == Scope::Lost {
            scope = Scope::of_loss(&looks, look(culprit, false));
        }
        let bracket = Bracket::of(&looks, look(culprit, false), scope);
        let noun = if write.is_some_and(|write| write.op.f == "remove") { "removal" } else { "write" };
        let mut missed = write.map(|write| Missed { look: look(write, true), noun, is_last: false });
        if matches!(model, ModelKind::SetFull | ModelKind::GSet)
            && scope == Scope::Lost
            && culprit.is_final
            && let Some(write) = write
            && let Some(look) = elements::last_missed(write, bracket.first_miss, culprit, &related)
        {
            missed = Some(Missed { look, noun, is_last: true });
        }
        let interval = bracket.interval(missed, &looks, scope);

        let miss = bracket.first_miss.item;
        let last_seen = bracket.last_seen.map(|look| look.item);
        let mut observations = Vec::new();
        for (role, operation) in [("written", write), ("last seen", last_seen), ("first missed", Some(miss))]
        {
            observations.extend(operation.map(|operation| observation(role, operation, value)));
        }
        if culprit.is_final {
            observations.push(observation("final read", culprit, value));
        }
        observations.sort_by_key(|observation| observation.at_ns);
        let window_ns = (write.map_or(interval.from_ns, |write| write.invoked_ns), interval.until_ns);
        let subject = Subject::new(word(key), value.and_then(word), miss.node.as_deref());
        Some(ObjectTrace { interval, observations, window_ns, subject })
    }

    /// Describes a read that is wrong by itself, such as one with a duplicate. A checker cites the first of its kind, so
    /// the damage came after the same node last read the object.
    fn of_wrong_read(ids: &[u64], all: &[Operation]) -> Option<ObjectTrace> {
        let [read] = cited(ids, all)[..] else { return None };
        if read.op.is_write() {
            return None;
        }
        let until_ns = acknowledged_ns(read)?;
        let is_same =
            |it: &&Operation| it.op.f == read.op.f && it.op.key == read.op.key && it.node == read.node;
        let earlier = all.iter().filter(is_same).filter_map(acknowledged_ns);
        let from_ns = earlier.filter(|ended_ns| *ended_ns < read.invoked_ns).max();
        let end = format!("{} #{} ({})", read.op.f, read.id, moment(until_ns));
        let period = match from_ns {
            Some(from_ns) => {
                format!("between its node's previous {} ({}) and {end}", read.op.f, moment(from_ns))
            }
            None => format!("before {end}"),
        };
        let node = read.node.as_ref().and_then(|node| node.parse().ok());
        Some(ObjectTrace {
            interval: Interval { node, ..Interval::new(from_ns.unwrap_or(0), until_ns, period) },
            observations: Vec::new(),
            window_ns: (read.invoked_ns, until_ns),
            subject: subject(ids, all),
        })
    }
}

/// Returns the keys and the arguments of some operations, for an anomaly without a value to follow.
pub(crate) fn subject(ids: &[u64], all: &[Operation]) -> Subject {
    let cited = cited(ids, all);
    Subject::new(
        cited.iter().filter_map(|operation| word(&operation.op.key)),
        cited.iter().filter_map(|operation| word(&operation.op.value)),
        cited.first().and_then(|operation| operation.node.as_deref()),
    )
}

fn cited<'a>(ids: &[u64], all: &'a [Operation]) -> Vec<&'a Operation> {
    ids.iter().filter_map(|id| all.get(usize::try_from(*id).ok()?)).collect()
}

/// An operation with an unknown outcome counts from its invocation.
fn look(operation: &Operation, has_value: bool) -> Look<'_> {
    Look {
        item: operation,
        node: operation.node.as_deref(),
        invoked_ns: operation.invoked_ns,
        ended_ns: operation.returned_ns.unwrap_or(operation.invoked_ns),
        has_value,
    }
}

fn result(operation: &Operation) -> Option<&Value> {
    match &operation.completion {
        Completion::Ok(value) => Some(value),
        _ => None,
    }
}

fn acknowledged_ns(operation: &Operation) -> Option<u64> {
    result(operation).and(operation.returned_ns)
}

/// Returns a string or a number as a server would log it.
fn word(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

fn observation(role: &str, operation: &Operation, value: Option<&Value>) -> Observation {
    let shown = |value: &Value| shortened(&value.to_string(), VALUE_CHARS);
    let detail = match (result(operation), value) {
        _ if role == "written" => {
            let key = word(&operation.op.key).map(|key| format!(" on {key}")).unwrap_or_default();
            let note = if operation.completion.is_ok() { "" } else { ", never acknowledged" };
            format!("{}{key}{note}", shown(&operation.op.value))
        }
        (Some(Value::Array(items)), Some(value)) => {
            let has_value = items.iter().any(|item| item == value || item.get(1) == Some(value));
            format!("{} {}", if has_value { "has" } else { "lacks" }, shown(value))
        }
        (None | Some(Value::Null), _) => "found nothing".to_owned(),
        (Some(found), Some(value)) if found != value => {
            format!("found {}, not {}", shown(found), shown(value))
        }
        (Some(found), _) => format!("found {}", shown(found)),
    };
    let Operation { id, process, op, node, .. } = operation;
    let node = node.as_ref().map(|node| format!(" on {node}")).unwrap_or_default();
    let at_ns = look(operation, true).ended_ns;
    let text = format!("{} #{id} by c{process}{node} at {}: {detail}", op.f, moment(at_ns));
    Observation { role: role.to_owned(), operation: *id, at_ns, text }
}
