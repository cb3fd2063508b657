//! Interprets Jepsen operations as transactions: Elle's micro-operations, or guarded transactions as maps.
//!
//! ```text
//! [[:r 1 nil] [:w 2 5] [:append 3 7]]                          returns [[:r 1 3] [:w 2 5] [:append 3 7]]
//! {:compare [[1 := 3]], :then [[:w 1 4]], :else [[:r 1 nil]]}  returns {:succeeded false, :told [[:r 1 7 "1.50"]]}
//! ```
//!
//! In a vector, an append adds an element to a list. In a map, it concatenates text. A fourth part of a
//! result is the version that was read or written.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;

use super::line::Function;
use super::operations::Op;
use crate::formats::Form;
use crate::models::{Compare, OpResult, Test, Txn, TxnOp, TxnRet};
use crate::operation::{KeyTxn, KeyTxnRet, Value, Version};

/// `[f key value]`, where `f` is a read, a write, an append or a delete.
#[derive(Clone, Copy)]
pub(crate) struct MicroOp<'a> {
    pub(crate) function: Function,
    pub(crate) key: &'a Form,
    pub(crate) value: &'a Form,
    pub(crate) version: &'a Form,
}

impl<'a> MicroOp<'a> {
    pub(crate) fn of(form: &'a Form) -> Result<Self, String> {
        let invalid = || {
            format!(
                "invalid micro-operation {form}, expected [:r key value], [:w key value], [:append key value] or [:d key]"
            )
        };
        let Some([f, key, rest @ ..]) = form.parts() else { return Err(invalid()) };
        let function = Function::of(f);
        match (function, rest.len()) {
            (Function::Read | Function::Delete, ..=2) | (Function::Write | Function::Append, 1 | 2) => {}
            _ => return Err(invalid()),
        }
        let part = |at| rest.get(at).unwrap_or(&Form::Nil);
        Ok(MicroOp { function, key, value: part(0), version: part(1) })
    }

    /// Merges the invoked micro-operation with its completion, whose value counts.
    fn completed(self, form: &'a Form) -> Result<Self, String> {
        let done = MicroOp::of(form)?;
        if done.function != self.function || !done.key.equals(self.key) {
            return Err(format!("{form} does not match the invoked micro-operation on key {}", self.key));
        }
        match self.function {
            Function::Read if form.pair().is_some() => Err(format!("the completed read {form} has no value")),
            Function::Write | Function::Append if done.value.is_nil() => {
                Ok(MicroOp { value: self.value, ..done })
            }
            _ => Ok(done),
        }
    }
}

/// Returns the micro-operations of an unguarded transaction, with their results if it committed.
pub(crate) fn micro_ops(op: &Op) -> Result<impl Iterator<Item = Result<MicroOp<'_>, String>>, String> {
    if op.argument.parts().is_none() && (op.ok().is_some() || !op.argument.is_nil()) {
        return Err(format!("{} {} is not a vector of micro-operations", op.f, op.argument));
    }
    merged(&op.argument, op.ok())
}

fn merged<'a>(
    invoked: &'a Form,
    completed: Option<&'a Form>,
) -> Result<impl Iterator<Item = Result<MicroOp<'a>, String>>, String> {
    let (invoked, completed) = (list(invoked)?, completed.map(list).transpose()?);
    if let Some(completed) = completed.filter(|completed| completed.len() != invoked.len()) {
        return Err(format!(
            "{} micro-operations were invoked, but {} completed",
            invoked.len(),
            completed.len()
        ));
    }
    Ok(invoked.iter().enumerate().map(move |(at, form)| {
        let invoked = MicroOp::of(form)?;
        completed.map_or(Ok(invoked), |completed| invoked.completed(&completed[at]))
    }))
}

fn list(form: &Form) -> Result<&[Form], String> {
    if form.is_nil() {
        Ok(&[])
    } else {
        form.parts().ok_or_else(|| format!("expected a vector, found {form}"))
    }
}

