//! What the threads of the sockets pass to the node's thread, and what they get back.

use std::sync::mpsc::Sender;

use serde::Serialize;
use serde_json::Value;

use crate::operation::Command;
use crate::raft::Envelope;

pub enum Input {
    Peer(Envelope),
    Request(Command, Sender<Reply>),
    Status(Sender<Reply>),
}

/// A reply to a client, without its `id`.
#[derive(Serialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub enum Reply {
    Ok { value: Value },
    Fail { error: &'static str },
    Unknown { error: &'static str },
}
