//! Kafka-style logs: each key is a sequence of messages at increasing offsets, which may have gaps.
//!
//! | Operation | Argument | Result |
//! | --- | --- | --- |
//! | `send`, with a `key` | the message, unique per key | `{offset}` |
//! | `poll` | `{key: offset}` | `{key: [[offset, message]]}` |
//! | `commit_offsets` | `{key: offset}` | |
//! | `list_committed_offsets` | `{keys}` | `{key: offset}` |
//!
//! A client lists the committed offsets when it is assigned other keys, so its next poll may start anywhere.
//!
//! Jepsen and Maelstrom record `send`, `poll` and `txn` as lists of `[:send key [offset message]]` and
//! `[:poll {key [[offset message]]}]`, with `assign` or `subscribe` to change the keys. The keys of a subscriber
//! may be rebalanced between any two operations. [`super::log_cycles`] checks the dependencies between transactions.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::rc::Rc;

use super::log_cycles::{Accesses, Dependencies, Message};
use super::{
    Checker, Findings, Witness, brief, briefs, counted, function, is_or_are, no_final_read, unexpected,
};
use crate::check::Analysis;
use crate::check::observed::NOTHING_OBSERVED;
use crate::check::report::Verdict;
use crate::display::Status;
use crate::formats::Form;
use crate::formats::jepsen::line::Line;
use crate::formats::jepsen::operations::Op;

/// An offset, and the operation that revealed it.
type Position = (i64, Rc<Witness>);

#[derive(Default)]
pub(super) struct Logs {
    logs: BTreeMap<String, Log>,
    /// For each client, the last offset that it polled on each key of its assignment.
    polled: HashMap<u32, HashMap<String, Position>>,
    subscribers: HashSet<u32>,
    /// Whether a poll has succeeded.
    has_poll: bool,
    /// Whether a final poll was attempted.
    has_final_poll: bool,
    has_micro_ops: bool,
    dependencies: Dependencies,
}

#[derive(Default)]
struct Log {
    key: String,
    entries: BTreeMap<i64, Entry>,
    offsets: HashMap<Form, Position>,
    sends: HashMap<Form, (Status, Rc<Witness>)>,
    /// For each client, the offset of its last acknowledged send.
    sent: HashMap<u32, Position>,
    gaps: Vec<Gap>,
    /// The last final poll that asked for this key.
    final_poll: Option<Rc<Witness>>,
    /// The lowest offset that a successful final poll asked for.
    final_start: Option<i64>,
    /// The last final poll of this key that succeeded, if it found nothing, with the offset that it asked for.
    final_end: Option<Position>,
    commits: Vec<Position>,
    listings: Vec<(Option<i64>, Rc<Witness>)>,
}

struct Entry {
    message: Form,
    first: Rc<Witness>,
    acknowledged: Option<Rc<Witness>>,
    polled: Option<Rc<Witness>>,
    final_poll: Option<Rc<Witness>>,
}

/// Offsets that a poll passed over. That is an anomaly if one of them turns out to exist.
struct Gap {
    from: i64,
    until: i64,
    poll: Rc<Witness>,
    /// Whether the gap precedes the first message since an assignment, which Maelstrom does not check.
    is_initial: bool,
}

