//! Progress on stderr: a spinner on a terminal, and otherwise an occasional line. A closed pipe is ignored.

use std::io::{IsTerminal, Write};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};

pub use crate::exit::explain;
use crate::waits::Waits;

/// The interval between progress lines if stderr is not a terminal.
const PLAIN_EVERY: Duration = Duration::from_secs(5);

/// The progress display.
#[derive(Debug)]
pub struct Screen {
    spinner: Option<ProgressBar>,
    last_plain: Mutex<Instant>,
    silent: bool,
    pub waits: Waits,
}

impl Screen {
    /// Creates a display, with a spinner if stderr is a terminal that supports one.
    #[must_use]
    pub fn new() -> Self {
        let spinner = std::io::stderr().is_terminal().then(|| {
            let style =
                ProgressStyle::with_template("{spinner} {elapsed} {msg}").expect("a constant template");
            let spinner = ProgressBar::new_spinner().with_style(style);
            spinner.enable_steady_tick(Duration::from_millis(100));
            spinner
        });
        let waits = Waits::shown(spinner.clone());
        Screen { spinner, last_plain: Mutex::new(Instant::now()), silent: false, waits }
    }

    /// Creates a display that prints nothing, for one of many runs. Its findings are in its verdict.
    #[must_use]
    pub fn silent() -> Self {
        Screen {
            spinner: None,
            last_plain: Mutex::new(Instant::now()),
            silent: true,
            waits: Waits::default(),
        }
    }

    /// Prints a permanent line.
    pub fn say(&self, line: &str) {
        match &self.spinner {
            Some(spinner) => spinner.suspend(|| say(line)),
            None if self.silent => {}
            None => say(line),
        }
    }

    /// Updates the progress line.
    pub fn progress(&self, line: impl FnOnce() -> String) {
        if let Some(spinner) = &self.spinner {
            return spinner.set_message(line());
        }
        if self.silent {
            return;
        }
        let mut last = self.last_plain.lock().expect("the lock is not poisoned");
        if last.elapsed() >= PLAIN_EVERY {
            *last = Instant::now();
            say(&line());
        }
    }

    /// Removes the spinner.
    pub fn clear(&self) {
        self.spinner.iter().for_each(ProgressBar::finish_and_clear);
    }
}

impl Default for Screen {
    fn default() -> Self {
        Screen::new()
    }
}

/// Prints a line to stderr.
pub fn say(line: &str) {
    // A closed pipe is not an error.
    let _ = writeln!(std::io::stderr(), "{line}");
}

#[cfg(test)]
mod tests {
    use anyhow::Context;

    use super::*;

    #[test]
    fn causes_are_printed_once_and_hints_come_last() {
        let error = Err::<(), _>(anyhow::anyhow!("no such file")).context("a.json: no such file\nhint: look");
        assert_eq!(explain(&error.unwrap_err()), "a.json: no such file\nhint: look");
        let error = Err::<(), _>(anyhow::anyhow!("busy\nhint: wait")).context("open the lab").unwrap_err();
        assert_eq!(explain(&error), "open the lab: busy\nhint: wait");
    }
}
