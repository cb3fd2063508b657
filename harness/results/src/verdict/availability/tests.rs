//! Tests the metrics on synthetic histories with two shards. Times are in milliseconds.

use std::collections::BTreeSet;

use ordeal_cluster::Evidence;
use ordeal_history::{Answer, Call, Claim, ClientId, OpId, Operation};
use ordeal_plan::FaultKind;

use super::*;

const SHARDS: u32 = 2;
const MS: u64 = 1_000_000;

/// Builds a history.
#[derive(Default)]
struct Builder {
    operations: Vec<Operation>,
}

/// The outcome of an operation.
#[derive(Clone, Copy, PartialEq)]
enum Status {
    Ok,
    Failed,
    Unknown,
}

/// Returns a key that maps to `shard`.
fn key(shard: u32) -> String {
    let names = (0..100).map(|number| format!("k{number}"));
    let mut of_shard = names.filter(|name| shard_of(name.as_bytes(), SHARDS) == ShardId(shard));
    of_shard.next().expect("one of a hundred keys is there")
}

impl Builder {
    fn add(&mut self, shard: u32, called_ms: u64, returned_ms: u64, status: Status) {
        let outcome = match status {
            Status::Ok => Outcome::Ok(Answer::Value(None), Claim::default()),
            Status::Failed => Outcome::Failed("no".into()),
            Status::Unknown => Outcome::Unknown("late".into()),
        };
        self.operations.push(Operation {
            id: OpId(self.operations.len() as u64),
            client: ClientId(1),
            key: key(shard).into(),
            call: Call::Read,
            invoked_ns: called_ms * MS,
            returned: Some((returned_ms * MS, outcome)),
            node: None,
        });
    }

    /// Adds a success every 10 ms, each taking 2 ms.
    fn steady(&mut self, shard: u32, from_ms: u64, until_ms: u64) {
        (from_ms / 10..until_ms / 10).for_each(|at| self.add(shard, at * 10, at * 10 + 2, Status::Ok));
    }

    /// Returns the metrics of faults, given as start and end, in a run of 20 s.
    fn measure_all(self, faults: &[(u64, Option<u64>)]) -> Vec<FaultUnavailability> {
        let evidence = |ms: u64| {
            let ns = ms * MS;
            vec![Evidence {
                asked_ns: ns,
                applied_ns: ns,
                verified_ns: ns,
                proof: "seen".to_owned(),
                unsynced: Vec::new(),
            }]
        };
        let span = |(fault, &(from_ms, until_ms)): (usize, &(u64, Option<u64>))| FaultSpan {
            fault,
            kind: FaultKind::Kill,
            name: "kill n1".to_owned(),
            links: BTreeSet::new(),
            began: evidence(from_ms),
            undone: until_ms.map(evidence).unwrap_or_default(),
        };
        let spans: Vec<FaultSpan> = faults.iter().enumerate().map(span).collect();
        let mut logs = RequestLog::default();
        logs.add(&History::new(self.operations), SHARDS);
        logs.around(&spans, (0, 20_000 * MS))
    }

    fn measure(self, from_ms: u64, until_ms: u64) -> Unavailability {
        self.measure_all(&[(from_ms, Some(until_ms))])[0].metrics
    }
}

fn over(ms: u64, shard: Option<u32>) -> Option<Wait> {
    Some(Wait { ns: ms * MS, at_least: false, shard })
}

fn at_least(ms: u64, shard: Option<u32>) -> Option<Wait> {
    Some(Wait { ns: ms * MS, at_least: true, shard })
}

/// Shard 1 is unavailable from 5 s to `until_ms`, and its operations time out after a second.
fn outage(until_ms: u64) -> Builder {
    let mut builder = Builder::default();
    builder.steady(0, 0, 20_000);
    builder.steady(1, 0, 5_000);
    let mut at_ms = 5_000;
    while at_ms < until_ms {
        builder.add(1, at_ms, at_ms + 1_000, Status::Unknown);
        at_ms += 1_010;
    }
    builder.add(1, at_ms, at_ms + 2, Status::Ok);
    builder.steady(1, at_ms + 10, 20_000);
    builder
}

#[test]
fn a_harmless_fault_loses_nothing() {
    let mut builder = Builder::default();
    builder.steady(0, 0, 20_000);
    builder.steady(1, 0, 20_000);
    let metrics = builder.measure(5_000, 7_000);
    // Each wait is the latency of one operation. The clients' own pauses do not count.
    assert_eq!(metrics.first, over(2, None));
    assert_eq!(metrics.gap.map(|gap| (gap.ns, gap.at_least)), Some((2 * MS, false)));
    assert_eq!(metrics.lost_permille, Some(0));
    assert_eq!(metrics.recover.map(|recover| (recover.ns, recover.at_least)), Some((2 * MS, false)));
    assert_eq!(metrics.normal, over(0, None));
}

#[test]
fn gap_and_recovery_come_from_the_unavailable_shard() {
    // The last timeout ends at 8,020, and the first success comes 12 ms later.
    let metrics = outage(8_000).measure(5_000, 7_000);
    assert_eq!(metrics.first, over(2, None), "the other shard serves");
    assert_eq!(metrics.gap, over(3_032, Some(1)));
    assert_eq!(metrics.recover, over(1_032, Some(1)));
    assert_eq!(metrics.lost_permille, Some(500), "half of the successes were those of the other shard");
    // The baseline is 100 per half second, so 90 is normal. Shard 0 gives 50, and shard 1 reaches 40 at
    // 8,432.
    let normal = metrics.normal.expect("it is measured");
    assert!((900 * MS..1_000 * MS).contains(&normal.ns) && !normal.at_least, "{normal:?}");
}

