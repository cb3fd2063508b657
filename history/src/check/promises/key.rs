//! What a history says about one key, regardless of the order in which reads were served.
//!
//! Every value is a *base*, which a write, a compare-and-set or a delete left behind, followed by the *pieces*
//! that were appended to it. A [`Parse`] is one way to split an observed value like that. Where the parse and
//! the writers of its parts are unique, an observation proves that those updates had taken effect.
//!
//! Times are shifted by one nanosecond, so that the initial state of the key precedes all operations.

use std::collections::BTreeMap;

use rayon::prelude::*;
use rustc_hash::FxHashMap;

use crate::check::Consistency;
use crate::display::Notation;
use crate::history::History;
use crate::models::{OpResult, Test, TxnOp};
use crate::operation::{Answer, Call, ClientId, KeyTxn, Operation};

/// An index into [`Key::texts`].
pub(super) type TextId = usize;
/// An index into [`Key::updates`].
pub(super) type UpdateId = usize;

/// The text of an absent key.
pub(super) const ABSENT: TextId = 0;
/// The update that stands for the initial state of the key.
pub(super) const INITIAL: UpdateId = 0;
/// The time of something that is not known to have happened.
pub(super) const NEVER: u64 = u64::MAX;

/// The most steps per byte that are spent on parsing one value.
const PARSE_STEPS_PER_BYTE: usize = 64;
/// The most parses of one value that are considered.
const PARSES_MAX: usize = 64;

/// The updates and observations of one key.
pub(super) struct Key<'a> {
    pub(super) name: String,
    /// The updates that were not refused, in the order of their invocations.
    pub(super) updates: Vec<Update<'a>>,
    pub(super) observations: Vec<Observation<'a>>,
    pub(super) texts: Vec<Text<'a>>,
    /// Whether the updates do not describe the operations exactly, as for transactions.
    pub(super) is_approximate: bool,
    /// Whether a write that was read must stay, even if it was never acknowledged.
    pub(super) keeps_read_writes: bool,
    /// That of the history.
    pub(super) notation: Notation,
    ids: FxHashMap<&'a str, TextId>,
}

/// A change of the key that may have taken effect.
pub(super) struct Update<'a> {
    /// `None` for [`INITIAL`].
    pub(super) operation: Option<&'a Operation>,
    pub(super) text: TextId,
    pub(super) is_append: bool,
    /// The value that a compare-and-set replaces.
    pub(super) expected: Option<TextId>,
    pub(super) invoked_ns: u64,
    pub(super) acknowledged_ns: u64,
    /// The time by which it had taken effect: its acknowledgement, or the first proof by an observation.
    pub(super) effective_ns: u64,
    /// The update that left the base to which this one is known to have been applied.
    pub(super) parent: Option<UpdateId>,
}

/// A value that an operation found.
pub(super) struct Observation<'a> {
    pub(super) operation: &'a Operation,
    pub(super) text: TextId,
    pub(super) role: Role,
    pub(super) invoked_ns: u64,
    pub(super) returned_ns: u64,
}

/// The purpose for which a value was observed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Read,
    /// A comparison that did not lead to a write of the key.
    Comparison,
    /// A compare-and-set succeeded, and wrote the value that it had found.
    Rewritten,
    /// A compare-and-set replaced the value.
    Replaced,
}

impl Role {
    /// Whether the observed value may be an outdated one.
    pub(super) fn may_be_stale(self) -> bool {
        matches!(self, Role::Read | Role::Comparison)
    }
}

/// A value or an appended piece.
#[derive(Default)]
pub(super) struct Text<'a> {
    pub(super) text: Option<&'a str>,
    /// The updates that leave it as the base.
    pub(super) writers: Vec<UpdateId>,
    pub(super) appenders: Vec<UpdateId>,
    pub(super) origin: Origin<'a>,
    refused_writer: Option<&'a Operation>,
    refused_appender: Option<&'a Operation>,
}

/// How a value can have come about.
#[derive(Default)]
pub(super) enum Origin<'a> {
    /// Nothing observed the value.
    #[default]
    Unobserved,
    Parses(Vec<Parse>),
    /// It has too many parses to consider.
    Ambiguous,
    /// It needs this refused update.
    Refused(&'a Operation),
    /// It holds this piece more often than it was appended.
    Duplicated(TextId),
    Phantom,
}