impl Checker for Logs {
    fn add(&mut self, op: &Op, line: &Line, at: Witness, findings: &mut Findings) -> Result<(), String> {
        let at = Rc::new(at);
        match (function(op), op.ok()) {
            ("send" | "poll" | "txn", _) if op.key.is_none() && op.argument.parts().is_some() => {
                self.add_micro_ops(op, &at, findings)?;
            }
            ("assign" | "subscribe", _) => self.assign(op, line),
            ("crash", _) => drop(self.polled.remove(&at.client)),
            ("debug-topic-partitions", _) => {}
            ("send", result) => {
                let log = self.log(&key_name(op.key.as_ref().ok_or("a send needs a key")?));
                log.send(&op.argument, op.status, &at);
                if let Some(result) = result {
                    log.acknowledge(offset(result.get("offset"))?, &op.argument, &at, findings);
                }
            }
            ("poll", result) => {
                self.has_final_poll |= at.is_final;
                for (key, from) in by_key(&op.argument)?.filter(|_| at.is_final) {
                    let log = self.log(&key);
                    log.final_poll = Some(Rc::clone(&at));
                    if let (Some(_), Some(from)) = (result, from.integer()) {
                        log.final_start = Some(log.final_start.map_or(from, |start| start.min(from)));
                        log.final_end = Some((from, Rc::clone(&at)));
                    }
                }
                if let Some(result) = result {
                    self.poll(Some(&op.argument), result, &at, findings)?;
                }
            }
            ("commit_offsets", _) => {
                for (key, value) in by_key(&op.argument)? {
                    self.log(&key).commits.push((offset(value)?, Rc::clone(&at)));
                }
            }
            ("list_committed_offsets", result) => {
                self.polled.remove(&at.client);
                let keys = op.argument.get("keys").parts().unwrap_or_default().iter().filter_map(Form::name);
                for (key, listed) in keys.filter_map(|key| Some((key, result?.get(key)))) {
                    self.log(key).listings.push((listed.integer(), Rc::clone(&at)));
                }
            }
            _ => {
                return Err(unexpected(
                    op,
                    "send, poll, txn, assign, subscribe, commit_offsets or list_committed_offsets",
                ));
            }
        }
        Ok(())
    }

    fn finish(&mut self, findings: &mut Findings) -> Analysis {
        // Jepsen's histories end with polls until all messages are seen, but do not mark them.
        let is_complete = self.has_poll && (self.has_micro_ops || self.has_final_poll);
        let mut acknowledged = 0;
        for log in self.logs.values() {
            acknowledged += log.entries.values().filter(|entry| entry.acknowledged.is_some()).count();
            log.check_entries(is_complete, findings);
            log.check_retention(findings);
            log.check_gaps(findings);
            log.check_listings(findings);
            log.check_final_listings(findings);
        }
        let keys = self.logs.len();
        if let Err(error) = self.dependencies.check(findings) {
            return Analysis { keys, ..Analysis::new(Verdict::Unknown, &error.to_string()) };
        }
        let analysis = match (self.has_poll, is_complete) {
            (false, _) => Analysis::new(Verdict::Unknown, NOTHING_OBSERVED),
            (true, false) => no_final_read(),
            (true, true) => {
                let subject = format!("{} on {}", counted(acknowledged, "message"), counted(keys, "key"));
                Analysis::new(Verdict::Valid, &format!("{subject} {} in order", is_or_are(acknowledged)))
            }
        };
        Analysis { keys, ..analysis }
    }
}

impl Logs {
    fn log(&mut self, key: &str) -> &mut Log {
        self.logs.entry(key.to_owned()).or_insert_with(|| Log { key: brief(key), ..Log::default() })
    }

    /// Takes the result of a poll. `requested` holds the offsets that it asked for, if they were recorded.
    fn poll(
        &mut self,
        requested: Option<&Form>,
        result: &Form,
        at: &Rc<Witness>,
        findings: &mut Findings,
    ) -> Result<(), String> {
        self.has_poll = true;
        let requested: Option<HashMap<String, &Form>> =
            requested.map(by_key).transpose()?.map(Iterator::collect);
        for (key, pairs) in by_key(result)? {
            let from = requested.as_ref().and_then(|requested| requested.get(&key)?.integer());
            let last = self.polled.get(&at.client).and_then(|polled| polled.get(&key));
            let mut last = last.filter(|_| requested.is_none() || from.is_some()).cloned();
            let log = self.log(&key);
            for pair in pairs.parts().unwrap_or_default() {
                let (position, message) = pair.pair().ok_or("a poll returns pairs of offset and message")?;
                let position = offset(position)?;
                log.check_step(last.as_ref(), from, position, at, findings);
                let entry = log.observe(position, message, at, findings);
                entry.polled.get_or_insert_with(|| Rc::clone(at));
                if at.is_final {
                    entry.final_poll = Some(Rc::clone(at));
                    log.final_end = None;
                }
                last = Some((position, Rc::clone(at)));
            }
            self.polled.entry(at.client).or_default().extend(last.map(|last| (key, last)));
        }
        Ok(())
    }