#[test]
fn a_reply_in_flight_is_not_the_first_success() {
    let mut builder = Builder::default();
    builder.add(0, 4_999, 5_001, Status::Ok);
    builder.add(0, 5_010, 5_500, Status::Failed);
    builder.add(0, 5_510, 6_510, Status::Unknown);
    builder.add(0, 6_600, 6_700, Status::Ok);
    let metrics = builder.measure(5_000, 6_000);
    assert_eq!(metrics.first, over(1_700, None));
    // Measured from the first request after the success at 5,001.
    assert_eq!(metrics.gap, over(1_690, None));
    assert_eq!(metrics.recover, over(700, None));
    assert_eq!(
        (metrics.lost_permille, metrics.normal),
        (None, None),
        "one success is too few for a baseline"
    );
}

#[test]
fn immediate_failures_count_as_unavailable() {
    let mut builder = Builder::default();
    builder.steady(0, 0, 5_000);
    (500..800).for_each(|at| builder.add(0, at * 10, at * 10, Status::Failed));
    builder.steady(0, 8_000, 20_000);
    let metrics = builder.measure(5_000, 7_000);
    assert_eq!(metrics.gap, over(3_002, None));
    assert_eq!(metrics.recover, over(1_002, None));
    assert_eq!(metrics.lost_permille, Some(1_000));
    assert_eq!(metrics.first, over(3_002, None));
}

#[test]
fn a_shard_without_requests_is_not_unavailable() {
    let mut builder = Builder::default();
    builder.steady(0, 0, 20_000);
    builder.steady(1, 0, 2_000);
    // One request comes shortly after the fault ends, and one much later.
    builder.add(1, 7_300, 7_305, Status::Ok);
    builder.add(1, 18_000, 18_009, Status::Ok);
    let metrics = builder.measure(5_000, 7_000);
    assert_eq!(metrics.recover, over(5, Some(1)), "from its first call on");
    assert_eq!(metrics.gap.map(|gap| gap.ns), Some(5 * MS));
    // The shard had no request within a second of the fault's end, so its slow first reply does not count.
    let mut builder = Builder::default();
    builder.steady(0, 0, 20_000);
    builder.add(1, 8_010, 8_900, Status::Ok);
    assert_eq!(builder.measure(5_000, 7_000).recover, over(2, Some(0)));
}

#[test]
fn waits_are_lower_bounds_if_a_shard_never_recovers() {
    let mut builder = Builder::default();
    builder.steady(0, 0, 5_000);
    (500..1_999).for_each(|at| builder.add(0, at * 10, at * 10 + 5, Status::Failed));
    let metrics = builder.measure(5_000, 7_000);
    assert_eq!(metrics.first, at_least(15_000, None));
    assert_eq!(metrics.gap, at_least(14_985, None));
    assert_eq!(metrics.recover, at_least(12_985, None));
    assert_eq!(metrics.normal, at_least(12_500, None));
    // Requests stop after three seconds, so the time of recovery is unknown.
    let mut builder = Builder::default();
    builder.steady(0, 0, 5_000);
    (500..800).for_each(|at| builder.add(0, at * 10, at * 10 + 5, Status::Failed));
    builder.add(0, 15_000, 15_002, Status::Ok);
    let metrics = builder.measure(5_000, 7_000);
    assert_eq!((metrics.gap, metrics.recover), (at_least(2_995, None), at_least(995, None)));
    // A request that never returned is pending until the end.
    let mut builder = Builder::default();
    builder.steady(0, 0, 5_000);
    builder.add(0, 5_500, 5_500, Status::Unknown);
    builder.operations.last_mut().expect("just added").returned = None;
    assert_eq!(builder.measure(5_000, 7_000).recover, at_least(13_000, None));
}

#[test]
fn an_instantaneous_fault_is_measured_over_a_second() {
    let mut builder = Builder::default();
    builder.steady(0, 0, 5_000);
    builder.add(0, 5_000, 5_302, Status::Ok);
    builder.steady(0, 5_310, 20_000);
    let metrics = builder.measure(5_000, 5_000);
    assert_eq!((metrics.first, metrics.gap), (over(302, None), over(302, None)));
    assert_eq!((metrics.recover, metrics.lost_permille), (over(302, None), Some(300)));
}

#[test]
fn concurrent_faults_are_listed() {
    let faults = [(5_000, Some(7_000)), (7_500, None), (1_000, Some(2_000)), (12_000, Some(13_000))];
    let all = outage(8_000).measure_all(&faults);
    assert_eq!(all[0].concurrent, [1], "the one began before the other's effect was over");
    assert_eq!((all[1].ended_ns, all[1].metrics.recover, all[1].metrics.normal), (None, None, None));
    assert_eq!(all[1].concurrent, [3], "its effect lasts to the end, because it was never undone");
    assert_eq!(all[2].concurrent, Vec::<usize>::new());
    let late = Builder::default().measure_all(&[(20_000, Some(21_000))]);
    assert_eq!(late, [], "no client was running");
}

#[test]
fn logs_of_parts_can_be_joined() {
    let (whole, parts) = (outage(8_000), outage(8_000));
    let mut logs = [RequestLog::default(), RequestLog::default()];
    for operation in parts.operations {
        let of_part = usize::try_from(operation.id.0 % 2).expect("0 or 1");
        logs[of_part].add(&History::new(vec![operation]), SHARDS);
    }
    let [mut first, second] = logs;
    first.join(second);
    let spans: Vec<FaultSpan> = Vec::new();
    assert_eq!(first.around(&spans, (0, 1)), []);
    assert_eq!(whole.measure(5_000, 7_000).gap, over(3_032, Some(1)));
}
