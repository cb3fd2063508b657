//! Combinations of defects and quirks that few seeds draw, and whose exit code is known.

use super::run::{Run, concurrently, is_supported};

#[track_caller]
fn assert_exits(settings: &[&str], schedule: &str, code: i32) {
    if !is_supported() {
        return;
    }
    let flags = Vec::from_iter(settings.iter().map(|setting| format!("--set={setting}")));
    let mut run = Run::start(&flags, Some(schedule));
    let found = run.wait();
    assert_eq!(found, Some(code), "see {}", run.keep().display());
}

#[test]
#[ignore = "long"]
fn replicas_that_never_sync_a_log_at_a_fixed_path_do_not_pass() {
    let settings = ["defects=never-syncs", "quirks=data-at-fixed-path"];
    assert_exits(&settings, "set time 1s\n0 on answer 100: power n2 for 0.2\n", 11);
}

#[test]
#[ignore = "long"]
fn two_leaders_fail_although_their_replies_come_in_pieces() {
    // If other programs crowd the nodes out for the whole wait, the run is rightly unknown.
    test_support::cluster_slots(3);
    let settings = ["defects=two-leaders", "quirks=splits-replies"];
    assert_exits(&settings, "set time 1s\n0 on answer 50: kill all for 0.2\n", 12);
}

#[test]
#[ignore = "long"]
fn a_sole_reader_that_changes_before_the_first_fault_is_not_blamed() {
    let settings = ["quirks=leader-resigns,followers-refuse-reads"];
    assert_exits(&settings, "set time 1s\n0 on answer 50: kill n2 for 0.2\n", 0);
}

/// Each of these waits out the time for recovery, so they run side by side.
#[test]
#[ignore = "long"]
fn a_system_that_no_longer_works_does_not_pass() {
    let restart_n2 = "set time 1s\n0 on answer 120: kill n2 for 0.2\n";
    let two_restarts = "set time 30s\nset faults kill\n\
                        episode walk steps restart n2 wait 200%\nepisode walk steps restart n2 wait 200%\n";
    let cases = [
        ("refuses-old-keys", restart_n2, 12),
        ("read-only-between-restarts", two_restarts, 12),
        ("withholds-messages", "set workload queue\nset time 1s\n0 on answer 120: kill all for 0.2\n", 12),
        ("needs-all-votes", "set time 1s\n0 on answer 50: partition isolate leader for 1.5\n", 12),
        ("thread-panics", "set time 3s\n0 on answer 50: kill n2 for 0.2\n", 12),
        ("refuses-cas", "set workload cas\nset time 3s\n0 on answer 120: pause n2 for 0.2\n", 11),
        ("unsynced-log-outside", "set time 1s\n0 on answer 120: power n2 for 0.2\n", 11),
    ];
    concurrently(cases.into_iter(), |(defect, schedule, code)| {
        assert_exits(&[&format!("defects={defect}")], schedule, code);
    });
}

#[test]
#[ignore = "long"]
fn a_system_that_only_resembles_one_passes() {
    let cases = [
        (
            "slow-warm-up,failing-helper",
            "set workload queue\nset time 1s\n0 on answer 120: kill all for 0.2\n",
        ),
        ("slow-catch-up,audit-log-outside", "set time 1s\n0 on answer 120: power n2 for 0.2\n"),
        (
            "slow-failover,refuses-some-cas",
            "set workload cas\nset time 1s\n0 on answer 120: kill leader for 1\n",
        ),
    ];
    concurrently(cases.into_iter(), |(quirks, schedule)| {
        assert_exits(&[&format!("quirks={quirks}")], schedule, 0);
    });
}
