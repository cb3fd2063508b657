//! Measures a bare sync, the baseline for any durable write.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::load::Stats;

/// Repeatedly writes and syncs 4 KiB in a 1 MiB file, for one second.
pub fn measure(path: &Path) -> io::Result<Stats> {
    let file = File::create(path)?;
    let block = [7_u8; 4096];
    for at in 0..256 {
        file.write_all_at(&block, at * 4096)?;
    }
    file.sync_all()?;
    let mut stats = Stats::new();
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(1) {
        let op_start = Instant::now();
        file.write_all_at(&block, (stats.latency_us.len() % 256) * 4096)?;
        file.sync_data()?;
        stats.record(op_start.elapsed());
    }
    stats.time = started.elapsed();
    std::fs::remove_file(path)?;
    Ok(stats)
}
