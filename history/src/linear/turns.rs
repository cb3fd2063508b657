//! Checks a forced sequence of groups of operations against real time.

/// All of them in such an order, those of a group by ascending call. An error names two that stand the wrong way round: the second
/// returned before the first was called. What never returned has `u64::MAX` for its return.
pub(crate) fn in_turn(
    groups: Vec<Vec<u32>>,
    called: impl Fn(u32) -> u64,
    returned: impl Fn(u32) -> u64,
) -> Result<Vec<u32>, (u32, u32)> {
    let mut order = Vec::with_capacity(groups.iter().map(Vec::len).sum());
    // The latest call in the groups so far: what comes behind must not have returned before it.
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
