//! PostgreSQL's simple query protocol, on the table `ordeal (k text primary key, v text not null)`.
//!
//! Each statement takes its own round trip, so that concurrent transactions interleave.

use std::time::Instant;

use anyhow::{bail, ensure};
use ordeal_history::models::{OpResult, TxnOp, TxnRet};
use ordeal_history::{Answer, Call, KeyTxn, Value};

use super::{Connection, NodeClient, Rejected, Socket, reject, take, take_i32, text, unsupported};

/// The SQLSTATEs of a serialization failure and a deadlock. Both abort the transaction.
const ABORTS: [&str; 2] = ["40001", "40P01"];

pub(super) struct Postgres {
    pub(super) connection: Connection,
    /// The isolation level, as SQL.
    pub(super) isolation: String,
}

impl NodeClient for Postgres {
    fn call(&mut self, key: &str, call: &Call, deadline: Instant) -> anyhow::Result<Answer> {
        self.connection.with(deadline, log_in, |socket| {
            query(socket, &format!("begin isolation level {}", self.isolation))?;
            let answer = match call {
                Call::Read => select(socket, key).map(Answer::Value),
                Call::Write(value) => upsert(socket, key, value, "excluded.v").map(|()| Answer::Done),
                Call::Append(value) => append(socket, key, value).map(|()| Answer::Done),
                Call::Txn(txn) if txn.compares.is_empty() => transact(socket, key, txn),
                Call::Txn(_) | Call::Cas { .. } | Call::Delete => unsupported(),
            };
            match &answer {
                Ok(_) => query(socket, "commit")?,
                Err(error) if error.is::<Rejected>() => query(socket, "rollback")?,
                // Closing the connection rolls the transaction back.
                Err(_) => None,
            };
            answer
        })
    }
}

fn transact(socket: &mut Socket, tag: &str, txn: &KeyTxn) -> anyhow::Result<Answer> {
    let results = txn.then.iter().map(|op| {
        let key = &format!("{tag}{}", op.key());
        match op {
            TxnOp::Get(_) => Ok(OpResult::Value(select(socket, key)?.map(|value| (value, None)))),
            TxnOp::Append(_, value) => append(socket, key, value).map(|()| OpResult::Made(None)),
            TxnOp::Put(..) | TxnOp::Delete(_) => unsupported(),
        }
    });
    Ok(Answer::Txn(Box::new(TxnRet { succeeded: true, told: results.collect::<anyhow::Result<_>>()? })))
}

fn select(socket: &mut Socket, key: &str) -> anyhow::Result<Option<Value>> {
    query(socket, &format!("select v from ordeal where k = {}", literal(key)))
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
