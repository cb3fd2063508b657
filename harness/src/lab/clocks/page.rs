//! The shared memory page through which the harness controls a process's clocks.
//!
//! ```text
//!   byte 0   generation: odd while the harness writes
//!        1   request: 0, or 1 + the id of the clock to report
//!        2   1 once the reading is available
//!        8   the reading: the true time, then the skewed time
//!       64   64 bytes per clock: from, ahead, slope, beat, swing, least
//! ```
//!
//! The harness accesses the page as a file. Both sides synchronize on single bytes, which cannot be torn.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::time::{ClockId, clock_gettime};

use super::{Course, Wrong};

pub(super) const PAGE_BYTES: u64 = 4096;

/// Offsets in the page.
pub(super) const GENERATION: i32 = 0;
pub(super) const ASKED: i32 = 1;
pub(super) const TOLD: i32 = 2;
pub(super) const RAW: i32 = 8;
pub(super) const SEEN: i32 = 16;
pub(super) const SLOTS: i32 = 64;
/// Offsets in a clock's slot.
pub(super) const FROM: i32 = 0;
pub(super) const AHEAD: i32 = 8;
pub(super) const SLOPE: i32 = 16;
pub(super) const BEAT: i32 = 24;
pub(super) const SWING: i32 = 32;
pub(super) const LEAST: i32 = 40;
/// The number of slots, which are indexed by the kernel's clock ids.
pub(super) const CLOCKS: i32 = 12;

/// The wall clocks.
const REAL: [ClockId; 4] = [
    ClockId::CLOCK_REALTIME,
    ClockId::CLOCK_REALTIME_COARSE,
    ClockId::CLOCK_REALTIME_ALARM,
    ClockId::CLOCK_TAI,
];
/// The monotonic clocks.
const MONOTONIC: [ClockId; 5] = [
    ClockId::CLOCK_MONOTONIC,
    ClockId::CLOCK_MONOTONIC_RAW,
    ClockId::CLOCK_MONOTONIC_COARSE,
    ClockId::CLOCK_BOOTTIME,
    ClockId::CLOCK_BOOTTIME_ALARM,
];

/// The polling interval.
const LOOK: Duration = Duration::from_micros(200);
/// The minimum interval over which drift is measured, in nanoseconds.
const MEASURE: i64 = 50_000_000;

/// The clock page of one process.
#[derive(Debug)]
pub struct Page {
    file: File,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    generation: u8,
    is_wrong: bool,
    courses: [Course; CLOCKS as usize],
}

/// A clock reading taken inside a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Told {
    /// The true time, in nanoseconds.
    pub raw: i64,
    /// The time that the process saw.
    pub seen: i64,
}

impl Page {
    /// Creates a page with correct clocks.
    ///
    /// # Errors
    /// If the memory cannot be allocated.
    pub fn new() -> anyhow::Result<Page> {
        let file = memfd_create("ordeal-clocks", MFdFlags::MFD_CLOEXEC).context("memory for clocks")?;
        let file = File::from(file);
        file.set_len(PAGE_BYTES).context("memory for clocks")?;
        Ok(Page { file, state: Mutex::default() })
    }

