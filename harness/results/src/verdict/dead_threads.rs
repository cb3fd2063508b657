//! Finds the threads that died of an uncaught error while their process lived on.
//!
//! Such a node has lost a part, such as its election timer or its compaction, so that is a crash unless a fault explains it.
//! A thread that takes its process with it, or that dies while Ordeal stops the node, is judged by that exit instead.

use std::collections::VecDeque;

use ordeal_base::mask;
use ordeal_client::wire::NodeId;
use ordeal_history::display::{moment, times};
use ordeal_output::problem::{Problem, ProblemKind, fatal_line};
use ordeal_plan::FaultKind;
use ordeal_system::uncaught::{HEADER_WORDS, REPORT_LINES_MAX, Uncaught};
use ordeal_system::{injected_error, uncaught};

use super::histories::phase_ns;
use crate::artifacts::{Event, FaultSpan, LogLine, RunDir, Warning, WarningKind, spans};

/// A process that exits within this time after a report has died of the same error.
const SURVIVAL_NS_MIN: u64 = 1_000_000_000;
/// A thread may need this long to die of an error that it has met at the end of a fault.
const REPORT_LAG_NS_MAX: u64 = 2_000_000_000;
/// The distinct errors that are reported. The first ones tend to cause the rest.
const WARNINGS_MAX: usize = 3;
/// The headers that are read in one log. A server may start a thread for each request.
const HEADERS_MAX: usize = 1_000;
/// The lines of a report that a warning keeps.
const LOG_LINES_MAX: usize = 40;

/// The dead threads of a run, one for each distinct error and the earliest first.
pub struct DeadThreads {
    pub crashes: Vec<Problem>,
    /// Those that a fault or a closed connection explains, or that the user has accepted.
    pub excused: Vec<Warning>,
}

/// A report in the log of a node.
struct Death {
    node: NodeId,
    at_ns: u64,
    /// When its process ended, if the log says so.
    exit_ns: Option<u64>,
    report: Uncaught,
}

/// A time in which Ordeal ended processes on purpose.
struct Shutdown {
    from_ns: u64,
    until_ns: u64,
}

/// Reads the logs of a run. `is_accepted` gets the error of a thread.
pub fn find(dir: &RunDir, events: &[Event], is_accepted: &dyn Fn(&str) -> bool) -> DeadThreads {
    let mut deaths = Vec::new();
    for name in dir.logged_nodes() {
        if let Ok(node) = name.parse()
            && dir.log_contains(&name, &HEADER_WORDS)
        {
            deaths.extend(deaths_of(node, dir.node_log_lines(&name)));
        }
    }
    let shutdowns = shutdowns(events);
    deaths.retain(|death| death.was_survived(&shutdowns));
    deaths.sort_by_key(|death| death.at_ns);
    let faults = spans(events);
    let (excused, crashes) = deaths.into_iter().partition(|death| {
        death.report.has_ended_with_connection
            || is_accepted(&death.report.error)
            || death.is_explained_by(&faults)
    });
    DeadThreads { crashes: by_error(crashes).iter().map(crash).collect(), excused: by_error(excused) }
}

fn by_error(deaths: Vec<Death>) -> Vec<Warning> {
    let mut groups: Vec<(String, Vec<Death>)> = Vec::new();
    for death in deaths {
        let template = mask::template(&death.report.error);
        match groups.iter_mut().find(|(other, _)| *other == template) {
            Some((_, group)) => group.push(death),
            None => groups.push((template, vec![death])),
        }
    }
    groups.iter().take(WARNINGS_MAX).map(|(_, group)| describe(group)).collect()
}

fn deaths_of(node: NodeId, mut lines: impl Iterator<Item = LogLine>) -> Vec<Death> {
    let mut deaths: Vec<Death> = Vec::new();
    let mut headers = 0;
    // The current line, and those that its report may have.
    let mut window = VecDeque::from_iter(lines.by_ref().take(REPORT_LINES_MAX));
    while let Some(line) = window.front() {
        if line.marks_exit() {
            for death in deaths.iter_mut().rev().take_while(|death| death.exit_ns.is_none()) {
                death.exit_ns = line.at_ns;
            }
        } else if headers < HEADERS_MAX && uncaught::may_be_header(&line.text) {
            headers += 1;
            let texts = window.iter().take_while(|line| !line.marks_exit()).map(|line| line.text.as_str());
            if let Some(at_ns) = line.at_ns
                && let Some(report) = uncaught::read(&Vec::from_iter(texts))
            {
                deaths.push(Death { node, at_ns, exit_ns: None, report });
            }
        }
        window.pop_front();
        window.extend(lines.next());
    }
    deaths
}

fn shutdowns(events: &[Event]) -> Vec<Shutdown> {
    let mut shutdowns = Vec::new();
    for span in spans(events).iter().filter(|span| span.stops_nodes()) {
        shutdowns.push(Shutdown { from_ns: span.asked_ns(), until_ns: span.verified_ns() });
    }
    if let Some(from_ns) = phase_ns(events, "stop") {
        shutdowns.push(Shutdown { from_ns, until_ns: u64::MAX });
    }
    shutdowns
}

