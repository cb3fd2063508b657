//! Locks with fencing tokens. A lease can expire while its holder is paused, so holders may overlap. What keeps
//! the resource safe is that tokens increase, and that it rejects a token older than one that it has accepted.

use std::collections::hash_map::Entry;

use rustc_hash::{FxHashMap, FxHashSet};

use super::finals::Finals;
use super::index::Horizon;
use super::keyed::{Coverage, Rules};
use super::{Findings, Witness, brief, counted, function, integer, unexpected};
use crate::formats::Form;
use crate::formats::jepsen::operations::Op;

pub(super) struct Locks;

#[derive(Default)]
pub(super) struct Lock {
    grants: FxHashMap<i64, Witness>,
    granted: Horizon<i64>,
    accepted: Horizon<i64>,
    /// The tokens that were used for a write after a larger one had been granted.
    overlapping: FxHashSet<i64>,
}

impl Rules for Locks {
    type Object = Lock;

    const KINDS: &[&str] = &["unfenced write", "duplicate token", "nonmonotonic token"];

    const UNOBSERVED: &str = "no lock was granted";

    fn add(&mut self, lock: &mut Lock, op: &Op, at: Witness, findings: &mut Findings) -> Result<(), String> {
        match (function(op), op.ok()) {
            ("acquire", Some(Form::Nil)) | ("acquire" | "write", None) | ("release", _) => {}
            ("acquire", Some(token)) => lock.grant(integer(token)?, at, findings),
            ("write", Some(Form::Bool(is_accepted))) => {
                lock.write(integer(&op.argument)?, *is_accepted, &at, findings);
            }
            ("write", Some(other)) => {
                return Err(format!("a write returned {}, expected true or false", brief(other)));
            }
            _ => return Err(unexpected(op, "acquire, write or release")),
        }
        Ok(())
    }

    fn finish(&mut self, lock: Lock, _: Finals, findings: &mut Findings) -> Coverage {
        findings.permit("overlapping holder", lock.overlapping.len());
        Coverage::of(lock.grants.len())
    }

    fn summary(&self, locks: usize, tokens: usize) -> String {
        let (locks, tokens) = (counted(locks, "lock"), counted(tokens, "increasing token"));
        format!("{locks} granted {tokens}, and no outdated write was accepted")
    }
}

impl Lock {
    fn grant(&mut self, token: i64, at: Witness, findings: &mut Findings) {
        if let Some((larger, earlier)) = self.granted.before(&at).filter(|(larger, _)| token < *larger) {
            findings.violation("nonmonotonic token", &[&at, earlier], || {
                format!("{at} got the token {token}, after {earlier} had got {larger}")
            });
        }
        self.granted.raise(token, &at);
        match self.grants.entry(token) {
            Entry::Vacant(entry) => drop(entry.insert(at)),
            Entry::Occupied(first) => findings.violation("duplicate token", &[&at, first.get()], || {
                format!("{at} got the token {token}, which {} had also got", first.get())
            }),
        }
    }

    fn write(&mut self, token: i64, is_accepted: bool, at: &Witness, findings: &mut Findings) {
        if self.granted.before(at).is_some_and(|(larger, _)| token < larger) {
            self.overlapping.insert(token);
        }
        if !is_accepted {
            return;
        }
        if let Some((larger, earlier)) = self.accepted.before(at).filter(|(larger, _)| token < *larger) {
            findings.violation("unfenced write", &[at, earlier], || {
                format!("the write {at} was accepted with the token {token}, after {earlier} with {larger}")
            });
        }
        self.accepted.raise(token, at);
    }
}
