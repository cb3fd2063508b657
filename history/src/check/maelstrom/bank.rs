//! Banks, checked as Jepsen's bank test does: every read has the same total, whatever the transfers did.
//!
//! The total and the accounts come from the `open` operation, or else from the model. Failing both, the first
//! read gives the total.

use std::collections::BTreeSet;

use super::finals::Finals;
use super::index::Table;
use super::keyed::{Coverage, Rules};
use super::{Findings, Witness, brief, counted, elements, function, integer, unexpected};
use crate::check::Consistency;
use crate::display::Status;
use crate::formats::Form;
use crate::formats::jepsen::line::Function;
use crate::formats::jepsen::operations::Op;

pub(super) struct Banks {
    total: Option<i64>,
    accounts: BTreeSet<String>,
    promise: Consistency,
    allows_negative: bool,
    /// Whether the history opens its banks. If not, the accounts exist from the start.
    has_opens: bool,
}

#[derive(Default)]
pub(super) struct Bank {
    /// The accounts and the total of its opens.
    opening: Option<(BTreeSet<String>, i128)>,
    /// The first acknowledged open.
    open: Option<Witness>,
    /// The reads in the order of completion.
    reads: Vec<(Witness, Balances)>,
    /// The accounts that occur in reads.
    accounts: Table<Account>,
}

#[derive(Clone, Copy)]
struct Balances {
    accounts: usize,
    /// `None` if a balance is nil.
    total: Option<i128>,
}

#[derive(Default)]
struct Account {
    name: String,
    /// The reads that have it, as ranges of their indexes. Nearly always there is one.
    reads: Vec<std::ops::Range<usize>>,
}

impl Banks {
    pub(super) fn new(
        total: Option<i64>,
        accounts: &[String],
        promise: Option<Consistency>,
        allows_negative: bool,
    ) -> Banks {
        let promise = promise.unwrap_or(Consistency::Linearizable);
        Banks {
            total,
            accounts: accounts.iter().cloned().collect(),
            promise,
            allows_negative,
            has_opens: false,
        }
    }

    fn read(
        &self,
        bank: &mut Bank,
        result: &Form,
        at: Witness,
        findings: &mut Findings,
    ) -> Result<(), String> {
        let (index, mut read) = (bank.reads.len(), Balances { accounts: 0, total: Some(0) });
        each_balance(result, |account, balance| {
            let id = bank.accounts.id(account);
            let entry = &mut bank.accounts[id];
            match entry.reads.last_mut() {
                Some(reads) if reads.end >= index => reads.end = index + 1,
                Some(_) => entry.reads.push(index..index + 1),
                None => {
                    *entry =
                        Account { name: name(account), reads: std::iter::once(index..index + 1).collect() }
                }
            }
            let balance = (!balance.is_nil()).then(|| integer(balance)).transpose()?;
            let has = |description: &str| {
                format!("the read {at} has {description} in the account {}", brief(&entry.name))
            };
            match balance {
                None => findings.violation("missing balance", &[&at], || has("nil")),
                Some(balance) if balance < 0 && !self.allows_negative => {
                    findings.violation("negative balance", &[&at], || has(&balance.to_string()));
                }
                Some(_) => {}
            }
            read.accounts += 1;
            read.total = read.total.zip(balance).map(|(total, balance)| total + i128::from(balance));
            Ok(())
        })?;
        bank.reads.push((at, read));
        Ok(())
    }

    /// Checks the reads that found no account although the bank had been opened.
    fn check_empty_reads(&self, bank: &Bank, finals: Finals, findings: &mut Findings) {
        let Some(open) = &bank.open else { return };
        let binding = finals.binding(bank.reads.iter().map(|(read, _)| (read, ())));
        for (read, _) in bank.reads.iter().filter(|(read, it)| it.accounts == 0 && open.precedes(read)) {
            if self.promise == Consistency::Linearizable || binding.iter().any(|(it, ())| it.id == read.id) {
                findings.violation("missing balance", &[read, open], || {
                    format!("the read {read} found no account, although {open} had opened them")
                });
            } else {
                findings.permit("stale read", 1);
            }
        }
    }
}

impl Rules for Banks {
    type Object = Bank;

    const KINDS: &[&str] = &["unexpected account", "missing balance", "wrong total", "negative balance"];

    const UNOBSERVED: &str = "no read could be compared with the total";

    fn add(&mut self, bank: &mut Bank, op: &Op, at: Witness, findings: &mut Findings) -> Result<(), String> {
        match (op.function, op.ok()) {
            (Function::Read, Some(result)) => self.read(bank, result, at, findings),
            (Function::Read | Function::Transfer, _) => Ok(()),
            _ if function(op) == "open" => {
                self.has_opens = true;
                bank.note_open(op, at)
            }
            _ => Err(unexpected(op, "open, transfer or read")),
        }
    }

