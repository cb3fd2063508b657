//! The protocol of client processes over TCP, for a server that was written for Ordeal, such as the wrapper of an
//! embedded library. It needs no client process.

use std::time::Instant;

use anyhow::{Context, bail};
use ordeal_history::{Answer, Call};

use super::process::{decode, encode};
use super::{Completion, Connection, NodeClient, Op, reject};
use crate::system::external::excerpt;

pub(super) struct JsonLines {
    pub(super) connection: Connection,
    pub(super) last_id: u64,
}

impl NodeClient for JsonLines {
    fn call(&mut self, key: &str, call: &Call, deadline: Instant) -> anyhow::Result<Answer> {
        self.last_id += 1;
        let (id, op) = (self.last_id, Op::of_call(key, call.clone()));
        let request = format!("{}\n", encode(id, &op)?);
        self.connection.with(
            deadline,
            |_| Ok(()),
            |socket| {
                socket.send(request.as_bytes())?;
                let line = socket.line()?;
                match decode(&line, id, &op).with_context(|| format!("invalid reply {}", excerpt(&line)))? {
                    Completion::Answered(answer, _) => Ok(answer),
                    Completion::Failed(reason) => reject(reason),
                    Completion::Unknown(reason) => bail!(reason),
                    Completion::Ok(_) => unreachable!("the result of a call is an answer"),
                }
            },
        )
    }
}
