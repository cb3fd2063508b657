//! Infers how a history uses `:value`. Jepsen prints a `jepsen.independent` tuple like any other pair, so a
//! single line cannot show whether `[4 9]` is key 4 with value 9 or the value `[4 9]`. The whole history
//! usually can.
//!
//! The decision is made once for the whole file:
//!
//! * If every invocation, and every result of a read other than `nil`, can be `[key value]`, pairs are keys
//!   and values.
//! * If some cannot, such as a read that is invoked with `nil`, pairs are values.
//! * If some invocations cannot, but a read, dequeue or acquire is invoked with `[key nil]`, pairs are keys
//!   and values. The other operations go to one more key.

use super::Lines;
use super::line::{EXACT_FIELD, Function, Kind, Line, is_nemesis};
use super::objects::PUT_IF_VERSION;
use crate::formats::edn::value::Form;

/// The shapes of values seen so far. Each flag only ever changes from `false` to `true`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Layout {
    /// An operation without an argument was invoked with `[key nil]`.
    pub(crate) keyed: bool,
    /// An operation was invoked with a value that cannot be `[key value]`.
    unkeyed: bool,
    /// Ordeal wrote the file.
    pub(super) exact: bool,
    /// A read was invoked with `[nil nil]` as its value.
    versioned: bool,
    /// An operation had, or did not have, the shape of Porcupine's key-value logs.
    porcupine: bool,
    not_porcupine: bool,
    appends: bool,
    string_appends: bool,
    list_reads: bool,
    pair_reads: bool,
    /// A read returned a value that cannot be `[key value]`.
    bare_reads: bool,
    cas_to_nil: bool,
    keyed_cas_to_nil: bool,
    /// An operation is not one on a single key.
    pub(crate) has_non_key_value_ops: bool,
    pub(crate) transactions: bool,
    /// An operation is a converted etcd request.
    pub(crate) etcd: bool,
}

/// How the forms of a key-value history map to text values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Values {
    /// By [`Form::to_value`]; `nil` is an absent key.
    Forms,
    /// The same, but `nil` is an ordinary value, because a cas in our model cannot remove a key.
    FormsAndNil,
    /// Strings are concatenated, so they are never quoted.
    Strings,
    /// Appends add elements to a list.
    Lists,
}

impl Layout {
    /// Examines all lines up to the end or the first error.
    pub(crate) fn of(lines: &mut dyn Lines) -> Layout {
        let (mut layout, mut line) = (Layout::default(), Line::default());
        while lines.read(&mut line).unwrap_or(false) {
            if !is_nemesis(&line.process) {
                let function = Function::of(&line.f);
                line.nest_cas(function);
                layout.observe(&line, function);
            }
        }
        layout
    }

    pub(super) fn observe(&mut self, line: &Line, function: Function) {
        use Function::{Append, Cas, Delete, Other, Read, Txn, Write};
        if matches!(line.kind, Kind::Fail | Kind::Info) {
            return;
        }
        let (value, key) = (line.value(), line.other("key"));
        let tuple = tuple(function, value).filter(|_| key.is_none());
        let inner = tuple.map_or(value, |(_, inner)| inner);
        let is_porcupine = key.is_some()
            && matches!(line.f.name(), Some("get" | "put" | "append"))
            && (matches!(value, Form::Text(_)) || (line.kind == Kind::Invoke) == (function == Read));
        self.porcupine |= is_porcupine;
        self.not_porcupine |= !is_porcupine;
        self.exact |= line.other(EXACT_FIELD).is_some();
        match function {
            Read if line.kind == Kind::Ok => {
                self.list_reads |= if self.has_keys() { inner } else { value }.parts().is_some();
                self.pair_reads |= tuple.is_some();
                self.bare_reads |= tuple.is_none() && key.is_none() && !value.is_nil();
            }
            Read => self.versioned |= matches!(inner.pair(), Some((Form::Nil, Form::Nil))),
            Append => {
                self.appends = true;
                self.string_appends |= matches!(inner, Form::Text(_));
            }
            Cas => {
                self.cas_to_nil |= matches!(value.pair(), Some((_, Form::Nil)));
                self.keyed_cas_to_nil |= matches!(inner.pair(), Some((_, Form::Nil)));
            }
            Txn => {
                self.transactions = true;
                self.has_non_key_value_ops |= !matches!(value.parts(), Some([_]));
            }
            Write | Delete => {}
            _ => {
                self.has_non_key_value_ops = true;
                self.etcd |= line.f.name() == Some("etcd");
                self.versioned |= line.f.name() == Some(PUT_IF_VERSION);
            }
        }
        let is_known =
            || !matches!(function, Txn | Other) || matches!(line.f.name(), Some("list" | "generate"));
        if line.kind == Kind::Invoke && key.is_none() && is_known() {
            self.keyed |= tuple.is_some() && inner.is_nil() && !function.has_argument();
            self.unkeyed |= tuple.is_none() && !(value.is_nil() && function.has_argument());
        }
    }

    /// Whether pairs are `[key value]`.
    pub(super) fn has_keys(self) -> bool {
        self.exact || if self.unkeyed { self.keyed } else { !self.bare_reads }
    }

    /// Returns the warning for a history with pairs whose meaning is not certain.
    pub(super) fn ambiguity(self) -> Option<&'static str> {
        match (self.keyed, self.unkeyed) {
            _ if self.exact || self.versioned => None,
            (_, false) if self.bare_reads => Some(
                "pairs are read as values, since a read returns no key; `--independent yes` reads them as [key value]",
            ),
            (false, true) => Some(
                "pairs are read as values, since some operations name no key; `--independent yes` reads them as [key value]",
            ),
            (true, true) => Some(
                "only some operations have the form [key value], and the others are checked as one more key; `--independent yes|no` overrides this",
            ),
            (false, false) if self.pair_reads => {
                Some("pairs are read as [key value]; `--independent no` reads them as values")
            }
            (_, false) => None,
        }
    }

    pub(crate) fn is_versioned(self) -> bool {
        self.versioned
    }

    pub(crate) fn is_porcupine(self) -> bool {
        self.porcupine && !self.not_porcupine
    }

    pub(super) fn values(self, has_keys: bool) -> Values {
        if self.cas_to_nil || (has_keys && self.keyed_cas_to_nil) {
            Values::FormsAndNil
        } else if self.exact || !self.appends {
            Values::Forms
        } else if self.list_reads {
            Values::Lists
        } else if self.string_appends {
            Values::Strings
        } else {
            Values::Forms
        }
    }
}

/// Returns the key and the value if `value` can be a `jepsen.independent` tuple for this function.
pub(super) fn tuple(function: Function, value: &Form) -> Option<(&Form, &Form)> {
    value.pair().filter(|(key, inner)| match function {
        _ if key.is_nil() => false,
        Function::Cas => inner.pair().is_some(),
        Function::Txn => key.parts().is_none(),
        _ => true,
    })
}
