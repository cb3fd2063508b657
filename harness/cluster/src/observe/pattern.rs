//! The kinds of event, and the patterns that select events.

use std::fmt;

use ordeal_client::wire::NodeId;
use ordeal_lab::disk::call::{CallKind, Side};
use wildmatch::WildMatchPattern;

/// A kind of event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// A file-system call. Its text is the path.
    Call(Side, CallKind),
    /// A line of output.
    Log,
    /// A node has opened a connection to another. The text is the port.
    Connect,
    /// A node has closed a connection to or from another.
    Disconnect,
    /// A node is sending a turn of a conversation to another. The text is the point in it: `2888/4 end`.
    Send,
    /// The same at the node that receives it.
    Receive,
    /// A node's process has been started.
    Start,
    /// A probe has shown that a node became a leader.
    Leader,
    /// A node has acknowledged a write.
    Ack,
}

/// Selects the events of a kind whose text matches, either as it is or masked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pattern {
    pub kind: Kind,
    /// Empty for any text. A `*` stands for any characters.
    pub text: String,
}

impl Kind {
    pub fn all() -> impl Iterator<Item = Kind> {
        let calls = CallKind::ALL.into_iter().flat_map(|call| Side::BOTH.map(|side| Kind::Call(side, call)));
        let unsynced = CallKind::OF_NAMES.map(|call| Kind::Call(Side::Unsynced, call));
        let network = [Kind::Connect, Kind::Disconnect, Kind::Send, Kind::Receive];
        calls.chain(unsynced).chain([Kind::Log]).chain(network).chain([Kind::Start, Kind::Leader, Kind::Ack])
    }

    /// Returns the word that precedes the kind in a trigger.
    pub fn preposition(self) -> &'static str {
        match self {
            Kind::Call(Side::Before, _) => "before",
            Kind::Call(Side::After, _) => "after",
            Kind::Call(Side::Unsynced, _) => "unsynced",
            _ => "on",
        }
    }

    /// Returns whether it is a point in a turn of a conversation.
    pub fn is_turn(self) -> bool {
        matches!(self, Kind::Send | Kind::Receive)
    }

    /// Returns whether it is the moment at which a later write has overtaken a call.
    pub fn is_unsynced(self) -> bool {
        matches!(self, Kind::Call(Side::Unsynced, _))
    }

    pub fn has_text(self) -> bool {
        !matches!(self, Kind::Start | Kind::Leader | Kind::Ack)
    }
}

/// The name, without the side of a call.
impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::Call(_, call) => return call.fmt(f),
            Kind::Log => "log",
            Kind::Connect => "connect",
            Kind::Disconnect => "disconnect",
            Kind::Send => "send",
            Kind::Receive => "receive",
            Kind::Start => "start",
            Kind::Leader => "elected",
            Kind::Ack => "ack",
        })
    }
}

impl Pattern {
    /// Returns the patterns of a class: both sides of a call, and otherwise one.
    pub fn of_class(class: &str) -> Vec<Pattern> {
        let (name, text) = class.split_once(' ').unwrap_or((class, ""));
        let kinds = Kind::all().filter(|kind| kind.to_string() == name && !kind.is_unsynced());
        kinds.map(|kind| Pattern { kind, text: text.to_owned() }).collect()
    }

    /// Returns the class, if the text is a masked one.
    pub fn class(&self) -> String {
        format!("{} {}", self.kind, self.text).trim_end().to_owned()
    }

    /// A log line needs only to contain the text. A path may also match by its last name.
    pub fn matches(&self, text: &str) -> bool {
        let name = text.trim_end_matches('/').rfind('/').map_or(text, |at| &text[at + 1..]);
        match self.kind {
            _ if self.text.is_empty() => true,
            Kind::Log => is_glob_match(&format!("*{}*", self.text), text),
            _ => is_glob_match(&self.text, text) || is_glob_match(&self.text, name),
        }
    }
}

/// `before rename "dump.rdb"`.
impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.preposition(), self.kind)?;
        if self.text.is_empty() { Ok(()) } else { write!(f, " {}", serde_json::Value::from(&*self.text)) }
    }
}

/// Returns whether a text matches a pattern in which `*` stands for any text.
pub fn is_glob_match(glob: &str, text: &str) -> bool {
    // A `?` stands for itself, so the wildcard for one character is NUL, which no name contains.
    WildMatchPattern::<'*', '\0'>::new(glob).matches(text)
}

/// An event, as a trap sees it.
pub struct Seen<'a> {
    pub node: NodeId,
    pub kind: Kind,
    pub class: &'a str,
    /// The text as it is and masked. A rename adds the same for its old path.
    pub texts: &'a [&'a str],
    /// Whether the node is between a restart and being ready.
    pub is_starting: bool,
    /// Whether the node led when it was last probed.
    pub leads: Option<bool>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_matches_whole_or_by_name_and_a_line_in_part() {
        let rename = Kind::Call(Side::After, CallKind::Rename);
        for (kind, pattern, text, is_match) in [
            (rename, "dump*", "dump.rdb", true),
            (rename, "dump*", "db/dump.rdb", true),
            (rename, "dump", "dump.rdb", false),
            (rename, "*.wal", "wal/1.wal.tmp", false),
            (rename, "wal/", "member/wal/", true),
            (rename, "a*a", "a", false),
            (rename, "a*b*c", "a/x/b.c", true),
            (Kind::Log, "Sending snapshot", "12:00 Sending snapshot 7", true),
            (Kind::Log, "snapshot*Sending", "12:00 Sending snapshot 7", false),
            (rename, "a?c", "abc", false),
            (rename, "a?[c]", "a?[c]", true),
            (Kind::Log, "a*c", "* a * b * c *", true),
            (Kind::Ack, "", "", true),
        ] {
            assert_eq!(
                Pattern { kind, text: pattern.to_owned() }.matches(text),
                is_match,
                "{pattern} {text}"
            );
        }
    }

    #[test]
    fn a_class_gives_its_patterns_back() {
        for (class, count) in [("rename a b/#", 2), ("log # is up", 1), ("ack", 1), ("teleport x", 0)] {
            let patterns = Pattern::of_class(class);
            assert_eq!(patterns.len(), count, "{class}");
            assert!(patterns.iter().all(|pattern| pattern.class() == class));
        }
    }
}