    /// Returns a path by which another process can open the page.
    pub(crate) fn path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/{}/fd/{}", std::process::id(), self.file.as_raw_fd()))
    }

    /// Applies a fault, or clears it with `None`. A monotonic clock that is ahead then runs slowly until it
    /// is correct.
    ///
    /// # Errors
    /// If the page cannot be written.
    pub fn set(&self, wrong: Option<Wrong>) -> anyhow::Result<()> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.is_wrong = wrong.is_some();
        state.generation = state.generation.wrapping_add(1);
        self.write(GENERATION, &[state.generation])?;
        // Readers wait from here on, so the true time is read after their last reading.
        for clock in REAL {
            let course = |now| wrong.map_or_else(Course::default, |wrong| wrong.real(now));
            self.begin(clock, &mut state, |_, now| course(now))?;
        }
        for clock in MONOTONIC {
            let course =
                |last: &Course, now| wrong.map_or_else(|| last.back(now), |wrong| wrong.monotonic(last, now));
            self.begin(clock, &mut state, course)?;
        }
        state.generation = state.generation.wrapping_add(1);
        self.write(GENERATION, &[state.generation])
    }

    /// Returns whether a fault is active.
    #[must_use]
    pub fn is_wrong(&self) -> bool {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).is_wrong
    }

    fn begin(
        &self,
        clock: ClockId,
        state: &mut State,
        course: impl FnOnce(&Course, i64) -> Course,
    ) -> anyhow::Result<()> {
        // Alarm clocks are unavailable on machines without an RTC.
        let Ok(now) = clock_gettime(clock) else { return Ok(()) };
        let slot = slot(clock);
        let course = course(&state.courses[slot], now.tv_sec() * 1_000_000_000 + now.tv_nsec());
        state.courses[slot] = course;
        let mut bytes = [0; 48];
        for (offset, value) in [
            (FROM, course.from),
            (AHEAD, course.ahead),
            (SLOPE, course.slope),
            (BEAT, course.beat),
            (SWING, course.swing),
            (LEAST, course.least),
        ] {
            let offset = usize::try_from(offset).expect("offsets are positive");
            bytes[offset..offset + 8].copy_from_slice(&value.to_le_bytes());
        }
        self.write(SLOTS + 64 * clock.as_raw(), &bytes)
    }

    /// Returns a reading of `clock`, taken when the process next reads the time.
    ///
    /// # Errors
    /// If the process does not read the time through the vDSO within `patience`.
    pub fn ask(&self, clock: ClockId, patience: Duration) -> anyhow::Result<Told> {
        self.question(clock)?;
        let deadline = Instant::now() + patience;
        while Instant::now() < deadline {
            if let Some(told) = self.answer(clock)? {
                return Ok(told);
            }
            std::thread::sleep(LOOK);
        }
        self.write(ASKED, &[0])?;
        anyhow::bail!("it did not read its clock within {patience:?}")
    }

    /// Requests a reading of `clock`.
    pub(super) fn question(&self, clock: ClockId) -> anyhow::Result<()> {
        self.write(TOLD, &[0])?;
        self.write(ASKED, &[u8::try_from(clock.as_raw() + 1).context("a clock of the table")?])
    }

    /// Returns the requested reading, if it is available.
    pub(super) fn answer(&self, clock: ClockId) -> anyhow::Result<Option<Told>> {
        if self.read::<1>(TOLD)? == [0] {
            return Ok(None);
        }
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let told =
            Told { raw: i64::from_le_bytes(self.read(RAW)?), seen: i64::from_le_bytes(self.read(SEEN)?) };
        let expected = state.courses[slot(clock)].seen(told.raw);
        ensure!(told.seen == expected, "it read {} instead of {expected} at {}", told.seen, told.raw);
        Ok(Some(told))
    }

    /// Takes readings until they confirm the fault, or its absence, and describes them.
    ///
    /// # Errors
    /// If the readings show anything else.
    pub fn prove(&self, wrong: Option<Wrong>, patience: Duration) -> anyhow::Result<String> {
        let real = || self.ask(ClockId::CLOCK_REALTIME, patience);
        match wrong {
            Some(Wrong::Jump { ms }) => {
                let ahead = real()?.ahead_ms();
                ensure!(ahead == ms, "its real time is {ahead} ms ahead instead of {ms} ms");
                Ok(format!("its real time is {ahead:+} ms off"))
            }
            Some(Wrong::Strobe { ms }) => {
                let deadline = Instant::now() + patience;
                let (mut here, mut there) = (false, false);
                while !(here && there) {
                    let ahead = real()?.ahead_ms();
                    ensure!(
                        ahead == 0 || ahead == ms,
                        "its real time is {ahead} ms ahead instead of 0 or {ms} ms"
                    );
                    ensure!(Instant::now() < deadline, "its real time stays {ahead} ms ahead");
                    here |= ahead == 0;
                    there |= ahead != 0;
                }
                Ok(format!("its real time was right, and {ms:+} ms off"))
            }
            Some(Wrong::Leap { ms }) => {
                let ahead = self.ask(ClockId::CLOCK_MONOTONIC, patience)?.ahead_ms();
                ensure!(ahead >= i64::from(ms), "its monotonic clock is {ahead} ms ahead instead of {ms} ms");
                Ok(format!("its monotonic clock is {ahead:+} ms off"))
            }
            Some(Wrong::Pace { percent }) => self.measure(percent, patience),
            None => {
                let ahead = real()?.ahead_ms();
                ensure!(ahead == 0, "its real time is still {ahead} ms ahead");
                // The clock may still be converging; `ask` has checked its parameters.
                let ahead = self.ask(ClockId::CLOCK_MONOTONIC, patience)?.ahead_ms();
                ensure!(ahead >= 0, "its monotonic clock is still {ahead} ms ahead");
                Ok(match ahead {
                    0 => "its real time and its monotonic clock are right".to_owned(),
                    _ => format!(
                        "its real time is right; its monotonic clock, {ahead:+} ms off, goes slowly until it is"
                    ),
                })
            }
        }
    }

    /// Verifies the speed of the monotonic clock.
    fn measure(&self, percent: u32, patience: Duration) -> anyhow::Result<String> {
        let first = self.ask(ClockId::CLOCK_MONOTONIC, patience)?;
        let deadline = Instant::now() + patience;
        loop {
            let next = self.ask(ClockId::CLOCK_MONOTONIC, patience)?;
            let (passed, seen) = (next.raw - first.raw, next.seen - first.seen);
            if passed >= MEASURE {
                let expected = passed * i64::from(percent) / 100;
                // Both are rounded down.
                let right = (seen - expected).abs() <= 2;
                ensure!(
                    right,
                    "while {passed} ns passed its monotonic clock went {seen} ns instead of {expected}"
                );
                let (passed, seen) = (passed / 1_000, seen / 1_000);
                return Ok(format!("its monotonic clock went {seen} µs while {passed} µs passed"));
            }
            ensure!(Instant::now() < deadline, "it does not ask for the time any more");
            std::thread::sleep(LOOK);
        }
    }

    fn write(&self, offset: i32, bytes: &[u8]) -> anyhow::Result<()> {
        let offset = u64::try_from(offset).context("an offset of the page")?;
        self.file.write_all_at(bytes, offset).context("write the clocks of a process")
    }

    fn read<const COUNT: usize>(&self, offset: i32) -> anyhow::Result<[u8; COUNT]> {
        let mut bytes = [0; COUNT];
        let offset = u64::try_from(offset).context("an offset of the page")?;
        self.file.read_exact_at(&mut bytes, offset).context("read the clocks of a process")?;
        Ok(bytes)
    }
}