    /// Takes an operation in the form that Jepsen records.
    fn add_micro_ops(&mut self, op: &Op, at: &Rc<Witness>, findings: &mut Findings) -> Result<(), String> {
        self.has_micro_ops = true;
        let micro_ops = op.ok().unwrap_or(&op.argument);
        let mut accesses = Accesses::default();
        for micro_op in micro_ops.parts().unwrap_or_default() {
            match micro_op.parts().unwrap_or_default() {
                [f, key, value] if f.name() == Some("send") => {
                    let (position, message) = op.ok().and(value.pair()).unwrap_or((&Form::Nil, value));
                    let log = self.log(&key_name(key));
                    log.send(message, op.status, at);
                    accesses.sent.push(Message { key: key_name(key), value: message.clone() });
                    if !position.is_nil() {
                        log.acknowledge(offset(position)?, message, at, findings);
                    }
                }
                [f, result] if f.name() == Some("poll") && op.ok().is_some() => {
                    self.poll(None, result, at, findings)?;
                    for (key, pairs) in by_key(result)? {
                        for (_, message) in pairs.parts().unwrap_or_default().iter().filter_map(Form::pair) {
                            accesses.polled.push(Message { key: key.clone(), value: message.clone() });
                        }
                    }
                }
                // The consumer may have moved on without a record of it.
                [f, ..] if f.name() == Some("poll") => drop(self.polled.remove(&at.client)),
                _ => return Err(format!("{} is neither [:send key message] nor [:poll]", brief(micro_op))),
            }
        }
        if op.status != Status::Failed {
            self.dependencies.add(at, accesses);
        }
        if self.subscribers.contains(&at.client) {
            self.polled.remove(&at.client);
        }
        Ok(())
    }

    /// A consumer keeps its position only in the keys that stay assigned to it.
    fn assign(&mut self, op: &Op, line: &Line) {
        let is_subscription = function(op) == "subscribe";
        let is_kept = !is_subscription && line.other("seek-to-beginning?") != Some(&Form::Bool(true));
        let keys: HashSet<String> = op.argument.parts().unwrap_or_default().iter().map(key_name).collect();
        self.polled.entry(op.client).or_default().retain(|key, _| is_kept && keys.contains(key));
        if is_subscription {
            self.subscribers.insert(op.client);
        } else if op.ok().is_some() {
            self.subscribers.remove(&op.client);
        }
    }
}

impl Log {
    /// Records a send. A message that was sent again is refused only if every attempt was.
    fn send(&mut self, message: &Form, status: Status, at: &Rc<Witness>) {
        if status != Status::Failed || !self.sends.contains_key(message) {
            self.sends.insert(message.clone(), (status, Rc::clone(at)));
        }
    }

    fn acknowledge(&mut self, offset: i64, message: &Form, at: &Rc<Witness>, findings: &mut Findings) {
        self.observe(offset, message, at, findings).acknowledged.get_or_insert_with(|| Rc::clone(at));
        if let Some((before, earlier)) = self.sent.insert(at.client, (offset, Rc::clone(at)))
            && offset <= before
        {
            findings.violation("nonmonotonic send", &[at, &earlier], || {
                format!("the send {at} got offset {offset} of key {}, after {earlier} got {before}", self.key)
            });
        }
    }

