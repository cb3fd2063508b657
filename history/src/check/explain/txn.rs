//! Classifies wrong results of transactions on one tag. Each classification proves either that the history is
//! not linearizable, or that the reported versions contradict each other.
//!
//! A tag is a **bank** if some transactions open several absent accounts with a fixed total, and every other
//! writer preserves the sum of the accounts that it compares. A read of all accounts must then find that
//! total.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use crate::check::explain::register::Classification;
use crate::check::report::AnomalyKind;
use crate::display::{Excerpts, Notation};
use crate::formats::jepsen::txn;
use crate::models::tagged::{Seen, after, before};
use crate::models::{Compare, OpResult, Test, Txn, TxnOp};
use crate::operation::{Answer, Call, KeyTxn, KeyTxnRet, Operation, Value, Version};

/// Returns the reason why a key cannot be checked, if there is one.
pub(crate) fn undecidable(operations: &[&Operation]) -> Option<String> {
    let txns: Vec<(&Operation, &KeyTxn)> =
        operations.iter().filter_map(|op| Some((*op, txn_of(op)?))).collect();
    let first = txns.first()?;
    if txns.len() < operations.len() {
        return Some(format!("{} mixes transactions with other operations", first.0.key));
    }
    let trace = txns.iter().filter(|(operation, _)| !operation.is_failed());
    let at = txn::find_unknown_version(trace.clone().map(|&(operation, txn)| {
        let ret = operation.answered_ns().zip(ret_of(operation));
        (txn, operation.invoked_ns, ret)
    }))?;
    let (operation, _) = trace.clone().nth(at)?;
    Some(format!("transaction {} compares with a version that no earlier reply reported", operation.id))
}

fn txn_of(operation: &Operation) -> Option<&KeyTxn> {
    match &operation.call {
        Call::Txn(txn) => Some(txn),
        Call::Read | Call::Write(_) | Call::Append(_) | Call::Cas { .. } | Call::Delete => None,
    }
}

fn ret_of(operation: &Operation) -> Option<&KeyTxnRet> {
    match operation.answer()? {
        Answer::Txn(ret) => Some(ret),
        Answer::Value(_)
        | Answer::Done
        | Answer::CasDone
        | Answer::CasFailed(_)
        | Answer::CasFailedAbsent => None,
    }
}

/// Classifies the result of `culprit`, if it matches a known pattern.
pub(crate) fn classify<'a>(
    operations: &[&'a Operation],
    culprit: &'a Operation,
    notation: &Notation,
) -> Option<Classification<'a>> {
    Facts::of(operations).classify(culprit, notation)
}

/// Returns every operation that matches a known anomaly, in order of completion.
pub(crate) fn broken<'a>(
    operations: &[&'a Operation],
    notation: &Notation,
) -> Vec<(&'a Operation, Classification<'a>)> {
    let facts = Facts::of(operations);
    let mut answered: Vec<&Operation> =
        operations.iter().copied().filter(|operation| ret_of(operation).is_some()).collect();
    answered.sort_by_key(|operation| (operation.answered_ns(), operation.id));
    answered
        .into_iter()
        .filter_map(|operation| Some((operation, facts.classify(operation, notation)?)))
        .collect()
}

/// Indexes over the results on one tag.
struct Facts<'a> {
    /// The first transaction that reported creating each version.
    writers: HashMap<(&'a Value, Version), &'a Operation>,
    /// For each key, in order of completion: the highest version so far, and its writer.
    highest_versions: HashMap<&'a Value, Vec<(u64, Version, &'a Operation)>>,
    /// The values that may have been put. `None` if appends can create others.
    put: Option<HashSet<(&'a Value, &'a Value)>>,
    /// The first transaction that compared each version successfully and overwrote it.
    used: HashMap<(&'a Value, Version), &'a Operation>,
    /// Whether no transaction deletes.
    has_no_deletes: bool,
    bank: Option<Bank<'a>>,
}

/// The version of an absent key, lower than any other.
const ABSENT: Version = Version { epoch: 0, index: 0 };

