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

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

use super::{Checker, Findings, Witness, brief, function, no_final_read, unexpected};
use crate::check::Analysis;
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
    has_final_poll: bool,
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
    /// The last final poll that returned nothing, and the offset that it asked for.
    exhausted: Option<Position>,
    commits: Vec<Position>,
    listings: Vec<(Option<i64>, Rc<Witness>)>,
}

struct Entry {
    message: Form,
    first: Rc<Witness>,
    acknowledged: Option<Rc<Witness>>,
    polled: Option<Rc<Witness>>,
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
    fn add(&mut self, op: &Op, _: &Line, at: Witness, findings: &mut Findings) -> Result<(), String> {
        let at = Rc::new(at);
        match (function(op), op.ok()) {
            ("send", result) => {
                let log = self.log(op.key.as_ref().and_then(Form::name).ok_or("a send needs a key")?);
                log.sends.insert(op.argument.clone(), (op.status, Rc::clone(&at)));
                if let Some(result) = result {
                    log.acknowledge(offset(result.get("offset"))?, &op.argument, &at, findings);
                }
            }
            ("poll", Some(result)) => self.poll(&op.argument, result, &at, findings)?,
            ("poll", None) => {}
            ("commit_offsets", _) => {
                for (key, value) in by_key(&op.argument)? {
                    self.log(key).commits.push((offset(value)?, Rc::clone(&at)));
                }
            }
            ("list_committed_offsets", result) => {
                self.polled.remove(&at.client);
                let keys = op.argument.get("keys").parts().unwrap_or_default().iter().filter_map(Form::name);
                for (key, listed) in keys.filter_map(|key| Some((key, result?.get(key)))) {
                    self.log(key).listings.push((listed.integer(), Rc::clone(&at)));
                }
            }
            _ => return Err(unexpected(op, "send, poll, commit_offsets or list_committed_offsets")),
        }
        Ok(())
    }

    fn finish(&mut self, findings: &mut Findings) -> Analysis {
        let (mut acknowledged, mut unchecked) = (0, 0);
        for log in self.logs.values() {
            acknowledged += log.entries.values().filter(|entry| entry.acknowledged.is_some()).count();
            unchecked += log.check_entries(findings);
            log.check_gaps(findings);
            log.check_listings(findings);
        }
        let keys = self.logs.len();
        let mut analysis = match self.has_final_poll {
            true => {
                Analysis::new(Verdict::Valid, &format!("{acknowledged} messages on {keys} keys are in order"))
            }
            false => no_final_read(),
        };
        if unchecked > 0 && self.has_final_poll {
            analysis.warnings.push(format!("the final polls ended before they reached {unchecked} messages"));
        }
        Analysis { keys, ..analysis }
    }
}

impl Logs {
    fn log(&mut self, key: &str) -> &mut Log {
        self.logs.entry(key.to_owned()).or_insert_with(|| Log { key: brief(key), ..Log::default() })
    }

    fn poll(
        &mut self,
        asked: &Form,
        result: &Form,
        at: &Rc<Witness>,
        findings: &mut Findings,
    ) -> Result<(), String> {
        self.has_final_poll |= at.is_final;
        for (key, from) in by_key(asked)? {
            if at.is_final && result.get(key).parts().is_none_or(<[Form]>::is_empty) {
                self.log(key).exhausted = Some((offset(from)?, Rc::clone(at)));
            }
        }
        for (key, pairs) in by_key(result)? {
            let from = asked.get(key).integer();
            let mut last = from.and_then(|_| self.polled.get(&at.client)?.get(key).cloned());
            let log = self.log(key);
            for pair in pairs.parts().unwrap_or_default() {
                let (position, message) = pair.pair().ok_or("a poll returns pairs of offset and message")?;
                let position = offset(position)?;
                log.check_step(last.as_ref(), from, position, at, findings);
                log.observe(position, message, at, findings).polled.get_or_insert_with(|| Rc::clone(at));
                last = Some((position, Rc::clone(at)));
            }
            self.polled.entry(at.client).or_default().extend(last.map(|last| (key.to_owned(), last)));
        }
        Ok(())
    }
}