    /// Records that `message` is at `offset`.
    fn observe(
        &mut self,
        offset: i64,
        message: &Form,
        at: &Rc<Witness>,
        findings: &mut Findings,
    ) -> &mut Entry {
        let key = &self.key;
        let (other, first) = &*self.offsets.entry(message.clone()).or_insert_with(|| (offset, Rc::clone(at)));
        if *other != offset {
            findings.violation("duplicate message", &[at, first], || {
                let message = brief(message);
                format!("message {message} of key {key} is at offset {other} according to {first}, but at {offset} according to {at}")
            });
        }
        let new = || Entry {
            message: message.clone(),
            first: Rc::clone(at),
            acknowledged: None,
            polled: None,
            final_poll: None,
        };
        let entry = self.entries.entry(offset).or_insert_with(new);
        if entry.message != *message {
            findings.violation("inconsistent offset", &[at, &entry.first], || {
                let ([one, other], first) = (briefs([&entry.message, message]), &entry.first);
                format!("offset {offset} of key {key} holds {one} according to {first}, but {other} according to {at}")
            });
        }
        entry
    }

    /// Checks one polled offset against the client's previous one, or else against the one that it asked for.
    fn check_step(
        &mut self,
        last: Option<&Position>,
        requested: Option<i64>,
        offset: i64,
        at: &Rc<Witness>,
        findings: &mut Findings,
    ) {
        let Some(from) = last.map(|(last, _)| last.saturating_add(1)).or(requested) else { return };
        let returned = || format!("the poll {at} returned offset {offset} of key {}", self.key);
        match last {
            _ if offset == from => {}
            _ if offset > from => {
                self.gaps.push(Gap { from, until: offset, poll: Rc::clone(at), is_initial: last.is_none() });
            }
            Some((last, earlier)) => findings.violation("nonmonotonic poll", &[at, earlier], || {
                format!("{}, after #{} had returned offset {last}", returned(), earlier.id)
            }),
            None => {
                findings.strict("misplaced poll", &[at], || format!("{}, but asked for {from}", returned()));
            }
        }
    }

    fn check_gaps(&self, findings: &mut Findings) {
        for Gap { from, until, poll, is_initial } in &self.gaps {
            let Some((skipped, Entry { first, .. })) = self.entries.range(from..until).next() else {
                continue;
            };
            let sentence = || {
                let key = &self.key;
                format!(
                    "the poll {poll} returned offset {until} of key {key}, but skipped offset {skipped}, where {first} has a message"
                )
            };
            match is_initial {
                true => findings.strict("misplaced poll", &[poll, first], sentence),
                false => findings.violation("poll skip", &[poll, first], sentence),
            }
        }
    }

    /// Checks that acknowledged messages were polled and polled ones were sent. Unless the history
    /// `is_complete`, its polls need not reach the end of the log.
    fn check_entries(&self, is_complete: bool, findings: &mut Findings) {
        let last =
            self.entries.iter().rev().find_map(|(offset, entry)| Some((*offset, entry.polled.as_ref()?)));
        for (&offset, entry) in &self.entries {
            let subject =
                || format!("message {} at offset {offset} of key {}", brief(&entry.message), self.key);
            match (&entry.polled, &entry.acknowledged, self.sends.get(&entry.message)) {
                (Some(poll), _, None) => findings.violation("phantom message", &[poll], || {
                    format!("{poll} polled {}, which was never sent", subject())
                }),
                (Some(poll), _, Some((Status::Failed, send))) => {
                    let sentence = || format!("{poll} polled {}, although its send {send} failed", subject());
                    findings.violation("failed send visible", &[poll, send], sentence);
                }
                (None, Some(send), _) => match (last, &self.final_poll) {
                    (Some((later, poll)), _) if later > offset => {
                        findings.violation("lost message", &[send, poll], || {
                            format!(
                                "{}, sent by {send}, was never polled, but {poll} polled offset {later}",
                                subject()
                            )
                        });
                    }
                    _ if !is_complete => {}
                    (_, Some(poll)) => {
                        findings.violation("unseen message", &[send, poll], || {
                            format!(
                                "{}, sent by {send}, was still not polled after the final poll {poll}",
                                subject()
                            )
                        });
                    }
                    (_, None) => findings.violation("unseen message", &[send], || {
                        format!("{}, sent by {send}, was never polled", subject())
                    }),
                },
                _ => {}
            }
        }
    }

