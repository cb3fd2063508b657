//! Confirms the online checker's finding against the final check, which makes fewer assumptions.

use ordeal_history::display::counted;
use ordeal_history::{Report, Verdict};

use crate::artifacts::{Event, RunDir, Stop, tail};

/// The size of the tail that is shown of each file: about 60 lines.
const TAIL_BYTES_MAX: u64 = 8 << 10;
/// The number of files shown.
const FILES_MAX: usize = 40;

/// A diagnostic file that was saved when the run was stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedFile {
    /// The name of the file in the run's `stopped` directory.
    pub name: String,
    /// The tail of the file.
    pub text: String,
}

/// Returns the violation that stopped the run, if any.
pub(super) fn stop_of(events: &[Event]) -> Option<&Stop> {
    events.iter().find_map(|event| match event {
        Event::Stopped { stop } => Some(stop),
        _ => None,
    })
}

/// Returns an error message if the final check does not confirm the violation that stopped the run.
pub(super) fn contradiction(stop: &Stop, report: &Report) -> Option<String> {
    let verdict = report.keys.iter().find(|key| *key.key == *stop.key).map(|key| key.verdict);
    let found = match verdict {
        Some(Verdict::Invalid) => return None,
        Some(Verdict::Valid) => "finds that key linearizable",
        Some(Verdict::Unknown) => "could not decide that key",
        None => "finds no such key",
    };
    Some(format!(
        "a bug in Ordeal: the run was stopped for {stop}, but the final check {found}; \
         please keep the run's directory and report it"
    ))
}

/// Returns warnings about what the online checker did not cover.
pub(super) fn warnings(events: &[Event]) -> Vec<String> {
    let warnings = events.iter().filter_map(|event| match event {
        Event::JudgedMeanwhile { lost: Some(reason), .. } => {
            Some(format!("online checking ended early: {reason}"))
        }
        Event::JudgedMeanwhile { keys_left_out, .. } if *keys_left_out > 0 => {
            let verb = if *keys_left_out == 1 { "was" } else { "were" };
            Some(format!("{} {verb} checked only at the end", counted(*keys_left_out, "key")))
        }
        _ => None,
    });
    warnings.collect()
}

/// Returns the saved files by name. There are none unless the run was stopped.
pub(super) fn saved_files(dir: &RunDir) -> Vec<SavedFile> {
    let entries = std::fs::read_dir(dir.stopped()).into_iter().flatten().flatten();
    let mut paths: Vec<_> = entries.map(|entry| entry.path()).filter(|path| path.is_file()).collect();
    // The status of the nodes comes first.
    paths.sort_by_key(|path| (!path.ends_with("status"), path.clone()));
    let read = |path: &std::path::PathBuf| {
        let bytes = tail(path, TAIL_BYTES_MAX).ok()?;
        let name = path.file_name()?.to_string_lossy().into_owned();
        Some(SavedFile { name, text: String::from_utf8_lossy_owned(bytes) })
    };
    paths.iter().take(FILES_MAX).filter_map(read).collect()
}

#[cfg(test)]
mod tests {
    use ordeal_history::{
        Answer, Budget, Call, Claim, ClientId, History, OpId, Operation, Outcome, Value, check,
    };

    use super::*;

    fn read(id: u64, key: &str, value: Option<&str>) -> Operation {
        let answer = Answer::Value(value.map(Value::from));
        Operation {
            id: OpId(id),
            client: ClientId(0),
            key: key.into(),
            call: Call::Read,
            invoked_ns: id * 10,
            returned: Some((id * 10 + 5, Outcome::Ok(answer, Claim::default()))),
            node: None,
        }
    }

    fn stop(key: &str) -> Stop {
        Stop {
            op: 1,
            other: None,
            key: key.to_owned(),
            what: "a read returned a value that no client wrote".to_owned(),
            returned_ns: 15_000_000,
            found_ns: 17_000_000,
            frozen_ns: 24_500_000,
        }
    }

    #[test]
    fn only_a_violation_of_that_key_confirms_it() {
        let history = History::new(vec![read(0, "fine", None), read(1, "bad", Some("phantom"))]);
        let report = check(&history, &Budget::default(), &|_| {});
        assert_eq!(contradiction(&stop("bad"), &report), None);
        let message = contradiction(&stop("fine"), &report).expect("another key does not confirm it");
        assert!(message.starts_with("a bug in Ordeal: the run was stopped for #1 on fine"), "{message}");
        assert!(
            message.contains("finds that key linearizable") && message.contains("stopped 9.5 ms after"),
            "{message}"
        );
        assert!(contradiction(&stop("none"), &report).is_some_and(|message| message.contains("no such key")));
        let mut undecided = report;
        undecided.keys.iter_mut().for_each(|key| key.verdict = Verdict::Unknown);
        assert!(
            contradiction(&stop("bad"), &undecided).is_some_and(|message| message.contains("not decide"))
        );
    }

    #[test]
    fn gaps_in_online_checking_give_warnings() {
        let check = |keys_left_out, lost: Option<&str>| {
            warnings(&[Event::JudgedMeanwhile {
                at_ns: 9,
                events: 3,
                lag_ns_max: 1,
                keys_left_out,
                lost: lost.map(str::to_owned),
            }])
        };
        assert_eq!(check(0, None), Vec::<String>::new());
        assert_eq!(check(2, None), ["2 keys were checked only at the end"]);
        let lost = check(0, Some("more than 3 events waited"));
        assert_eq!(lost, ["online checking ended early: more than 3 events waited"]);
    }
}
