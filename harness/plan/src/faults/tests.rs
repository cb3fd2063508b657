//! The table of kinds, and the faults that are stored as text.

use std::collections::BTreeSet;

use ordeal_cluster::Action;
use ordeal_lab::Link;

use crate::injectable::{Injected, Site};
use crate::{Definition, Entry, Fault, FaultKind, Schedule, Words};

#[test]
fn names_and_keywords_are_unique_and_something_draws_each_kind() {
    let mut names = BTreeSet::new();
    let mut keywords = BTreeSet::new();
    for &kind in FaultKind::ALL {
        let definition = Definition::of(kind);
        assert!(names.insert(kind.name()), "{kind}");
        for syntax in definition.syntax {
            assert!(keywords.insert(syntax.keyword), "{kind}");
        }
        assert_eq!(kind.is_base(), definition.generator.is_some(), "{kind}");
        assert!(kind.is_base() || kind.is_opt_in() || definition.episode.is_some(), "nothing draws {kind}");
    }
    for family in FaultKind::families() {
        assert_eq!(serde_json::json!(family), family.name().replace('-', "_"));
    }
}

#[test]
fn faults_without_a_record_survive_printing_and_json() {
    for (line, category, name) in [
        ("1.000 kill-process leader n2 number 2 for 1.000", "kill", "kill-process"),
        ("1.000 on start: pause-process it number 1 for 1.000", "pause", "pause-process"),
        ("1.000 cut-clients n1 n2 for 1.000", "partition", "cut-clients"),
        ("1.000 cut-clients all replies for 1.000", "partition", "cut-clients"),
        ("1.000 pause-clients odd for 1.000", "pause", "pause-clients"),
        ("1.000 stop leader for 2.000", "kill", "stop"),
        ("1.000 slow-disks n1 n2 400ms for 1.000", "disk", "slow-disks"),
        ("1.000 sync-stall n3 for 1.000", "disk", "sync-stall"),
        ("1.000 cut leader n2 > n4 for 1.000", "partition", "partition"),
        ("1.000 packets along n1 n2 > n3 delay=5ms seed 7 for 1.000", "packets", "packets"),
    ] {
        let faults = line.parse::<Schedule>().unwrap().entries;
        assert_eq!(faults[0].to_string(), line);
        assert_eq!(faults[0].fault().unwrap().kind.category().to_string(), category, "{line}");
        let json = serde_json::json!(faults[0]);
        assert_eq!([&json["fault"]["kind"], &json["fault"]["true_kind"]], [category, name]);
        assert_eq!(serde_json::from_value::<Entry>(json).unwrap(), faults[0]);
    }
}

#[test]
fn a_fault_between_two_sets_hits_only_their_links() {
    for (text, expected) in [
        ("cut n1 <> n3", "n1→n3 n3→n1"),
        ("cut n3 > n1 n2", "n3→n1 n3→n2"),
        ("cut n3 < n1 n2", "n1→n3 n2→n3"),
        ("cut n1 n2 > n1 n2", "n1→n2 n2→n1"),
        ("cut leader n2 > n4", "n2→n4"),
        ("packets along n1 n2 > n3 delay=5ms seed 7", "n1→n3 n2→n3"),
    ] {
        let fault = Fault::read(&mut Words::of(text)).unwrap();
        assert_eq!(fault.to_string(), text);
        let victims = fault.victims_or_empty();
        let site = Site { victims, members: Vec::new(), spare: None, running: Vec::new(), cluster: None };
        let Ok(Injected::Actions(injection)) = fault.parameters.inject(&site) else { panic!("{text}") };
        let (Action::Cut { links } | Action::Impair { links, .. }) = &injection.steps[0].action else {
            panic!("{text} is no network fault")
        };
        assert_eq!(Vec::from_iter(links.iter().map(Link::to_string)).join(" "), expected);
    }
}

#[test]
fn times_take_units() {
    for (written, printed) in [
        ("1.5s kill n1 for 500ms", "1.500 kill n1 for 0.500"),
        ("2m disk n1 slow 1.2s for 1h", "120.000 disk n1 slow 1200 for 3600.000"),
        ("0 clocks n1 jump=-1h for 1", "0.000 clocks n1 jump=-3600000ms for 1.000"),
        (
            "1s before sync 2 of n3: sync-stall it for 2s",
            "1.000 before sync 2 of n3: sync-stall n3 for 2.000",
        ),
        (
            "episode long-outage with syncs=0/1s/3,outage=90s",
            "episode long-outage with syncs=0/1000/3,outage=90000ms seed 0",
        ),
    ] {
        assert_eq!(written.parse::<Schedule>().unwrap().entries[0].to_string(), printed);
    }
}

#[test]
fn mistakes_are_named() {
    for (line, expected) in [
        ("1 kill-process n1 number 0 for 1", "a number like 2"),
        ("1 kill-process it number 1 for 1", "a node like n3"),
        ("1 pause-clients n1 for 1", "one of even, odd"),
        ("1 flood n1 for 1", "pause-clients, sync-stall, stop"),
        ("1 rollback n1 for 1", "`episode rollback`"),
        ("1 stalls n1 for 1", "`set faults stalls`"),
        ("1 members n1 for 1", "add or remove"),
        ("1 kill n1 for 1d", "500ms"),
        ("18446744073709551 kill n1 for 18446744073709551", "at most a year"),
    ] {
        let error = line.parse::<Schedule>().expect_err(line).to_string();
        assert!(error.contains(expected), "{line}: {error}");
    }
}
