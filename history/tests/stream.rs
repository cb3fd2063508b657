//! Long histories are read, written and checked in bounded memory. This test has its own process, because it
//! measures the peak memory.
//!
//! For a longer run:
//! `ORDEAL_EVENTS=10000000 cargo test -p ordeal-history --release --test stream -- --nocapture`.

use std::fs;
use std::io::Read;
use std::path::Path;
use std::time::Instant;

use ordeal_history::check::spill::{Parts, SplitOptions};
use ordeal_history::formats::{Format, Reader, Writer, convert};
use ordeal_history::{Budget, Certificate, Header, Report, Verdict, check};

/// A Jepsen history that is generated as it is read: alternating reads and writes on 100 keys.
struct Generator {
    events: u64,
    next: u64,
    /// The last value written to each key.
    written: [Option<u64>; 100],
    line: Vec<u8>,
    at: usize,
}

impl Generator {
    fn advance(&mut self) {
        let number = self.next;
        self.next += 1;
        let (kind, call) = if number.is_multiple_of(2) { ("invoke", number) } else { ("ok", number - 1) };
        let (process, key) = (call / 2 % 50, call / 2 % 100);
        let index = usize::try_from(key).expect("below 100");
        let (f, value) = match (call / 2 % 3, kind) {
            (0, "invoke") => ("read", "nil".to_owned()),
            (0, _) => ("read", self.written[index].map_or("nil".to_owned(), |value| value.to_string())),
            _ => {
                self.written[index] = Some(call);
                ("write", call.to_string())
            }
        };
        self.at = 0;
        self.line = format!(
            "{{:index {number}, :time {}, :type :{kind}, :process {process}, :f :{f}, :value [{key} {value}]}}\n",
            number * 1000
        )
        .into_bytes();
    }
}

impl Read for Generator {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        if self.at == self.line.len() {
            if self.next == self.events {
                return Ok(0);
            }
            self.advance();
        }
        let length = buffer.len().min(self.line.len() - self.at);
        buffer[..length].copy_from_slice(&self.line[self.at..self.at + length]);
        self.at += length;
        Ok(length)
    }
}

/// Returns the peak resident memory of this process, if the system reports it.
fn peak_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    line.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok().map(|kb| kb * 1024)
}

/// The allowed growth in memory: buffers, pending operations, and records of about 200 bytes each that wait
/// to be sorted.
const GROWTH_BYTES_MAX: u64 = 16 << 20;

#[test]
fn a_long_history_needs_no_more_memory_than_a_short_one() {
    // With one thread, the parts and their keys are checked sequentially.
    test_support::check_on_this_thread();
    let events = std::env::var("ORDEAL_EVENTS").map_or(600_000, |text| text.parse().expect("a number"));
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = |name: &str| directory.path().join(name);
    let before = peak_bytes();
    let mut source: Option<std::path::PathBuf> = None;
    for (number, format) in [Format::Binary, Format::Ordeal, Format::Jepsen].into_iter().enumerate() {
        let start = Instant::now();
        let mut reader = match &source {
            None => {
                let generator = Generator { events, next: 0, written: [None; 100], line: Vec::new(), at: 0 };
                Reader::on(Path::new("endless"), generator, None).expect("a valid start")
            }
            Some(path) => Reader::open(path, None).expect("a valid start"),
        };
        let target = path(&number.to_string());
        let writer = Writer::create(&target, format, &Header::default()).expect("a fresh file");
        let converted = convert(&mut reader, vec![], writer).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!((converted.operations + converted.returns) as u64, events);
        let bytes = fs::metadata(&target).expect("it exists").len();
        eprintln!("{} to {format}: {events} events, {bytes} bytes, {:.1?}", reader.format(), start.elapsed());
        if format == Format::Ordeal {
            check_in_parts(&target, events);
        }
        if let Some(old) = source.replace(target) {
            fs::remove_file(old).expect("the file exists");
        }
    }
    let (Some(before), Some(after)) = (before, peak_bytes()) else {
        test_support::skip("this system does not report peak memory");
        return;
    };
    eprintln!("memory: {} MB before, {} MB at most", before >> 20, after >> 20);
    assert!(after - before < GROWTH_BYTES_MAX, "{} bytes for {events} events", after - before);
}

/// The memory limit of one part.
const PART_BYTES: usize = 2 << 20;

/// Checks a file of 100 keys, with only a few of them in memory at a time.
fn check_in_parts(path: &Path, events: u64) {
    let start = Instant::now();
    let options = SplitOptions { path, format: None, part_bytes: PART_BYTES, filter: &mut |_, _, _| true };
    let parts = Parts::of(options).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(parts.operations as u64, events / 2);
    let split_time = start.elapsed();
    let reports: Vec<Report> = (0..parts.len())
        .map(|part| {
            let history = parts.load(part).unwrap_or_else(|error| panic!("{error}"));
            let mut report = check(&history, &Budget::default(), &|_| {});
            // Drop the linearizations, which are as long as the history.
            report.keys.iter_mut().for_each(|key| key.certificate = Certificate::None);
            report
        })
        .collect();
    let report = Report::of_parts(reports);
    let keys = usize::try_from(events / 2).expect("the count fits in usize").min(100);
    assert_eq!((report.verdict, report.keys.len()), (Verdict::Valid, keys));
    eprintln!("{} parts: {split_time:.1?}, checked after {:.1?}", parts.len(), start.elapsed());
}
