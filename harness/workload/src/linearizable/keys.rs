//! Decides which operations may be checked apart.
//!
//! Linearizability is local: a history is linearizable if that of each object is. That allows a search for each key,
//! but only while no operation spans keys, as a `clear` or a `count` without a key does. Such an operation *joins*
//! the keys into one search. What the state of that search is depends on the model:
//!
//! * A model that records the key in its state describes all keys, and has one state.
//! * A model that ignores the key describes one key. It gets a state for each ([`EachKey`]), and an operation
//!   without a key applies to all of them at once.

use std::collections::{BTreeMap, HashMap};

use ordeal_history::display::Status;
use ordeal_history::formats::UntypedOperation;
use ordeal_history::linear::Model;

use super::{Call, Expectation, Ret, Specification};

/// The operations of each function that [`sample`] takes.
const SAMPLE_SIZE: usize = 16;

/// Operations that are searched together, in the order of their invocations.
pub(crate) type Group<'a> = Vec<&'a UntypedOperation>;

/// A model of one key, applied to several.
pub(super) struct EachKey<'a, S: Specification> {
    inner: &'a S,
    /// The position of each key in a state, by its name.
    positions: HashMap<&'a str, usize>,
    initial: KeyStates<S::State>,
}

/// The state of each key.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct KeyStates<M>(Vec<M>);

/// An operation on the key at a position, or else on all keys.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct KeyedCall<Op> {
    position: Option<usize>,
    op: Op,
}

/// Returns the operations that may have taken effect.
pub(crate) fn effective(operations: &[UntypedOperation]) -> Group<'_> {
    operations.iter().filter(|operation| operation.status != Status::Failed).collect()
}

/// Returns the operations of each key. Those without a key come first.
pub(super) fn by_key<'a>(operations: &[&'a UntypedOperation]) -> Vec<Group<'a>> {
    let mut groups: BTreeMap<Option<&str>, Group<'a>> = BTreeMap::new();
    for &operation in operations {
        groups.entry(operation.key_name.as_deref()).or_default().push(operation);
    }
    groups.into_values().collect()
}

/// Groups the operations that share a part of the system, directly or through others. `parts` has the names of the
/// parts that each operation touches.
pub(crate) fn by_parts<'a>(operations: &[&'a UntypedOperation], parts: &[Vec<String>]) -> Vec<Group<'a>> {
    let mut users: HashMap<&str, Vec<usize>> = HashMap::new();
    for (at, names) in parts.iter().enumerate() {
        for name in names {
            users.entry(name).or_default().push(at);
        }
    }
    let mut is_placed = vec![false; operations.len()];
    let mut groups = Vec::new();
    for first in 0..operations.len() {
        let mut members = Vec::new();
        let mut reached = vec![first];
        while let Some(at) = reached.pop() {
            if !std::mem::replace(&mut is_placed[at], true) {
                members.push(at);
                reached.extend(parts[at].iter().filter_map(|name| users.remove(&**name)).flatten());
            }
        }
        if !members.is_empty() {
            members.sort_unstable();
            groups.push(members.into_iter().map(|at| operations[at]).collect());
        }
    }
    groups
}

/// Returns the first few operations of each function.
pub(crate) fn sample<'a>(operations: impl Iterator<Item = &'a UntypedOperation>) -> Group<'a> {
    let mut counts: HashMap<&str, usize> = HashMap::new();
    let mut sample = Vec::new();
    for operation in operations {
        let count = counts.entry(&operation.function).or_default();
        *count += 1;
        if *count <= SAMPLE_SIZE {
            sample.push(operation);
        }
    }
    sample
}

/// Whether the key of an operation changes what the model does. `keys` are the operations of at least two keys.
pub(super) fn uses_keys<S: Specification>(specification: &S, keys: &[Group<'_>]) -> bool {
    let step =
        |state: &S::State, operation: &UntypedOperation| state.step(&specification.call(operation), None);
    let mut operations = keys.concat();
    operations.sort_by_key(|operation| operation.invoked_ns);
    let mut state = specification.initial().clone();
    for operation in sample(operations.into_iter()) {
        let other = if operation.key_name == keys[0][0].key_name { keys[1][0] } else { keys[0][0] };
        let moved = UntypedOperation { key: other.key.clone(), ..operation.clone() };
        let next = step(&state, operation);
        if next != step(&state, &moved) {
            return true;
        }
        state = next.unwrap_or(state);
    }
    false
}

impl<'a, S: Specification> EachKey<'a, S> {
    pub(super) fn new(inner: &'a S, keys: &[Group<'a>]) -> Self {
        let names = keys.iter().filter_map(|group| group[0].key_name.as_deref());
        let positions: HashMap<&str, usize> = names.zip(0..).collect();
        let initial = KeyStates(vec![inner.initial().clone(); positions.len()]);
        EachKey { inner, positions, initial }
    }
}

impl<S: Specification> Specification for EachKey<'_, S> {
    type State = KeyStates<S::State>;

    fn initial(&self) -> &Self::State {
        &self.initial
    }

    fn call(&self, operation: &UntypedOperation) -> Call<Self> {
        let position = operation.key_name.as_deref().map(|name| self.positions[name]);
        KeyedCall { position, op: self.inner.call(operation) }
    }

    fn result(&self, operation: &UntypedOperation) -> Ret<S> {
        self.inner.result(operation)
    }

    fn expectation(&self, states: &Self::State, call: &Call<Self>, result: &Ret<S>) -> Option<Expectation> {
        let state = match call.position {
            Some(position) => &states.0[position],
            None => states.0.iter().find(|state| state.step(&call.op, Some(result)).is_none())?,
        };
        self.inner.expectation(state, &call.op, result)
    }

    fn take_error(&self) -> Option<anyhow::Error> {
        self.inner.take_error()
    }
}

