//! Measures the real time of each test that holds a slot, because libtest's `--report-time` is unstable.
//!
//! The measurement lasts from the test's first request for a slot until its thread ends. If `ORDEAL_TEST_TIMES` names a
//! file, the test then appends a line to it: the seconds that it ran, the seconds that it waited for slots, and its name.

use std::cell::RefCell;
use std::fs::OpenOptions;
use std::io::Write;
use std::time::{Duration, Instant};

thread_local! {
    static STOPWATCH: RefCell<Option<Stopwatch>> = const { RefCell::new(None) };
}

/// Records that the calling test has waited for slots from `start` until now.
pub(crate) fn record_wait(start: Instant) {
    STOPWATCH.with_borrow_mut(|stopwatch| {
        let new = || Stopwatch { test: crate::current_test(), start, waited: Duration::ZERO };
        stopwatch.get_or_insert_with(new).waited += start.elapsed();
    });
}

struct Stopwatch {
    test: String,
    start: Instant,
    waited: Duration,
}

impl Drop for Stopwatch {
    fn drop(&mut self) {
        let Some(path) = std::env::var_os("ORDEAL_TEST_TIMES") else { return };
        let ran = self.start.elapsed().saturating_sub(self.waited);
        let line = format!("{:.1} {:.1} {}\n", ran.as_secs_f64(), self.waited.as_secs_f64(), self.test);
        let file = OpenOptions::new().create(true).append(true).open(&path);
        // A panic in the destructor of a thread-local value would abort all tests.
        if let Err(error) = file.and_then(|mut file| file.write_all(line.as_bytes())) {
            eprintln!("cannot write the time of {} to {}: {error}", self.test, path.display());
        }
    }
}
