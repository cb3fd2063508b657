//! SIGINT and SIGTERM: the first asks the run to end early, the second ends it at once.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ordeal_base::latch::Latch;
use ordeal_base::threads::Lock;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use super::progress::say;
use crate::exit::Cause;

/// Signals closer together than this count as one, since a terminal and a parent may both forward a Ctrl-C.
const SAME_SIGNAL: Duration = Duration::from_millis(300);

/// Records whether the user has interrupted the process. All runs of a process share it, and each registers
/// its own latch.
#[derive(Debug, Clone, Default)]
pub struct Interrupt {
    is_requested: Arc<AtomicBool>,
    stop: Arc<Mutex<Arc<Latch>>>,
}

impl Interrupt {
    /// Watches for signals and sets `stop` at the first one, or immediately if one has already arrived.
    ///
    /// # Errors
    /// If the signal handler cannot be installed.
    pub fn watch(stop: Arc<Latch>) -> std::io::Result<Interrupt> {
        let notice =
            "interrupted: healing the cluster and checking the history so far; interrupt again to exit now";
        Interrupt::watch_with_notice(stop, notice)
    }

    /// Like [`watch`](Self::watch). The first caller in a process decides which `notice` a signal prints.
    pub fn watch_with_notice(stop: Arc<Latch>, notice: &'static str) -> std::io::Result<Interrupt> {
        static WATCH: Mutex<Option<Interrupt>> = Mutex::new(None);
        let mut installed = WATCH.locked();
        if installed.is_none() {
            let interrupt = Interrupt::default();
            interrupt.listen(notice)?;
            *installed = Some(interrupt);
        }
        let interrupt = installed.clone().expect("initialized above");
        *interrupt.stop.locked() = stop;
        if interrupt.is_requested() {
            interrupt.stop.locked().set();
        }
        Ok(interrupt)
    }

    fn listen(&self, notice: &'static str) -> std::io::Result<()> {
        let watch = self.clone();
        let mut signals = Signals::new([SIGINT, SIGTERM])?;
        std::thread::Builder::new().name("signals".to_owned()).spawn(move || {
            let mut first: Option<Instant> = None;
            for _ in signals.forever() {
                match first {
                    None => {
                        first = Some(Instant::now());
                        watch.is_requested.store(true, Ordering::SeqCst);
                        watch.stop.locked().set();
                        say(notice);
                    }
                    Some(first) if first.elapsed() < SAME_SIGNAL => {}
                    // The nodes die with this process.
                    Some(_) => std::process::exit(i32::from(Cause::Interrupted.code())),
                }
            }
        })?;
        Ok(())
    }

    /// Returns whether the user has interrupted the run.
    #[must_use]
    pub fn is_requested(&self) -> bool {
        self.is_requested.load(Ordering::SeqCst)
    }
}
