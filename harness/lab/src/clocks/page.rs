//! The shared memory page through which the harness controls the clocks of processes.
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
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::time::ClockId;
use nix::unistd::Pid;
use ordeal_base::threads::Lock;

use super::epoch::{self, MONOTONIC, WALL};
use super::{ClockFault, ClockFunction, Speed};

pub(super) const PAGE_BYTES: u64 = 4096;

/// Offsets in the page.
pub(super) const GENERATION: i32 = 0;
pub(super) const REQUEST: i32 = 1;
pub(super) const READY: i32 = 2;
pub(super) const RAW: i32 = 8;
pub(super) const SEEN: i32 = 16;
pub(super) const SLOTS: i32 = 64;
/// Offsets in a clock's slot.
pub(super) const FROM: i32 = 0;
pub(super) const OFFSET: i32 = 8;
pub(super) const DRIFT: i32 = 16;
pub(super) const HALF_PERIOD: i32 = 24;
pub(super) const AMPLITUDE: i32 = 32;
pub(super) const OFFSET_MIN: i32 = 40;
/// The number of slots, which are indexed by the kernel's clock ids.
pub(super) const CLOCKS: i32 = 12;

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_micros(200);
/// The minimum interval over which drift is measured, in nanoseconds.
const DRIFT_INTERVAL_NS: i64 = 50_000_000;

/// The clock page of a process and its descendants.
#[derive(Debug)]
pub struct Page {
    file: File,
    /// The target of a link to the file in `/proc`, which no other page has.
    link: PathBuf,
    speed: Speed,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    generation: u8,
    is_faulty: bool,
    functions: [ClockFunction; CLOCKS as usize],
}

