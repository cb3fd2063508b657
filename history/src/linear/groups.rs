//! Checks a forced sequence of groups of operations against real time.

/// Concatenates the groups, each sorted by invocation time. The error is a pair that violates real time: the
/// second returned before the first was invoked. `returned` must be `u64::MAX` for an operation that never
/// returned.
pub(crate) fn merge_groups(
    groups: Vec<Vec<u32>>,
    called: impl Fn(u32) -> u64,
    returned: impl Fn(u32) -> u64,
) -> Result<Vec<u32>, (u32, u32)> {
    let mut order = Vec::with_capacity(groups.iter().map(Vec::len).sum());
    // The latest invocation in the groups so far. No later operation may have returned before it.
    let mut latest: Option<(u64, u32)> = None;
    for mut group in groups {
        group.sort_by_key(|&at| called(at));
        for &at in &group {
            if let Some((call, before)) = latest
                && returned(at).max(called(at)) < call
            {
                return Err((before, at));
            }
        }
        latest = latest.max(group.last().map(|&at| (called(at), at)));
        order.extend(group);
    }
    Ok(order)
}
