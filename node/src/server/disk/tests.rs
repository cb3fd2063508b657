//! Tests the disk threads against a store that the test controls.

use std::io;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use mio::{Events, Poll, Token};
use ordeal_client::wire::GroupId;

use super::super::limits::SLOW_SYNC;
use super::*;
use crate::raft::{Entry, LogId, Payload, Persist, Ticket};

/// A store that says what it was given, and waits to be told what came of it.
struct Gate {
    given: Sender<Given>,
    marks: Arc<AtomicUsize>,
    room: Arc<AtomicBool>,
    /// It makes room for as long.
    tidying: Arc<AtomicBool>,
    /// Nothing may go beside anything else.
    alone: Arc<AtomicBool>,
    /// Syncs that have begun, to be ended in this order.
    begun: u64,
    ended: u64,
}

/// What it was given: the tickets, and where the answer goes.
struct Given(Vec<u64>, Sender<bool>);

struct Pending(u64, Receiver<bool>);

impl Gate {
    fn give(&self, batches: &[Batch]) -> Receiver<bool> {
        let (answer, answered) = channel();
        let tickets = batches.iter().map(|batch| batch.ticket.0).collect();
        self.given.send(Given(tickets, answer)).expect("the test listens");
        answered
    }
}

fn answered(said: Result<bool, std::sync::mpsc::RecvError>) -> Result<(), StorageError> {
    if said == Ok(true) {
        return Ok(());
    }
    let source = io::Error::from_raw_os_error(5);
    Err(StorageError::Io { what: "sync", path: PathBuf::from("data/1"), source })
}

impl Store for Gate {
    type Begun = Pending;
    type Synced = (u64, Result<(), StorageError>);

    fn begin(&mut self, batches: &[Batch]) -> Result<Option<Pending>, StorageError> {
        if self.alone.load(Ordering::Relaxed) {
            return Ok(None);
        }
        self.begun += 1;
        Ok(Some(Pending(self.begun, self.give(batches))))
    }

    /// Takes so long that the disk counts as slow.
    fn sync(Pending(number, said): Pending) -> (u64, Result<(), StorageError>) {
        let begun = Instant::now();
        let said = answered(said.recv());
        while begun.elapsed() < 2 * SLOW_SYNC {
            std::thread::yield_now();
        }
        (number, said)
    }

    fn end(&mut self, (number, said): (u64, Result<(), StorageError>)) -> Result<(), StorageError> {
        self.ended += 1;
        assert_eq!(number, self.ended, "they end as they began");
        said
    }

    fn persist_all(&mut self, batches: &[Batch]) -> Result<(), StorageError> {
        assert_eq!(self.begun, self.ended, "nothing else is under way");
        answered(self.give(batches).recv())
    }

    fn mark(&mut self) -> Result<(), StorageError> {
        self.marks.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    fn make_room(&mut self) -> Result<bool, StorageError> {
        while self.tidying.load(Ordering::Relaxed) {
            std::thread::yield_now();
        }
        Ok(self.room.load(Ordering::Relaxed))
    }

    fn log_disk_bytes(&self) -> u64 {
        42
    }
}

struct Rig {
    disk: Disk,
    given: Receiver<Given>,
    marks: Arc<AtomicUsize>,
    room: Arc<AtomicBool>,
    tidying: Arc<AtomicBool>,
    alone: Arc<AtomicBool>,
    poll: Poll,
    /// As the server does: a wake-up is lost with the last one who holds the waker.
    _waker: Arc<Waker>,
}

impl Rig {
    fn new() -> Rig {
        let poll = Poll::new().unwrap();
        let waker = Arc::new(Waker::new(poll.registry(), Token(0)).unwrap());
        let (given_to, given) = channel();
        let (marks, room) = (Arc::default(), Arc::new(AtomicBool::new(true)));
        let (tidying, alone): (Arc<AtomicBool>, Arc<AtomicBool>) = Default::default();
        let gate = Gate {
            given: given_to,
            marks: Arc::clone(&marks),
            room: Arc::clone(&room),
            tidying: Arc::clone(&tidying),
            alone: Arc::clone(&alone),
            begun: 0,
            ended: 0,
        };
        let disk = Disk::start(gate, &waker).unwrap();
        Rig { disk, given, marks, room, tidying, alone, poll, _waker: waker }
    }

