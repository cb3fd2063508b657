//! Says what a run is waiting for, while it shows no other progress.
//!
//! Waits nest: the start of a cluster contains the wait for one node. The outermost has the clock, so that many short
//! waits add up, and the innermost gives the words. A thread prints them, because most waits block.

use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use ordeal_base::latch::Latch;
use ordeal_base::text::{head, one_line};
use ordeal_base::threads::Lock;

/// Without a spinner, a wait gets a line after this time, and again after each further one.
const LINE_INTERVAL: Duration = Duration::from_secs(5);
/// The words may quote a node's reply.
const SUBJECT_CHARS_MAX: usize = 200;

/// The waits of one thread. The default shows nothing.
#[derive(Debug, Clone, Default)]
pub struct Waits {
    output: Output,
    /// Their descriptions, the outermost first.
    subjects: Arc<Mutex<Vec<String>>>,
}

/// A wait, which ends when this is dropped.
#[must_use]
pub struct Wait {
    waits: Waits,
    depth: usize,
    ended: Arc<Latch>,
}

#[derive(Debug, Clone, Default)]
enum Output {
    #[default]
    None,
    Spinner(ProgressBar),
    Lines,
}

impl Waits {
    /// Shows each wait at once beside the spinner, or without one prints a line about each long wait.
    pub fn shown(spinner: Option<ProgressBar>) -> Waits {
        Waits { output: spinner.map_or(Output::Lines, Output::Spinner), ..Waits::default() }
    }

    /// Begins a wait. `subject` completes "waiting for".
    pub fn begin(&self, subject: &str) -> Wait {
        let depth = {
            let mut subjects = self.subjects.locked();
            subjects.push(String::new());
            subjects.len() - 1
        };
        let wait = Wait { waits: self.clone(), depth, ended: Arc::default() };
        wait.set(subject);
        if depth == 0 && matches!(self.output, Output::Lines) {
            let waits = self.clone();
            let ended = Arc::clone(&wait.ended);
            // Without the thread, the wait is only silent.
            let _ =
                std::thread::Builder::new().name("wait".to_owned()).spawn(move || waits.print_until(&ended));
        }
        wait
    }

    /// Runs `work` as a wait for `subject`.
    pub fn during<T>(&self, subject: &str, work: impl FnOnce() -> T) -> T {
        let _wait = self.begin(subject);
        work()
    }

    /// Prints a permanent line about a wait that was in vain.
    pub fn note(&self, line: &str) {
        match &self.output {
            Output::None => {}
            Output::Spinner(spinner) => spinner.suspend(|| say(line)),
            Output::Lines => say(line),
        }
    }

    fn print_until(&self, ended: &Latch) {
        let since = Instant::now();
        while !ended.wait(LINE_INTERVAL) {
            if let Some(line) = self.line() {
                say(&format!("{} s: {line}", since.elapsed().as_secs()));
            }
        }
    }

    /// Describes the innermost wait.
    pub fn line(&self) -> Option<String> {
        self.subjects.locked().last().map(|subject| format!("waiting for {subject}"))
    }

    fn update_spinner(&self) {
        if let Output::Spinner(spinner) = &self.output {
            spinner.set_message(self.line().unwrap_or_default());
        }
    }
}

impl Wait {
    /// Changes what the wait is for.
    pub fn set(&self, subject: &str) {
        if let Some(own) = self.waits.subjects.locked().get_mut(self.depth) {
            *own = head(&one_line(subject), SUBJECT_CHARS_MAX);
        }
        self.waits.update_spinner();
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        self.ended.set();
        self.waits.subjects.locked().truncate(self.depth);
        self.waits.update_spinner();
    }
}

fn say(line: &str) {
    // A closed pipe is not an error.
    let _ = writeln!(std::io::stderr(), "{line}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_innermost_wait_is_shown_on_one_line() {
        let spinner = ProgressBar::hidden();
        let waits = Waits::shown(Some(spinner.clone()));
        let outer = waits.begin("the nodes");
        waits.during("n1\nto be ready", || {
            outer.set("the cluster");
            assert_eq!(spinner.message(), "waiting for n1 to be ready");
        });
        assert_eq!(spinner.message(), "waiting for the cluster");
        drop(outer);
        assert_eq!(spinner.message(), "");
    }
}