impl<'a> Facts<'a> {
    fn of(operations: &[&'a Operation]) -> Facts<'a> {
        let mut facts = Facts {
            writers: HashMap::new(),
            highest_versions: HashMap::new(),
            put: Some(HashSet::new()),
            used: HashMap::new(),
            has_no_deletes: true,
            bank: Bank::of(operations),
        };
        let mut counted: Vec<(&'a Operation, &'a KeyTxn)> = operations
            .iter()
            .filter(|op| !op.is_failed())
            .filter_map(|op| Some((*op, txn_of(op)?)))
            .collect();
        counted.sort_by_key(|(operation, _)| (operation.answered_ns().unwrap_or(u64::MAX), operation.id));
        for (operation, txn) in counted {
            facts.record_puts(txn);
            if let Some(ret) = ret_of(operation) {
                facts.record_versions(operation, txn, ret);
            }
        }
        facts
    }

    fn record_puts(&mut self, txn: &'a KeyTxn) {
        for op in txn.then.iter().chain(&txn.or_else) {
            match op {
                TxnOp::Get(_) => {}
                TxnOp::Delete(_) => self.has_no_deletes = false,
                TxnOp::Put(key, value) => {
                    self.put.as_mut().map(|put| put.insert((key, value)));
                }
                TxnOp::Append(..) => self.put = None,
            }
        }
    }

    fn record_versions(&mut self, operation: &'a Operation, txn: &'a KeyTxn, ret: &'a KeyTxnRet) {
        let Some(ns) = operation.answered_ns() else { return };
        for (key, version) in created_versions(txn, ret) {
            self.writers.entry((key, version)).or_insert(operation);
            let until = self.highest_versions.entry(key).or_default();
            let highest = until.last().copied().filter(|(_, highest, _)| *highest > version);
            let (version, operation) =
                highest.map_or((version, operation), |(_, version, operation)| (version, operation));
            until.push((ns, version, operation));
        }
        for (key, version) in used(txn, ret) {
            self.used.entry((key, version)).or_insert(operation);
        }
    }

    fn classify(&self, culprit: &'a Operation, notation: &Notation) -> Option<Classification<'a>> {
        let (txn, ret) = (txn_of(culprit)?, ret_of(culprit)?);
        let seen = before(txn, ret);
        contradicts_itself(culprit, txn, ret, &seen, notation)
            .or_else(|| self.wrong_total(culprit, txn, ret, &seen, notation))
            .or_else(|| self.torn(culprit, &seen, notation))
            .or_else(|| self.phantom(culprit, &seen, notation))
            .or_else(|| self.duplicate_version(culprit, txn, ret, notation))
            .or_else(|| self.version_used_twice(culprit, txn, ret, notation))
            .or_else(|| self.stale(culprit, txn, ret, &seen, notation))
    }

    /// A read of all accounts found the wrong total.
    fn wrong_total(
        &self,
        culprit: &'a Operation,
        txn: &KeyTxn,
        ret: &KeyTxnRet,
        seen: &BTreeMap<Value, Seen>,
        notation: &Notation,
    ) -> Option<Classification<'a>> {
        let bank = self.bank.as_ref()?;
        let sum = bank.sum(seen).or_else(|| bank.sum(&after(txn, ret))).filter(|sum| *sum != bank.total)?;
        let torn = self.torn_read(seen);
        let read = torn.as_ref().map_or_else(String::new, |read| format!("; {}", read.describe(notation)));
        let accounts = Vec::from_iter(bank.accounts.iter().map(|account| account.as_str())).join(" ");
        let sentence = format!(
            "wrong total on {}: {}, so the accounts sum to {sum} instead of {}{read}",
            culprit.key,
            describe_observation(culprit, &accounts, notation),
            bank.total,
        );
        Some((AnomalyKind::WrongTotal, sentence, torn.map(|read| read.writer).into_iter().collect()))
    }

    /// One write of a transaction was seen and another of it was not.
    fn torn(
        &self,
        culprit: &'a Operation,
        seen: &BTreeMap<Value, Seen>,
        notation: &Notation,
    ) -> Option<Classification<'a>> {
        let read = self.torn_read(seen)?;
        let keys = format!("{} {}", read.seen, read.missed);
        let observation =
            Excerpts::naming(&[culprit, read.writer], &keys).describe_observation(culprit, notation);
        let sentence =
            format!("torn transaction on {}: {observation}, so {}", culprit.key, read.describe(notation));
        Some((AnomalyKind::TornTransaction, sentence, vec![read.writer]))
    }

    fn torn_read(&self, seen: &BTreeMap<Value, Seen>) -> Option<TornRead<'a>> {
        let version_of = |key: &Value| match seen.get(key) {
            Some(Some((_, version))) => *version,
            Some(None) | None => None,
        };
        seen.keys().find_map(|key| {
            let writer = *self.writers.get(&(key, version_of(key)?))?;
            let all = created_versions(txn_of(writer)?, ret_of(writer)?);
            let missed = all.into_iter().find(|(other, version)| {
                // An absent key may have been deleted since.
                version_of(other).is_some_and(|current| current < *version)
            });
            missed.map(|(missed, _)| TornRead { writer, seen: key.clone(), missed: missed.clone() })
        })
    }