/// A clock reading taken inside a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClockReading {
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
        Page::with_speed(Speed::REAL)
    }

    pub(super) fn with_speed(speed: Speed) -> anyhow::Result<Page> {
        static CREATED: AtomicU64 = AtomicU64::new(0);
        let name = format!("ordeal-clocks-{}", CREATED.fetch_add(1, Ordering::Relaxed));
        let file = File::from(memfd_create(&*name, MFdFlags::MFD_CLOEXEC).context("create the clock page")?);
        file.set_len(PAGE_BYTES).context("size the clock page")?;
        Ok(Page { file, link: format!("/memfd:{name} (deleted)").into(), speed, state: Mutex::default() })
    }

    pub(super) fn file(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }

    pub(super) fn speed(&self) -> Speed {
        self.speed
    }

    /// Makes all clocks correct at once. No process may be using the page, since a monotonic clock may go back.
    pub fn reset(&self) -> anyhow::Result<()> {
        let mut state = self.state.locked();
        *state = State::default();
        self.write(GENERATION, &vec![0; PAGE_BYTES.try_into()?])
    }

    /// Returns the descriptor that a process has of the page. It only reads links, since asking a file could block.
    pub(super) fn descriptor_in(&self, process: Pid) -> Option<u64> {
        let mut descriptors = std::fs::read_dir(format!("/proc/{process}/fd")).ok()?.flatten();
        let found =
            descriptors.find(|it| std::fs::read_link(it.path()).is_ok_and(|link| link == self.link))?;
        found.file_name().to_str()?.parse().ok()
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
    pub fn set(&self, fault: Option<ClockFault>) -> anyhow::Result<()> {
        let mut state = self.state.locked();
        state.is_faulty = fault.is_some();
        state.generation = state.generation.wrapping_add(1);
        self.write(GENERATION, &[state.generation])?;
        // Readers wait from here on, so the true time is read after their last reading.
        for clock in WALL {
            let function = |now| fault.map_or_else(ClockFunction::default, |fault| fault.real(now));
            self.update(clock, &mut state, |_, now| function(now))?;
        }
        for clock in MONOTONIC {
            let function = |last: &ClockFunction, now| {
                fault.map_or_else(|| last.corrected(now), |fault| fault.monotonic(last, now))
            };
            self.update(clock, &mut state, function)?;
        }
        state.generation = state.generation.wrapping_add(1);
        self.write(GENERATION, &[state.generation])
    }

    /// Returns whether a fault is active.
    #[must_use]
    pub fn is_faulty(&self) -> bool {
        self.state.locked().is_faulty
    }

    fn update(
        &self,
        clock: ClockId,
        state: &mut State,
        function: impl FnOnce(&ClockFunction, i64) -> ClockFunction,
    ) -> anyhow::Result<()> {
        // Alarm clocks are unavailable on machines without an RTC.
        let Ok(now) = epoch::now(clock, self.speed) else { return Ok(()) };
        let slot = slot(clock);
        let function = function(&state.functions[slot], now);
        state.functions[slot] = function;
        let mut bytes = [0; 48];
        for (offset, value) in [
            (FROM, function.from),
            (OFFSET, function.ahead),
            (DRIFT, function.slope),
            (HALF_PERIOD, function.beat),
            (AMPLITUDE, function.swing),
            (OFFSET_MIN, function.least),
        ] {
            let offset = usize::try_from(offset).expect("offsets are positive");
            bytes[offset..offset + 8].copy_from_slice(&value.to_le_bytes());
        }
        self.write(SLOTS + 64 * clock.as_raw(), &bytes)
    }

    /// Returns a reading of `clock`, taken when the process next reads the time.
    ///
    /// # Errors
    /// If the process does not read the time through the vDSO within `timeout`.
    pub(crate) fn read_clock(&self, clock: ClockId, timeout: Duration) -> anyhow::Result<ClockReading> {
        self.write(READY, &[0])?;
        self.write(REQUEST, &[u8::try_from(clock.as_raw() + 1).context("unsupported clock id")?])?;
        let deadline = Instant::now() + timeout;
        while Instant::now() < deadline {
            if let Some(reading) = self.answer(clock)? {
                return Ok(reading);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        self.write(REQUEST, &[0])?;
        anyhow::bail!("it did not read its clock within {timeout:?}")
    }

    /// Returns the requested reading, if it is available.
    fn answer(&self, clock: ClockId) -> anyhow::Result<Option<ClockReading>> {
        if self.read::<1>(READY)? == [0] {
            return Ok(None);
        }
        let state = self.state.locked();
        let reading = ClockReading {
            raw: i64::from_le_bytes(self.read(RAW)?),
            seen: i64::from_le_bytes(self.read(SEEN)?),
        };
        let expected = state.functions[slot(clock)].seen(reading.raw);
        ensure!(
            reading.seen == expected,
            "it read {} instead of {expected} at {}",
            reading.seen,
            reading.raw
        );
        Ok(Some(reading))
    }

    /// Takes readings until they confirm the fault, or its absence, and describes them.
    ///
    /// # Errors
    /// If the readings show anything else.
    pub fn prove(&self, fault: Option<ClockFault>, timeout: Duration) -> anyhow::Result<String> {
        let real = || self.read_clock(ClockId::CLOCK_REALTIME, timeout);
        match fault {
            Some(ClockFault::Jump { ms }) => {
                let ahead = real()?.ahead_ms();
                ensure!(ahead == ms, "its real time is {ahead} ms ahead instead of {ms} ms");
                Ok(format!("its real time is {ahead:+} ms off"))
            }
            Some(ClockFault::Strobe { ms }) => {
                let deadline = Instant::now() + timeout;
                let (mut saw_true, mut saw_offset) = (false, false);
                while !(saw_true && saw_offset) {
                    let ahead = real()?.ahead_ms();
                    ensure!(
                        ahead == 0 || ahead == ms,
                        "its real time is {ahead} ms ahead instead of 0 or {ms} ms"
                    );
                    ensure!(Instant::now() < deadline, "its real time stays {ahead} ms ahead");
                    saw_true |= ahead == 0;
                    saw_offset |= ahead != 0;
                }
                Ok(format!("its real time was right, and {ms:+} ms off"))
            }
            Some(ClockFault::Leap { ms }) => {
                let ahead = self.read_clock(ClockId::CLOCK_MONOTONIC, timeout)?.ahead_ms();
                ensure!(ahead >= i64::from(ms), "its monotonic clock is {ahead} ms ahead instead of {ms} ms");
                Ok(format!("its monotonic clock is {ahead:+} ms off"))
            }
            Some(ClockFault::Pace { percent }) => self.measure(percent, timeout),
            None => {
                let ahead = real()?.ahead_ms();
                ensure!(ahead == 0, "its real time is still {ahead} ms ahead");
                // The clock may still be converging; `read_clock` has checked its parameters.
                let ahead = self.read_clock(ClockId::CLOCK_MONOTONIC, timeout)?.ahead_ms();
                ensure!(ahead >= 0, "its monotonic clock is still {ahead} ms ahead");
                Ok(match ahead {
                    0 => "its real time and its monotonic clock are right".to_owned(),
                    _ => format!(
                        "its real time is right; its monotonic clock, {ahead:+} ms off, runs slowly until it is right"
                    ),
                })
            }
        }
    }

    /// Verifies the speed of the monotonic clock.
    fn measure(&self, percent: u32, timeout: Duration) -> anyhow::Result<String> {
        let first = self.read_clock(ClockId::CLOCK_MONOTONIC, timeout)?;
        let deadline = Instant::now() + timeout;
        loop {
            let next = self.read_clock(ClockId::CLOCK_MONOTONIC, timeout)?;
            let (passed, seen) = (next.raw - first.raw, next.seen - first.seen);
            if passed >= DRIFT_INTERVAL_NS {
                let expected = passed * i64::from(percent) / 100;
                // Both are rounded down.
                let right = (seen - expected).abs() <= 2;
                ensure!(
                    right,
                    "its monotonic clock advanced {seen} ns in {passed} ns, instead of {expected} ns"
                );
                let (passed, seen) = (passed / 1_000, seen / 1_000);
                return Ok(format!("its monotonic clock advanced {seen} µs in {passed} µs"));
            }
            ensure!(Instant::now() < deadline, "it has stopped reading its clock");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn write(&self, offset: i32, bytes: &[u8]) -> anyhow::Result<()> {
        let offset = u64::try_from(offset).context("negative page offset")?;
        self.file.write_all_at(bytes, offset).context("write the clocks of a process")
    }

    fn read<const COUNT: usize>(&self, offset: i32) -> anyhow::Result<[u8; COUNT]> {
        let mut bytes = [0; COUNT];
        let offset = u64::try_from(offset).context("negative page offset")?;
        self.file.read_exact_at(&mut bytes, offset).context("read the clocks of a process")?;
        Ok(bytes)
    }
}

impl ClockReading {
    /// Returns the offset from the true time, in whole milliseconds.
    #[must_use]
    pub(crate) fn ahead_ms(&self) -> i64 {
        (self.seen - self.raw) / 1_000_000
    }
}

fn slot(clock: ClockId) -> usize {
    usize::try_from(clock.as_raw()).expect("supported clock ids are not negative")
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    /// Answers like a process that ignores the page's parameters.
    fn unpatched_process(page: &Page, stop: &AtomicBool) {
        while !stop.load(Ordering::Relaxed) {
            let [requested] = page.read::<1>(REQUEST).unwrap();
            if requested > 0 {
                page.write(REQUEST, &[0]).unwrap();
                let now = epoch::now(ClockId::from_raw(i32::from(requested) - 1), Speed::REAL)
                    .unwrap()
                    .to_le_bytes();
                page.write(RAW, &now).unwrap();
                page.write(SEEN, &now).unwrap();
                page.write(READY, &[1]).unwrap();
            }
            std::thread::yield_now();
        }
    }

    #[test]
    fn a_fault_without_effect_fails_verification() {
        let (page, stop) = (Page::new().unwrap(), AtomicBool::new(false));
        std::thread::scope(|scope| {
            scope.spawn(|| unpatched_process(&page, &stop));
            let timeout = Duration::from_secs(10);
            let right = page.set(None).and_then(|()| page.prove(None, timeout));
            let faults =
                ["jump=+5ms", "jump=-3600000ms", "strobe=250ms", "leap=900ms", "pace=0%", "pace=150%"];
            let proofs = faults.map(|text| {
                let fault = text.parse().expect(text);
                page.set(Some(fault)).and_then(|()| page.prove(Some(fault), timeout))
            });
            stop.store(true, Ordering::Relaxed);
            assert_eq!(right.unwrap(), "its real time and its monotonic clock are right");
            for (text, proof) in faults.iter().zip(proofs) {
                let error = proof.expect_err(text).to_string();
                assert!(error.contains("it read"), "{text}: {error}");
            }
        });
    }
}
