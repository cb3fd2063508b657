//! `ordeal mr`: MapReduce (Dean and Ghemawat, 2004) for Hadoop Streaming programs, on the store's public client
//! API. See docs/store/mapreduce.md.
//!
//! The coordinator and the workers never talk to each other. They share one record in the store, which they
//! update by compare-and-set, and the output directory. Invariants:
//!
//! * Each attempt writes its own file, and syncs it before asking to commit.
//! * A commit succeeds only while the attempt holds its lease, and revokes the task's other leases.
//! * Only committed files are read or published. A published file is never replaced.
//!
//! ```text
//! cli ─▶ coordinator ─▶ store ─▶ state             leases, retries and commits
//!    └─▶ worker ─▶ task ─▶ program ─▶ stderr       child processes and their counters
//!                      └─▶ sort ─▶ merge           the external sort
//!        job ─▶ input, fingerprint, environment    the manifest, its files and the output directory
//!        properties ─▶ shuffle ─▶ key_fields       Hadoop's options and its rules for keys
//! ```

pub mod cli;
mod coordinator;
mod environment;
mod error;
mod fingerprint;
mod input;
mod job;
mod key_fields;
mod lines;
mod merge;
mod pattern;
mod program;
mod properties;
mod shuffle;
mod sort;
mod state;
mod stderr;
mod store;
mod task;
mod worker;

use std::hash::{BuildHasher, RandomState};
use std::io::{self, IsTerminal, Write};

/// Version of the manifest, the state record and the intermediate files. A job of format 1 continues in that
/// format: it sorts whole lines, and has no properties, fingerprints or counters. Before format 3, a job saved no
/// environment.
const FORMAT: u32 = 3;

/// Whether `ORDEAL_MUTANT` selects the injected bug `name`. Always false without the `mutants` feature.
fn mutant(name: &str) -> bool {
    cfg!(feature = "mutants") && std::env::var_os("ORDEAL_MUTANT").is_some_and(|selected| selected == name)
}

fn random() -> u64 {
    RandomState::new().hash_one(())
}

/// Prints a message to stderr, in place of the progress line if there is one.
fn log(message: &str) {
    let erase = if io::stderr().is_terminal() { "\r\x1b[K" } else { "" };
    let _closed = io::stderr().write_all(format!("{erase}{}\n", printable(message)).as_bytes());
}

/// Escapes control characters other than newlines and tabs. Messages quote file names and programs' output.
fn printable(text: &str) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        if character.is_control() && !matches!(character, '\n' | '\t') {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }
    escaped
}
