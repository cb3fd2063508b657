//! A diary whose confirmed lines survive `kill -9` and power failures.
//!
//! ```text
//! $ cargo run -p ordeal-wal --example diary -- /tmp/diary
//! dear diary
//! saved: line 1
//! ^D
//! $ cargo run -p ordeal-wal --example diary -- /tmp/diary < /dev/null
//! line 1: dear diary
//! ```

use std::error::Error;
use std::io::{self, BufRead};
use std::path::PathBuf;

use ordeal_wal::{Batch, Options, Wal, WalError};

/// A log holds many groups of entries. The diary is one group with a single writer, so it needs no terms.
const DIARY: u64 = 1;
const TERM: u64 = 0;

/// Older lines are compacted away, which frees their space.
const LINES_MAX: u64 = 1_000;

fn main() -> Result<(), Box<dyn Error>> {
    let dir: PathBuf = std::env::args_os().nth(1).ok_or("usage: diary DIR")?.into();
    let (mut wal, recovered) = Wal::open(&dir, Options::default())?;
    // Recovery succeeds despite corruption, so report what it found.
    for damage in &recovered.report.damage {
        eprintln!("damage: {damage:?}");
    }
    wal.read(DIARY, wal.first(DIARY), |index, _, line| {
        println!("line {index}: {}", String::from_utf8_lossy(line));
        Ok::<(), WalError>(())
    })?;

    let next = recovered.groups.get(&DIARY).map_or(1, |diary| diary.next);
    for (index, line) in (next..).zip(io::stdin().lock().lines()) {
        let mut batch = Batch::new();
        batch.entry(DIARY, index, TERM, &[line?.as_bytes()]);
        if index > LINES_MAX {
            batch.compact(DIARY, index - LINES_MAX + 1);
        }
        wal.commit(&mut batch)?;
        println!("saved: line {index}");
        wal.reclaim()?;
    }
    wal.reclaim()?;
    // Mark the last frame as durable, so that later corruption of it is not mistaken for a torn write.
    wal.mark()?;
    Ok(())
}
