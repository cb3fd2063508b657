//! Each defect can take effect, and its node then logs the line that the truth file names.

use std::fs;

use reference::{Defect, Fault};

use super::run::{Run, concurrently, is_supported};

/// Repeats the fault that the defect needs, until the defect has taken effect.
fn check_effect(defect: Defect) -> Result<(), String> {
    let flags = [format!("--set=defects={}", defect.name()), format!("--workload={}", defect.workloads()[0])];
    let schedule = format!("set strategy aimed\nset time 2m\nset repeat true\n{}\n", faults_for(defect));
    let mut run = Run::start(&flags, Some(&schedule));
    run.wait_for(|run| !run.truth().effects.is_empty());
    run.stop();

    let Some(effect) = run.truth().effects.into_iter().next() else {
        return Err(format!("{} took no effect in {}", defect.name(), run.keep().display()));
    };
    let log = fs::read_to_string(run.results().join(format!("nodes/n{}/log", effect.node.0))).expect("a log");
    if effect.defect != defect || !log.contains(&effect.log_line) {
        return Err(format!("{effect:?} does not match the log in {}", run.keep().display()));
    }
    Ok(())
}

fn faults_for(defect: Defect) -> &'static str {
    match (defect, defect.fault()) {
        // These need a request that the leader has received, but has not answered.
        (Defect::AppliesRetries | Defect::FailsPendingWrites, _) => "1 partition mute leader for 1.5",
        (_, Fault::Restart) => "1 kill all for 0.3",
        (_, Fault::PowerLoss) => "1 power all for 0.3",
        (_, Fault::LostContact) => "1 partition isolate leader for 2\n4 partition isolate follower for 1",
        (_, Fault::Pause) => "1 pause leader for 1",
        (_, Fault::DiskError) => "1 disk leader fails 1 for 1",
    }
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn each_defect_takes_effect() {
        if !is_supported() {
            return;
        }
        let results = concurrently(Defect::ALL.iter().copied(), check_effect);
        let failures = Vec::from_iter(results.into_iter().filter_map(Result::err));
        assert!(failures.is_empty(), "{failures:#?}");
    }
}