impl<M: Model> Model for KeyStates<M> {
    type Op = KeyedCall<M::Op>;
    type Ret = M::Ret;

    fn step(&self, call: &Self::Op, result: Option<&M::Ret>) -> Option<Self> {
        let Some(position) = call.position else {
            let states = self.0.iter().map(|state| state.step(&call.op, result));
            return states.collect::<Option<_>>().map(KeyStates);
        };
        let next = self.0[position].step(&call.op, result)?;
        let mut states = self.clone();
        states.0[position] = next;
        Some(states)
    }

    fn is_pure(call: &Self::Op, result: Option<&M::Ret>) -> bool {
        M::is_pure(&call.op, result)
    }

    fn seems_pure(call: &Self::Op) -> bool {
        M::seems_pure(&call.op)
    }

    fn has_slow_steps() -> bool {
        M::has_slow_steps()
    }

    fn heap_bytes(&self) -> usize {
        self.0.iter().map(|state| size_of::<M>() + state.heap_bytes()).sum()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;

    use ordeal_history::display::Notation;
    use ordeal_history::formats::JsonValue;
    use ordeal_history::linear::all_orders;
    use ordeal_history::{Budget, Verdict};
    use rand::{RngExt, SeedableRng};
    use rand_pcg::Pcg64;

    use super::super::{Key, check_groups, check_keys};
    use super::*;

    const KEYS: usize = 3;

    /// Counters, which `add` increments, `get` reads and `clear` resets. A model that ignores keys uses only the first.
    #[derive(Clone, Default, PartialEq, Eq, Hash)]
    struct Counters {
        counts: [i64; KEYS],
        ignores_keys: bool,
    }

    impl Model for Counters {
        type Op = (String, JsonValue);
        type Ret = JsonValue;

        fn step(&self, (function, key): &Self::Op, result: Option<&JsonValue>) -> Option<Counters> {
            let at = match key {
                JsonValue::Int(key) if !self.ignores_keys => usize::try_from(*key).unwrap(),
                _ => 0,
            };
            let mut next = self.clone();
            match &**function {
                "add" => next.counts[at] += 1,
                "clear" => next.counts = [0; KEYS],
                _ if result.is_some_and(|result| *result != JsonValue::Int(self.counts[at])) => return None,
                _ => {}
            }
            Some(next)
        }

        fn seems_pure((function, _): &Self::Op) -> bool {
            function == "get"
        }

        fn has_slow_steps() -> bool {
            true
        }
    }

    impl Specification for Counters {
        type State = Counters;

        fn initial(&self) -> &Counters {
            self
        }

        fn call(&self, operation: &UntypedOperation) -> (String, JsonValue) {
            (operation.function.clone(), operation.key.clone())
        }

        fn result(&self, operation: &UntypedOperation) -> JsonValue {
            operation.result.clone()
        }
    }

    fn random_operation(rng: &mut Pcg64, id: u64) -> UntypedOperation {
        let function = ["add", "add", "add", "get", "get", "clear"][rng.random_range(0..6)];
        let key = (function != "clear").then(|| rng.random_range(0..3));
        let invoked_ns = 2 * id;
        UntypedOperation {
            id,
            client: id,
            function: function.to_owned(),
            key: key.map_or(JsonValue::Null, JsonValue::Int),
            key_name: key.map(|key| key.to_string()),
            argument: JsonValue::Null,
            status: if rng.random_bool(0.2) { Status::Unknown } else { Status::Ok },
            result: JsonValue::Int(rng.random_range(0..2)),
            is_echo: false,
            error: String::new(),
            invoked_ns,
            returned_ns: Some(invoked_ns + rng.random_range(0..6)),
            instants: ordeal_history::Instants::Ordered,
            written_invoked_ns: None,
            written_returned_ns: None,
            fields: Vec::new(),
            node: None,
            is_final: false,
            notation: Notation::default(),
        }
    }

    #[test]
    fn joined_keys_and_parts_agree_with_brute_force() {
        let mut rng = Pcg64::seed_from_u64(1);
        let stop = AtomicBool::new(false);
        let whole = Counters::default();
        let one_key = Counters { ignores_keys: true, ..Counters::default() };
        let mut valid = 0;
        for _ in 0..2_000 {
            let history = Vec::from_iter((0..7).map(|id| random_operation(&mut rng, id)));
            let operations = effective(&history);
            let is_valid = all_orders(&whole, &Key::of(&whole, operations.clone()).trace);
            valid += u32::from(is_valid);
            let all_keys = Vec::from_iter((0..KEYS).map(|key| key.to_string()));
            let touched = |operation: &UntypedOperation| match &operation.key_name {
                Some(name) => vec![name.clone()],
                None => all_keys.clone(),
            };
            let groups = by_parts(&operations, &Vec::from_iter(history.iter().map(touched)));
            for checked in [
                check_keys(&whole, &operations, Budget::default(), &stop),
                check_keys(&one_key, &operations, Budget::default(), &stop),
                check_groups(&whole, groups, Budget::default(), &stop),
            ] {
                let expected = if is_valid { Verdict::Valid } else { Verdict::Invalid };
                assert_eq!(checked.unwrap().verdict, expected, "{history:#?}");
            }
        }
        assert!((400..1_600).contains(&valid), "{valid} are valid");
    }
}
