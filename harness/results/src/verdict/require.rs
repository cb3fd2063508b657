//! Checks availability requirements, and names the fault that broke each.

use std::cmp::Reverse;

use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_plan::seconds;

use crate::artifacts::fault_log::LoggedKinds;
use crate::artifacts::{FaultUnavailability, Metric, Requirement, percent};

/// The result of checking availability requirements.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Required {
    /// The number of requirements.
    pub count: usize,
    /// A problem for each violated requirement.
    pub broken: Vec<Problem>,
    /// A sentence for each whose metric no fault had.
    pub untested: Vec<String>,
}

/// Checks the requirements against the metrics of all faults.
#[must_use]
pub fn check_requirements(
    limits: &[Requirement],
    faults: &[FaultUnavailability],
    kinds: &LoggedKinds,
) -> Required {
    let mut required = Required { count: limits.len(), ..Required::default() };
    for requirement in limits {
        let mut measured = measurements(requirement, faults, kinds);
        if measured.is_empty() {
            required.untested.push(untested(requirement));
            continue;
        }
        // The worst comes first, and ties go to the earliest.
        measured.sort_by_key(|measurement| Reverse(measurement.value));
        measured.retain(|measurement| measurement.value >= requirement.bound);
        if let Some(worst) = measured.first() {
            let text = sentence(requirement, worst.fault, measured.len() - 1, faults);
            // Which fault is the worst varies, so the limit alone names the group.
            let problem = Problem::new(ProblemKind::Availability, text);
            required.broken.push(problem.with_new_symptom(&requirement.to_string()));
        }
    }
    required
}

/// The value of a limit's metric for one fault.
struct Measurement<'a> {
    value: u64,
    fault: &'a FaultUnavailability,
}

fn measurements<'a>(
    limit: &Requirement,
    faults: &'a [FaultUnavailability],
    kinds: &LoggedKinds,
) -> Vec<Measurement<'a>> {
    let mut measurements = Vec::new();
    for fault in faults {
        if limit.applies_to(kinds.of(fault.fault, fault.kind))
            && let Some(value) = fault.metrics.number(limit.metric)
        {
            measurements.push(Measurement { value, fault });
        }
    }
    measurements
}

fn untested(requirement: &Requirement) -> String {
    format!("--require {requirement} was not tested: no fault has this metric")
}

/// Describes a violated requirement by its worst fault.
fn sentence(
    requirement: &Requirement,
    worst: &FaultUnavailability,
    others: usize,
    all: &[FaultUnavailability],
) -> String {
    let name = &worst.name;
    let wait = worst.metrics.wait(requirement.metric);
    let time = wait.map_or(String::new(), |wait| {
        let least = if wait.at_least { "at least " } else { "" };
        format!("{least}{}", seconds(wait.ns / 1_000_000))
    });
    let shard = wait.and_then(|wait| wait.shard).map(|shard| format!("shard s{shard}"));
    let at = |ns: u64| seconds(ns / 1_000_000);
    let (began, ended) = (at(worst.began_ns), worst.ended_ns.map_or("the end of the run".to_owned(), at));
    let description = match requirement.metric {
        Metric::First => {
            format!("it took {time} from the start of {name} at {began} to the first success")
        }
        Metric::Gap => {
            let subject = shard.as_deref().unwrap_or("the system");
            format!("{subject} had no successful operation for {time} under {name}, which began at {began}")
        }
        Metric::Lost => {
            let lost = worst.metrics.lost_permille.map_or(String::new(), percent);
            format!("{lost} of the throughput was lost during {name} from {began} to {ended}")
        }
        Metric::Recover => {
            let place = shard.map(|shard| format!(" on {shard}")).unwrap_or_default();
            format!("it took {time} from the end of {name} at {ended} to a success{place}")
        }
        Metric::Normal => format!("it took {time} from the end of {name} at {ended} to normal throughput"),
    };
    let named = |number: &usize| all.iter().find(|fault| fault.fault == *number).map(|fault| &*fault.name);
    let concurrent: Vec<&str> = worst.concurrent.iter().filter_map(named).collect();
    let concurrent = match concurrent.is_empty() {
        true => String::new(),
        false => format!(" (concurrent: {})", concurrent.join(", ")),
    };
    let more = match others {
        0 => String::new(),
        1 => "; another fault also violates it".to_owned(),
        others => format!("; {others} other faults also violate it"),
    };
    format!("{requirement} is violated: {description}{concurrent}{more}")
}

#[cfg(test)]
mod tests {
    use ordeal_plan::FaultKind;

    use super::*;
    use crate::artifacts::{Unavailability, Wait};

    fn fault(
        number: usize,
        kind: FaultKind,
        recover_ms: u64,
        lost_permille: Option<u64>,
    ) -> FaultUnavailability {
        let recover = Some(Wait { ns: recover_ms * 1_000_000, at_least: number == 2, shard: Some(5) });
        FaultUnavailability {
            fault: number,
            kind,
            name: format!("{kind} n{number}"),
            began_ns: 12_000_000_000,
            ended_ns: Some(14_002_000_000),
            metrics: Unavailability { recover, lost_permille, ..Unavailability::default() },
            concurrent: if number == 1 { vec![2] } else { vec![] },
        }
    }

    fn check(requirement: &str, broken: Option<&str>) {
        let faults = [
            fault(0, FaultKind::Kill, 100, Some(213)),
            fault(1, FaultKind::Kill, 3_120, None),
            fault(2, FaultKind::Pause, 5_000, Some(999)),
        ];
        let result = check_requirements(
            &[requirement.parse().expect("a requirement")],
            &faults,
            &LoggedKinds::default(),
        );
        let texts = Vec::from_iter(result.broken.iter().map(|problem| problem.text.as_str()));
        assert_eq!(texts, Vec::from_iter(broken), "{requirement}");
        assert_eq!(result.untested, Vec::<String>::new(), "{requirement}");
    }

    #[test]
    fn the_worst_fault_is_named_with_its_metric() {
        check("recover<5001ms", None);
        check(
            "recover<5s",
            Some(
                "recover<5s is violated: it took at least 5.000 s from the end of pause n2 at 14.002 s to a success on shard s5",
            ),
        );
        check("kill.recover<4s", None);
        check(
            "kill.recover<2s",
            Some(
                "kill.recover<2s is violated: it took 3.120 s from the end of kill n1 at 14.002 s to a success on shard s5 \
                 (concurrent: pause n2)",
            ),
        );
        check("kill.lost<21.4%", None);
        check(
            "lost<20%",
            Some(
                "lost<20% is violated: 99.9 % of the throughput was lost during pause n2 from 12.000 s to 14.002 s; another fault also violates it",
            ),
        );
    }

    #[test]
    fn an_unmeasured_requirement_gives_a_warning() {
        let wanted: Requirement = "partition.recover<1s".parse().expect("a requirement");
        let result =
            check_requirements(&[wanted], &[fault(0, FaultKind::Kill, 9_000, None)], &LoggedKinds::default());
        assert_eq!(result.broken, []);
        assert!(result.untested[0].contains("--require partition.recover<1s"), "{result:?}");
    }
}