impl Death {
    /// A disk or resource fault of the node explains a death while it lasts, and later one that names its error.
    fn is_explained_by(&self, faults: &[FaultSpan]) -> bool {
        let names_error = injected_error::is_reported_in(&self.report.lines.join("\n"));
        faults.iter().filter(|fault| fault.asked_ns() <= self.at_ns && fault.hits(self.node)).any(|fault| {
            match fault.kind.category() {
                FaultKind::Disk | FaultKind::Resources => {
                    names_error || fault.in_force(self.at_ns.saturating_sub(REPORT_LAG_NS_MAX), u64::MAX)
                }
                kind => kind == FaultKind::Damage,
            }
        })
    }

    fn was_survived(&self, shutdowns: &[Shutdown]) -> bool {
        let exit_ns = self.exit_ns.unwrap_or(u64::MAX);
        match shutdowns.iter().find(|shutdown| (shutdown.from_ns..=shutdown.until_ns).contains(&exit_ns)) {
            Some(shutdown) => self.at_ns < shutdown.from_ns,
            None => exit_ns.saturating_sub(self.at_ns) >= SURVIVAL_NS_MIN,
        }
    }
}

/// Describes the first of the deaths of one error, and counts the others.
fn describe(deaths: &[Death]) -> Warning {
    let Death { node, at_ns, report, .. } = &deaths[0];
    let mut nodes = Vec::from_iter(deaths.iter().map(|death| death.node));
    nodes.sort_unstable();
    nodes.dedup();
    let mut message = format!("{} died at {}, and {node} kept running", report.subject, moment(*at_ns));
    if deaths.len() > 1 {
        message += &format!(" ({}, on {})", times(deaths.len()), Warning::list(&nodes));
    }
    Warning {
        error: Some(report.error.clone()),
        log: report.lines.iter().take(LOG_LINES_MAX).cloned().collect(),
        ..Warning::new(WarningKind::DeadThread, nodes, *at_ns, message)
    }
}

fn crash(death: &Warning) -> Problem {
    let error = death.error.as_deref().unwrap_or_default();
    let problem = Problem::new(ProblemKind::Crash, &death.message)
        .quoting(error)
        .with_symptom(&format!("a thread died: {}", fatal_line::symptom(error)))
        .distinguished_by(error);
    Problem {
        log: Some(death.log.join("\n")),
        node: death.nodes.first().copied(),
        at_ns: Some(death.at_ns),
        ..problem
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write;
    use std::fs;

    use super::*;

    const PANIC: &str = "thread 'wal' panicked at src/wal.rs:7:1:\nentry 5 is torn";
    const EXIT: &str = "--- n1 has ended: exit code 1 ---";

    /// Returns the crashes of a run that stops its nodes at 10 s. Each node has texts with their times in milliseconds.
    fn sentences(logs: &[&[(u64, &str)]]) -> Vec<String> {
        let dir = tempfile::tempdir().unwrap();
        for (number, texts) in (1..).zip(logs) {
            let node = dir.path().join(format!("nodes/n{number}"));
            fs::create_dir_all(&node).unwrap();
            let mut log = String::new();
            let mut stamps = "ordeal-log-times 1 0\n".to_owned();
            for (ms, text) in *texts {
                writeln!(stamps, "{} {}", log.len(), ms * 1_000_000).unwrap();
                writeln!(log, "{text}").unwrap();
            }
            fs::write(node.join("log"), log).unwrap();
            fs::write(node.join("log.times"), stamps).unwrap();
        }
        let events = [Event::Phase { at_ns: 10_000_000_000, phase: "stop".to_owned() }];
        let found = find(&RunDir::new(dir.path().to_owned()), &events, &|error| error.contains("harmless"));
        found.crashes.iter().map(Problem::headline).collect()
    }

    #[test]
    fn a_thread_counts_only_if_its_process_outlives_it() {
        for (case, panic_ms, exit_ms, count) in [
            ("it lives until the end", 2_000, 10_100, 1),
            ("it is stopped soon after", 9_900, 10_100, 1),
            ("it exits much later", 2_000, 5_000, 1),
            ("it crashes", 2_000, 2_050, 0),
            ("it is shutting down", 10_050, 13_000, 0),
        ] {
            assert_eq!(sentences(&[&[(panic_ms, PANIC), (exit_ms, EXIT)]]).len(), count, "{case}");
        }
    }

    #[test]
    fn accepting_one_error_accepts_no_other() {
        let harmless = PANIC.replace("is torn", "is harmless");
        assert_eq!(sentences(&[&[(2_000, &harmless)]]), [""; 0]);
        assert_eq!(sentences(&[&[(2_000, &harmless), (3_000, PANIC)]]).len(), 1);
    }

    #[test]
    fn only_a_thread_without_a_name_may_end_with_its_connection() {
        let reset = PANIC.replace("entry 5 is torn", "Connection reset by peer (os error 104)");
        let crashes = |report: &str| sentences(&[&[(2_000, report)]]).len();
        assert_eq!(crashes(&reset.replace("'wal'", "'<unnamed>'")), 0);
        assert_eq!(crashes(&reset), 1);
        assert_eq!(crashes(&PANIC.replace("'wal'", "'<unnamed>'")), 1);
    }

    #[test]
    fn one_error_is_one_crash() {
        let later = PANIC.replace('5', "812");
        let expected = "thread \"wal\" died at 1.500 s, and n2 kept running (3 times, on n1 and n2): \
                        entry 5 is torn, at src/wal.rs:7:1";
        assert_eq!(sentences(&[&[(2_000, &later), (3_000, PANIC)], &[(1_500, PANIC)]]), [expected]);
    }
}