/// A value as a base and appended pieces.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Parse {
    pub(super) base: TextId,
    pub(super) pieces: Vec<TextId>,
    /// The last update that had to be invoked before the value could exist.
    pub(super) newest: UpdateId,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum UpdateStatus {
    Acknowledged,
    Unknown,
    Refused,
}

/// Returns the keys of a history by ascending name. Those of a transaction are prefixed by its tag.
pub(super) fn keys(history: &History, promise: Consistency) -> Vec<Key<'_>> {
    let groups = Vec::from_iter(history.by_key());
    groups
        .into_par_iter()
        .flat_map_iter(|(name, operations)| keys_of_group(&name, operations, promise, &history.notation))
        .collect()
}

fn keys_of_group<'a>(
    name: &str,
    mut operations: Vec<&'a Operation>,
    promise: Consistency,
    notation: &Notation,
) -> Vec<Key<'a>> {
    operations.sort_by_key(|operation| operation.invoked_ns);
    let mut keys: BTreeMap<&str, Key<'a>> = BTreeMap::new();
    for operation in operations {
        match &operation.call {
            Call::Txn(txn) => add_txn(&mut keys, operation, txn),
            _ => keys.entry("").or_insert_with(|| Key::new(name.to_owned())).add(operation),
        }
    }
    let keeps_read_writes = promise >= Consistency::Durable;
    keys.into_values()
        .map(|key| Key { keeps_read_writes, notation: notation.clone(), ..key }.finish())
        .collect()
}

/// Adds a transaction as independent operations on its keys.
fn add_txn<'a>(keys: &mut BTreeMap<&'a str, Key<'a>>, operation: &'a Operation, txn: &'a KeyTxn) {
    let ret = match operation.answer() {
        Some(Answer::Txn(ret)) => Some(ret),
        _ => None,
    };
    for (is_then, branch) in [(true, &txn.then), (false, &txn.or_else)] {
        let taken = ret.filter(|ret| ret.succeeded == is_then);
        let status = if ret.is_some() && taken.is_none() { UpdateStatus::Refused } else { status(operation) };
        let is_read_only = branch.iter().all(|op| matches!(op, TxnOp::Get(_)));
        let mut written: Vec<&str> = Vec::new();
        for (index, op) in branch.iter().enumerate() {
            let (TxnOp::Get(name) | TxnOp::Put(name, _) | TxnOp::Append(name, _) | TxnOp::Delete(name)) = op;
            let key = keys.entry(name).or_insert_with(|| Key::new(format!("{}{name}", operation.key)));
            key.is_approximate = true;
            let is_untouched = !written.contains(&name.as_str());
            let expected = txn.compares.iter().find_map(|compare| match &compare.test {
                Test::Is(value) if compare.key == *name && is_then && is_untouched => Some(value.as_deref()),
                _ => None,
            });
            match op {
                TxnOp::Get(_) => {
                    if let Some(OpResult::Value(found)) = taken.and_then(|ret| ret.results.get(index))
                        && is_untouched
                    {
                        let role = if is_read_only { Role::Read } else { Role::Comparison };
                        key.observe(operation, found.as_ref().map(|(value, _)| value.as_str()), role);
                    }
                    continue;
                }
                TxnOp::Put(_, value) => key.write(operation, Some(value), expected, status),
                TxnOp::Append(_, piece) => key.append(operation, piece, status),
                TxnOp::Delete(_) => key.write(operation, None, expected, status),
            }
            written.push(name);
        }
    }
}

fn status(operation: &Operation) -> UpdateStatus {
    match operation.answer() {
        Some(Answer::CasFailed(_) | Answer::CasFailedAbsent) => UpdateStatus::Refused,
        Some(_) => UpdateStatus::Acknowledged,
        None if operation.is_failed() => UpdateStatus::Refused,
        None => UpdateStatus::Unknown,
    }
}

/// Converts a time of the history to a time of this module.
pub(super) fn shifted(time_ns: u64) -> u64 {
    time_ns.saturating_add(1).min(NEVER - 1)
}

impl<'a> Key<'a> {
    /// Returns whether an append was acknowledged, or with `is_append` false, a write of a whole value.
    pub(super) fn has_acknowledged(&self, is_append: bool) -> bool {
        let mut updates = self.updates.iter().filter(|update| update.operation.is_some());
        updates.any(|it| it.is_append == is_append && it.text != ABSENT && it.acknowledged_ns != NEVER)
    }