impl Told {
    /// Returns the offset from the true time, in whole milliseconds.
    #[must_use]
    pub fn ahead_ms(&self) -> i64 {
        (self.seen - self.raw) / 1_000_000
    }
}

fn slot(clock: ClockId) -> usize {
    usize::try_from(clock.as_raw()).expect("clocks of the table have small numbers")
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    /// Answers like a process that ignores the page's parameters.
    fn untouched(page: &Page, over: &AtomicBool) {
        while !over.load(Ordering::Relaxed) {
            let [asked] = page.read::<1>(ASKED).unwrap();
            if asked > 0 {
                page.write(ASKED, &[0]).unwrap();
                let now = clock_gettime(ClockId::from_raw(i32::from(asked) - 1)).unwrap();
                let now = (now.tv_sec() * 1_000_000_000 + now.tv_nsec()).to_le_bytes();
                page.write(RAW, &now).unwrap();
                page.write(SEEN, &now).unwrap();
                page.write(TOLD, &[1]).unwrap();
            }
            std::thread::yield_now();
        }
    }

    #[test]
    fn clocks_that_go_right_all_the_same_are_found_out() {
        let (page, over) = (Page::new().unwrap(), AtomicBool::new(false));
        std::thread::scope(|scope| {
            scope.spawn(|| untouched(&page, &over));
            let patience = Duration::from_secs(10);
            let right = page.set(None).and_then(|()| page.prove(None, patience));
            let wrongs =
                ["jump=+5ms", "jump=-3600000ms", "strobe=250ms", "leap=900ms", "pace=0%", "pace=150%"];
            let proofs = wrongs.map(|text| {
                let wrong = text.parse().expect(text);
                page.set(Some(wrong)).and_then(|()| page.prove(Some(wrong), patience))
            });
            over.store(true, Ordering::Relaxed);
            assert_eq!(right.unwrap(), "its real time and its monotonic clock are right");
            for (text, proof) in wrongs.iter().zip(proofs) {
                let error = proof.expect_err(text).to_string();
                assert!(error.contains("it read"), "{text}: {error}");
            }
        });
    }
}
