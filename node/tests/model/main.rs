//! Model-checks the production `Raft` with stateright. A bounded breadth-first search of three replicas
//! explores every order of deliveries, losses, writes, timeouts and crashes against Figure 3.
//!
//! ```sh
//! cargo test --test model -- --include-ignored --nocapture  # small bounds
//! ORDEAL_MODEL=large cargo test --test model --release -- --include-ignored --nocapture  # larger bounds
//! ```
//!
//! Not modelled: snapshots (except a corrupt one), membership changes, torn writes, and duplicates of a
//! message in flight. `fingerprint` defines state equivalence.

mod fingerprint;
mod history;
mod member;
mod model;
mod properties;
mod register;
mod scenarios;

use stateright::report::WriteReporter;
use stateright::{Checker, HasDiscoveries, Model};

use model::RaftModel;

/// Searches a model exhaustively, or until a property is violated.
fn search(name: &str, model: RaftModel) {
    let model = match std::env::var("ORDEAL_MODEL").as_deref() {
        Ok("large") => scenarios::large(model),
        Ok("huge") => scenarios::huge(model),
        Ok(_) | Err(_) => model,
    };
    let mut report = Vec::new();
    let checker = model.checker().threads(2).finish_when(HasDiscoveries::AnyFailures).spawn_bfs();
    let checker = checker.join_and_report(&mut WriteReporter::new(&mut report));
    let report = String::from_utf8_lossy(&report);
    let done = report.lines().find(|line| line.starts_with("Done."));
    println!("{name}: {}", done.unwrap_or("no result"));
    checker.assert_properties();
    assert!(checker.is_done(), "{name}: the search did not finish");
}

#[test]
fn one_term_two_candidates() {
    search("one term, two candidates", scenarios::one_term_two_candidates());
}

#[test]
fn one_term_one_command() {
    search("one term, one command", scenarios::one_term_one_command());
}

#[test]
fn two_terms_three_campaigns() {
    search("two terms, three campaigns", scenarios::two_terms_three_campaigns());
}

#[test]
#[ignore = "long"]
fn figure_8() {
    search("Figure 8", scenarios::figure_8());
}

#[test]
fn one_disk_loses_an_entry() {
    search("one disk loses an entry", scenarios::one_disk_loses_an_entry());
}

#[test]
fn one_disk_loses_its_snapshot() {
    search("one disk loses its snapshot", scenarios::one_disk_loses_its_snapshot());
}

#[test]
fn two_disks_lose_uncommitted_entries() {
    search("two disks lose uncommitted entries", scenarios::two_disks_lose_uncommitted_entries());
}

#[test]
fn a_register_and_a_new_leader() {
    search("a register, a new leader", scenarios::register_new_leader());
}

#[test]
fn a_register_and_an_old_leader() {
    search("a register, an old leader", scenarios::register_old_leader());
}