/// Returns the text of a list element. It ends in a space, so that appending is concatenation.
pub(super) fn element(value: &Form) -> String {
    format!("{value:#} ")
}

/// Returns the text of a list. An empty list is an absent key.
pub(super) fn list_text(value: &Form) -> Option<String> {
    match list(value) {
        Ok([]) => None,
        Ok(elements) => Some(elements.iter().map(element).collect()),
        Err(_) => Some(value.to_value()),
    }
}

pub(super) fn version(form: &Form) -> Result<Option<Version>, String> {
    let invalid = || format!("invalid version {form}, expected one like \"1.42\"");
    (!form.is_nil()).then(|| form.name().and_then(|text| text.parse().ok()).ok_or_else(invalid)).transpose()
}

/// Returns the name of a key, qualified by the transaction's independent key if it has one.
pub(crate) fn key_name(op: &Op, key: &Form) -> String {
    op.key.as_ref().map_or_else(|| key.to_value(), |outer| format!("[{outer:#} {key:#}]"))
}

/// Types the transactions of one history for [`crate::models::Store`].
pub(crate) struct TxnDecoder {
    /// The keys that are written but never appended to. A vector is a value there, and a list elsewhere.
    registers: HashSet<String>,
}

impl TxnDecoder {
    pub(crate) fn new<'a>(ops: &[&'a Op]) -> Self {
        let keys = |function| -> HashSet<String> {
            let op_keys = |op: &'a Op| {
                let Op { argument, .. } = op;
                let forms = [argument, argument.get("then"), argument.get("else")]
                    .into_iter()
                    .filter_map(Form::parts);
                let all = forms.flatten().flat_map(MicroOp::of);
                all.filter(move |micro| micro.function == function).map(move |micro| key_name(op, micro.key))
            };
            ops.iter().copied().flat_map(op_keys).collect()
        };
        TxnDecoder { registers: &keys(Function::Write) - &keys(Function::Append) }
    }

    pub(crate) fn value(&self, key: &str, form: &Form) -> Option<Value> {
        if self.registers.contains(key) { plain(form) } else { list_text(form).map(Value::from) }
    }

    pub(crate) fn decode(&self, op: &Op) -> Result<(KeyTxn, Option<KeyTxnRet>), String> {
        let is_guarded = matches!(op.argument, Form::Map(_));
        let (succeeded, results) = match op.ok() {
            Some(result @ Form::Map(_)) => match result.get("succeeded") {
                Form::Bool(succeeded) => (*succeeded, Some(result.get("told"))),
                other => return Err(format!(":succeeded is {other}, expected true or false")),
            },
            Some(_) if op.argument.is_nil() => return Err(format!("{} is not a transaction", op.f)),
            results => (true, results),
        };
        let branch = |invoked, is_taken: bool| -> Result<(Vec<_>, Vec<_>), String> {
            merged(invoked, results.filter(|_| is_taken))?
                .map(|micro| self.operation(op, micro?, is_guarded))
                .collect()
        };
        let then = branch(if is_guarded { op.argument.get("then") } else { &op.argument }, succeeded)?;
        let or_else = branch(op.argument.get("else"), !succeeded)?;
        if let Form::Map(fields) = &op.argument
            && let Some((name, _)) =
                fields.iter().find(|(name, _)| !matches!(name.name(), Some("compare" | "then" | "else")))
        {
            return Err(format!("unknown field {name} in a transaction, expected :compare, :then or :else"));
        }
        let compares = list(op.argument.get("compare"))?
            .iter()
            .map(|form| compare(op, form))
            .collect::<Result<_, _>>()?;
        let ret = results.map(|_| TxnRet { succeeded, results: if succeeded { then.1 } else { or_else.1 } });
        Ok((Txn { compares, then: then.0, or_else: or_else.0 }, ret))
    }

    fn operation(
        &self,
        op: &Op,
        micro: MicroOp<'_>,
        is_guarded: bool,
    ) -> Result<(TxnOp<Value, Value>, OpResult<Value>), String> {
        let (key, version) = (Value::from(key_name(op, micro.key)), version(micro.version)?);
        let value = if is_guarded { plain(micro.value) } else { self.value(&key, micro.value) };
        let write = match (micro.function, value) {
            (Function::Read, value) => {
                return Ok((TxnOp::Get(key), OpResult::Value(value.map(|value| (value, version)))));
            }
            (Function::Append, _) if !is_guarded => TxnOp::Append(key, element(micro.value).into()),
            (Function::Append, tail) => TxnOp::Append(key, tail.ok_or("an append of nil")?),
            (Function::Write, Some(value)) => TxnOp::Put(key, value),
            _ => TxnOp::Delete(key),
        };
        Ok((write, OpResult::Created(version)))
    }
}

