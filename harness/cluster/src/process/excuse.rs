//! Decides, without I/O, whether the way in which an external system has ended is a crash.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use nix::sys::signal::Signal;
use ordeal_system::stack_trace;

/// Shells, containers and the JVM report a signal as this plus its number.
const SIGNAL_CODE_BASE: i32 = 128;

/// Returns whether a node that was asked to stop has crashed instead. `output` is what it has printed since the request.
///
/// Many servers answer a stop signal with an exit code of their own, so that alone is no crash.
pub(super) fn has_crashed_at_stop(
    status: ExitStatus,
    output: &str,
    is_crash_line: impl Fn(&str) -> bool,
) -> bool {
    const ABORT: i32 = Signal::SIGABRT as i32;
    match status.code() {
        None => status.signal() == Some(ABORT),
        Some(0) => false,
        Some(code) if (SIGNAL_CODE_BASE + 1..SIGNAL_CODE_BASE + 65).contains(&code) => {
            code == SIGNAL_CODE_BASE + ABORT
        }
        Some(_) => {
            stack_trace::summary(output).is_some()
                || output.lines().any(is_panic)
                || output.lines().any(is_crash_line)
        }
    }
}

/// A Go panic counts even if the log lacks its frames.
fn is_panic(line: &str) -> bool {
    line.starts_with("panic: ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_is_a_crash_if_it_aborts_or_reports_one() {
        let code = |code: i32| ExitStatus::from_raw(code << 8);
        let signal = |signal: Signal| ExitStatus::from_raw(signal as i32);
        let python =
            "Traceback (most recent call last):\n  File \"a.py\", line 1, in stop\nKeyError: 'term'\n";
        for (case, status, output, is_crash) in [
            ("a double free", signal(Signal::SIGABRT), "", true),
            ("the same behind a shell", code(134), "", true),
            ("a panic", code(2), "panic: close of closed channel\n", true),
            ("an uncaught error", code(1), python, true),
            ("a crash pattern", code(1), "BUG in shutdown\n", true),
            ("a code of its own", code(1), "received SIGTERM\n", false),
            ("a handled error", code(0), python, false),
            ("an interrupt behind a shell", code(130), python, false),
            ("an interrupt", signal(Signal::SIGINT), python, false),
            ("the end of its grace period", signal(Signal::SIGKILL), python, false),
        ] {
            assert_eq!(
                has_crashed_at_stop(status, output, |line| line.starts_with("BUG")),
                is_crash,
                "{case}"
            );
        }
    }
}
