//! The quirks that a background thread has: odd output, and files that the server does not depend on.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use reference::Quirk;

use crate::witness::{Witness, delay};

const INTERVAL: Duration = Duration::from_secs(1);
const HANDLED_ERROR: &str = "\
ERROR could not export the metrics, will retry: connection refused (this is not fatal)
java.net.ConnectException: Connection refused
\tat metrics.Exporter.push(Exporter.java:41)
\tat metrics.Exporter.run(Exporter.java:17)";

pub fn start(data_dir: PathBuf, witness: Arc<Witness>) {
    thread::spawn(move || {
        for round in 0..u64::MAX {
            if let Err(error) = keep_house(&data_dir, &witness, round) {
                eprintln!("INFO could not write the statistics: {error}");
            }
            delay(INTERVAL);
        }
    });
}

fn keep_house(data_dir: &Path, witness: &Witness, round: u64) -> io::Result<()> {
    let statistics = format!("uptime_seconds {round}\n");
    if witness.has_quirk(Quirk::AlarmingLogs) {
        eprintln!("{HANDLED_ERROR}");
    }
    if witness.has_quirk(Quirk::BinaryLogs) {
        let line = [b"\x1b[33mDEBUG\x1b[0m page \xff\xfe\0".as_slice(), &[b'.'; 20_000], b"\r\n"].concat();
        io::stderr().write_all(&line)?;
    }
    if witness.has_quirk(Quirk::FilesOutside) {
        fs::write(data_dir.with_file_name("server.pid"), std::process::id().to_string())?;
        fs::write(data_dir.with_file_name("statistics"), &statistics)?;
    }
    if witness.has_quirk(Quirk::AuditLogOutside) {
        let mut log =
            OpenOptions::new().create(true).append(true).open(witness.outside.with_extension("audit"))?;
        log.write_all(statistics.as_bytes())?;
        log.sync_data()?;
    }
    if witness.has_quirk(Quirk::FailingHelper) {
        Command::new("sh").args(["-c", "sleep 0.3; exit 3"]).status()?;
    }
    if witness.has_quirk(Quirk::ScratchFiles) {
        fs::write(data_dir.join("statistics.tmp"), &statistics)?;
        fs::rename(data_dir.join("statistics.tmp"), data_dir.join("statistics"))?;
    }
    Ok(())
}