    /// Checks that the final polls still find the acknowledged messages that were polled earlier. They may have run out
    /// of time, so a message is lost only if they passed over it, or ended before it.
    fn check_retention(&self, findings: &mut Findings) {
        let Some(start) = self.final_start else { return };
        let last =
            self.entries.iter().rev().find_map(|(offset, entry)| Some((*offset, entry.final_poll.as_ref()?)));
        for (&offset, entry) in &self.entries {
            let (Some(send), Some(_), None) = (&entry.acknowledged, &entry.polled, &entry.final_poll) else {
                continue;
            };
            let poll = match (last, &self.final_end) {
                (Some((later, poll)), _) if (start..later).contains(&offset) => poll,
                (_, Some((from, poll))) if *from <= offset => poll,
                _ => continue,
            };
            findings.violation("lost message", &[send, poll], || {
                let (message, key) = (brief(&entry.message), &self.key);
                format!(
                    "message {message} at offset {offset} of key {key}, sent by {send}, is missing from the final poll {poll}"
                )
            });
        }
    }

    /// Checks that each listed offset was committed, and not superseded by a higher commit before the listing.
    fn check_listings(&self, findings: &mut Findings) {
        for (listed, at) in &self.listings {
            let subject = || self.describe_listing(*listed, at);
            if listed.is_some() && self.committed_ns(*listed, at).is_none() {
                findings
                    .strict("phantom commit", &[at], || format!("{}, which was never committed", subject()));
            } else if let Some((offset, commit)) = self.missed_commit(*listed, at) {
                findings.strict("stale commit", &[at, commit], || {
                    format!("{}, after {commit} had committed {offset}", subject())
                });
            }
        }
    }

    /// One listing may be stale, but a commit is lost if every final listing misses one.
    fn check_final_listings(&self, findings: &mut Findings) {
        let mut last = None;
        for (listed, at) in self.listings.iter().filter(|(_, at)| at.is_final) {
            let Some(missed) = self.missed_commit(*listed, at) else { return };
            last = Some((*listed, at, missed));
        }
        if let Some((listed, at, (offset, commit))) = last {
            findings.violation("lost commit", &[at, commit], || {
                let listing = self.describe_listing(listed, at);
                format!("{listing} at the end, although {commit} had committed {offset}")
            });
        }
    }

    /// Returns when the last commit ended from which the listing `at` can have its offset.
    fn committed_ns(&self, listed: Option<i64>, at: &Witness) -> Option<u64> {
        let sources =
            self.commits.iter().filter(|(it, by)| Some(*it) == listed && by.invoked_ns <= at.returned_ns);
        sources.map(|(_, commit)| commit.returned_ns).max()
    }

    /// Returns a higher commit that had replaced the listed offset before the listing `at` began.
    fn missed_commit(&self, listed: Option<i64>, at: &Witness) -> Option<&Position> {
        let since_ns = self.committed_ns(listed, at);
        self.commits.iter().find(|(offset, commit)| {
            Some(*offset) > listed && Some(commit.invoked_ns) > since_ns && commit.precedes(at)
        })
    }

    fn describe_listing(&self, listed: Option<i64>, at: &Witness) -> String {
        let listed = listed.map_or("no offset".to_owned(), |offset| format!("offset {offset}"));
        format!("{at} listed {listed} for key {}", self.key)
    }
}

fn offset(form: &Form) -> Result<i64, String> {
    form.integer().ok_or_else(|| format!("{} is not an offset", brief(form)))
}

fn by_key(form: &Form) -> Result<impl Iterator<Item = (String, &Form)>, String> {
    let entries: &[(Form, Form)] = match form {
        Form::Map(entries) => entries,
        Form::Nil => &[],
        _ => return Err(format!("{} is not a map of keys", brief(form))),
    };
    Ok(entries.iter().map(|(key, value)| (key_name(key), value)))
}

/// The keys of a JSON object are strings, so `4` and `"4"` name the same log.
fn key_name(key: &Form) -> String {
    key.name().map_or_else(|| key.to_string(), str::to_owned)
}