    /// Returns whether an observed value may contain such an update.
    pub(super) fn has_shown(&self, is_append: bool) -> bool {
        let shows = |parse: &Parse| if is_append { !parse.pieces.is_empty() } else { parse.base != ABSENT };
        self.texts
            .iter()
            .any(|text| matches!(&text.origin, Origin::Parses(parses) if parses.iter().any(shows)))
    }

    /// Returns the parses of an observed value. There are none if it is impossible or too ambiguous.
    pub(super) fn parses(&self, text: TextId) -> &[Parse] {
        match &self.texts[text].origin {
            Origin::Parses(parses) => parses,
            _ => &[],
        }
    }

    /// Returns the parse of a value if it has only one.
    pub(super) fn sole_parse(&self, text: TextId) -> Option<&Parse> {
        sole(self.parses(text))
    }

    /// Returns the update that leaves this base if there is only one.
    pub(super) fn sole_writer(&self, base: TextId) -> Option<UpdateId> {
        sole(&self.texts[base].writers).copied()
    }

    /// Returns the update that appends this piece if there is only one.
    pub(super) fn sole_appender(&self, piece: TextId) -> Option<UpdateId> {
        sole(&self.texts[piece].appenders).copied()
    }

    /// Returns the id of a value that an operation on this key mentions.
    pub(super) fn id(&self, text: Option<&str>) -> Option<TextId> {
        text.map_or(Some(ABSENT), |text| self.ids.get(text).copied())
    }

    fn new(name: String) -> Self {
        let initial = Update {
            operation: None,
            text: ABSENT,
            is_append: false,
            expected: None,
            invoked_ns: 0,
            acknowledged_ns: 0,
            effective_ns: 0,
            parent: None,
        };
        Key {
            name,
            updates: vec![initial],
            observations: Vec::new(),
            texts: vec![Text { writers: vec![INITIAL], ..Text::default() }],
            is_approximate: false,
            notation: Notation::default(),
            keeps_read_writes: true,
            ids: FxHashMap::default(),
        }
    }

    fn intern(&mut self, text: Option<&'a str>) -> TextId {
        let Some(name) = text else { return ABSENT };
        *self.ids.entry(name).or_insert_with(|| {
            self.texts.push(Text { text, ..Text::default() });
            self.texts.len() - 1
        })
    }

    fn add(&mut self, operation: &'a Operation) {
        let status = status(operation);
        match &operation.call {
            Call::Write(value) if operation.client == ClientId::INITIAL && self.updates.len() == 1 => {
                let text = self.intern(Some(value));
                self.texts[self.updates[INITIAL].text].writers.clear();
                self.texts[text].writers.push(INITIAL);
                self.updates[INITIAL].text = text;
            }
            Call::Write(value) => self.write(operation, Some(value), None, status),
            Call::Delete => self.write(operation, None, None, status),
            Call::Cas { expected, new } => {
                self.write(operation, Some(new), Some(expected.as_deref()), status);
            }
            Call::Append(piece) => self.append(operation, piece, status),
            Call::Read | Call::Txn(_) => {}
        }
        match operation.answer() {
            Some(Answer::Value(value)) => self.observe(operation, value.as_deref(), Role::Read),
            Some(Answer::CasFailed(Some(found))) => self.observe(operation, Some(found), Role::Comparison),
            Some(Answer::CasFailedAbsent) => self.observe(operation, None, Role::Comparison),
            _ => {}
        }
    }

    fn observe(&mut self, operation: &'a Operation, value: Option<&'a str>, role: Role) {
        let (text, invoked_ns) = (self.intern(value), shifted(operation.invoked_ns));
        let returned_ns = operation.answered_ns().map_or(NEVER, shifted);
        self.observations.push(Observation { operation, text, role, invoked_ns, returned_ns });
    }