    fn phantom(
        &self,
        culprit: &'a Operation,
        seen: &BTreeMap<Value, Seen>,
        notation: &Notation,
    ) -> Option<Classification<'a>> {
        let put = self.put.as_ref()?;
        let (key, value) = seen.iter().find_map(|(key, seen)| {
            let (value, _) = seen.as_ref()?;
            (!put.contains(&(key, value))).then_some((key, value))
        })?;
        let excerpts = Excerpts::naming(&[culprit], key);
        let sentence = format!(
            "phantom on {}: {}, but {} was never written to {key}",
            culprit.key,
            excerpts.describe_observation(culprit, notation),
            excerpts.quoted(value),
        );
        Some((AnomalyKind::Phantom, sentence, Vec::new()))
    }

    fn duplicate_version(
        &self,
        culprit: &'a Operation,
        txn: &KeyTxn,
        ret: &KeyTxnRet,
        notation: &Notation,
    ) -> Option<Classification<'a>> {
        created_versions(txn, ret).into_iter().find_map(|(key, version)| {
            let other = *self.writers.get(&(key, version)).filter(|other| other.id != culprit.id)?;
            let sentence = format!(
                "{} on {}: {}, but both it and transaction {} by {} created version {version} of {key}",
                AnomalyKind::BrokenClaim,
                culprit.key,
                describe_observation(culprit, key, notation),
                other.id,
                notation.client(other.client),
            );
            Some((AnomalyKind::BrokenClaim, sentence, vec![other]))
        })
    }

    /// Two transactions compared the same version successfully, and both overwrote it.
    fn version_used_twice(
        &self,
        culprit: &'a Operation,
        txn: &KeyTxn,
        ret: &KeyTxnRet,
        notation: &Notation,
    ) -> Option<Classification<'a>> {
        used(txn, ret).into_iter().find_map(|(key, version)| {
            let other = *self.used.get(&(key, version)).filter(|other| other.id != culprit.id)?;
            let sentence = format!(
                "wrong transaction on {}: {}, but transaction {} by {} also overwrote version {version} of {key}",
                culprit.key,
                describe_observation(culprit, key, notation),
                other.id,
                notation.client(other.client),
            );
            Some((AnomalyKind::WrongTransaction, sentence, vec![other]))
        })
    }

    /// The culprit read or compared a version that had been overwritten before it began.
    fn stale(
        &self,
        culprit: &'a Operation,
        txn: &KeyTxn,
        ret: &KeyTxnRet,
        seen: &BTreeMap<Value, Seen>,
        notation: &Notation,
    ) -> Option<Classification<'a>> {
        let mut observed: Vec<(&Value, Version)> = Vec::new();
        let version_of = |seen: &Seen| match seen {
            Some((_, version)) => *version,
            // Without deletes, a key is absent only before its first write.
            None => self.has_no_deletes.then_some(ABSENT),
        };
        observed.extend(seen.iter().filter_map(|(key, seen)| Some((key, version_of(seen)?))));
        observed.extend(txn.versions().filter(|_| ret.succeeded));
        observed.into_iter().find_map(|(key, version)| {
            let until = self.highest_versions.get(key)?;
            let count = until.partition_point(|(ns, ..)| *ns < culprit.invoked_ns);
            let (_, newer, other) = *until.get(count.checked_sub(1)?)?;
            if newer <= version {
                return None;
            }
            let ns = other.answered_ns()?;
            let kind = match txn_writes(txn) {
                true => AnomalyKind::WrongTransaction,
                false => AnomalyKind::StaleRead,
            };
            let observation = match version {
                ABSENT => format!("it found {key} absent"),
                _ => format!("it saw version {version} of {key}"),
            };
            let sentence = format!(
                "{} on {}: {}; {observation}, {} after transaction {} by {} had been acknowledged with version {newer}",
                kind.words(),
                culprit.key,
                Excerpts::naming(&[culprit, other], key).describe_observation(culprit, notation),
                notation.span(culprit.invoked_ns - ns),
                other.id,
                notation.client(other.client),
            );
            let source = self.writers.get(&(key, version)).filter(|op| ![other.id, culprit.id].contains(&op.id));
            Some((kind, sentence, [other].into_iter().chain(source.copied()).collect()))
        })
    }
}