    fn finish(&mut self, bank: Bank, finals: Finals, findings: &mut Findings) -> Coverage {
        self.check_empty_reads(&bank, finals, findings);
        match &bank.opening {
            Some((accounts, _)) => {
                bank.check_unexpected(accounts, findings);
                bank.check_missing(accounts, findings);
            }
            // Some of Jepsen's banks delete an empty account, so only the total shows that one is missing.
            None if !self.accounts.is_empty() => bank.check_unexpected(&self.accounts, findings),
            None => {}
        }
        let given = bank.opening.as_ref().map(|(_, total)| *total).or(self.total.map(i128::from));
        let counts_empty = !self.has_opens && given.is_some();
        let reads = bank.reads.iter().filter(|(_, read)| read.accounts > 0 || counts_empty);
        let mut totals = reads.filter_map(|(at, read)| Some((at, read.total?)));
        let first =
            given.map(|total| (None, total)).or_else(|| totals.next().map(|(at, sum)| (Some(at), sum)));
        let Some((source, expected)) = first else { return Coverage::of(0) };
        let mut observed = 0;
        for (read, total) in totals {
            observed += 1;
            if total != expected {
                findings.violation("wrong total", &[read, source.unwrap_or(read)], || {
                    let source = source.map_or_else(String::new, |first| format!(" as in {first}"));
                    format!("the balances of the read {read} sum to {total}, expected {expected}{source}")
                });
            }
        }
        Coverage::of(observed)
    }

    fn summary(&self, banks: usize, reads: usize) -> String {
        format!("the total is right in {} of {}", counted(reads, "read"), counted(banks, "bank"))
    }
}

impl Bank {
    fn note_open(&mut self, op: &Op, at: Witness) -> Result<(), String> {
        let mut opening = (BTreeSet::new(), 0);
        each_balance(&op.argument, |account, balance| {
            opening.0.insert(name(account));
            opening.1 += i128::from(integer(balance)?);
            Ok(())
        })?;
        if opening.0.is_empty() {
            return Err("an open needs the accounts and their balances".to_owned());
        }
        if self.opening.as_ref().is_some_and(|entry| *entry != opening) {
            return Err("two opens of one bank differ in their accounts or their total".to_owned());
        }
        self.opening = Some(opening);
        if op.status == Status::Ok {
            self.open.get_or_insert(at);
        }
        Ok(())
    }

    fn check_unexpected(&self, expected: &BTreeSet<String>, findings: &mut Findings) {
        for (_, account) in self.accounts.iter().filter(|(_, account)| !expected.contains(&account.name)) {
            let (read, _) = &self.reads[account.reads[0].start];
            findings.violation("unexpected account", &[read], || {
                format!(
                    "the read {read} has the account {}, which the bank does not have",
                    brief(&account.name)
                )
            });
        }
    }

    fn check_missing(&self, expected: &BTreeSet<String>, findings: &mut Findings) {
        for (index, (read, balances)) in self.reads.iter().enumerate() {
            if (1..expected.len()).contains(&balances.accounts) {
                findings.violation("missing balance", &[read], || {
                    let accounts = self.accounts.iter().map(|(_, account)| account);
                    let present = accounts.filter(|it| it.reads.iter().any(|reads| reads.contains(&index)));
                    let present = BTreeSet::from_iter(present.map(|account| &account.name));
                    let name = expected.iter().find(|name| !present.contains(name));
                    format!("the read {read} lacks the account {}", brief(name.expect("it has too few")))
                });
            }
        }
    }
}

/// Visits each account of `{0 15, 1 5}` or `[15 5]` with its balance.
fn each_balance(
    form: &Form,
    mut visit: impl FnMut(&Form, &Form) -> Result<(), String>,
) -> Result<(), String> {
    match form {
        Form::Map(entries) => entries.iter().try_for_each(|(account, balance)| visit(account, balance)),
        Form::Tagged(_, form) => each_balance(form, visit),
        _ => {
            let balances = elements(form).map_err(|_| format!("{} is not a map of balances", brief(form)))?;
            (0..).zip(balances).try_for_each(|(account, balance)| visit(&Form::Int(account), balance))
        }
    }
}

/// Returns the name of an account. JSON has only strings as keys, so `0` and `"0"` are the same account.
fn name(account: &Form) -> String {
    account.name().map_or_else(|| account.to_value(), str::to_owned)
}