    fn write(
        &mut self,
        operation: &'a Operation,
        value: Option<&'a str>,
        expected: Option<Option<&'a str>>,
        status: UpdateStatus,
    ) {
        let text = self.intern(value);
        if let Some(expected) = expected.filter(|_| status == UpdateStatus::Acknowledged) {
            let role = if expected == value { Role::Rewritten } else { Role::Replaced };
            self.observe(operation, expected, role);
        }
        let expected = expected.map(|expected| self.intern(expected));
        if status == UpdateStatus::Refused {
            self.texts[text].refused_writer.get_or_insert(operation);
        } else if expected != Some(text) {
            self.texts[text].writers.push(self.updates.len());
            self.updates.push(Update { expected, ..Update::new(operation, text, status) });
        }
    }

    fn append(&mut self, operation: &'a Operation, piece: &'a str, status: UpdateStatus) {
        if piece.is_empty() {
            // It can only create the key.
            self.is_approximate = true;
            let status = if status == UpdateStatus::Refused { status } else { UpdateStatus::Unknown };
            return self.write(operation, Some(piece), None, status);
        }
        let text = self.intern(Some(piece));
        if status == UpdateStatus::Refused {
            self.texts[text].refused_appender.get_or_insert(operation);
        } else {
            self.texts[text].appenders.push(self.updates.len());
            self.updates.push(Update { is_append: true, ..Update::new(operation, text, status) });
        }
    }

    /// Parses the observed values, and infers from them when updates took effect.
    fn finish(mut self) -> Self {
        let mut parser = Parser::new(&self);
        let proofs =
            self.observations.iter().filter(|seen| self.keeps_read_writes || !seen.role.may_be_stale());
        let mut observed = Vec::from_iter(proofs.map(|seen| (seen.returned_ns, seen.text)));
        observed.sort_unstable();
        for (time_ns, text) in observed {
            // The value of a compare-and-set proves that the value which it expected has existed.
            let mut next = Some(text);
            while let Some(text) = next.filter(|&text| matches!(self.texts[text].origin, Origin::Unobserved))
            {
                let origin = parser.origin(&self, text);
                next = match &origin {
                    Origin::Parses(parses) => {
                        sole(parses).and_then(|parse| self.mark_effective(parse, time_ns))
                    }
                    _ => None,
                };
                self.texts[text].origin = origin;
            }
        }
        for text in self.observations.iter().map(|seen| seen.text).filter(|_| !self.keeps_read_writes) {
            if matches!(self.texts[text].origin, Origin::Unobserved) {
                self.texts[text].origin = parser.origin(&self, text);
            }
        }
        for id in 0..self.updates.len() {
            let Update { operation, expected, invoked_ns, acknowledged_ns, effective_ns, .. } =
                self.updates[id];
            let (Some(operation), Some(text), true) = (operation, expected, effective_ns != NEVER) else {
                continue;
            };
            self.updates[id].parent = self.sole_parse(text).and_then(|parse| self.sole_writer(parse.base));
            if acknowledged_ns == NEVER {
                let (role, returned_ns) = (Role::Replaced, effective_ns);
                self.observations.push(Observation { operation, text, role, invoked_ns, returned_ns });
            }
        }
        self
    }

    /// Records that the parts of a value had taken effect by `time_ns`. Returns the value that its base replaced.
    fn mark_effective(&mut self, parse: &Parse, time_ns: u64) -> Option<TextId> {
        let writer = self.sole_writer(parse.base);
        for &piece in &parse.pieces {
            if let Some(appender) = self.sole_appender(piece) {
                let update = &mut self.updates[appender];
                update.effective_ns = update.effective_ns.min(time_ns.max(update.invoked_ns));
                update.parent = update.parent.or(writer);
            }
        }
        let update = &mut self.updates[writer?];
        update.effective_ns = update.effective_ns.min(time_ns.max(update.invoked_ns));
        update.expected
    }
}

impl<'a> Update<'a> {
    fn new(operation: &'a Operation, text: TextId, status: UpdateStatus) -> Self {
        let acknowledged_ns =
            operation.answered_ns().filter(|_| status == UpdateStatus::Acknowledged).map_or(NEVER, shifted);
        Update {
            operation: Some(operation),
            text,
            is_append: false,
            expected: None,
            invoked_ns: shifted(operation.invoked_ns),
            acknowledged_ns,
            effective_ns: acknowledged_ns,
            parent: None,
        }
    }
}

impl Text<'_> {
    fn is_base(&self) -> bool {
        !self.writers.is_empty() || self.refused_writer.is_some()
    }

    fn is_piece(&self) -> bool {
        !self.appenders.is_empty() || self.refused_appender.is_some()
    }
}

