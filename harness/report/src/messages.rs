//! Embeds the messages of a Maelstrom test, or the packets of any other run, for `script/messages.js`.
//!
//! A page has room for only part of a large log. It keeps the messages nearest to one time.

use maud::{Html, html};
use ordeal_base::text::head;
use ordeal_lab::net::impairment::{JOURNAL, PacketOutcome, PacketRecord, Window};
use ordeal_lab::router::journal;
use ordeal_lab::router::journal::{DELIVERED, DUPLICATED, Record};
use ordeal_plan::NodeNames;
use ordeal_plan::maelstrom::Parameters;
use ordeal_results::artifacts::RunDir;
use serde::Serialize;

use super::markup::cell;
use super::table::Interner;

const PACKETS_MAX: usize = 20_000;
const MESSAGES_MAX: usize = 10_000;
const LABEL_CHARS: usize = 160;
const KIND_CHARS: usize = 32;
/// Parts of the names of messages that only keep a connection or a lease alive.
const HEARTBEATS: [&str; 3] = ["heartbeat", "keepalive", "keep_alive"];

/// The input of `messages.js`, with one entry for each message, in the order of sending.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Messages {
    /// `Messages` or `Packets`.
    title: &'static str,
    /// The file that has them all, and whether it has more than these.
    file: &'static str,
    is_partial: bool,
    /// The time that was asked for with `--around`.
    around: Option<u64>,
    /// The nanoseconds since the one before, and until it arrived.
    sent: Vec<u64>,
    took: Vec<u64>,
    /// These five are indices into `texts`.
    from: Vec<usize>,
    to: Vec<usize>,
    kind: Vec<usize>,
    label: Vec<usize>,
    outcome: Vec<usize>,
    delivery: Vec<u8>,
    texts: Vec<String>,
    /// The kinds that are hidden at first.
    heartbeats: Vec<usize>,
}

struct Message {
    sent_ns: u64,
    arrived_ns: u64,
    from: String,
    to: String,
    kind: String,
    label: String,
    outcome: String,
    delivery: Delivery,
}

#[derive(Clone, Copy)]
enum Delivery {
    Normal,
    /// Delayed, duplicated or corrupted.
    Disturbed,
    /// Dropped or held.
    Undelivered,
}

impl Messages {
    /// Reads those that are nearest to `focus_ns`. Returns `None` if the run recorded none.
    pub fn of_run(dir: &RunDir, names: &NodeNames, focus_ns: u64, around: Option<u64>) -> Option<Messages> {
        let focus_ns = around.unwrap_or(focus_ns);
        let (title, file, count_max, mut all) = if dir.is_routed() {
            ("Messages", journal::FILES[0], MESSAGES_MAX, routed(dir, focus_ns))
        } else {
            let window = Window::read(&dir.path().join(JOURNAL), focus_ns, u64::MAX, PACKETS_MAX)?;
            let packets = window.packets.iter().map(|packet| Message::of_packet(packet, names));
            ("Packets", JOURNAL, PACKETS_MAX, Vec::from_iter(packets))
        };
        all.sort_by_key(|message| message.sent_ns);
        let empty =
            Messages { title, file, is_partial: all.len() >= count_max, around, ..Messages::default() };
        (!all.is_empty()).then(|| empty.with(&all))
    }

    fn with(mut self, all: &[Message]) -> Messages {
        let mut texts = Interner::default();
        let mut last_ns = 0;
        for message in all {
            self.sent.push(message.sent_ns - std::mem::replace(&mut last_ns, message.sent_ns));
            self.took.push(message.arrived_ns.saturating_sub(message.sent_ns));
            self.from.push(texts.index(&head(&message.from, KIND_CHARS)));
            self.to.push(texts.index(&head(&message.to, KIND_CHARS)));
            self.label.push(texts.index(&head(&message.label, LABEL_CHARS)));
            self.outcome.push(texts.index(&head(&message.outcome, KIND_CHARS)));
            self.delivery.push(message.delivery as u8);
            let kind = texts.index(&head(&message.kind, KIND_CHARS));
            self.kind.push(kind);
            if !self.heartbeats.contains(&kind) && is_heartbeat(&message.kind) {
                self.heartbeats.push(kind);
            }
        }
        Messages { texts: texts.all, ..self }
    }
}

/// Returns a link to the stderr of each node of a Maelstrom test.
pub(super) fn logs(dir: &RunDir, count: u32) -> Html {
    let nodes =
        dir.read_options().ok().and_then(|options| Parameters::read(&options.set).ok()?.nodes(count).ok());
    html! {
        p #logs {
            "The stderr of "
            @for (at, (id, name)) in nodes.iter().flatten().enumerate() {
                @if at > 0 { ", " }
                a href={ "nodes/" (id) "/log" } { (cell(name)) }
            }
            ". All messages: " a href="messages.log" { "messages.log" } "."
        }
    }
}

