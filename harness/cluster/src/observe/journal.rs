//! The lines of `observations.jsonl`, kept within a size limit.
//!
//! Rare events matter most. So a class is written in full at first, then sampled, and beyond the limit only
//! the first event of a class is written. The number `n` of each event within its class shows the gaps.
//! All starts and exits are written, because a report draws from them when a node was down.

use std::collections::HashMap;

use ordeal_client::wire::NodeId;
use ordeal_output::secrets;
use serde::Serialize;

use super::{Kind, Seen};

const BYTES_MAX: usize = 8 << 20;
/// The events of a class that are all written, and the interval between later ones.
const IN_FULL: u64 = 200;
const INTERVAL_NS: u64 = 100_000_000;
const TEXT_CHARS_MAX: usize = 300;

#[derive(Debug, Default)]
pub(super) struct Journal {
    pub(super) bytes: Vec<u8>,
    /// When each class was last written.
    written_ns: HashMap<String, u64>,
    exits: u64,
}

#[derive(Serialize)]
struct Line<'a> {
    at_ns: u64,
    node: NodeId,
    class: &'a str,
    n: u64,
    #[serde(skip_serializing_if = "str::is_empty")]
    text: &'a str,
}

impl Journal {
    /// Offers the `n`th event of its class.
    pub(super) fn add(&mut self, at_ns: u64, seen: &Seen<'_>, n: u64) {
        let is_due =
            || n <= IN_FULL || self.written_ns.get(seen.class).is_none_or(|ns| at_ns >= ns + INTERVAL_NS);
        if n > 1 && seen.kind != Kind::Start && (self.bytes.len() >= BYTES_MAX || !is_due()) {
            return;
        }
        self.written_ns.insert(seen.class.to_owned(), at_ns);
        let is_foreign = matches!(seen.kind, Kind::Log | Kind::Call(..));
        let text = secrets::mask_if(seen.texts[0], |_| is_foreign);
        let text = text.char_indices().nth(TEXT_CHARS_MAX).map_or(&*text, |(end, _)| &text[..end]);
        self.write(&Line { at_ns, node: seen.node, class: seen.class, n, text });
    }

    pub(super) fn add_exit(&mut self, at_ns: u64, node: NodeId) {
        self.exits += 1;
        self.write(&Line { at_ns, node, class: "exit", n: self.exits, text: "" });
    }

    fn write(&mut self, line: &Line<'_>) {
        serde_json::to_writer(&mut self.bytes, line).expect("a line is plain data");
        self.bytes.push(b'\n');
    }
}