fn sole<T>(items: &[T]) -> Option<&T> {
    items.first().filter(|_| items.len() == 1)
}

/// Splits values into bases and pieces, including those of refused updates.
pub(super) struct Parser {
    base_lengths: Vec<usize>,
    piece_lengths: Vec<usize>,
    /// How often each piece occurs in the parse at hand.
    uses: Vec<usize>,
}

impl Parser {
    pub(super) fn new(key: &Key<'_>) -> Parser {
        let lengths = |is_wanted: fn(&Text<'_>) -> bool| {
            let texts = key.texts.iter().filter(|text| is_wanted(text));
            let mut lengths: Vec<usize> = texts.filter_map(|text| text.text.map(str::len)).collect();
            lengths.sort_unstable();
            lengths.dedup();
            lengths
        };
        Parser {
            base_lengths: lengths(|text| text.is_base()),
            piece_lengths: lengths(|text| text.is_piece()),
            uses: vec![0; key.texts.len()],
        }
    }

    pub(super) fn origin<'a>(&mut self, key: &Key<'a>, id: TextId) -> Origin<'a> {
        let Some(splits) = self.splits(key, id) else { return Origin::Ambiguous };
        let (mut parses, mut failure) = (Vec::new(), Origin::Phantom);
        for (base, pieces) in splits {
            match self.newest(key, base, &pieces) {
                Ok(newest) => parses.push(Parse { base, pieces, newest }),
                Err(origin) => failure = origin,
            }
        }
        if parses.is_empty() { failure } else { Origin::Parses(parses) }
    }

    /// Returns all ways to split a value, or `None` if there are too many.
    fn splits(&self, key: &Key<'_>, id: TextId) -> Option<Vec<(TextId, Vec<TextId>)>> {
        let Some(value) =
            key.texts[id].text.filter(|value| !value.is_empty() && !self.piece_lengths.is_empty())
        else {
            return Some(Vec::from_iter(key.texts[id].is_base().then(|| (id, Vec::new()))));
        };
        let at = |start: usize, length: usize| key.ids.get(value.get(start..start + length)?).copied();
        let bases = self.base_lengths.iter().filter_map(|&length| Some((at(0, length)?, length)));
        let bases = bases.filter(|&(base, _)| key.texts[base].is_base()).chain([(ABSENT, 0)]);
        let (mut splits, mut steps) = (Vec::new(), PARSE_STEPS_PER_BYTE * (value.len() + 16));
        for (base, start) in bases {
            let mut pieces = Vec::new();
            // Each entry is a position, the piece that ends there, and the number of pieces before that one.
            let mut pending = vec![(start, None, 0)];
            while let Some((position, piece, depth)) = pending.pop() {
                steps = steps.checked_sub(1).filter(|_| splits.len() < PARSES_MAX)?;
                pieces.truncate(depth);
                pieces.extend(piece);
                if position == value.len() {
                    splits.push((base, pieces.clone()));
                }
                for &length in &self.piece_lengths {
                    if let Some(piece) = at(position, length).filter(|&piece| key.texts[piece].is_piece()) {
                        pending.push((position + length, Some(piece), pieces.len()));
                    }
                }
            }
        }
        Some(splits)
    }

    /// Returns the last update that a split needs, or the reason why the updates do not suffice.
    fn newest<'a>(&mut self, key: &Key<'a>, base: TextId, pieces: &[TextId]) -> Result<UpdateId, Origin<'a>> {
        let refused = |operation: Option<&'a Operation>| operation.map_or(Origin::Phantom, Origin::Refused);
        let base = &key.texts[base];
        let first = *base.writers.first().ok_or_else(|| refused(base.refused_writer))?;
        let newest = pieces.iter().try_fold(first, |newest, &piece| {
            let text = &key.texts[piece];
            self.uses[piece] += 1;
            match text.appenders.get(self.uses[piece] - 1) {
                Some(&appender) => Ok(newest.max(appender)),
                None if text.refused_appender.is_some() => Err(refused(text.refused_appender)),
                None => Err(Origin::Duplicated(piece)),
            }
        });
        pieces.iter().for_each(|&piece| self.uses[piece] = 0);
        newest
    }
}