pub(crate) fn plain(form: &Form) -> Option<Value> {
    (!form.is_nil()).then(|| form.to_value().into())
}

fn compare(op: &Op, form: &Form) -> Result<Compare<Value, Value>, String> {
    let invalid = || format!("invalid comparison {form}, expected [key := value], :!= or :version");
    let Some([key, test, wanted]) = form.parts() else { return Err(invalid()) };
    let test = match test.name() {
        Some("=") => Test::Is(plain(wanted)),
        Some("!=") => Test::IsNot(plain(wanted)),
        Some("version") => Test::HasVersion(version(wanted)?.ok_or_else(invalid)?),
        _ => return Err(invalid()),
    };
    Ok(Compare { key: key_name(op, key).into(), test })
}

/// Finds a transaction that compares with a version that no earlier reply returned. The model cannot evaluate
/// it.
pub(crate) fn find_unknown_version<'a, K: Hash + Eq + 'a, V: 'a>(
    trace: impl Iterator<Item = (&'a Txn<K, V>, u64, Option<(u64, &'a TxnRet<V>)>)> + Clone,
) -> Option<usize> {
    let mut reported_at: HashMap<(&K, Version), u64> = HashMap::new();
    for (txn, _, returned) in trace.clone() {
        let Some((ns, ret)) = returned else { continue };
        for (op, result) in txn.branch(ret.succeeded).iter().zip(&ret.results) {
            let version = match result {
                OpResult::Value(seen) => seen.as_ref().and_then(|(_, version)| *version),
                OpResult::Created(version) => *version,
            };
            if let Some(version) = version {
                let first = reported_at.entry((op.key(), version)).or_insert(ns);
                *first = (*first).min(ns);
            }
        }
    }
    let is_reported = |key, version, called| reported_at.get(&(key, version)).is_some_and(|ns| *ns < called);
    let mut trace = trace;
    trace.position(|(txn, called, _)| !txn.versions().all(|(key, version)| is_reported(key, version, called)))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::check::Budget;
    use crate::check::objects::{Object, check_object};
    use crate::check::report::Verdict;

    /// Checks a history of (process, type, value) lines, given in time order.
    fn check(lines: &[(u32, &str, &str)], expected: Verdict, message: &str) {
        let text: String = lines
            .iter()
            .map(|(process, kind, value)| {
                format!("{{:process {process}, :type :{kind}, :f :txn, :value {value}}}\n")
            })
            .collect();
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("history.edn");
        std::fs::write(&path, &text).expect("it is written");
        let budget = Budget { time: Duration::from_secs(10), ..Budget::default() };
        let report =
            check_object(&path, None, &Object::Txn, &budget).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(report.verdict, expected, "{text}{}", report.sentence);
        assert!(report.sentence.contains(message), "{}", report.sentence);
    }

    #[test]
    fn transactions_are_atomic() {
        let write = [(0, "invoke", "[[:w 1 5] [:w 2 6]]"), (1, "invoke", "[[:r 1 nil] [:r 2 nil]]")];
        let seen = |seen: &'static str| [&write[..], &[(1, "ok", seen)]].concat();
        check(&seen("[[:r 1 5] [:r 2 6]]"), Verdict::Valid, "2 ");
        check(&seen("[[:r 1 nil] [:r 2 nil]]"), Verdict::Valid, "");
        check(&seen("[[:r 1 5] [:r 2 nil]]"), Verdict::Invalid, "");
    }

    #[test]
    fn an_append_micro_operation_adds_a_list_element() {
        let history = |first: &'static str, last: &'static str| {
            let reads = [(1, "invoke", "[[:r 1 nil]]"), (1, "ok", first)];
            let appends =
                [(0, "invoke", "[[:append 1 2] [:append 1 3]]"), (0, "ok", "[[:append 1 2] [:append 1 3]]")];
            [&reads[..], &appends, &[(1, "invoke", "[[:r 1 nil] [:r 2 nil]]"), (1, "ok", last)]].concat()
        };
        check(&history("[[:r 1 []]]", "[[:r 1 [2 3]] [:r 2 nil]]"), Verdict::Valid, "3 ");
        check(&history("[[:r 1 nil]]", "[[:r 1 [2 3]] [:r 2 []]]"), Verdict::Valid, "");
        check(&history("[[:r 1 nil]]", "[[:r 1 [3 2]] [:r 2 nil]]"), Verdict::Invalid, "");
        check(&history("[[:r 1 nil]]", "[[:r 1 [2]] [:r 2 nil]]"), Verdict::Invalid, "");
    }

    #[test]
    fn compares_decide_which_branch_is_taken() {
        let request = "{:compare [[1 := 5] [2 :!= nil]], :then [[:w 1 7]], :else [[:r 2 nil]]}";
        let history = |answer: &'static str| {
            [(0, "invoke", "[[:w 1 5]]"), (0, "ok", "[[:w 1 5]]"), (1, "invoke", request), (1, "ok", answer)]
        };
        check(&history("{:succeeded false, :told [[:r 2 nil]]}"), Verdict::Valid, "");
        check(&history("{:succeeded true, :told [[:w 1 7]]}"), Verdict::Invalid, "process 1");
    }

    #[test]
    fn version_comparisons_use_the_versions_of_earlier_replies() {
        let request = "{:compare [[1 :version \"1.4\"]], :then [[:d 1]]}";
        let history = |first_result: &'static str, answer: &'static str| {
            [(0, "invoke", "[[:w 1 5]]"), (0, "ok", first_result), (1, "invoke", request), (1, "ok", answer)]
        };
        check(&history("[[:w 1 5 \"1.4\"]]", "{:succeeded true, :told [[:d 1]]}"), Verdict::Valid, "");
        check(&history("[[:w 1 5 \"1.4\"]]", "{:succeeded false}"), Verdict::Invalid, "");
        // No reply returned this version, so the model cannot evaluate the comparison.
        check(&history("[[:w 1 5]]", "{:succeeded false}"), Verdict::Unknown, "no earlier reply");
    }

    #[test]
    fn independent_keys_are_checked_separately() {
        // A hundred concurrent keys have too many interleavings for a single search.
        let writes = (0..100).map(|key| (key, "invoke", format!("[[:w {key} 1]]")));
        let reads = (0..100).flat_map(|key| {
            let request = (100 + key, "invoke", format!("[[:r {key} nil]]"));
            [request, (100 + key, "ok", format!("[[:r {key} 1]]"))]
        });
        let lines: Vec<(u32, &str, String)> = writes.chain(reads).collect();
        let lines: Vec<(u32, &str, &str)> =
            lines.iter().map(|(process, kind, value)| (*process, *kind, value.as_str())).collect();
        check(&lines, Verdict::Valid, "200 ");
    }
}
