//! Child processes that test a simulated disk from the outside.
//!
//! ```text
//!   lab-exec disk mount DIR     mounts and unmounts a disk
//!   lab-exec disk write DIR     writes synced and unsynced data
//!   lab-exec disk read DIR      after a power loss, fails unless exactly the synced data is left
//!   lab-exec disk probe DIR     writes and syncs a block, and prints the result as JSON
//! ```

use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, bail, ensure};
use serde::{Deserialize, Serialize};

use super::device::PROBE_FILE;
use super::{Disk, Loss};
use crate::sandbox::command::run_lab_exec;

const SYNCED: [u8; 4096] = [b's'; 4096];
const UNSYNCED: [u8; 4096] = [b'u'; 4096];

/// The result of writing and syncing one block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The sync succeeded.
    Synced {
        /// The latency.
        ms: u64,
    },
    /// The write or the sync failed.
    Refused {
        /// The error number.
        errno: i32,
    },
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Answer::Synced { ms } => write!(f, "synced within {ms} ms"),
            Answer::Refused { errno } => write!(f, "refused: {}", nix::errno::Errno::from_raw(*errno)),
        }
    }
}

/// Writes and syncs a block in `dir`.
///
/// # Errors
/// If the child process fails.
pub fn probe(dir: &Path) -> anyhow::Result<Answer> {
    serde_json::from_slice(&run("probe", dir)?).context("the disk probe printed no result")
}

/// Runs the self-test on a scratch disk in `dir`.
///
/// # Errors
/// If the disk cannot be mounted, keeps unsynced data or loses synced data.
pub fn prove(dir: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(dir).with_context(|| format!("create {}", dir.display()))?;
    let proven = Disk::open(dir).and_then(|disk| {
        run("write", dir)?;
        disk.lose_power(&Loss::ALL)?;
        run("read", dir)?;
        disk.close()
    });
    // A leftover mount ends with the namespace.
    let _ = fs::remove_dir_all(dir);
    proven.context("the simulated disk failed its self-test")
}

fn run(step: &str, dir: &Path) -> anyhow::Result<Vec<u8>> {
    run_lab_exec(["disk".into(), step.into(), dir.into()])
}

/// The entry point of the child process.
pub(crate) fn main(step: &str, dir: &Path) -> anyhow::Result<()> {
    match step {
        "write" => write(dir).context("the self-test cannot write"),
        "read" => read(dir),
        "mount" => Disk::open(dir)?.unmount(),
        "probe" => Ok(serde_json::to_writer(std::io::stdout(), &timed_sync(dir)?)?),
        "write-back" => super::write_back::main(dir),
        step => bail!("unknown self-test step `{step}`"),
    }
}

fn write(dir: &Path) -> anyhow::Result<()> {
    let mut synced = File::create(dir.join("synced"))?;
    synced.write_all(&SYNCED)?;
    synced.sync_all()?;
    fs::write(dir.join("old name"), SYNCED)?;
    File::open(dir)?.sync_all()?;
    // An overwrite, an append and new names: all visible, none durable.
    synced.write_all_at(&UNSYNCED[..512], 1024)?;
    synced.write_all_at(&UNSYNCED, 4096)?;
    let unnamed = File::create(dir.join("unnamed"))?;
    unnamed.sync_all()?;
    fs::rename(dir.join("old name"), dir.join("new name"))?;
    ensure!(fs::read(dir.join("synced"))?.len() == 8192, "its writes are not visible");
    Ok(())
}

fn timed_sync(dir: &Path) -> anyhow::Result<Answer> {
    let path = dir.join(PROBE_FILE);
    let since = Instant::now();
    let synced = File::create(&path).and_then(|mut file| {
        file.write_all(&SYNCED)?;
        file.sync_all()
    });
    let ms = u64::try_from(since.elapsed().as_millis())?;
    // The file may not have been created.
    let _ = fs::remove_file(&path);
    match synced {
        Ok(()) => Ok(Answer::Synced { ms }),
        Err(error) => Ok(Answer::Refused { errno: error.raw_os_error().context(error)? }),
    }
}

fn read(dir: &Path) -> anyhow::Result<()> {
    let found = fs::read(dir.join("synced")).context("a file that was synced is gone")?;
    ensure!(found.len() >= SYNCED.len(), "only {} bytes are left of a file that was synced", found.len());
    ensure!(!found.contains(&UNSYNCED[0]), "bytes that were not synced have survived a power loss");
    ensure!(found == SYNCED, "bytes that were synced have changed");
    for (name, was_synced) in [("unnamed", false), ("new name", false), ("old name", true)] {
        let exists = OpenOptions::new().read(true).open(dir.join(name)).is_ok();
        let step = if was_synced { "was synced is gone" } else { "was not synced has survived" };
        ensure!(exists == was_synced, "after a power loss, a name that {step}: `{name}`");
    }
    Ok(())
}
