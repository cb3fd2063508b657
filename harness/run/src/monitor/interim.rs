//! Checks the part of the history that has been recorded so far, so that a run can tell of a violation before its end.
//!
//! Operations that are still open count as unknown, and no read is final yet. A violation in such a prefix is therefore
//! one of the whole history. This works for every built-in model and promise, but takes seconds to notice anything.
//! [`super::online`] is the checker that can freeze the nodes in time.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use ordeal_base::latch::Latch;
use ordeal_base::threads::alongside;
use ordeal_history::{Budget, Verdict};
use ordeal_output::exit::Cause;
use ordeal_output::problem::signature::signature;
use ordeal_results::artifacts::Event;
use ordeal_results::verdict::histories;
use ordeal_results::verdict::histories::RunHistory;
use ordeal_results::verdict::workload::check_alone;

use crate::request::AfterFailure;
use crate::state::RunState;

/// The shortest pause between two checks.
const PAUSE_MIN: Duration = Duration::from_secs(2);
/// A pause lasts this many times as long as the check before it, so that the nodes keep the processors.
const PAUSE_FACTOR: u32 = 50;
/// The same while the run waits for recovery, which a violation would end.
const WAITING_PAUSE_FACTOR: u32 = 4;
const BUDGET: Budget = Budget { time: Duration::from_secs(1), memory_bytes: 256 << 20 };
/// The rest of a longer history is left to the final check.
const HISTORY_BYTES_MAX: u64 = 64 << 20;

/// A copy of the complete lines of a history. A checker may read its file several times, so that must not grow meanwhile.
struct Prefix {
    /// The history, whose path is that of the copy.
    history: RunHistory,
    original: PathBuf,
    copy: File,
    bytes: u64,
}

/// Checks the histories of a run again and again.
pub(crate) struct InterimChecker<'a> {
    pub run: &'a RunState<'a>,
}

impl InterimChecker<'_> {
    /// Runs `work`, and meanwhile checks the histories until one has a violation or the final reads begin.
    pub(crate) fn during(&self, work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
        let check = |(), over: &Latch| {
            // The final check meets any error again, and reports it.
            let _ = self.check_prefixes(over);
            Ok(())
        };
        alongside([()], check, work).map(drop)
    }

    fn check_prefixes(&self, over: &Latch) -> anyhow::Result<()> {
        let dir = &self.run.session.dir;
        let mut prefixes = Vec::new();
        // A user's checker may need the whole history.
        for history in histories::of_run(dir, &BUDGET)?.into_iter().filter(|it| it.model.is_some()) {
            prefixes.push(Prefix::new(history)?);
        }
        let mut last_check = Instant::now();
        let mut cost = Duration::ZERO;
        while !over.wait(PAUSE_MIN) && self.run.monitor.early_violation.get().is_none() {
            let is_waiting = self.run.recovery.waiting_for().is_some();
            if last_check.elapsed() < cost * if is_waiting { WAITING_PAUSE_FACTOR } else { PAUSE_FACTOR } {
                continue;
            }
            let began = Instant::now();
            for prefix in &mut prefixes {
                if !prefix.extend()? {
                    continue;
                }
                // A final read is binding only if it is the last one of its node.
                if histories::final_from_ns(dir) != u64::MAX {
                    return Ok(());
                }
                if let Ok((Verdict::Invalid, kind, _)) = check_alone(&prefix.history) {
                    self.announce_violation(kind);
                    return Ok(());
                }
            }
            last_check = Instant::now();
            cost = began.elapsed();
        }
        Ok(())
    }

    fn announce_violation(&self, kind: String) {
        let run = self.run;
        let is_sought = run.spec.guidance.sought == Some(signature(Cause::NotLinearizable, &kind));
        let stops = is_sought || run.spec.guidance.after_failure == AfterFailure::Stop;
        let next = if stops { "ends" } else { "continues" };
        let line = format!("violation seen: {kind}; the run {next}, and its summary will explain it");
        if run.monitor.early_violation.set(kind.clone()).is_ok() {
            let event = Event::ViolationSeen { at_ns: run.session.now_ns(), kind };
            run.session.report_error(run.session.events.write(&event).map_err(Into::into));
            run.session.screen.say(&line);
        }
        if stops {
            run.session.stop.set();
        }
    }
}

impl Prefix {
    fn new(mut history: RunHistory) -> io::Result<Prefix> {
        // The file has no name, so even a run that is killed leaves nothing behind.
        let copy = tempfile::tempfile()?;
        let path = format!("/proc/self/fd/{}", copy.as_raw_fd());
        let original = std::mem::replace(&mut history.recording.path, path.into());
        Ok(Prefix { history, original, copy, bytes: 0 })
    }

    /// Copies the new lines, and returns whether there were any.
    fn extend(&mut self) -> io::Result<bool> {
        // The history of a second workload is created when its clients start.
        let Ok(mut original) = File::open(&self.original) else { return Ok(false) };
        original.seek(SeekFrom::Start(self.bytes))?;
        let mut added = Vec::new();
        original.take(HISTORY_BYTES_MAX - self.bytes).read_to_end(&mut added)?;
        let Some(last_newline) = memchr::memrchr(b'\n', &added) else { return Ok(false) };
        self.copy.write_all(&added[..=last_newline])?;
        self.bytes += last_newline as u64 + 1;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use ordeal_system::Capabilities;
    use ordeal_workload::{Recording, registry};

    use super::*;

    #[test]
    fn a_prefix_has_a_violation_only_if_no_later_operation_can_excuse_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("history.jsonl");
        let set = registry::find("set", &Capabilities::default()).unwrap();
        let recording = Recording::new(path.clone(), false, Vec::new(), Budget::default());
        let mut prefix = Prefix::new(RunHistory::alone(&set, recording, u64::MAX)).unwrap();
        assert!(!prefix.extend().unwrap(), "there is no file yet");

        let mut file = File::create(path).unwrap();
        let mut time = 0;
        let mut record = |process: u32, kind: &str, function: &str, value: &str| {
            time += 1;
            // The line before this one ends only now, so the file always has a torn line.
            let start = if time == 1 { "" } else { "}\n" };
            let fields = format!(r#""f":"{function}","key":"s","value":{value},"time":{time}"#);
            write!(file, r#"{start}{{"process":{process},"type":"{kind}",{fields}"#).unwrap();
        };
        record(0, "invoke", "add", "1");
        record(0, "ok", "add", "1");
        record(0, "invoke", "add", "2");
        // This read shows an add that is still open, and lacks an element that may yet return.
        record(1, "invoke", "read", "null");
        record(1, "ok", "read", "[2]");
        record(1, "invoke", "read", "null");
        record(1, "ok", "read", "[3]");
        assert!(prefix.extend().unwrap() && !prefix.extend().unwrap());
        assert_ne!(check_alone(&prefix.history).unwrap().0, Verdict::Invalid);

        record(1, "invoke", "read", "null");
        assert!(prefix.extend().unwrap());
        let (verdict, kind, _) = check_alone(&prefix.history).unwrap();
        assert_eq!((verdict, kind.as_str()), (Verdict::Invalid, "phantom element"));
    }
}