    fn write(&self, ticket: u64, bytes: usize) {
        let entry = Entry { id: LogId::new(ticket, 1), payload: Payload::Command(vec![0; bytes].into()) };
        let persist = Persist {
            ticket: Ticket(ticket),
            hard_state: None,
            snapshot: None,
            truncate_from: None,
            entries: vec![entry],
            repairs: Vec::new(),
            first: 1,
        };
        self.disk.write(Batch { ticket: BatchTicket(ticket), groups: vec![(GroupId(1), persist)] });
    }

    /// Waits until these are taken; whoever gets the answer's end decides what comes of them.
    fn taken(&self, tickets: &[u64]) -> Sender<bool> {
        let Given(taken, answer) =
            self.given.recv_timeout(Duration::from_secs(60)).expect("a thread takes what waits");
        assert_eq!(taken, tickets);
        answer
    }

    /// Waits as the loop does.
    fn news(&mut self) -> Result<BatchTicket, ServerError> {
        let mut events = Events::with_capacity(8);
        loop {
            if let Some(ticket) = self.disk.news()? {
                return Ok(ticket);
            }
            self.poll.poll(&mut events, Some(Duration::from_secs(60))).unwrap();
            assert!(!events.is_empty(), "whoever syncs wakes the loop");
        }
    }