impl Log {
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
                format!("message {message} of key {key} is at offset {other} for {first}, and at {offset} for {at}")
            });
        }
        let new =
            || Entry { message: message.clone(), first: Rc::clone(at), acknowledged: None, polled: None };
        let entry = self.entries.entry(offset).or_insert_with(new);
        if entry.message != *message {
            findings.violation("inconsistent offset", &[at, &entry.first], || {
                let (one, other, first) = (brief(&entry.message), brief(message), &entry.first);
                format!("offset {offset} of key {key} holds {one} for {first}, and {other} for {at}")
            });
        }
        entry
    }

    /// Checks one polled offset against the client's previous one, or else against the one that it asked for.
    fn check_step(
        &mut self,
        last: Option<&Position>,
        asked: Option<i64>,
        offset: i64,
        at: &Rc<Witness>,
        findings: &mut Findings,
    ) {
        let Some(from) = last.map(|(last, _)| last.saturating_add(1)).or(asked) else { return };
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
                    "the poll {poll} returned offset {until} of key {key}, but not {skipped}, which {first} shows"
                )
            };
            match is_initial {
                true => findings.strict("misplaced poll", &[poll, first], sentence),
                false => findings.violation("poll skip", &[poll, first], sentence),
            }
        }
    }

    /// Checks that acknowledged messages were polled and polled ones were sent. Returns the number of messages
    /// that no poll got far enough to return.
    fn check_entries(&self, findings: &mut Findings) -> usize {
        let last =
            self.entries.iter().rev().find_map(|(offset, entry)| Some((*offset, entry.polled.as_ref()?)));
        let mut unchecked = 0;
        for (&offset, entry) in &self.entries {
            let what = || format!("message {} at offset {offset} of key {}", brief(&entry.message), self.key);
            match (&entry.polled, &entry.acknowledged, self.sends.get(&entry.message)) {
                (Some(poll), _, None) => findings.strict("phantom message", &[poll], || {
                    format!("{poll} polled {}, which was never sent", what())
                }),
                (Some(poll), _, Some((Status::Failed, send))) => {
                    let sentence = || format!("{poll} polled {}, although its send {send} failed", what());
                    findings.strict("failed send visible", &[poll, send], sentence);
                }
                (None, Some(send), _) => match (last, &self.exhausted) {
                    (Some((later, poll)), _) if later > offset => {
                        findings.violation("lost message", &[send, poll], || {
                            format!(
                                "{}, sent by {send}, was never polled, but {poll} polled offset {later}",
                                what()
                            )
                        });
                    }
                    (_, Some((from, poll))) if *from <= offset => {
                        findings.violation("unseen message", &[send, poll], || {
                            format!("{}, sent by {send}, is missing from the final poll {poll}", what())
                        });
                    }
                    _ => unchecked += 1,
                },
                _ => {}
            }
        }
        unchecked
    }

    /// Checks that each listed offset was committed, and not superseded by a higher commit before the listing.
    fn check_listings(&self, findings: &mut Findings) {
        for (listed, at) in &self.listings {
            let same =
                self.commits.iter().filter(|(it, by)| Some(*it) == *listed && by.invoked_ns < at.returned_ns);
            let since_ns = same.map(|(_, commit)| commit.returned_ns).max();
            let supersedes = |(offset, commit): &&Position| {
                Some(*offset) > *listed
                    && Some(commit.invoked_ns) > since_ns
                    && commit.returned_ns < at.invoked_ns
            };
            let what = || {
                let listed = listed.map_or("no offset".to_owned(), |offset| format!("offset {offset}"));
                format!("{at} listed {listed} for key {}", self.key)
            };
            if listed.is_some() && since_ns.is_none() {
                findings.strict("phantom commit", &[at], || format!("{}, which was never committed", what()));
            } else if let Some((offset, commit)) = self.commits.iter().find(supersedes) {
                findings.strict("stale commit", &[at, commit], || {
                    format!("{}, after {commit} had committed {offset}", what())
                });
            }
        }
    }
}

fn offset(form: &Form) -> Result<i64, String> {
    form.integer().ok_or_else(|| format!("{} is not an offset", brief(form)))
}

fn by_key(form: &Form) -> Result<impl Iterator<Item = (&str, &Form)>, String> {
    let entries: &[(Form, Form)] = match form {
        Form::Map(entries) => entries,
        Form::Nil => &[],
        _ => return Err(format!("{} is not a map of keys", brief(form))),
    };
    Ok(entries.iter().filter_map(|(key, value)| Some((key.name()?, value))))
}
