//! A client of PostgreSQL, on the table `ordeal (k text primary key, v text not null)`.
//!
//! Each statement takes its own round trip, so that concurrent transactions interleave.

mod manager;
#[cfg(test)]
mod tests;
mod wire;

use std::time::Instant;

use anyhow::Context;
use ordeal_history::models::{OpResult, TxnOp, TxnRet};
use ordeal_history::{Answer, Call, KeyTxn, Value};

use self::manager::Manager;
use self::wire::{literal, log_in, query};
use super::{Connection, Json, Keys, NodeClient, Op, Rejected, Socket, integer, reject, unsupported};
use crate::op::call::is_read;

pub(super) struct Postgres {
    connection: Connection,
    /// The isolation level, as SQL.
    isolation: String,
    /// Present if some transactions are to be prepared or kept open.
    manager: Option<Manager>,
}

impl NodeClient for Postgres {
    fn call(&mut self, key: &str, call: &Call, deadline: Instant) -> anyhow::Result<Answer> {
        self.in_transaction(is_read(call), deadline, |socket| match call {
            Call::Read => select(socket, key).map(Answer::Value),
            Call::Write(value) => put(socket, key, value).map(|()| Answer::Done),
            Call::Append(value) => append(socket, key, value).map(|()| Answer::Done),
            Call::Delete => delete(socket, key).map(|()| Answer::Done),
            Call::Cas { expected, new } => cas(socket, key, expected.as_deref(), new),
            Call::Txn(txn) if txn.compares.is_empty() => transact(socket, key, txn),
            Call::Txn(_) => unsupported(),
        })
    }

    fn invoke(&mut self, op: &Op, deadline: Instant) -> anyhow::Result<Json> {
        if op.workload() != "bank" {
            return op.emulate(Keys(&mut |key, call| self.call(key, call, deadline)));
        }
        // The balance of an account is the row BANK/ACCOUNT.
        let bank = op.key_str();
        self.in_transaction(op.is_read(), deadline, |socket| match op.f.as_str() {
            "open" => open(socket, bank, &op.value).map(|()| Json::Null),
            "transfer" => transfer(socket, bank, &op.value).map(|()| Json::Null),
            "read" => balances(socket, bank),
            _ => unsupported(),
        })
    }

    fn remove_keys(&mut self, prefix: &str, deadline: Instant) -> anyhow::Result<bool> {
        let sql = format!("delete from ordeal where starts_with(k, {})", literal(prefix));
        self.connection.with(deadline, log_in, |socket| query(socket, &sql)).map(|_| true)
    }
}

impl Postgres {
    pub(super) fn new(connection: Connection, isolation: String, has_long_transactions: bool) -> Postgres {
        let manager = has_long_transactions.then(|| Manager::new(connection.address));
        Postgres { connection, isolation, manager }
    }

    fn in_transaction<T>(
        &mut self,
        is_read_only: bool,
        deadline: Instant,
        statements: impl FnOnce(&mut Socket) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        if let Some(manager) = &mut self.manager
            && manager.is_recovery_due(Instant::now())
        {
            let recovery = self.connection.with(deadline, log_in, |socket| manager.recover(socket));
            // The operation itself has not been sent.
            recovery.or_else(|error| reject(format!("{error:#}")))?;
        }
        let mut manager = if is_read_only { None } else { self.manager.as_mut() };
        let result = self.connection.with(deadline, log_in, |socket| {
            query(socket, &format!("begin isolation level {}", self.isolation))?;
            let result = statements(socket);
            match (&result, &mut manager) {
                (Ok(_), Some(manager)) => manager.commit(socket)?,
                (Ok(_), None) => _ = query(socket, "commit")?,
                (Err(error), _) if error.is::<Rejected>() => _ = query(socket, "rollback")?,
                // Closing the connection rolls the transaction back.
                (Err(_), _) => {}
            }
            result
        })?;
        if let Some(manager) = manager {
            manager.advance_long_transaction(Instant::now(), deadline);
        }
        Ok(result)
    }
}

