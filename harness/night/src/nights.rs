//! Decides which records form one night.
//!
//! Shards start whenever a batch system has room for them, so their distance in time proves nothing. Consecutive
//! records share a night unless something rules it out: see [`can_share_night`]. Between two records that cannot share
//! one, the next night begins with the first record that a later merge took in, or else after the longest pause.

use std::collections::{BTreeMap, BTreeSet};

use super::record::Record;

/// Orders records by their start. The shards of one batch job stay together, at the place of the last to start.
pub(super) fn sort(records: &mut [Record]) {
    records.sort_by(|a, b| (a.started_ms, &a.id).cmp(&(b.started_ms, &b.id)));
    let mut jobs: BTreeMap<&str, (i64, BTreeSet<u64>)> = BTreeMap::new();
    let mut places = BTreeMap::new();
    for record in records.iter().rev() {
        let Some(job) = record.settings.batch_job.as_deref() else { continue };
        let (last_ms, shards) = jobs.entry(job).or_insert((record.started_ms, BTreeSet::new()));
        // A batch system may use an id again.
        if !shards.insert(record.settings.shard.index) {
            *last_ms = record.started_ms;
            *shards = BTreeSet::from([record.settings.shard.index]);
        }
        places.insert(record.id.clone(), *last_ms);
    }
    records.sort_by_key(|record| places.get(&record.id).copied().unwrap_or(record.started_ms));
}

/// Splits sorted records into nights, oldest first.
pub(super) fn split(records: &[Record]) -> Vec<&[Record]> {
    let mut nights = Vec::new();
    let mut start = 0;
    for (at, record) in records.iter().enumerate() {
        let Some(conflict) = (start..at).rfind(|&earlier| !can_share_night(&records[earlier], record)) else {
            continue;
        };
        let separation = |&next: &usize| {
            let (before, after) = (&records[next - 1], &records[next]);
            (before.merged_ms != after.merged_ms, after.started_ms - before.started_ms)
        };
        let next = (conflict + 1..=at).max_by_key(separation).unwrap_or(at);
        nights.push(&records[start..next]);
        start = next;
    }
    nights.extend(Some(&records[start..]).filter(|night| !night.is_empty()));
    nights
}

/// Returns the records of the newest night.
pub(super) fn newest(records: &[Record]) -> &[Record] {
    split(records).pop().unwrap_or_default()
}

/// Returns the indexes of the shards that a night lacks.
pub(super) fn missing_shards(night: &[Record]) -> Vec<u64> {
    let count = night.first().map_or(0, |record| record.settings.shard.count);
    (1..=count).filter(|&index| night.iter().all(|record| record.settings.shard.index != index)).collect()
}

fn can_share_night(earlier: &Record, later: &Record) -> bool {
    fn differ<T: PartialEq>(one: Option<T>, other: Option<T>) -> bool {
        one.zip(other).is_some_and(|(one, other)| one != other)
    }
    let (shard, later_shard) = (earlier.settings.shard, later.settings.shard);
    let is_successor = later.previous.as_ref() == Some(&earlier.id);
    let is_other_job = differ(earlier.settings.batch_job.as_ref(), later.settings.batch_job.as_ref());
    if is_successor || is_other_job || shard.count != later_shard.count {
        return false;
    }
    match shard.count {
        // Without shards, a night has no place that a later merge could fill.
        1 => !differ(earlier.merged_ms, later.merged_ms),
        _ => shard.index != later_shard.index,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads records like `a 1/2 hour=3 job=7 merge=1 after=b`, and returns their ids by night.
    fn nights(rows: &str) -> String {
        let record = |row: &str| {
            let words = Vec::from_iter(row.split_whitespace());
            let field = |name: &str| words.iter().find_map(|word| word.strip_prefix(name)).map(str::to_owned);
            let number = |name| field(name).map(|text| text.parse::<i64>().unwrap());
            let mut record = Record {
                id: words[0].to_owned(),
                previous: field("after="),
                started_ms: number("hour=").unwrap() * 3_600_000,
                merged_ms: number("merge="),
                ..Record::default()
            };
            record.settings.shard = words[1].parse().unwrap();
            record.settings.batch_job = field("job=");
            record
        };
        let mut records = Vec::from_iter(rows.split(',').map(record));
        sort(&mut records);
        let ids = |night: &[Record]| String::from_iter(night.iter().map(|record| record.id.as_str()));
        Vec::from_iter(split(&records).into_iter().map(ids)).join(" ")
    }

    #[test]
    fn shards_share_a_night_however_late_they_start() {
        for (rows, expected) in [
            ("a 1/2 hour=0, b 2/2 hour=99", "ab"),
            ("a 1/2 hour=0 merge=1, b 2/2 hour=99 merge=2", "ab"),
            ("a 1/1 hour=0 merge=1, b 1/1 hour=99 merge=1", "ab"),
            ("a 1/2 hour=0 job=1, b 1/2 hour=24 job=2, c 2/2 hour=30 job=1, d 2/2 hour=31 job=2", "ac bd"),
            ("a 1/2 hour=0 job=1, b 1/2 hour=24 job=2, c 2/2 hour=25 job=2, d 2/2 hour=31 job=1", "bc ad"),
        ] {
            assert_eq!(nights(rows), expected, "{rows}");
        }
    }

    #[test]
    fn records_that_cannot_share_a_night_are_split() {
        for (rows, expected) in [
            ("a 1/1 hour=0, b 1/1 hour=1 after=a", "a b"),
            ("a 1/1 hour=0 merge=1, b 1/1 hour=1 merge=2", "a b"),
            ("a 1/2 hour=0, b 2/3 hour=1", "a b"),
            ("a 1/2 hour=0 job=1, b 2/2 hour=1 job=2", "a b"),
            ("a 2/2 hour=0, b 1/2 hour=1 after=a, c 2/2 hour=2 after=a", "a bc"),
            // The second shard may belong to either night.
            ("a 1/2 hour=0, b 2/2 hour=1, c 1/2 hour=24", "ab c"),
            ("a 1/2 hour=0, b 2/2 hour=24, c 1/2 hour=25", "a bc"),
            ("a 1/2 hour=0 merge=1, b 2/2 hour=1 merge=2, c 1/2 hour=25 merge=2", "a bc"),
            ("a 1/2 hour=0 job=1, b 1/1 hour=1, c 1/2 hour=2 job=1, d 2/2 hour=3 job=1", "a b cd"),
        ] {
            assert_eq!(nights(rows), expected, "{rows}");
        }
    }
}
