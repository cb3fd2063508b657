//! Warns if a run's history will not fit into memory for the final check.

use ordeal_history::Operation;
use ordeal_plan::goal::Counter;
use ordeal_plan::{Goal, KeyKind, Settings};

/// The size of an operation with its names and values, as the partitioned checker estimates it.
const OPERATION_BYTES: u64 = size_of::<Operation>() as u64 + 128;
/// A bank transfer compares two accounts, writes two, and reads all five in either branch: about 18 parts of
/// 128 bytes.
const TRANSFER_BYTES: u64 = 18 * 128;
/// The lists that reads return, averaged over all operations.
const LIST_BYTES: u64 = 300;
/// The history may use half of the free memory. The search and the report need the rest.
const PART_OF_MEMORY: u64 = 2;

/// Returns the available memory, capped by the container's limit, or `None` if it is unknown.
pub fn free_bytes() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/meminfo").ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    let free = line.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1 << 10)?;
    // Without a limit, the file is missing or contains `max`.
    let limit = std::fs::read_to_string("/sys/fs/cgroup/memory.max").ok();
    Some(limit.and_then(|limit| limit.trim().parse().ok()).map_or(free, |limit: u64| free.min(limit)))
}

/// Returns the settings with the time that the operations of any goals take, in place of the time limit.
pub(super) fn expected(settings: &Settings, goals: &[Goal]) -> Settings {
    if goals.is_empty() {
        return settings.clone();
    }
    let operations =
        goals.iter().filter(|goal| goal.counter == Counter::Operations).map(|goal| goal.count).max();
    let time_ms = operations.unwrap_or(0).saturating_mul(1_000) / u64::from(settings.rate);
    Settings { time_ms: time_ms.clamp(1, settings.time_ms), ..settings.clone() }
}

/// Returns a warning if the run would record more than this machine can check at the end.
pub(super) fn low_memory_warning(settings: &Settings, free_bytes: u64) -> Option<String> {
    let operations = u64::from(settings.rate).saturating_mul(settings.time_ms) / 1_000;
    let each = OPERATION_BYTES
        + match settings.workload.key_kind() {
            Some(KeyKind::Register | KeyKind::Cas) => 0,
            Some(KeyKind::Bank | KeyKind::ListAppend) => TRANSFER_BYTES,
            _ => LIST_BYTES,
        };
    let (bytes, available) = (operations.saturating_mul(each), free_bytes / PART_OF_MEMORY);
    if bytes <= available {
        return None;
    }
    let rate = (available / each * 1_000 / settings.time_ms).max(1);
    let gb = |bytes: u64| bytes as f64 / 1e9;
    Some(format!(
        "{operations} operations need about {:.1} GB to check, and {:.1} GB are free: the run may end without a verdict\n\
         hint: --rate {rate} fits; `ordeal check latest` can also check a history that does not fit",
        gb(bytes),
        gb(free_bytes)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nemesis::schedule::tests::plan_of;

    #[test]
    fn the_warning_suggests_a_rate_that_fits() {
        let free = 16 << 30;
        let day = |rate: u32| Settings { rate, time_ms: 24 * 3_600_000, ..plan_of(1, 5, vec![]).settings };
        let text = low_memory_warning(&day(1_000), free).expect("86 million operations are too many");
        let rate = text.split_once("--rate ").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
        let rate: u32 = rate.expect("a rate that fits");
        assert!(rate > 10, "{text}");
        assert_eq!(low_memory_warning(&day(rate), free), None);
        assert!(low_memory_warning(&day(2 * rate), free).is_some());
    }
}
