//! Banks, checked as Jepsen's bank test does: every read has the same total, whatever the transfers did.
//!
//! The total and the accounts come from the `open` operation, or else from the model. Failing both, the first
//! read gives the total.
//!
//! A lost transfer keeps the total. So if the history has final reads, each of their balances must also follow from the
//! acknowledged transfers, and from any of those whose outcome is unknown. The first balances are those of the `open`,
//! or else of the reads before the first transfer. Without them the verdict is at best unknown.

use std::collections::{BTreeMap, BTreeSet};

use super::finals::{Finals, Marking};
use super::index::{Id, Table};
use super::keyed::{Coverage, Rules};
use super::{Findings, Witness, brief, counted, elements, function, integer, unexpected};
use crate::check::Consistency;
use crate::display::Status;
use crate::formats::Form;
use crate::formats::jepsen::line::Function;
use crate::formats::jepsen::operations::Op;

const NO_BALANCES: &str = "a lost transfer would go unnoticed: that check needs an open or a read before the first \
                           transfer, and the accounts and the amount of each transfer";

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
    /// The balances before the first transfer.
    opened: BTreeMap<String, i64>,
    /// The transfers that did not fail.
    transfers: Vec<Transfer>,
    has_acknowledged_transfer: bool,
    /// Whether the balances cannot be computed, because a transfer does not say what it moves or two opens differ.
    is_opaque: bool,
    /// The names of the accounts that occur in transfers.
    parties: Table<String>,
    /// The first acknowledged open.
    open: Option<Witness>,
    /// The reads in the order of completion.
    reads: Vec<(Witness, Balances)>,
    /// The accounts that occur in reads.
    accounts: Table<Account>,
}

struct Transfer {
    at: Witness,
    from: Id,
    to: Id,
    amount: i64,
}

struct Balances {
    each: Vec<(Id, i64)>,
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
        let (index, mut read) =
            (bank.reads.len(), Balances { each: Vec::new(), accounts: 0, total: Some(0) });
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
            read.each.extend(balance.map(|balance| (id, balance)));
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
                findings.permit_in("stale read", read);
            }
        }
    }
}

impl Rules for Banks {
    type Object = Bank;

    const KINDS: &[&str] =
        &["unexpected account", "missing balance", "wrong total", "negative balance", "lost transfer"];

    const UNOBSERVED: &str = "no read could be compared with the total";

    fn add(&mut self, bank: &mut Bank, op: &Op, at: Witness, findings: &mut Findings) -> Result<(), String> {
        match (op.function, op.ok()) {
            (Function::Read, Some(result)) => self.read(bank, result, at, findings),
            (Function::Read, None) => Ok(()),
            (Function::Transfer, _) => {
                bank.note_transfer(op, at);
                Ok(())
            }
            _ if function(op) == "open" => {
                self.has_opens = true;
                bank.note_open(op, at)
            }
            _ => Err(unexpected(op, "open, transfer or read")),
        }
    }

    fn finish(&mut self, mut bank: Bank, finals: Finals, findings: &mut Findings) -> Coverage {
        if bank.opening.is_none() {
            bank.opened = bank.balances_before_transfers().unwrap_or_default();
        }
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
        let coverage = Coverage::of(observed);
        // The last read of a history may just be stale.
        if finals.marking == Marking::LastRead {
            return coverage;
        }
        if bank.opened.is_empty() || bank.is_opaque {
            return coverage.unknown_if(bank.has_acknowledged_transfer, NO_BALANCES);
        }
        let is_unread = bank.check_transfers(finals, findings);
        coverage.requiring_final_read(is_unread, Consistency::Durable)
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
            let balance = integer(balance)?;
            opening.1 += i128::from(balance);
            self.is_opaque |= *self.opened.entry(name(account)).or_insert(balance) != balance;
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

    fn note_transfer(&mut self, op: &Op, at: Witness) {
        if op.status == Status::Failed {
            return;
        }
        self.has_acknowledged_transfer |= at.has_succeeded();
        let [from, to, amount] = ["from", "to", "amount"].map(|field| op.argument.get(field));
        match amount.integer() {
            Some(amount) if !from.is_nil() && !to.is_nil() => {
                let [from, to] = [from, to].map(|account| {
                    let id = self.parties.id(account);
                    if self.parties[id].is_empty() {
                        self.parties[id] = name(account);
                    }
                    id
                });
                self.transfers.push(Transfer { at, from, to, amount });
            }
            _ => self.is_opaque = true,
        }
    }

    /// Returns the balances of the reads that ended before any transfer began, if they agree.
    fn balances_before_transfers(&self) -> Option<BTreeMap<String, i64>> {
        let first = self.transfers.iter().map(|transfer| &transfer.at).min_by_key(|at| at.invoked_ns)?;
        let early = self.reads.iter().filter(|(read, it)| it.accounts > 0 && read.precedes(first));
        let mut all = early.map(|(_, balances)| {
            let each = balances.each.iter();
            BTreeMap::from_iter(each.map(|&(id, balance)| (self.accounts[id].name.clone(), balance)))
        });
        let balances = all.next()?;
        all.all(|other| other == balances).then_some(balances)
    }

    /// Compares the final reads with the transfers. Returns whether there are acknowledged ones, but no final read.
    fn check_transfers(&self, finals: Finals, findings: &mut Findings) -> bool {
        let binding = finals.binding(self.reads.iter().map(|(read, balances)| (read, balances)));
        for (read, balances) in &binding {
            for &(id, balance) in &balances.each {
                let account = &self.accounts[id].name;
                let Some([low, high]) = self.bounds(account, read) else { continue };
                if (low..=high).contains(&i128::from(balance)) {
                    continue;
                }
                findings.violation("lost transfer", &[read], || {
                    let expected = if low == high { low.to_string() } else { format!("{low} to {high}") };
                    format!(
                        "the final read {read} has {balance} in the account {}, but the transfers leave {expected}",
                        brief(account)
                    )
                });
                break;
            }
        }
        binding.is_empty() && self.has_acknowledged_transfer
    }

    /// Returns the lowest and the highest balance that a read may find in an account which was opened.
    fn bounds(&self, account: &str, read: &Witness) -> Option<[i128; 2]> {
        let mut bounds = [i128::from(*self.opened.get(account)?); 2];
        for Transfer { at, from, to, amount } in &self.transfers {
            let share = |party: &Id| if self.parties[*party] == account { i128::from(*amount) } else { 0 };
            let change = share(to) - share(from);
            if at.precedes(read) {
                bounds = bounds.map(|bound| bound + change);
            } else {
                bounds[usize::from(change > 0)] += change;
            }
        }
        Some(bounds)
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
