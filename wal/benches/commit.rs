//! Measures commit latency against `pwrite` with `fdatasync` and a bare mapping with `msync`, interleaved so
//! that the ratios survive noise. One baseline writes as many blocks as the padded frame. Also measures
//! throughput over 8 groups, unsynced appends, recovery and opening.
//!
//! Run `cargo bench -p ordeal-wal [-- DIR]`, with `DIR` on the disk to measure.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use ordeal_wal::{Batch, Options, SyncMode, Wal, WalError};

/// The log's own mapping code, which is the only file that may use `unsafe`.
#[path = "../src/mmap.rs"]
mod mmap;

/// The variants alternate in each round, so that a slow period affects all alike.
const ROUNDS: usize = 400;
const BLOCK: usize = 4096;
const GROUPS: u64 = 8;

fn main() {
    // Cargo also passes `--bench`. The first argument that is not a flag is the directory.
    let configured = std::env::args().skip(1).find(|argument| !argument.starts_with('-'));
    let parent = configured.map_or_else(std::env::temp_dir, Into::into);
    let dir = tempfile::tempdir_in(&parent).expect("a directory to write to");
    for round in 0..3 {
        let started = Instant::now();
        drop(Wal::open(&dir.path().join(format!("empty{round}")), Options::default()).expect("a log"));
        println!("opening an empty log: {:.1?}", started.elapsed());
    }
    println!("\none group, p10 and p50 in µs; ratios are of the p50s, and in parentheses of the p10s");
    println!(
        "   bytes  entries    log p10  log p50   against pwrite+fdatasync   against mmap+msync    same block count"
    );
    for (bytes, batch) in
        [(64, 1), (64, 16), (64, 256), (256, 16), (256, 256), (4096, 1), (4096, 16), (4096, 256)]
    {
        latency(dir.path(), bytes, batch);
    }
    println!("\n8 groups, durable entries per second");
    for (bytes, batch) in [(64, 256), (64, 1024), (256, 256), (256, 1024)] {
        throughput(dir.path(), bytes, batch);
    }
    println!();
    without_syncs(dir.path());
    recovery(dir.path());
}

fn fill(batch: &mut Batch, index: &mut [u64; 8], content: &[u8], count: usize, groups: u64) {
    batch.clear();
    for group in 0..groups {
        let next = &mut index[usize::try_from(group).expect("few groups")];
        for _ in 0..count / usize::try_from(groups).expect("few groups") {
            *next += 1;
            batch.entry(group, *next, 1, &[content]);
        }
    }
}

/// Options with one segment for all rounds, so that no rollover is measured.
fn single_segment(bytes: usize) -> Options {
    let length = (bytes as u64).next_power_of_two().max(1 << 20);
    // No space for a second segment, so that none is prepared in the background.
    let total_bytes_max = length + 1;
    Options { segment_bytes_first: length, segment_bytes_max: length, total_bytes_max, ..Options::default() }
}

fn latency(dir: &Path, bytes: usize, count: usize) {
    let rounds = if bytes * count > 1 << 19 { ROUNDS / 4 } else { ROUNDS };
    let content = vec![7; bytes];
    let frame = (256 + count * (8 + bytes) + 8 * count).next_multiple_of(BLOCK);
    let length = (rounds + 8) * frame;
    let (mut wal, _) =
        Wal::open(&dir.join(format!("{bytes}x{count}")), single_segment(length * 9 / 8)).expect("a log");
    let paths = ["written", "mapped", "blocks"].map(|name| dir.join(name));
    let written = prepared(&paths[0], length);
    let map = |path: &Path| {
        mmap::Mapping::new(&prepared(path, length), length, memmap2::Advice::PopulateRead).expect("a mapping")
    };
    let (mut bare, mut blocks) = (map(&paths[1]), map(&paths[2]));
    let (mut batch, mut index) = (Batch::new(), [0; 8]);
    let (mut log, mut pwrite, mut msync, mut same_blocks) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    let (all, whole) = (content.repeat(count), vec![7; frame]);
    for round in 0..rounds {
        let at = round * frame;
        log.push(timed(|| {
            fill(&mut batch, &mut index, &content, count, 1);
            wal.commit(&mut batch).expect("a disk");
        }));
        pwrite.push(timed(|| {
            written.write_all_at(&all, at as u64).expect("a disk");
            written.sync_data().expect("a disk");
        }));
        msync.push(timed(|| {
            bare.write(at, &all);
            bare.sync(at, all.len()).expect("a disk");
        }));
        same_blocks.push(timed(|| {
            blocks.write(at, &whole);
            blocks.sync(at, frame).expect("a disk");
        }));
    }
    let ratio = |other: &mut Vec<Duration>, log: &mut Vec<Duration>| {
        let of = |percent, log: &mut Vec<Duration>, other: &mut Vec<Duration>| {
            quantile(log, percent).as_secs_f64() / quantile(other, percent).as_secs_f64()
        };
        format!("{:.2} ({:.2})", of(50, log, other), of(10, log, other))
    };
    let (fast, usual) = (quantile(&mut log, 10), quantile(&mut log, 50));
    let [one, two, three] = [&mut pwrite, &mut msync, &mut same_blocks].map(|other| ratio(other, &mut log));
    println!(
        "{bytes:>8} {count:>8} {:>10} {:>8} {one:>26} {two:>20} {three:>19}",
        fast.as_micros(),
        usual.as_micros()
    );
    for path in paths {
        std::fs::remove_file(path).expect("the file exists");
    }
}