/// Describes the result of a transaction, without leaving out any of `keys`.
fn describe_observation(operation: &Operation, keys: &str, notation: &Notation) -> String {
    Excerpts::naming(&[operation], keys).describe_observation(operation, notation)
}

fn txn_writes(txn: &KeyTxn) -> bool {
    txn.then.iter().chain(&txn.or_else).any(|op| !matches!(op, TxnOp::Get(_)))
}

/// The versions that a completed transaction created.
fn created_versions<'a>(txn: &'a KeyTxn, ret: &KeyTxnRet) -> Vec<(&'a Value, Version)> {
    let each = txn.branch(ret.succeeded).iter().zip(&ret.results);
    each.filter_map(|(op, result)| match (op, result) {
        (TxnOp::Put(key, _) | TxnOp::Append(key, _), OpResult::Created(Some(version))) => {
            Some((key, *version))
        }
        (_, _) => None,
    })
    .collect()
}

/// The versions that a completed transaction compared successfully and overwrote.
fn used<'a>(txn: &'a KeyTxn, ret: &KeyTxnRet) -> Vec<(&'a Value, Version)> {
    let overwrites = |key: &Value| txn.then.iter().any(|op| op.key() == key && !matches!(op, TxnOp::Get(_)));
    txn.versions().filter(|(key, _)| ret.succeeded && overwrites(key)).collect()
}

/// A transaction of which one write was seen and another was not.
struct TornRead<'a> {
    writer: &'a Operation,
    seen: Value,
    missed: Value,
}

impl TornRead<'_> {
    fn describe(&self, notation: &Notation) -> String {
        let TornRead { writer, seen, missed } = self;
        format!(
            "transaction {} by {} is visible on {seen} but not on {missed}",
            writer.id,
            notation.client(writer.client)
        )
    }
}

