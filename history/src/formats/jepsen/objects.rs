//! Interprets Jepsen operations as those of a set, counter, queue, lock, bank or versioned register.

use super::line::Function;
use super::operations::Op;
use super::txn::plain;
use crate::formats::Form;
use crate::linear::Model;
use crate::models::draining::{Draining, DrainingOp};
use crate::models::versioned::{Versioned, VersionedOp};
use crate::models::{
    Bank, BankOp, BankRet, Counter, CounterOp, CounterRet, Lock, LockOp, LockRet, QueueOp, QueueRet,
    RegisterOp, RegisterRet, Set, SetOp, SetRet,
};
use crate::operation::Value;

/// A put of `{:value "a", :version 3}` that succeeds only on that version. A further `:next` is the version that it makes.
pub(crate) const PUT_IF_VERSION: &str = "put-if-version";

/// An operation of a model, with its result if it succeeded.
pub(crate) type Typed<M> = (<M as Model>::Op, Option<<M as Model>::Ret>);

pub(crate) fn set(op: &Op) -> Result<Typed<Set<Value>>, String> {
    let done = op.ok().map(|_| SetRet::Done);
    Ok(match op.function {
        Function::Add => (SetOp::Add(op.argument.to_value().into()), done),
        Function::Remove => (SetOp::Remove(op.argument.to_value().into()), done),
        Function::Read => {
            let mut seen = op.ok().map(elements).transpose()?;
            seen.iter_mut().for_each(|seen| seen.sort_unstable());
            (SetOp::Read, seen.map(SetRet::All))
        }
        _ => return Err(unknown(op, ":add, :remove or :read")),
    })
}

pub(crate) fn counter(op: &Op) -> Result<Typed<Counter>, String> {
    Ok(match op.function {
        Function::Add => (CounterOp::Add(integer(&op.argument)?), op.ok().map(|_| CounterRet::Done)),
        Function::Read => (CounterOp::Read, op.ok().map(sum).transpose()?.map(CounterRet::Sum)),
        _ => return Err(unknown(op, ":add or :read")),
    })
}

/// A drain becomes several steps. One with an unknown outcome may have removed up to `unaccounted` elements.
pub(crate) fn queue(op: &Op, unaccounted: usize) -> Result<Vec<Typed<Draining>>, String> {
    let single = |queue_op, ret| (DrainingOp::Single(queue_op), ret);
    Ok(match (op.function, op.ok()) {
        (Function::Enqueue, result) => {
            vec![single(QueueOp::Enqueue(op.argument.to_value().into()), result.map(|_| QueueRet::Done))]
        }
        (Function::Dequeue, result) => {
            vec![single(QueueOp::Dequeue, result.map(|form| QueueRet::Taken(plain(form))))]
        }
        (Function::Drain, None) => vec![single(QueueOp::Dequeue, None); unaccounted],
        (Function::Drain, Some(result)) => {
            let taken = elements(result)?.into_iter().map(Some).chain([None]).enumerate();
            taken
                .map(|(step, taken)| (DrainingOp::Drain { drain: op.id, step }, Some(QueueRet::Taken(taken))))
                .collect()
        }
        _ => return Err(unknown(op, ":enqueue, :dequeue or :drain")),
    })
}

/// A mutex is a lock without owners and tokens: any process may release it.
pub(crate) fn lock(op: &Op, is_mutex: bool) -> Result<Typed<Lock>, String> {
    let owner = if is_mutex { 0 } else { op.client };
    let granted = |result: &Form| match result.integer().filter(|_| !is_mutex) {
        Some(token) => {
            u64::try_from(token).map(LockRet::Granted).map_err(|_| format!("negative fencing token {token}"))
        }
        None => Ok(LockRet::Done),
    };
    Ok(match op.function {
        Function::Acquire => (LockOp::Acquire(owner), op.ok().map(granted).transpose()?),
        Function::Release => (LockOp::Release(owner), op.ok().map(|_| LockRet::Done)),
        _ => return Err(unknown(op, ":acquire or :release")),
    })
}

pub(crate) fn bank(op: &Op, accounts: usize) -> Result<Typed<Bank>, String> {
    let field = |name| {
        let number = op.argument.get(name).integer().and_then(|number| usize::try_from(number).ok());
        number.ok_or_else(|| format!("a transfer of {}, expected {{:from 0, :to 1, :amount 5}}", op.argument))
    };
    Ok(match op.function {
        Function::Transfer => {
            let transfer =
                BankOp::Transfer { from: field("from")?, to: field("to")?, amount: field("amount")? as u64 };
            (transfer, op.ok().map(|_| BankRet::Done))
        }
        Function::Read => {
            (BankOp::Read, op.ok().map(|form| balances(form, accounts)).transpose()?.map(BankRet::Balances))
        }
        _ => return Err(unknown(op, ":transfer or :read")),
    })
}

