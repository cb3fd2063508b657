//! Reads records of version 1.
//!
//! Those did not store which failures were accepted. That is derived by the rule of that version, so that each night
//! keeps its verdict. They also signed a crash by its exit code and any late error, and a missed limit by its worst
//! fault. Such a group is signed again from what its examples have stored, so that it keeps its history. One group may
//! become several, and several may become one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use ordeal_output::exit::Cause;
use ordeal_output::problem::signature::{exit_symptom, signature};
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_system::stack_trace;
use regex_lite::Regex;
use serde_json::Value;

use super::known::resembles;
use super::record::{Example, Group, Record, STORED, TRIAGE, VERSION};

static EXIT: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^cluster failure: a node exited, (exit code \d+|signal \d+ \(\w+\))")
        .expect("the pattern is valid")
});

/// Migrates the groups of a record, whose file holds `stored`.
pub(super) fn migrate(record: &mut Record, stored: &Value) {
    record.version = VERSION;
    for (former, mut group) in std::mem::take(&mut record.groups) {
        let names = [Some(former.as_str()), stored["groups"][&former]["alias"].as_str()];
        let mut entries = record.settings.config.known.iter();
        let entry =
            entries.find(|entry| names.iter().flatten().any(|name| resembles(&entry.signature, name)));
        group.accepted = entry.map(|entry| entry.reason.clone());
        for example in &mut group.examples {
            example.is_accepted = entry.is_some();
            if ![STORED, TRIAGE].contains(&example.profile.as_str()) {
                example.recipe.profile = Some(example.profile.clone());
            }
        }
        if let Some(triage) = &mut group.triage {
            triage.recipe.profile.clone_from(&group.examples[0].recipe.profile);
        }
        for (successor, part) in split(&former, group) {
            let code = part.code;
            record.groups.entry(successor).or_insert(Group { code, ..Group::default() }).absorb(part);
        }
    }
}

/// Moves the replays of migrated records to the groups that theirs have become. Those of a group that was split cannot
/// be assigned, and are dropped.
pub(super) fn rename_replays(migrated: &mut [Record]) {
    let mut successors: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (signature, group) in migrated.iter().flat_map(|record| &record.groups) {
        for former in &group.former {
            successors.entry(former.clone()).or_default().insert(signature.clone());
        }
    }
    for record in migrated {
        for (former, rate) in std::mem::take(&mut record.replays) {
            let signature = match successors.get(&former).map(Vec::from_iter).as_deref() {
                None => former,
                Some([only]) => (*only).clone(),
                Some(_) => continue,
            };
            record.replays.entry(signature).or_default().add(rate);
        }
    }
}

/// Makes a group of each example. The first also stands for the runs that were not kept.
fn split(former: &str, mut group: Group) -> Vec<(String, Group)> {
    let examples = std::mem::take(&mut group.examples);
    let signatures = Vec::from_iter(examples.iter().map(|example| new_signature(former, example)));
    if signatures.iter().any(|signature| signature != former) {
        group.former.insert(former.to_owned());
    }
    let others = Group {
        code: group.code,
        runs: 1,
        accepted: group.accepted.clone(),
        former: group.former.clone(),
        ..Group::default()
    };
    group.runs = group.runs.saturating_sub(examples.len() as u64 - 1);
    let mut first = Some(group);
    let mut parts = Vec::new();
    for (signature, example) in signatures.into_iter().zip(examples) {
        let mut part = first.take().unwrap_or_else(|| others.clone());
        if example.is_accepted {
            part.accepted_runs = part.runs;
        }
        part.examples.push(example);
        parts.push((signature, part));
    }
    parts
}

fn new_signature(former: &str, example: &Example) -> String {
    let Example { message, output, .. } = example;
    if let Some(exit) = EXIT.captures(former) {
        // The first releases did not add the summary of a stack trace.
        let trace = if output.ends_with('\n') { stack_trace::summary(output) } else { None };
        return signature(
            Cause::Cluster,
            &exit_symptom(&exit[1], &format!("{output}{}", trace.unwrap_or_default())),
        );
    }
    if former.starts_with("availability limit: # is violated")
        && let Some((limit, _)) = message.split_once(" is violated")
    {
        return signature(Cause::Availability, limit);
    }
    match former.split_once(": cluster failure: server exit") {
        Some((crash_test, _)) => {
            let lines = output.lines().map(str::to_owned).collect();
            format!(
                "{crash_test}: {}",
                Problem::new(ProblemKind::Crash, message).with_output(lines).signature
            )
        }
        None => former.to_owned(),
    }
}