impl Message {
    fn of_packet(packet: &PacketRecord, names: &NodeNames) -> Message {
        Message {
            sent_ns: packet.at_ns,
            arrived_ns: packet.at_ns.saturating_add(packet.wait_us.saturating_mul(1_000)),
            from: names.label(packet.link.from),
            to: names.label(packet.link.to),
            kind: packet.carries.clone(),
            label: format!("{}, {} bytes", packet.carries, packet.bytes),
            outcome: packet.befell.to_string(),
            delivery: match packet.befell {
                PacketOutcome::Passed => Delivery::Normal,
                PacketOutcome::Late | PacketOutcome::Copied | PacketOutcome::Changed => Delivery::Disturbed,
                PacketOutcome::Lost | PacketOutcome::Full | PacketOutcome::Cut | PacketOutcome::Held => {
                    Delivery::Undelivered
                }
            },
        }
    }

    fn of_record(record: Record<'_>) -> Message {
        let (kind, fields) = abbreviate(record.body);
        // Raft's heartbeat is a request to append nothing.
        let is_empty = fields.split(',').any(|field| field == "entries:[]");
        Message {
            sent_ns: record.sent_ns,
            arrived_ns: record.ended_ns,
            from: record.from.to_owned(),
            to: record.to.to_owned(),
            label: format!("{kind} {fields}").trim().to_owned(),
            kind: if is_empty { "heartbeat".to_owned() } else { kind },
            outcome: record.outcome.to_owned(),
            delivery: match record.outcome {
                DELIVERED => Delivery::Normal,
                DUPLICATED => Delivery::Disturbed,
                _ => Delivery::Undelivered,
            },
        }
    }
}

/// Reads the router's log twice: for the times that fit, and then for their messages.
fn routed(dir: &RunDir, focus_ns: u64) -> Vec<Message> {
    let mut distances = Vec::new();
    let mut later = 0;
    journal::scan(dir.path(), |record| {
        distances.push(record.sent_ns.abs_diff(focus_ns));
        later += usize::from(record.sent_ns > focus_ns);
        later < MESSAGES_MAX
    });
    let mut unread = distances.len();
    let reach_ns =
        if unread > MESSAGES_MAX { *distances.select_nth_unstable(MESSAGES_MAX).1 } else { u64::MAX };
    let mut messages = Vec::new();
    journal::scan(dir.path(), |record| {
        if record.sent_ns.abs_diff(focus_ns) <= reach_ns {
            messages.push(Message::of_record(record));
        }
        unread = unread.saturating_sub(1);
        unread > 0 && messages.len() < MESSAGES_MAX
    });
    messages
}

/// `ack` is a TCP segment without data.
fn is_heartbeat(kind: &str) -> bool {
    let kind = kind.to_ascii_lowercase();
    ["ack", "ping", "pong"].contains(&kind.trim_end_matches("_ok"))
        || HEARTBEATS.iter().any(|part| kind.contains(part))
}

/// Splits a body, which may be cut short, into its type and its fields without message ids or quotes.
fn abbreviate(body: &str) -> (String, String) {
    let text = body.replace("\": ", ":").replace(", ", ",").replace('"', "");
    let text = text.trim_prefix('{');
    let mut parts = Vec::from_iter(text.trim_suffix('}').split(','));
    let kind =
        parts.iter().position(|part| part.starts_with("type:")).map(|at| &parts.remove(at)["type:".len()..]);
    parts.retain(|part| !part.starts_with("msg_id:") && !part.starts_with("in_reply_to:"));
    (kind.unwrap_or_default().to_owned(), parts.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(file: &str, text: &str, focus_ns: u64) -> Messages {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(file), text).unwrap();
        Messages::of_run(&RunDir::new(dir.path().to_owned()), &NodeNames::default(), focus_ns, None).unwrap()
    }

    #[test]
    fn packets_keep_their_outcomes_and_heartbeats_are_known() {
        let log = "1000000 n1>n2 1 passed 0 60 AppendEntries\n1500000 n2>n1 1 lost 0 60 HeartbeatReply\n\
                   2000000 n1>n3 1 late 900000 60 data\n2500000 n3>n1 9 cut 0 60 ack\n";
        let packets = read(JOURNAL, log, 0);
        assert_eq!((&packets.delivery[..], packets.took[2]), (&[0, 2, 1, 2][..], 900_000_000));
        let heartbeats = packets.heartbeats.iter().map(|&kind| packets.texts[kind].as_str());
        assert_eq!(Vec::from_iter(heartbeats), ["HeartbeatReply", "ack"]);
    }

    #[test]
    fn of_too_many_messages_the_nearest_are_kept() {
        let line = |ns| format!("{ns}\t{ns}\tn0\tn1\tdelivered\t{{\"type\":\"append\",\"entries\":[]}}\n");
        let messages = read(journal::FILES[0], &String::from_iter((0..40_000).map(line)), 20_000);
        assert_eq!(
            (messages.sent.len(), messages.sent[0], messages.is_partial),
            (MESSAGES_MAX, 15_000, true)
        );
        assert_eq!(messages.heartbeats, [messages.kind[0]]);
    }
}
