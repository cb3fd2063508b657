//! PostgreSQL's simple query protocol, on the table `ordeal (k text primary key, v text not null)`.
//!
//! Each statement takes its own round trip, so that concurrent transactions interleave.

use std::time::Instant;

use anyhow::{Context, bail, ensure};
use ordeal_history::models::{OpResult, TxnOp, TxnRet};
use ordeal_history::{Answer, Call, KeyTxn, Value};

use super::{
    Connection, Json, Keys, NodeClient, Op, Rejected, Socket, integer, reject, take, take_i32, text,
    unsupported,
};

/// The SQLSTATEs of a serialization failure, a deadlock and a write on a standby. Each aborts the transaction.
const ABORTS: [&str; 3] = ["40001", "40P01", "25006"];

pub(super) struct Postgres {
    pub(super) connection: Connection,
    /// The isolation level, as SQL.
    pub(super) isolation: String,
}

impl NodeClient for Postgres {
    fn call(&mut self, key: &str, call: &Call, deadline: Instant) -> anyhow::Result<Answer> {
        self.in_transaction(deadline, |socket| match call {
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
        self.in_transaction(deadline, |socket| match op.f.as_str() {
            "open" => open(socket, bank, &op.value).map(|()| Json::Null),
            "transfer" => transfer(socket, bank, &op.value).map(|()| Json::Null),
            "read" => balances(socket, bank),
            _ => unsupported(),
        })
    }
}

impl Postgres {
    fn in_transaction<T>(
        &mut self,
        deadline: Instant,
        statements: impl FnOnce(&mut Socket) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        self.connection.with(deadline, log_in, |socket| {
            query(socket, &format!("begin isolation level {}", self.isolation))?;
            let result = statements(socket);
            match &result {
                Ok(_) => query(socket, "commit")?,
                Err(error) if error.is::<Rejected>() => query(socket, "rollback")?,
                // Closing the connection rolls the transaction back.
                Err(_) => None,
            };
            result
        })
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

fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

fn log_in(socket: &mut Socket) -> anyhow::Result<()> {
    // Protocol 3.0.
    exchange(socket, b"", b"\0\x03\0\0user\0postgres\0database\0postgres\0").map(drop)
}

fn query(socket: &mut Socket, sql: &str) -> anyhow::Result<Option<Value>> {
    exchange(socket, b"Q", sql.as_bytes())
}

/// Sends a zero-terminated message and reads up to `ReadyForQuery`. Returns the first column of the result.
fn exchange(socket: &mut Socket, kind: &[u8], body: &[u8]) -> anyhow::Result<Option<Value>> {
    socket.send(&[kind, &u32::try_from(body.len() + 5)?.to_be_bytes(), body, &[0]].concat())?;
    let mut result = Ok(None);
    loop {
        let header = socket.exactly(5)?;
        let body = socket.exactly(take_i32(&mut &header[1..])?.saturating_sub(4).try_into()?)?;
        let body = &mut &body[..];
        match header[0] {
            b'R' => ensure!(take_i32(body)? == 0, "the server asks for a password"),
            b'D' => {
                let _columns = take(body, 2)?;
                let length = take_i32(body)?.try_into()?;
                result = Ok(Some(text(take(body, length)?)));
            }
            b'E' => {
                let fields = text(body);
                let field = |tag| fields.split('\0').find_map(|field| field.strip_prefix(tag)).unwrap_or("");
                if !ABORTS.contains(&field('C')) {
                    bail!("{}", field('M'));
                }
                result = reject(field('M'));
            }
            b'Z' => return result,
            _ => {}
        }
    }
}
