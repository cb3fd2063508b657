//! The signals that no program sends itself on purpose, and the forms that runtimes give them.

use std::fmt;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::LazyLock;

use nix::sys::signal::Signal;
use regex_lite::Regex;
use serde::Deserialize;

/// Lines with which a program reports such a signal before it exits in some other way. The group that matches has the
/// signal's name or number.
const REPORTS: [&str; 5] = [
    // Go, in Go code and elsewhere.
    r"^\[signal (SIG[A-Z]+): ",
    r"^(SIG[A-Z]+): (?:segmentation violation|bus error|illegal instruction|floating-point exception)",
    // The JVM.
    r"^# +(SIG[A-Z]+) \(0x[0-9a-f]+\) at pc=",
    // PostgreSQL, about one of its processes.
    r"\(PID \d+\) was terminated by signal (\d+)",
    // MySQL, MariaDB and Redis.
    r"(?:(?:mysqld|mariadbd) got signal|crashed by signal:) (\d+)",
];
/// Go tests a divisor itself, and the JVM turns a fault in a mapped file into an error.
const TRANSLATIONS: [(&str, &str, FatalSignal); 3] = [
    ("panic: runtime error: ", "integer divide by zero", FatalSignal::Fpe),
    ("panic: runtime error: ", "invalid memory address", FatalSignal::Segv),
    ("Exception in thread ", "java.lang.InternalError: a fault occurred in", FatalSignal::Bus),
];

/// A signal that the processor raises for a wrong instruction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum FatalSignal {
    /// An invalid memory access.
    #[serde(rename = "SIGSEGV")]
    Segv,
    /// An access to a mapping that has no storage behind it.
    #[serde(rename = "SIGBUS")]
    Bus,
    /// An illegal instruction.
    #[serde(rename = "SIGILL")]
    Ill,
    /// An arithmetic error.
    #[serde(rename = "SIGFPE")]
    Fpe,
}

impl FatalSignal {
    const ALL: [FatalSignal; 4] = [Self::Segv, Self::Bus, Self::Ill, Self::Fpe];

    /// Returns the signal that ended a process. A shell reports that of its child as 128 plus the number.
    pub fn of_status(status: ExitStatus) -> Option<FatalSignal> {
        let number = status.signal().or_else(|| Some(status.code()? - 128))?;
        Self::ALL.into_iter().find(|it| it.signal() as i32 == number)
    }

    /// Returns the signal that a line of output reports.
    pub fn of_line(line: &str) -> Option<FatalSignal> {
        static REPORT: LazyLock<Regex> =
            LazyLock::new(|| Regex::new(&REPORTS.join("|")).expect("constant patterns"));
        // Every line of every node comes here, so most must be dismissed without the slower search.
        if !line.contains("SIG") && !line.contains(" signal") {
            let found =
                TRANSLATIONS.iter().find(|(start, text, _)| line.starts_with(start) && line.contains(text));
            return found.map(|(.., signal)| *signal);
        }
        let word = REPORT.captures(line)?.iter().skip(1).flatten().next()?.as_str();
        Self::ALL
            .into_iter()
            .find(|it| it.signal().as_str() == word || word.parse() == Ok(it.signal() as i32))
    }

    fn signal(self) -> Signal {
        match self {
            Self::Segv => Signal::SIGSEGV,
            Self::Bus => Signal::SIGBUS,
            Self::Ill => Signal::SIGILL,
            Self::Fpe => Signal::SIGFPE,
        }
    }
}

impl fmt::Display for FatalSignal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.signal().as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::FatalSignal::{Bus, Fpe, Ill, Segv};
    use super::*;

    #[test]
    fn reports_of_runtimes_are_recognized_and_mentions_are_not() {
        for (line, expected) in [
            ("[signal SIGSEGV: segmentation violation code=0x1 addr=0x0 pc=0x45d2e2]", Some(Segv)),
            ("[signal SIGBUS: bus error code=0x2 addr=0x7f3c pc=0x47]", Some(Bus)),
            ("SIGILL: illegal instruction", Some(Ill)),
            ("panic: runtime error: integer divide by zero", Some(Fpe)),
            ("#  SIGSEGV (0xb) at pc=0x00007f1c, pid=7, tid=8", Some(Segv)),
            ("LOG:  server process (PID 9) was terminated by signal 11: Segmentation fault", Some(Segv)),
            ("10:02:11 UTC - mysqld got signal 8 ;", Some(Fpe)),
            ("LOG:  server process (PID 9) was terminated by signal 6: Aborted", None),
            ("SIGABRT: abort", None),
            ("panic: cannot sync the log", None),
            ("installed a handler for signal SIGSEGV", None),
            ("SIGSEGV: [libjvm.so+0xf2], sa_mask[0]=1", None),
        ] {
            assert_eq!(FatalSignal::of_line(line), expected, "{line}");
        }
    }

    #[test]
    fn a_shell_passes_on_the_signal_of_its_child() {
        let statuses = [11, 139 << 8, 7, 6, 134 << 8, 11 << 8].map(ExitStatus::from_raw);
        assert_eq!(
            statuses.map(FatalSignal::of_status),
            [Some(Segv), Some(Segv), Some(Bus), None, None, None]
        );
    }
}
