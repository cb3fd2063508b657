//! Each contrast, on a log of two nodes.

use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_plan::FaultKind;

use super::*;
use crate::diagnosis::fault_context::tests::span;
use crate::diagnosis::log_contrast::tests::counts;

const MS: u64 = 1_000_000;

/// A failure at 7 s, in a log with a line every 10 ms, by turns of n1 and n2. A kill begins at 3 s, and the window at 4 s.
struct Case {
    subject: Subject,
    failing: Vec<String>,
    contrast: Option<Contrast>,
    faults: Vec<FaultSpan>,
    suspects_ns: Vec<u64>,
}

impl Case {
    /// n1 has missed a value of `q1`, which is lost.
    fn lost() -> Case {
        Case {
            subject: Subject::new(["q1".to_owned()], [], Some("n1")),
            failing: Vec::new(),
            contrast: None,
            faults: vec![span(FaultKind::Kill, "kill n2", 3_000, 3_500)],
            suspects_ns: Vec::new(),
        }
    }

    /// These nodes have not recovered.
    fn stuck(nodes: &[u32]) -> Case {
        let problem = |node: &u32| Problem {
            node: Some(ordeal_client::wire::NodeId(*node)),
            ..Problem::new(ProblemKind::NotRecovered, "stuck")
        };
        let dir = tempfile::tempdir().unwrap();
        let problems = Vec::from_iter(nodes.iter().map(problem));
        let subject = Subject::of_problems(&problems, &RunDir::new(dir.path().to_owned()));
        Case { failing: subject.failed.clone(), subject, ..Case::lost() }
    }

    /// `text` gets the number of the line, which is even for n1.
    fn clues(&self, text: impl Fn(u64) -> String) -> Vec<RareLine> {
        let lines = (0..1_000).map(|at| LogLine {
            node: Some(format!("n{}", 1 + at % 2).into()),
            number: at / 2,
            ..LogLine::new(at * 10 * MS, text(at))
        });
        let mut peers = vec!["n1".to_owned(), "n2".to_owned()];
        peers.retain(|node| !self.failing.contains(node));
        let search = Search {
            subject: &self.subject,
            failing: self.failing.clone(),
            peers,
            clients_ns: 0,
            from_ns: 4_000 * MS,
            until_ns: 7_000 * MS,
            faults: &self.faults,
            suspects_ns: &self.suspects_ns,
            contrast: self.contrast.as_ref(),
        };
        search.clues(lines)
    }
}

fn texts(clues: &[RareLine]) -> Vec<&str> {
    clues.iter().map(|clue| clue.line.text.as_str()).collect()
}

#[test]
fn a_new_line_that_names_the_key_comes_first_and_routine_ones_do_not_count() {
    let found = Case::lost().clues(|at| match at {
        5 => "only before the faults".to_owned(),
        7 | 410 => "WARN corrupt files are truncated at each start".to_owned(),
        420 => "FATAL: the database is starting up".to_owned(),
        421 => "Caused by: Exception: FATAL: the database is starting up".to_owned(),
        500..600 => format!("WARN - duplicate for queue://q{}, redirecting {at}", at % 4),
        600 => "\tat a stack frame of q1".to_owned(),
        800 => "corrupt q1, after the failure".to_owned(),
        _ => format!("error {at} in a request for q1"),
    });
    let summary = Vec::from_iter(found.iter().map(|clue| (clue.line.at_ns.unwrap() / MS, clue.count)));
    assert_eq!(summary, [(5_970, 100), (4_210, 1)]);
    assert_eq!(
        (found[0].mentions.as_deref(), found[0].first_after.as_deref()),
        (Some("q1"), Some("kill n2"))
    );
}

#[test]
fn what_only_the_stuck_node_repeats_is_shown_at_its_last_time_before_the_failure() {
    let found = Case::stuck(&[1]).clues(|at| match at {
        0 | 1 | 352 | 362 | 372 => "WARNING: TLS is not configured".to_owned(),
        350 | 360 | 370 => "--- n1 starts as pid 7 ---".to_owned(),
        400.. if at % 10 == 0 => format!("ERROR vote {at} rejected"),
        400.. if at % 10 > 7 => "ERROR a slow disk".to_owned(),
        _ => "tick".to_owned(),
    });
    assert_eq!(texts(&found), ["ERROR vote 700 rejected", "ERROR a slow disk"]);
    assert_eq!((found[0].count, found[0].on_peers, found[1].on_peers), (60, Some(0), None));
}

#[test]
fn if_all_nodes_are_stuck_the_time_before_the_faults_is_the_contrast() {
    let found = Case::stuck(&[1, 2]).clues(|at| match at {
        400.. if at % 10 < 2 => "no leader".to_owned(),
        _ => "ERROR a slow disk".to_owned(),
    });
    assert_eq!((found[0].line.text.as_str(), found[0].on_peers), ("no leader", None));
}

