//! Counts the durable copies of each written value, and suspects one that a client is shown while it has too few.
//!
//! A value looks like `c3-17`, and no other has its number. The disks report where its bytes are written and when they
//! become durable. A value with enough durable copies is forgotten, so only those in flight take memory.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ordeal_base::threads::Lock;
use ordeal_history::{Answer, Call};
use ordeal_lab::disk::marks::{MARK_BYTES_MAX, Marks};
use ordeal_system::op::{Completion, Op};
use ordeal_workload::Witness;

use super::{Camera, Moment};

/// The suspicions that are kept, each with its images, and the time between two of them.
const SUSPICIONS_MAX: usize = 32;
const SUSPICION_GAP: Duration = Duration::from_millis(50);
/// Values that never reach a disk, such as those of lost requests, must not fill the memory.
const OPEN_MAX: usize = 200_000;
/// If none of so many values has been found, the mappings are written back. The audit ends if that stays so for long.
const CALIBRATION_VALUES: u64 = 50;
const CALIBRATION_TIME: Duration = Duration::from_secs(10);

pub(super) struct Values {
    /// The promised copies, and those during a change of the members.
    copies: (u32, u32),
    camera: Arc<Camera>,
    ledger: Mutex<Ledger>,
}

/// A value that a client was shown too early.
pub(super) struct Suspicion {
    pub(super) key: String,
    pub(super) value: String,
    pub(super) was_read: bool,
    pub(super) promised: u32,
    /// One bit for each disk on which it was durable.
    pub(super) holders: u64,
    /// Whether a disk had it unsynced. Otherwise it may have been there in a compressed form.
    pub(super) was_unsynced: bool,
    pub(super) moment: Moment,
    number: u64,
}

#[derive(Default)]
struct Ledger {
    open: HashMap<u64, Entry>,
    suspicions: Vec<Suspicion>,
    last_suspicion: Option<Instant>,
    /// The acknowledged values, and the values that were written on enough disks.
    acknowledged: u64,
    found: u64,
    /// Since when there have been enough values to find one.
    searching_since: Option<Instant>,
    is_off: bool,
    is_suspended: bool,
    is_changing: bool,
}

/// The disks on which a value was written, and on which it became durable.
struct Entry {
    client: u64,
    written: u64,
    durable: u64,
}

/// One disk's handle on the ledger.
struct DiskMarks {
    values: Arc<Values>,
    bit: u64,
}

impl Values {
    pub(super) fn new(copies: (u32, u32), camera: Arc<Camera>) -> Values {
        Values { copies, camera, ledger: Mutex::default() }
    }

    pub(super) fn marks(self: &Arc<Self>, disk: usize) -> Box<dyn Marks> {
        Box::new(DiskMarks { values: Arc::clone(self), bit: 1 << disk })
    }

    pub(super) fn set_suspended(&self, is_suspended: bool) {
        self.ledger.locked().is_suspended = is_suspended;
    }

    pub(super) fn set_changing(&self, is_changing: bool) {
        self.ledger.locked().is_changing = is_changing;
    }

    /// Returns false once, when it gives up on finding values.
    pub(super) fn calibrate(&self, write_back: &dyn Fn()) -> bool {
        let mut ledger = self.ledger.locked();
        if ledger.is_off || ledger.found > 0 || ledger.acknowledged < CALIBRATION_VALUES {
            return true;
        }
        let is_first = ledger.searching_since.is_none();
        if ledger.searching_since.get_or_insert_with(Instant::now).elapsed() >= CALIBRATION_TIME {
            *ledger = Ledger { is_off: true, ..Ledger::default() };
            return false;
        }
        drop(ledger);
        if is_first {
            write_back();
        }
        true
    }

    /// Returns the number of audited values, or `None` if none was found on the disks. Also returns the suspicions
    /// about values that were found on enough disks in the end, since a system may split the bytes of others.
    pub(super) fn finish(&self) -> (Option<u64>, Vec<Suspicion>) {
        let mut ledger = self.ledger.locked();
        let mut suspicions = std::mem::take(&mut ledger.suspicions);
        suspicions.retain(|suspicion| ledger.has_found(suspicion));
        ((ledger.found > 0 || ledger.acknowledged == 0).then_some(ledger.acknowledged), suspicions)
    }

    fn check(&self, key: &str, value: &str, was_read: bool) {
        let Some((client, number)) = parse(value) else { return };
        let mut ledger = self.ledger.locked();
        if ledger.is_off || ledger.is_suspended {
            return;
        }
        ledger.acknowledged += u64::from(!was_read);
        let promised = if ledger.is_changing { self.copies.1.min(self.copies.0) } else { self.copies.0 };
        let holders = |ledger: &Ledger| {
            let entry = ledger.open.get(&number).filter(|entry| entry.client == client)?;
            (entry.durable.count_ones() < promised).then_some((entry.durable, entry.written != entry.durable))
        };
        if holders(&ledger).is_none_or(|(_, was_unsynced)| !ledger.make_room(was_unsynced)) {
            return;
        }
        // The disks lock the ledger.
        drop(ledger);
        let Some(moment) = self.camera.take() else { return };
        let mut ledger = self.ledger.locked();
        // A sync may have ended meanwhile, and the images then show nothing.
        if let Some((holders, was_unsynced)) = holders(&ledger) {
            let (key, value) = (key.to_owned(), format!("c{client}-{number}"));
            ledger.suspicions.push(Suspicion {
                key,
                value,
                was_read,
                promised,
                holders,
                was_unsynced,
                moment,
                number,
            });
        }
    }
}

impl Ledger {
    fn has_found(&self, suspicion: &Suspicion) -> bool {
        self.open.get(&suspicion.number).is_none_or(|entry| entry.written.count_ones() >= suspicion.promised)
    }

