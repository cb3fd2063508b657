//! Enforces `--timeout` and `--memory` in every phase of a check.
//!
//! A search gives up by itself, but reading, the rules and the explanations do not. So a second thread watches the
//! clock and the memory of the process. A thread cannot be killed, so past a limit the process has to end.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::OnceLock;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use nix::sys::resource::{Resource, getrlimit};
use ordeal_history::Budget;
use ordeal_history::check::spill::Parts;

/// A process touches a few MiB of new memory in this time.
const POLL_INTERVAL: Duration = Duration::from_millis(4);
/// The time in which a search that gave up can still report how far it got.
const GRACE: Duration = Duration::from_millis(500);
/// A smaller limit still splits the history, but the buffers and threads of a check need this much.
const MEMORY_BYTES_MIN: usize = 64 << 20;
/// Growing vectors, stacks and the allocator reserve several times the address space that they use.
const ADDRESS_SPACE_FACTOR: u64 = 6;

/// The limits for one file.
#[derive(Clone, Copy)]
pub(super) struct Watchdog {
    time: Duration,
    /// The part of `time` that has passed before the check begins.
    spent: Duration,
    memory_bytes: usize,
    /// The setting that determines `memory_bytes`.
    memory_source: &'static str,
}

impl Watchdog {
    pub(super) fn new(time: Duration, memory_mib: usize) -> Watchdog {
        let limits = [(Resource::RLIMIT_AS, "ulimit -v"), (Resource::RLIMIT_DATA, "ulimit -d")];
        let limits = limits.into_iter().filter_map(|(resource, name)| {
            Some((usize::try_from(getrlimit(resource).ok()?.0 / ADDRESS_SPACE_FACTOR).ok()?, name))
        });
        let (memory_bytes, memory_source) =
            limits.fold((memory_mib.saturating_mul(1 << 20), "--memory"), Ord::min);
        Watchdog { time, spent: Duration::ZERO, memory_bytes, memory_source }
    }

    /// Returns the limits that remain when `spent` has passed.
    pub(super) fn after(self, spent: Duration) -> Watchdog {
        Watchdog { spent, ..self }
    }

    /// Returns the limits of the search, which leave some memory for the history.
    pub(super) fn budget(self) -> Budget {
        let share_bytes = self.memory_bytes.max(MEMORY_BYTES_MIN) / 4 * 3;
        Budget {
            time: self.time.saturating_sub(self.spent),
            memory_bytes: self.memory_bytes.min(share_bytes),
        }
    }

    /// Runs `work`. Past a limit, `end` gets the reason on another thread, and must end the process.
    pub(super) fn watch<T>(self, work: impl FnOnce() -> T, end: impl FnOnce(String) -> ! + Send) -> T {
        // The allocator keeps what an earlier file used, so all files share the first baseline.
        static BASELINE_BYTES: OnceLock<usize> = OnceLock::new();
        let status = File::open("/proc/self/status").ok();
        let used_bytes = move || status.as_ref().and_then(resident_bytes).unwrap_or(0);
        let (started, baseline_bytes) = (Instant::now(), *BASELINE_BYTES.get_or_init(&used_bytes));
        std::thread::scope(|scope| {
            let (_running, done) = channel::<()>();
            scope.spawn(move || {
                while done.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    if let Some(reason) =
                        self.excess(started.elapsed(), used_bytes().saturating_sub(baseline_bytes))
                    {
                        Parts::remove_all();
                        match end(reason) {}
                    }
                }
            });
            work()
        })
    }

    fn excess(self, elapsed: Duration, used_bytes: usize) -> Option<String> {
        let Watchdog { time, spent, memory_bytes, memory_source } = self;
        if used_bytes > memory_bytes.max(MEMORY_BYTES_MIN) {
            return Some(format!(
                "the check needs more than {} MiB of memory; raise {memory_source}",
                memory_bytes >> 20
            ));
        }
        (spent + elapsed > time.saturating_add(GRACE))
            .then(|| format!("the check needs more than {time:?}; raise --timeout"))
    }
}

/// Returns the resident memory that is not backed by files.
fn resident_bytes(status: &File) -> Option<usize> {
    let mut buffer = [0; 4096];
    let length = status.read_at(&mut buffer, 0).ok()?;
    let text = String::from_utf8_lossy(&buffer[..length]);
    let kib: usize = text.split_once("RssAnon:")?.1.split_whitespace().next()?.parse().ok()?;
    Some(kib << 10)
}
