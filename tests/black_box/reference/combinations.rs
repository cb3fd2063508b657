//! Combinations of defects and quirks that few seeds draw, and whose exit code is known.

use super::run::{Run, is_supported};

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
    let settings = ["defects=two-leaders", "quirks=splits-replies"];
    assert_exits(&settings, "set time 1s\n0 on answer 50: kill all for 0.2\n", 12);
}

#[test]
#[ignore = "long"]
fn a_sole_reader_that_changes_before_the_first_fault_is_not_blamed() {
    let settings = ["quirks=leader-resigns,followers-refuse-reads"];
    assert_exits(&settings, "set time 1s\n0 on answer 50: kill n2 for 0.2\n", 0);
}