    /// Two syncs, after which the disk counts as slow.
    fn slow_down(&mut self) {
        for ticket in 1..=2 {
            self.write(ticket, 10);
            self.taken(&[ticket]).send(true).unwrap();
            assert_eq!(self.news().unwrap(), BatchTicket(ticket));
        }
    }
}

#[test]
fn what_came_during_a_sync_shares_the_next() {
    for alone in [false, true] {
        let mut rig = Rig::new();
        rig.alone.store(alone, Ordering::Relaxed);
        rig.write(1, 10);
        let first = rig.taken(&[1]);
        rig.write(2, 10);
        rig.write(3, 10);
        assert!(rig.disk.news().unwrap().is_none(), "nothing is durable before its sync returned");
        first.send(true).unwrap();
        assert_eq!(rig.news().unwrap(), BatchTicket(1));
        rig.taken(&[2, 3]).send(true).unwrap();
        assert_eq!(rig.news().unwrap(), BatchTicket(3));
        assert_eq!(rig.disk.log_disk_bytes(), 42);
    }
}

/// As long as it is there; also when the test fails, for its threads are waited for.
struct Tidying(Arc<AtomicBool>);

impl Tidying {
    fn begin(flag: &Arc<AtomicBool>) -> Tidying {
        flag.store(true, Ordering::Relaxed);
        Tidying(Arc::clone(flag))
    }
}

impl Drop for Tidying {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

/// To free a segment may take some MB of writes.
#[test]
fn what_is_durable_is_told_before_the_log_is_tidied_up() {
    for alone in [false, true] {
        let mut rig = Rig::new();
        rig.alone.store(alone, Ordering::Relaxed);
        let _tidying = Tidying::begin(&rig.tidying);
        rig.write(1, 10);
        rig.taken(&[1]).send(true).unwrap();
        assert_eq!(rig.news().unwrap(), BatchTicket(1));
    }
}

#[test]
fn beside_a_slow_sync_another_begins_and_is_told_after_it() {
    let mut rig = Rig::new();
    rig.slow_down();
    rig.write(3, 10);
    let third = rig.taken(&[3]);
    rig.write(4, 10);
    let fourth = rig.taken(&[4]);
    rig.write(5, 10);
    fourth.send(true).unwrap();
    assert!(rig.disk.news().unwrap().is_none(), "what is behind another is durable with it");
    third.send(true).unwrap();
    while rig.news().unwrap() < BatchTicket(4) {}
    rig.taken(&[5]).send(true).unwrap();
    assert_eq!(rig.news().unwrap(), BatchTicket(5));
}

#[test]
fn what_must_go_alone_waits_for_the_slow_sync_before_it() {
    let mut rig = Rig::new();
    rig.slow_down();
    rig.write(3, 10);
    let third = rig.taken(&[3]);
    rig.alone.store(true, Ordering::Relaxed);
    rig.write(4, 10);
    third.send(true).unwrap();
    rig.taken(&[4]).send(true).unwrap();
    while rig.news().unwrap() < BatchTicket(4) {}
}

#[test]
fn an_idle_disk_marks_its_last_frame_once() {
    let mut rig = Rig::new();
    for ticket in 1..=2 {
        rig.write(ticket, 10);
        rig.taken(&[ticket]).send(true).unwrap();
        assert_eq!(rig.news().unwrap(), BatchTicket(ticket));
        let marks = || rig.marks.load(Ordering::Relaxed) as u64;
        while marks() < ticket {
            std::thread::yield_now();
        }
        assert_eq!(marks(), ticket);
    }
}

/// Else damage to its last write, while it is off, would look like a torn tail.
#[test]
fn a_disk_that_is_closed_marks_its_last_frame() {
    let rig = Rig::new();
    rig.write(1, 10);
    let first = rig.taken(&[1]);
    let Rig { disk, marks, .. } = rig;
    first.send(true).unwrap();
    drop(disk);
    assert_eq!(marks.load(Ordering::Relaxed), 1);
}

#[test]
fn a_failed_sync_ends_the_threads_and_nothing_is_tried_again() {
    for slow in [false, true] {
        let mut rig = Rig::new();
        if slow {
            rig.slow_down();
        }
        rig.write(3, 10);
        let third = rig.taken(&[3]);
        rig.write(4, 10);
        let fourth = slow.then(|| rig.taken(&[4]));
        third.send(false).unwrap();
        let error = rig.news().unwrap_err();
        assert!(error.to_string().starts_with("sync data/1: "), "{error}");
        fourth.into_iter().for_each(|fourth| fourth.send(true).unwrap());
        assert!(rig.given.recv().is_err(), "the store is gone, and was not asked again");
        assert_eq!(rig.disk.shared.durable.load(Ordering::Relaxed), if slow { 2 } else { 0 });
    }
}

#[test]
fn a_full_disk_is_told_and_so_is_room() {
    let mut rig = Rig::new();
    let mut ticket = 0;
    for full in [true, false] {
        rig.room.store(!full, Ordering::Relaxed);
        if full {
            ticket += 1;
            rig.write(ticket, 10);
            rig.taken(&[ticket]).send(true).unwrap();
            assert_eq!(rig.news().unwrap(), BatchTicket(ticket));
        }
        // That there is room again is found without a write.
        let mut events = Events::with_capacity(8);
        while rig.disk.lacks_space() != full {
            rig.poll.poll(&mut events, Some(Duration::from_secs(60))).unwrap();
            assert!(!events.is_empty(), "whoever finds it wakes the loop");
        }
    }
}

#[test]
fn a_stalled_disk_fills_its_queue_and_not_the_memory() {
    let mut rig = Rig::new();
    rig.write(1, 10);
    let first = rig.taken(&[1]);
    let mut count = 1;
    while !rig.disk.is_full() {
        count += 1;
        rig.write(count, DISK_QUEUE_BYTES_MAX / 16);
        assert!(count < 32, "the limit is never reached");
    }
    first.send(true).unwrap();
    let others: Vec<u64> = (2..=count).collect();
    rig.taken(&others).send(true).unwrap();
    while rig.news().unwrap() < BatchTicket(count) {}
    assert!(!rig.disk.is_full(), "what is durable waits no more");
}
