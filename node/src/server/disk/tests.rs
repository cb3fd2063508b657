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

/// A store that reports each write to the test and blocks until the test supplies the result.
struct Gate {
    requests: Sender<WriteRequest>,
    marks: Arc<AtomicUsize>,
    has_space: Arc<AtomicBool>,
    /// While set, the store is busy reclaiming space.
    reclaiming: Arc<AtomicBool>,
    /// While set, syncs must not overlap.
    alone: Arc<AtomicBool>,
    /// The number of syncs begun. They must end in the same order.
    begun: u64,
    ended: u64,
}

/// A write's tickets and the channel for its result.
struct WriteRequest(Vec<u64>, Sender<bool>);

struct Pending(u64, Receiver<bool>);

impl Gate {
    fn submit(&self, batches: &[Batch]) -> Receiver<bool> {
        let (answer, answered) = channel();
        let tickets = batches.iter().map(|batch| batch.ticket.0).collect();
        self.requests.send(WriteRequest(tickets, answer)).expect("the test listens");
        answered
    }
}

fn answered(result: Result<bool, std::sync::mpsc::RecvError>) -> Result<(), StorageError> {
    if result == Ok(true) {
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
        Ok(Some(Pending(self.begun, self.submit(batches))))
    }

    /// Takes long enough for the disk to count as slow.
    fn sync(Pending(number, result): Pending) -> (u64, Result<(), StorageError>) {
        let begun = Instant::now();
        let result = answered(result.recv());
        while begun.elapsed() < 2 * SLOW_SYNC {
            std::thread::yield_now();
        }
        (number, result)
    }

    fn end(&mut self, (number, result): (u64, Result<(), StorageError>)) -> Result<(), StorageError> {
        self.ended += 1;
        assert_eq!(number, self.ended, "syncs end in the order in which they began");
        result
    }

    fn persist_all(&mut self, batches: &[Batch]) -> Result<(), StorageError> {
        assert_eq!(self.begun, self.ended, "no other sync is in progress");
        answered(self.submit(batches).recv())
    }

    fn mark(&mut self) -> Result<(), StorageError> {
        self.marks.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    fn reclaim_space(&mut self) -> Result<bool, StorageError> {
        while self.reclaiming.load(Ordering::Relaxed) {
            std::thread::yield_now();
        }
        Ok(self.has_space.load(Ordering::Relaxed))
    }

    fn log_disk_bytes(&self) -> u64 {
        42
    }
}

struct Rig {
    disk: Disk,
    requests: Receiver<WriteRequest>,
    marks: Arc<AtomicUsize>,
    has_space: Arc<AtomicBool>,
    reclaiming: Arc<AtomicBool>,
    alone: Arc<AtomicBool>,
    poll: Poll,
    /// Kept alive as in the server, because dropping the last waker loses a pending wake-up.
    _waker: Arc<Waker>,
}

impl Rig {
    fn new() -> Rig {
        let poll = Poll::new().unwrap();
        let waker = Arc::new(Waker::new(poll.registry(), Token(0)).unwrap());
        let (request_sender, requests) = channel();
        let (marks, has_space) = (Arc::default(), Arc::new(AtomicBool::new(true)));
        let (reclaiming, alone): (Arc<AtomicBool>, Arc<AtomicBool>) = Default::default();
        let gate = Gate {
            requests: request_sender,
            marks: Arc::clone(&marks),
            has_space: Arc::clone(&has_space),
            reclaiming: Arc::clone(&reclaiming),
            alone: Arc::clone(&alone),
            begun: 0,
            ended: 0,
        };
        let disk = Disk::start(gate, &waker).unwrap();
        Rig { disk, requests, marks, has_space, reclaiming, alone, poll, _waker: waker }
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

    /// Waits until a thread takes these tickets, and returns the sender for their result.
    fn taken(&self, tickets: &[u64]) -> Sender<bool> {
        let WriteRequest(taken, answer) =
            self.requests.recv_timeout(Duration::from_secs(60)).expect("a thread takes the queued batches");
        assert_eq!(taken, tickets);
        answer
    }

    /// Waits for a result as the event loop does.
    fn poll_result(&mut self) -> Result<BatchTicket, ServerError> {
        let mut events = Events::with_capacity(8);
        loop {
            if let Some(ticket) = self.disk.poll_result()? {
                return Ok(ticket);
            }
            self.poll.poll(&mut events, Some(Duration::from_secs(60))).unwrap();
            assert!(!events.is_empty(), "a finished sync wakes the loop");
        }
    }

    /// Two syncs, after which the disk counts as slow.
    fn slow_down(&mut self) {
        for ticket in 1..=2 {
            self.write(ticket, 10);
            self.taken(&[ticket]).send(true).unwrap();
            assert_eq!(self.poll_result().unwrap(), BatchTicket(ticket));
        }
    }
}

#[test]
fn batches_queued_during_a_sync_share_the_next_one() {
    for alone in [false, true] {
        let mut rig = Rig::new();
        rig.alone.store(alone, Ordering::Relaxed);
        rig.write(1, 10);
        let first = rig.taken(&[1]);
        rig.write(2, 10);
        rig.write(3, 10);
        assert!(rig.disk.poll_result().unwrap().is_none(), "nothing is durable before its sync returned");
        first.send(true).unwrap();
        assert_eq!(rig.poll_result().unwrap(), BatchTicket(1));
        rig.taken(&[2, 3]).send(true).unwrap();
        assert_eq!(rig.poll_result().unwrap(), BatchTicket(3));
        assert_eq!(rig.disk.log_disk_bytes(), 42);
    }
}

/// Keeps the store busy until dropped. A failing test must release it too, because the threads are joined.
struct Reclaiming(Arc<AtomicBool>);

impl Reclaiming {
    fn begin(flag: &Arc<AtomicBool>) -> Reclaiming {
        flag.store(true, Ordering::Relaxed);
        Reclaiming(Arc::clone(flag))
    }
}

impl Drop for Reclaiming {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

/// Freeing a segment may take several MB of writes.
#[test]
fn durability_is_reported_before_space_is_reclaimed() {
    for alone in [false, true] {
        let mut rig = Rig::new();
        rig.alone.store(alone, Ordering::Relaxed);
        let _reclaiming = Reclaiming::begin(&rig.reclaiming);
        rig.write(1, 10);
        rig.taken(&[1]).send(true).unwrap();
        assert_eq!(rig.poll_result().unwrap(), BatchTicket(1));
    }
}

#[test]
fn a_second_sync_overlaps_a_slow_one_and_is_reported_after_it() {
    let mut rig = Rig::new();
    rig.slow_down();
    rig.write(3, 10);
    let third = rig.taken(&[3]);
    rig.write(4, 10);
    let fourth = rig.taken(&[4]);
    rig.write(5, 10);
    fourth.send(true).unwrap();
    assert!(
        rig.disk.poll_result().unwrap().is_none(),
        "a later batch is reported together with the earlier one"
    );
    third.send(true).unwrap();
    while rig.poll_result().unwrap() < BatchTicket(4) {}
    rig.taken(&[5]).send(true).unwrap();
    assert_eq!(rig.poll_result().unwrap(), BatchTicket(5));
}

#[test]
fn an_exclusive_write_waits_for_the_preceding_slow_sync() {
    let mut rig = Rig::new();
    rig.slow_down();
    rig.write(3, 10);
    let third = rig.taken(&[3]);
    rig.alone.store(true, Ordering::Relaxed);
    rig.write(4, 10);
    third.send(true).unwrap();
    rig.taken(&[4]).send(true).unwrap();
    while rig.poll_result().unwrap() < BatchTicket(4) {}
}

#[test]
fn an_idle_disk_marks_its_last_frame_once() {
    let mut rig = Rig::new();
    for ticket in 1..=2 {
        rig.write(ticket, 10);
        rig.taken(&[ticket]).send(true).unwrap();
        assert_eq!(rig.poll_result().unwrap(), BatchTicket(ticket));
        let marks = || rig.marks.load(Ordering::Relaxed) as u64;
        while marks() < ticket {
            std::thread::yield_now();
        }
        assert_eq!(marks(), ticket);
    }
}

/// Otherwise, corruption of the last write while the node is down would look like a torn tail.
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
fn a_failed_sync_stops_the_threads_and_is_not_retried() {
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
        let error = rig.poll_result().unwrap_err();
        assert!(error.to_string().starts_with("sync data/1: "), "{error}");
        fourth.into_iter().for_each(|fourth| fourth.send(true).unwrap());
        assert!(rig.requests.recv().is_err(), "the store was dropped without another call");
        assert_eq!(rig.disk.shared.durable.load(Ordering::Relaxed), if slow { 2 } else { 0 });
    }
}

#[test]
fn a_full_disk_and_its_recovery_are_both_reported() {
    let mut rig = Rig::new();
    let mut ticket = 0;
    for full in [true, false] {
        rig.has_space.store(!full, Ordering::Relaxed);
        if full {
            ticket += 1;
            rig.write(ticket, 10);
            rig.taken(&[ticket]).send(true).unwrap();
            assert_eq!(rig.poll_result().unwrap(), BatchTicket(ticket));
        }
        // Free space is detected without a write.
        let mut events = Events::with_capacity(8);
        while rig.disk.is_out_of_space() != full {
            rig.poll.poll(&mut events, Some(Duration::from_secs(60))).unwrap();
            assert!(!events.is_empty(), "detecting free space wakes the loop");
        }
    }
}

#[test]
fn a_stalled_disk_has_a_bounded_queue() {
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
    while rig.poll_result().unwrap() < BatchTicket(count) {}
    assert!(!rig.disk.is_full(), "durable batches leave the queue");
}