#[test]
fn the_lines_of_a_peer_about_the_stuck_node_count_for_that_node() {
    let found = Case::stuck(&[1]).clues(|at| match at {
        400.. if at % 10 == 1 => "WARN rejecting 10.77.0.1:4647".to_owned(),
        400.. if at % 10 == 3 => "WARN slow client 10.77.0.12:80".to_owned(),
        400.. if at % 10 == 4 => "WARN election timeout".to_owned(),
        _ => "tick".to_owned(),
    });
    assert_eq!(texts(&found)[..2], ["WARN rejecting 10.77.0.1:4647", "WARN election timeout"]);
    assert_eq!(found[0].mentions.as_deref(), Some("n1"));
}

#[test]
fn a_plain_line_that_only_the_failing_runs_have_outranks_a_warning_that_all_have() {
    let text = |at| match at {
        20 => "using the fallback clock".to_owned(),
        500 => "WARN truncating the log".to_owned(),
        600 => "slow reply".to_owned(),
        _ => "tick".to_owned(),
    };
    assert_eq!(texts(&Case::lost().clues(text)), ["WARN truncating the log", "slow reply"]);

    let mut contrast = Contrast::default();
    contrast.failing.add(&counts(&String::from_iter((0..1_000).map(|at| text(at) + "\n"))));
    for _ in 0..5 {
        contrast.failing.add(&counts("tick\nusing the fallback clock\nWARN truncating the log"));
        contrast.passing.add(&counts("tick\nWARN truncating the log\nslow reply"));
    }
    let found = Case { contrast: Some(contrast), ..Case::lost() }.clues(text);
    assert_eq!(texts(&found)[..2], ["using the fallback clock", "WARN truncating the log"]);
    assert_eq!(found[0].runs, Some(RunCounts { failing: 6, failing_with: 6, passing: 5, passing_with: 0 }));
}

#[test]
fn a_step_that_only_the_odd_node_repeated_is_found_before_the_faults() {
    let text = |at| match at {
        10 | 11 | 14 => "entering standby mode".to_owned(),
        20..=23 => "both nodes do this twice".to_owned(),
        30..=32 => format!("added peer {at}"),
        500 => "peer has a newer term".to_owned(),
        _ => "tick".to_owned(),
    };
    let found = Case { failing: vec!["n1".to_owned()], ..Case::lost() }.clues(text);
    assert_eq!(texts(&found), ["entering standby mode", "peer has a newer term"]);
    assert_eq!(found[0].repeats, Some(2));
    assert_eq!(texts(&Case::lost().clues(text)), ["peer has a newer term"]);
}

#[test]
fn a_failure_that_the_audit_found_is_explained_by_what_only_its_restart_logged() {
    let root = tempfile::tempdir().unwrap();
    for (node, log) in
        [("nodes/n1", "WARN no TLS\n"), ("crash-state/n1", "WARN no TLS\nthe log is too short\n")]
    {
        std::fs::create_dir_all(root.path().join(node)).unwrap();
        std::fs::write(root.path().join(node).join("log"), log).unwrap();
    }
    let dir = RunDir::new(root.path().to_owned());
    let subject = Subject::of_problems(&[Problem::new(ProblemKind::NotDurable, "a value is lost")], &dir);
    let found = choose(&Diagnosis { until_ns: 2_000 * MS, ..Diagnosis::default() }, &dir, &subject, None);
    assert_eq!(texts(&found), ["the log is too short"]);
    assert_eq!(found[0].line.node.as_deref(), Some("crash-state/n1"));
}

#[test]
fn a_report_of_an_injected_error_counts_as_far_as_its_fault_is_a_suspect() {
    const FULL: &str = "ERROR cannot write the log: No space left on device";
    const ODD: &str = "skipping an entry of the log";
    for (suspects_ms, full_at, expected) in [
        (&[3_000][..], 410, &[ODD][..]),
        (&[4_000], 410, &[FULL, ODD]),
        (&[3_000, 4_000], 410, &[ODD, FULL]),
        // Long after the fault, the node should have recovered.
        (&[3_000], 690, &[FULL, ODD]),
    ] {
        let mut case = Case { suspects_ns: suspects_ms.iter().map(|ms| ms * MS).collect(), ..Case::lost() };
        case.faults.push(span(FaultKind::Disk, "disk fault on n1 (full)", 4_000, 4_500));
        let text = |at| match at {
            _ if at == full_at => FULL,
            551 => ODD,
            _ => "served a request",
        };
        assert_eq!(texts(&case.clues(|at| text(at).to_owned())), expected, "{suspects_ms:?}, {full_at}");
    }
}