fn throughput(dir: &Path, bytes: usize, count: usize) {
    let content = vec![7; bytes];
    let (mut wal, _) =
        Wal::open(&dir.join(format!("many{bytes}x{count}")), Options::default()).expect("a log");
    let (mut batch, mut index) = (Batch::new(), [0; 8]);
    let mut times = Vec::new();
    let started = Instant::now();
    for _ in 0..ROUNDS {
        times.push(timed(|| {
            fill(&mut batch, &mut index, &content, count, GROUPS);
            wal.commit(&mut batch).expect("a disk");
        }));
    }
    let all = (ROUNDS * count) as f64 / started.elapsed().as_secs_f64();
    let (usual, fast) = (quantile(&mut times, 50), quantile(&mut times, 10));
    let median = count as f64 / usual.as_secs_f64();
    println!(
        "{bytes:>5} B x {count:>4}: {median:>10.0} at the median, {:>10.0} at p10, {all:>10.0} with rollovers",
        count as f64 / fast.as_secs_f64()
    );
}

fn without_syncs(dir: &Path) {
    let content = vec![7; 256];
    let never = Options { sync: SyncMode::Never, ..single_segment(256 << 20) };
    let (mut wal, _) = Wal::open(&dir.join("never"), never).expect("a log");
    let (mut batch, mut index) = (Batch::new(), [0; 8]);
    for count in [16, 256] {
        let started = Instant::now();
        let rounds = 200_000 / count;
        for _ in 0..rounds {
            fill(&mut batch, &mut index, &content, count, GROUPS);
            wal.commit(&mut batch).expect("a disk");
        }
        let rate = (rounds * count) as f64 / started.elapsed().as_secs_f64();
        println!(
            "not durable, 256 B in frames of {count} over 8 groups: {:.1} million per second",
            rate / 1e6
        );
    }
}

fn recovery(dir: &Path) {
    for bytes in [64, 256, 4096] {
        let content = vec![7; bytes];
        let never = Options { sync: SyncMode::Never, ..Options::default() };
        let log_dir = dir.join(format!("recovery{bytes}"));
        let (mut wal, _) = Wal::open(&log_dir, never).expect("a log");
        let (mut batch, mut index) = (Batch::new(), [0; 8]);
        let count = 64 << 10 >> bytes.ilog2();
        for _ in 0..(256 << 20) / (count * bytes) {
            fill(&mut batch, &mut index, &content, count.max(8), GROUPS);
            wal.commit(&mut batch).expect("a disk");
        }
        drop(wal);
        // Alternates with a bare read and checksum of the same files, and uses CPU time to tolerate other
        // load. Recovery rewrites whatever is not proven durable, which without a mark is one frame.
        let (mut rate, mut bare) = (0.0_f64, 0.0_f64);
        let mut read = 0;
        for _ in 0..5 {
            bare = bare.max(bare_read_rate(&log_dir));
            let started = cpu_seconds();
            let (wal, found) = Wal::open(&log_dir, never).expect("a log");
            let took = cpu_seconds() - started;
            read = found.report.bytes;
            rate = rate.max(read as f64 / took / 1e9);
            assert!(found.report.is_clean(), "{:?}", found.report);
            drop(wal);
        }
        let (wal, _) = Wal::open(&log_dir, never).expect("a log");
        let started = Instant::now();
        let mut sum = 0;
        for group in 0..GROUPS {
            let done: Result<(), WalError> = wal.read(group, 1, |_, _, content| {
                sum += content.len();
                Ok(())
            });
            done.expect("healthy");
        }
        let again = sum as f64 / started.elapsed().as_secs_f64() / 1e9;
        println!(
            "recovery, {bytes:>4} B, {} MiB cached: {rate:.2} GB per CPU second, verified and indexed; \
             bare pread and crc32: {bare:.2}, ratio {:.2}; entries read: {again:.1} GB/s",
            read >> 20,
            rate / bare
        );
    }
}

/// The GB per CPU second of the minimal verified read of these files: reads of the size that the log uses,
/// and one checksum.
fn bare_read_rate(log_dir: &Path) -> f64 {
    let (mut piece, mut all) = (vec![0; 256 << 10], 0);
    let mut sum = 0;
    let started = cpu_seconds();
    for file in std::fs::read_dir(log_dir).expect("a log").map(|file| file.expect("a file").path()) {
        let file = File::open(file).expect("a file");
        let mut at = 0;
        loop {
            let count = file.read_at(&mut piece, at).expect("a disk");
            if count == 0 {
                break;
            }
            sum ^= crc32fast::hash(&piece[..count]);
            at += count as u64;
        }
        all += at;
    }
    std::hint::black_box(sum);
    all as f64 / (cpu_seconds() - started) / 1e9
}

/// User and system time of this process.
fn cpu_seconds() -> f64 {
    let usage = nix::sys::resource::getrusage(nix::sys::resource::UsageWho::RUSAGE_SELF).expect("our usage");
    let seconds = |time: nix::sys::time::TimeVal| time.tv_sec() as f64 + time.tv_usec() as f64 / 1e6;
    seconds(usage.user_time()) + seconds(usage.system_time())
}

/// Creates a file pre-filled with zeros, like a segment.
fn prepared(path: &Path, length: usize) -> File {
    let file = File::options().create(true).truncate(true).read(true).write(true).open(path).expect("a file");
    for offset in (0..length).step_by(BLOCK) {
        file.write_all_at(&[0; BLOCK], offset as u64).expect("space");
    }
    file.sync_all().expect("a disk");
    file
}

fn timed(work: impl FnOnce()) -> Duration {
    let started = Instant::now();
    work();
    started.elapsed()
}

fn quantile(times: &mut [Duration], percent: usize) -> Duration {
    times.sort_unstable();
    times[times.len() * percent / 100]
}
