//! Integers that come back in another form, such as `"1"` or `1.0` for `1`.
//!
//! Many systems store only text, so a correct client may return such a *lookalike*. A built-in model would take it for
//! a value that nobody wrote, and the integer for lost. Results therefore get their integers back before they are
//! recorded, unless the workload itself writes lookalikes or has a checker of its own.

use std::sync::atomic::{AtomicBool, Ordering};

use ordeal_system::op::{Completion, Op, Value};

use super::registry::Entry;

/// Up to this magnitude, a float stands for only one integer.
const FLOAT_EXACT_MAX: f64 = (1u64 << 53) as f64;

/// Restores the integers in the results of one workload.
pub(super) struct Integers {
    /// A built-in workload writes no lookalikes, although its keys may be some.
    is_builtin: bool,
    restores: AtomicBool,
}

impl Integers {
    pub(super) fn of(entry: &Entry) -> Integers {
        let has_model = entry.workload().checker().model().is_some();
        Integers { is_builtin: entry.builtin().is_some(), restores: AtomicBool::new(has_model) }
    }

    /// Takes an operation before it is sent.
    pub(super) fn note_sent(&self, op: &Op) {
        if !self.is_builtin && find_lookalike(&op.key).or(find_lookalike(&op.value)).is_some() {
            self.restores.store(false, Ordering::SeqCst);
        }
    }

    pub(super) fn restore(&self, completion: &mut Completion) {
        if let Completion::Ok(result) = completion
            && self.restores.load(Ordering::SeqCst)
        {
            restore(result);
        }
    }
}

/// Returns the first lookalike in a value.
pub(super) fn find_lookalike(value: &Value) -> Option<&Value> {
    match value {
        Value::Array(values) => values.iter().find_map(find_lookalike),
        Value::Object(fields) => fields.values().find_map(find_lookalike),
        _ => resembled(value).and(Some(value)),
    }
}

fn restore(value: &mut Value) {
    match value {
        Value::Array(values) => values.iter_mut().for_each(restore),
        Value::Object(fields) => fields.values_mut().for_each(restore),
        _ => {
            if let Some(integer) = resembled(value) {
                *value = integer.into();
            }
        }
    }
}

/// Returns the integer of a lookalike. A text such as `"01"` is none, because no integer is printed in that way.
fn resembled(value: &Value) -> Option<i64> {
    match value {
        Value::String(text) => text.parse().ok().filter(|integer: &i64| integer.to_string() == *text),
        Value::Number(number) if number.is_f64() => {
            let float = number.as_f64().filter(|float| float.abs() < FLOAT_EXACT_MAX)?;
            float.to_string().parse().ok()
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use ordeal_system::op::json;

    use super::*;

    fn restored(integers: &Integers, result: Value) -> Completion {
        let mut completion = Completion::Ok(result);
        integers.restore(&mut completion);
        completion
    }

    #[test]
    fn only_the_usual_forms_of_an_integer_are_restored() {
        let integers = Integers { is_builtin: true, restores: AtomicBool::new(true) };
        let result = restored(&integers, json!([["r", "k1", "7"], {"3": "-2"}, 4.0]));
        assert_eq!(result, Completion::Ok(json!([["r", "k1", 7], {"3": -2}, 4])));
        let damaged = json!(["01", "+1", " 1", "1x", "", "-0", 1.5, 1e17, null]);
        assert_eq!(restored(&integers, damaged.clone()), Completion::Ok(damaged));
    }

    #[test]
    fn a_workload_that_writes_digits_gets_them_back() {
        let integers = Integers { is_builtin: false, restores: AtomicBool::new(true) };
        integers.note_sent(&Op::new("add", 1));
        assert_eq!(restored(&integers, json!(["1"])), Completion::Ok(json!([1])));
        integers.note_sent(&Op::new("add", "2"));
        assert_eq!(restored(&integers, json!([1, "2"])), Completion::Ok(json!([1, "2"])));
    }
}
