//! Limits how many tests run clusters at once, however many threads or test programs there are.
//!
//! A slot is a lock on a file that all test executables share. There are two for each core, because a cluster waits for
//! about half of its time.

use std::cell::RefCell;
use std::fs::File;
use std::time::{Duration, Instant};

const SLOTS_PER_CORE: usize = 2;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

thread_local! {
    static HELD: RefCell<Vec<File>> = const { RefCell::new(Vec::new()) };
}

/// Waits until the calling test holds `count` slots, or all if there are fewer. It keeps them until it ends.
pub fn cluster_slots(count: usize) {
    let slots = SLOTS_PER_CORE * std::thread::available_parallelism().map_or(1, usize::from);
    let count = count.min(slots);
    // Only a test's own thread has a name. The threads that it spawns share its slots.
    if std::thread::current().name().is_none() || HELD.with_borrow(Vec::len) >= count {
        return;
    }
    // Two tests that each kept some slots could wait for each other.
    HELD.take();
    let start = Instant::now();
    // One test collects slots at a time, so one that needs many is not overtaken.
    let queue = open("queue");
    queue.lock().expect("the queue for slots");
    let mut held = Vec::new();
    loop {
        let free = (0..slots).map(|slot| open(&slot.to_string())).filter(|file| file.try_lock().is_ok());
        held.extend(free.take(count - held.len()));
        if held.len() == count {
            crate::times::record_wait(start);
            return HELD.set(held);
        }
        std::thread::park_timeout(POLL_INTERVAL);
    }
}

fn open(name: &str) -> File {
    let path = crate::shared_file(&format!("cluster-slot-{name}"));
    File::create(path).expect("the file of a slot")
}