    /// Returns whether another suspicion may be added now.
    fn make_room(&mut self, was_unsynced: bool) -> bool {
        if self.last_suspicion.is_some_and(|last| last.elapsed() < SUSPICION_GAP) {
            return false;
        }
        if self.suspicions.len() >= SUSPICIONS_MAX {
            let is_weaker = |it: &Suspicion| !self.has_found(it) || (was_unsynced && !it.was_unsynced);
            let Some(at) = self.suspicions.iter().position(is_weaker) else { return false };
            self.suspicions.remove(at);
        }
        self.last_suspicion = Some(Instant::now());
        true
    }
}

impl Witness for Values {
    fn note_sent(&self, op: &Op) {
        let (Some((client, number)), mut ledger) = (written(op).and_then(parse), self.ledger.locked()) else {
            return;
        };
        if !ledger.is_off && ledger.open.len() < OPEN_MAX {
            ledger.open.insert(number, Entry { client, written: 0, durable: 0 });
        }
    }

    fn note_completed(&self, op: &Op, completion: &Completion) {
        let answer = if let Completion::Answered(answer, _) = completion { Some(answer) } else { None };
        if let Some(Answer::Value(Some(value)) | Answer::CasFailed(Some(value))) = answer {
            // The earlier elements of a list came before its last one.
            let last = value.trim_end_matches(',').rsplit(',').next().unwrap_or_default();
            self.check(op.key_str(), last, true);
        }
        match (written(op), answer) {
            (Some(value), Some(Answer::Done | Answer::CasDone)) => self.check(op.key_str(), value, false),
            (Some(value), _) if !matches!(completion, Completion::Unknown(_)) => {
                parse(value).inspect(|(_, number)| _ = self.ledger.locked().open.remove(number));
            }
            _ => {}
        }
    }
}

impl Marks for DiskMarks {
    fn find(&self, bytes: &[u8]) -> Vec<(Range<usize>, u64)> {
        let (candidates, mut found) = (candidates(bytes), Vec::new());
        if candidates.is_empty() {
            return found;
        }
        let ledger = &mut *self.values.ledger.locked();
        for (mut range, client, mut number) in candidates {
            // The bytes after a value may happen to be digits.
            let is_open = |number| ledger.open.get(&number).is_some_and(|entry| entry.client == client);
            while number > 9 && !is_open(number) {
                (number, range.end) = (number / 10, range.end - 1);
            }
            let Some(entry) = ledger.open.get_mut(&number).filter(|entry| entry.client == client) else {
                continue;
            };
            let is_new = entry.written & self.bit == 0;
            entry.written |= self.bit;
            ledger.found += u64::from(is_new && entry.written.count_ones() == self.values.copies.0);
            found.extend((entry.durable & self.bit == 0).then_some((range, number)));
        }
        found
    }

    fn note_durable(&self, number: u64) {
        let mut ledger = self.values.ledger.locked();
        let Some(entry) = ledger.open.get_mut(&number) else { return };
        entry.durable |= self.bit;
        if entry.durable.count_ones() >= self.values.copies.0 {
            ledger.open.remove(&number);
        }
    }
}

fn written(op: &Op) -> Option<&str> {
    match op.call()? {
        Call::Write(value) | Call::Append(value) | Call::Cas { new: value, .. } => Some(value),
        _ => None,
    }
}

/// Returns the client and the number with which a value starts.
fn parse(value: &str) -> Option<(u64, u64)> {
    let first = candidates(&value.as_bytes()[..value.len().min(MARK_BYTES_MAX)]).into_iter().next();
    first.filter(|(range, ..)| range.start == 0).map(|(_, client, number)| (client, number))
}

/// Returns everything that looks like a value, with its client and its number.
fn candidates(bytes: &[u8]) -> Vec<(Range<usize>, u64, u64)> {
    const DIGITS_MAX: usize = 14;
    let number = |digits: &[u8]| std::str::from_utf8(digits).ok()?.parse().ok();
    let at_dash = |dash: usize| {
        let before = bytes[..dash].iter().rev().take(DIGITS_MAX).take_while(|it| it.is_ascii_digit()).count();
        let after = bytes[dash + 1..].iter().take(DIGITS_MAX).take_while(|it| it.is_ascii_digit()).count();
        let (start, end) =
            (dash.checked_sub(before + 1).filter(|start| bytes[*start] == b'c')?, dash + 1 + after);
        Some((start..end, number(&bytes[start + 1..dash])?, number(&bytes[dash + 1..end])?))
    };
    memchr::memchr_iter(b'-', bytes).filter_map(at_dash).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;

    use super::*;

    #[test]
    fn a_value_is_found_among_other_bytes_and_forgotten_with_enough_copies() {
        let camera =
            Camera { origin: Instant::now(), disks: Mutex::default(), has_refused: AtomicBool::new(false) };
        let values = Arc::new(Values::new((2, 2), Arc::new(camera)));
        let disks = [0, 1].map(|disk| values.marks(disk));
        values.note_sent(&Op::of_call("k", Call::Append("c3-17,".into())));
        for (bytes, found) in [
            (&b"\x00c3-17,"[..], Some(1..6)),
            (b"c3-175\xff", Some(0..5)),
            (b"c4-17 c3-1 3-17 c-17 c3- -", None),
        ] {
            assert_eq!(disks[0].find(bytes), Vec::from_iter(found.map(|range| (range, 17))));
        }
        disks[0].note_durable(17);
        disks[0].note_durable(17);
        assert_eq!((disks[0].find(b"c3-17").len(), disks[1].find(b"c3-17").len()), (0, 1));
        disks[1].note_durable(17);
        assert!(values.ledger.locked().open.is_empty());
    }
}
