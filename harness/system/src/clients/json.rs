//! The protocol of client processes over TCP, for a server that was written for Ordeal, such as the wrapper of an
//! embedded library. It needs no client process.

use std::time::Instant;

use anyhow::{Context, bail};

use super::process::{Transport, decode, encode};
use super::{Completion, Connection, Op, reject};
use crate::file::excerpt;

pub(super) struct JsonLines {
    connection: Connection,
    emulated: Vec<String>,
    last_id: u64,
}

impl JsonLines {
    pub(super) fn new(connection: Connection, emulated: Vec<String>) -> JsonLines {
        JsonLines { connection, emulated, last_id: 0 }
    }
}

impl Transport for JsonLines {
    fn emulated(&self) -> &[String] {
        &self.emulated
    }

    fn exchange(&mut self, op: &Op, deadline: Instant) -> anyhow::Result<Completion> {
        self.last_id += 1;
        let id = self.last_id;
        let request = format!("{}\n", encode(id, op)?);
        self.connection.with(
            deadline,
            |_| Ok(()),
            |socket| {
                socket.send(request.as_bytes())?;
                let line = socket.line()?;
                match decode(&line, id, op).with_context(|| format!("invalid reply {}", excerpt(&line)))? {
                    Completion::Failed(reason) => reject(reason),
                    Completion::Unknown(reason) => bail!(reason),
                    completion => Ok(completion),
                }
            },
        )
    }
}