fn open(socket: &mut Socket, bank: &str, balances: &Json) -> anyhow::Result<()> {
    for (account, balance) in balances.as_object().into_iter().flatten() {
        cas(socket, &format!("{bank}/{account}"), None, &balance.to_string())?;
    }
    Ok(())
}

/// Computes the new balances in the client, so that only the isolation level prevents a lost update.
fn transfer(socket: &mut Socket, bank: &str, transfer: &Json) -> anyhow::Result<()> {
    let amount = integer(&transfer["amount"])?;
    for (side, change) in [("from", -amount), ("to", amount)] {
        let key = format!("{bank}/{}", transfer[side].as_str().unwrap_or_default());
        let Some(balance) = select(socket, &key)? else { return reject("no such account") };
        let balance = balance.parse::<i64>()?.saturating_add(change);
        if balance < 0 {
            return reject("insufficient funds");
        }
        put(socket, &key, &balance.to_string())?;
    }
    Ok(())
}

fn balances(socket: &mut Socket, bank: &str) -> anyhow::Result<Json> {
    // A range of keys would depend on the database's collation.
    let prefix = literal(&format!("{bank}/"));
    let sql = format!(
        "select coalesce(json_object_agg(substr(k, length({prefix}) + 1), v::bigint), '{{}}') \
         from ordeal where left(k, length({prefix})) = {prefix}"
    );
    Ok(serde_json::from_str(&query(socket, &sql)?.context("the reply has no row")?)?)
}

fn cas(socket: &mut Socket, key: &str, expected: Option<&str>, new: &str) -> anyhow::Result<Answer> {
    let (key, new) = (literal(key), literal(new));
    let sql = match expected.map(literal) {
        Some(expected) => {
            format!("update ordeal set v = {new} where k = {key} and v = {expected} returning k")
        }
        None => format!("insert into ordeal values ({key}, {new}) on conflict do nothing returning k"),
    };
    Ok(if query(socket, &sql)?.is_some() { Answer::CasDone } else { Answer::CasFailed(None) })
}

fn transact(socket: &mut Socket, tag: &str, txn: &KeyTxn) -> anyhow::Result<Answer> {
    let results = txn.then.iter().map(|op| {
        let key = &format!("{tag}{}", op.key());
        match op {
            TxnOp::Get(_) => Ok(OpResult::Value(select(socket, key)?.map(|value| (value, None)))),
            TxnOp::Append(_, value) => append(socket, key, value).map(|()| OpResult::Created(None)),
            TxnOp::Put(_, value) => put(socket, key, value).map(|()| OpResult::Created(None)),
            TxnOp::Delete(_) => unsupported(),
        }
    });
    Ok(Answer::Txn(Box::new(TxnRet { succeeded: true, results: results.collect::<anyhow::Result<_>>()? })))
}

fn select(socket: &mut Socket, key: &str) -> anyhow::Result<Option<Value>> {
    query(socket, &format!("select v from ordeal where k = {}", literal(key)))
}

fn delete(socket: &mut Socket, key: &str) -> anyhow::Result<()> {
    query(socket, &format!("delete from ordeal where k = {}", literal(key))).map(drop)
}

fn put(socket: &mut Socket, key: &str, value: &str) -> anyhow::Result<()> {
    upsert(socket, key, value, "excluded.v")
}

fn append(socket: &mut Socket, key: &str, value: &str) -> anyhow::Result<()> {
    upsert(socket, key, value, "ordeal.v || excluded.v")
}

fn upsert(socket: &mut Socket, key: &str, value: &str, update: &str) -> anyhow::Result<()> {
    let (key, value) = (literal(key), literal(value));
    let sql =
        format!("insert into ordeal values ({key}, {value}) on conflict (k) do update set v = {update}");
    query(socket, &sql).map(drop)
}