/// Parses `{0 15, 1 5}` or `[15 5]`. A negative balance becomes one that no bank can have.
pub(crate) fn balances(form: &Form, accounts: usize) -> Result<Vec<u64>, String> {
    let balance = |form: &Form| integer(form).map(|balance| u64::try_from(balance).unwrap_or(u64::MAX));
    let invalid = || format!("expected the balances of {accounts} accounts, numbered from 0, found {form}");
    let Form::Map(entries) = form else {
        return form.parts().ok_or_else(invalid)?.iter().map(balance).collect();
    };
    let mut balances = vec![0; accounts];
    for (account, value) in entries {
        *account_number(account).and_then(|number| balances.get_mut(number)).ok_or_else(invalid)? =
            balance(value)?;
    }
    Ok(balances)
}

/// Returns the kind and the description of a nil balance or an unexpected account in the result of a read.
pub(crate) fn validate_balances(form: &Form, accounts: usize) -> Option<(&'static str, String)> {
    let defect = |account: &dyn std::fmt::Display, number: Option<usize>, balance: &Form| match number {
        Some(number) if number < accounts => {
            balance.is_nil().then(|| ("missing balance", format!("nil for the account {account}")))
        }
        _ => Some(("unexpected account", format!("the account {account}, which the bank does not have"))),
    };
    match form {
        Form::Nil => Some(("missing balance", "no balances".to_owned())),
        Form::Map(entries) => {
            entries.iter().find_map(|(account, balance)| defect(account, account_number(account), balance))
        }
        _ => form
            .parts()?
            .iter()
            .enumerate()
            .find_map(|(number, balance)| defect(&number, Some(number), balance)),
    }
}

fn account_number(account: &Form) -> Option<usize> {
    usize::try_from(account.integer().or_else(|| account.name()?.parse().ok())?).ok()
}

pub(crate) fn versioned_register(op: &Op) -> Result<Typed<Versioned>, String> {
    if op.f.name() == Some(PUT_IF_VERSION) {
        return put_if_version(op);
    }
    let (invoked_version, argument) = versioned(&op.argument)?;
    let result = op.ok().map(versioned).transpose()?;
    let argument = result.map(|(_, value)| value).filter(|value| !value.is_nil()).unwrap_or(argument);
    let call = match (op.function, argument.pair()) {
        (Function::Read, _) => {
            return Ok((
                VersionedOp::Plain(RegisterOp::Read),
                result.map(|(version, value)| (RegisterRet::Value(plain(value)), version)),
            ));
        }
        (Function::Write, _) => RegisterOp::Write(plain(argument)),
        (Function::Delete, _) => RegisterOp::Write(None),
        (Function::Cas, Some((old, new))) => RegisterOp::Cas(plain(old), plain(new)),
        _ => return Err(unknown(op, ":read, :write or :cas [version [old new]]")),
    };
    Ok((
        VersionedOp::Plain(call),
        result.map(|(version, _)| (RegisterRet::Done, version.or(invoked_version))),
    ))
}

fn put_if_version(op: &Op) -> Result<Typed<Versioned>, String> {
    let value = plain(op.argument.get("value"));
    let call = match op.argument.get("version") {
        Form::Nil => VersionedOp::Plain(RegisterOp::Write(value)),
        version => {
            VersionedOp::PutIf { value, expected: integer(version)?, next: op.argument.get("next").integer() }
        }
    };
    let ret =
        |result: &Form| if *result == Form::Bool(false) { RegisterRet::Refused } else { RegisterRet::Done };
    Ok((call, op.ok().map(|result| (ret(result), None))))
}

/// Splits `[version value]`.
pub(crate) fn versioned(form: &Form) -> Result<(Option<i64>, &Form), String> {
    match form.pair() {
        None if form.is_nil() => Ok((None, form)),
        Some((version @ (Form::Nil | Form::Int(_)), value)) => Ok((version.integer(), value)),
        _ => {
            Err(format!("the value is {form}, expected [version value]; `--format jepsen` reads plain pairs"))
        }
    }
}

pub(crate) fn elements(form: &Form) -> Result<Vec<Value>, String> {
    match form {
        Form::Nil => Ok(Vec::new()),
        Form::Vector(parts) | Form::Set(parts) => {
            Ok(parts.iter().map(|part| part.to_value().into()).collect())
        }
        Form::Tagged(_, form) => elements(form),
        _ => Err(format!("expected a collection, found {form}")),
    }
}

pub(crate) fn integer(form: &Form) -> Result<i64, String> {
    form.integer().ok_or_else(|| format!("expected an integer, found {form}"))
}

/// A counter in a key-value store has no key until the first add, and a client then records `nil`.
fn sum(form: &Form) -> Result<i64, String> {
    if form.is_nil() { Ok(0) } else { integer(form) }
}

fn unknown(op: &Op, expected: &str) -> String {
    format!("the model has no operation {} {}, expected {expected}", op.f, op.argument)
}
