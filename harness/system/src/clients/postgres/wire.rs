//! PostgreSQL's simple query protocol.

use anyhow::{bail, ensure};
use ordeal_history::Value;

use super::super::{Socket, reject, take, take_i32, text};

/// The SQLSTATEs of a serialization failure, a deadlock and a write on a standby. Each aborts the transaction.
const ABORTS: [&str; 3] = ["40001", "40P01", "25006"];

pub(super) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

pub(super) fn log_in(socket: &mut Socket) -> anyhow::Result<()> {
    // Protocol 3.0.
    exchange(socket, b"", b"\0\x03\0\0user\0postgres\0database\0postgres\0", &[]).map(drop)
}

/// Runs a statement of a transaction.
pub(super) fn query(socket: &mut Socket, sql: &str) -> anyhow::Result<Option<Value>> {
    query_expecting(socket, sql, &ABORTS)
}

/// Runs a statement that has had no effect if it fails with one of the SQLSTATEs `refusals`.
pub(super) fn query_expecting(
    socket: &mut Socket,
    sql: &str,
    refusals: &[&str],
) -> anyhow::Result<Option<Value>> {
    exchange(socket, b"Q", sql.as_bytes(), refusals)
}

/// Sends a zero-terminated message and reads up to `ReadyForQuery`. Returns the first column of the result.
fn exchange(
    socket: &mut Socket,
    kind: &[u8],
    body: &[u8],
    refusals: &[&str],
) -> anyhow::Result<Option<Value>> {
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
                if !refusals.contains(&field('C')) {
                    bail!("{}", field('M'));
                }
                result = reject(field('M'));
            }
            b'Z' => return result,
            _ => {}
        }
    }
}