/// The branch that a transaction took contradicts its own reads.
fn contradicts_itself<'a>(
    culprit: &'a Operation,
    txn: &KeyTxn,
    ret: &KeyTxnRet,
    seen: &BTreeMap<Value, Seen>,
    notation: &Notation,
) -> Option<Classification<'a>> {
    let holds = |Compare { key, test }: &Compare<Value, Value>| {
        let seen = seen.get(key)?;
        let value = seen.as_ref().map(|(value, _)| value);
        match test {
            Test::Is(wanted) => Some(value == wanted.as_ref()),
            Test::IsNot(unwanted) => Some(value != unwanted.as_ref()),
            Test::HasVersion(wanted) => match seen {
                Some((_, version)) => version.map(|version| version == *wanted),
                None => Some(false),
            },
        }
    };
    let is_mismatch = match ret.succeeded {
        true => txn.compares.iter().any(|compare| holds(compare) == Some(false)),
        false => txn.compares.iter().all(|compare| holds(compare) == Some(true)),
    };
    is_mismatch.then(|| {
        let mismatched = txn.compares.iter().filter(|compare| holds(compare) == Some(!ret.succeeded));
        let keys = Vec::from_iter(mismatched.map(|compare| compare.key.as_str())).join(" ");
        let sentence = format!(
            "wrong transaction on {}: {}, but by its own reads the comparison should have {}",
            culprit.key,
            describe_observation(culprit, &keys, notation),
            if ret.succeeded { "failed" } else { "held" },
        );
        (AnomalyKind::WrongTransaction, sentence, Vec::new())
    })
}

/// A tag whose transactions all preserve the total of its accounts.
struct Bank<'a> {
    total: i128,
    accounts: BTreeSet<&'a Value>,
}

impl<'a> Bank<'a> {
    fn of(operations: &[&'a Operation]) -> Option<Bank<'a>> {
        let mut bank: Option<Bank<'a>> = None;
        let mut moved: BTreeSet<&Value> = BTreeSet::new();
        for operation in operations.iter().filter(|operation| !operation.is_failed()) {
            let txn = txn_of(operation)?;
            if !txn_writes(txn) {
                continue;
            }
            let put = puts(txn)?;
            let (sum, accounts) = (put.values().sum::<i128>(), put.keys().copied().collect());
            let is_opening = txn.compares.iter().all(|compare| compare.test == Test::Is(None));
            if is_opening {
                let opened = Bank { total: sum, accounts };
                let is_account = |compare: &Compare<Value, Value>| opened.accounts.contains(&compare.key);
                if txn.compares.is_empty()
                    || !txn.compares.iter().all(is_account)
                    || opened.accounts.len() < 2
                {
                    return None;
                }
                match &bank {
                    Some(bank) if bank.total != opened.total || bank.accounts != opened.accounts => {
                        return None;
                    }
                    Some(_) => {}
                    None => bank = Some(opened),
                }
            } else {
                let expected: Option<i128> = put.keys().map(|key| expected(txn, key)).sum();
                if expected? != sum {
                    return None;
                }
                moved.extend(put.keys());
            }
        }
        bank.filter(|bank| moved.is_subset(&bank.accounts))
    }

    /// Returns the total, or `None` if some account was not read or none exists.
    fn sum(&self, seen: &BTreeMap<Value, Seen>) -> Option<i128> {
        let mut is_open = false;
        let mut sum = 0;
        for &account in &self.accounts {
            if let Some((value, _)) = seen.get(account)? {
                is_open = true;
                sum += value.parse::<i64>().map(i128::from).ok()?;
            }
        }
        is_open.then_some(sum)
    }
}

/// Returns a transaction's writes, if they put integers on distinct keys and only on success.
fn puts(txn: &KeyTxn) -> Option<BTreeMap<&Value, i128>> {
    if txn.or_else.iter().any(|op| !matches!(op, TxnOp::Get(_))) {
        return None;
    }
    let mut put = BTreeMap::new();
    for op in &txn.then {
        match op {
            TxnOp::Get(_) => {}
            TxnOp::Put(key, value) => {
                let number = value.parse::<i64>().ok()?;
                if put.insert(key, i128::from(number)).is_some() {
                    return None;
                }
            }
            TxnOp::Append(..) | TxnOp::Delete(_) => return None,
        }
    }
    Some(put)
}

/// The balance that a transaction expects of a key.
fn expected(txn: &Txn<Value, Value>, key: &Value) -> Option<i128> {
    txn.compares.iter().find_map(|compare| match &compare.test {
        Test::Is(Some(value)) if compare.key == *key => value.parse::<i64>().map(i128::from).ok(),
        Test::Is(_) | Test::IsNot(_) | Test::HasVersion(_) => None,
    })
}
