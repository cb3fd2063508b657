//! Follows the log of a node with the user's command, which is started again if it ends.
//!
//! Many such commands begin with old lines. A crash among them is not the run's, so lines count only once the run has begun,
//! and a command that starts again must get past the lines that it has already printed.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use ordeal_base::latch::Latch;
use ordeal_output::secrets::Foreign;

use super::script;
use super::shell::{Connections, Received, Shell};

/// The old lines are over after this long without a line, or at the latest after the second time.
const QUIET_TIME: Duration = Duration::from_millis(500);
const BACKLOG_TIME_MAX: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// The command that prints a log, and the machine on which it runs.
pub(super) struct LogCommand {
    pub(super) connections: Arc<Connections>,
    pub(super) command: String,
}

#[derive(Default)]
struct SeenLines {
    hasher: RandomState,
    hashes: HashSet<u64>,
}

impl LogCommand {
    /// Returns once the old lines are over. The thread then passes each new one to `take`, until `stop` is set.
    pub(super) fn follow(
        self,
        stop: Arc<Latch>,
        take: impl Fn(&[u8]) + Send + 'static,
    ) -> anyhow::Result<JoinHandle<()>> {
        let (sender, started) = mpsc::channel();
        let thread = thread::Builder::new().name("log".to_owned()).spawn(move || {
            let mut seen = SeenLines::default();
            let first = self.start().and_then(|shell| skip_backlog(shell, &mut seen));
            let mut shell = match first {
                Ok(shell) => Some(shell),
                Err(error) => return drop(sender.send(Err(error))),
            };
            let _ = sender.send(Ok(()));
            let mut is_repeating = false;
            while !stop.is_set() {
                match shell.as_mut().map(|shell| shell.receive(Instant::now() + POLL_INTERVAL)) {
                    Some(Ok(Received::Nothing)) => {}
                    Some(Ok(Received::Line(line))) => {
                        is_repeating &= !seen.insert(&line);
                        if !is_repeating {
                            take(&line);
                        }
                    }
                    // Its node or its host may be restarting.
                    Some(Ok(Received::End(_)) | Err(_)) => shell = None,
                    None if stop.wait(RESTART_PAUSE) => {}
                    None => (shell, is_repeating) = (self.start().ok(), true),
                }
            }
        })?;
        started.recv().context("the thread of the log has ended")??;
        Ok(thread)
    }

    fn start(&self) -> anyhow::Result<Shell> {
        let mut shell = self.connections.open()?;
        shell.start(&script::follow(&self.command));
        Ok(shell)
    }
}

impl SeenLines {
    /// Returns whether the line is new.
    fn insert(&mut self, line: &[u8]) -> bool {
        self.hashes.insert(self.hasher.hash_one(line))
    }
}

fn skip_backlog(mut shell: Shell, seen: &mut SeenLines) -> anyhow::Result<Shell> {
    let since = Instant::now();
    let mut last = Vec::new();
    while since.elapsed() < BACKLOG_TIME_MAX {
        let received = shell.receive(Instant::now() + QUIET_TIME)?;
        ensure!(
            !matches!(received, Received::End(_)),
            "the command has ended{}\nhint: it must go on printing new lines, as `tail -n 0 -F FILE` does",
            Foreign::new(String::from_utf8_lossy(&last)).quoted_tail()
        );
        let Received::Line(line) = received else { break };
        seen.insert(&line);
        last = line;
    }
    Ok(shell)
}
