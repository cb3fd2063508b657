//! Two deliberately simple checkers: one verifies an order, and one tries all orders.

use super::{Entry, Model, Trace};

/// Verifies that an order (positions in the trace) contains each completed operation once, respects real time
/// and yields every result. The error describes the first violation.
///
/// # Errors
/// A description of the first violation.
pub fn replay<M: Model>(initial: &M, trace: &Trace<M>, order: &[usize]) -> Result<(), String> {
    let mut is_remaining = vec![true; trace.len()];
    let mut state = initial.clone();
    // The latest invocation so far. No later operation in the order may have returned before it.
    let mut latest_call = 0;
    for &at in order {
        let entry = trace.get(at).ok_or_else(|| format!("there is no operation {at}"))?;
        if !std::mem::replace(&mut is_remaining[at], false) {
            return Err(format!("operation {at} appears twice in the order"));
        }
        if entry.returned.as_ref().is_some_and(|(time, _)| *time < latest_call) {
            return Err(format!("operation {at} returned before its predecessor was invoked"));
        }
        latest_call = latest_call.max(entry.called);
        let ret = entry.returned.as_ref().map(|(_, ret)| ret);
        state =
            state.into_next(&entry.op, ret).ok_or_else(|| format!("operation {at} has the wrong result"))?;
    }
    match (0..trace.len()).find(|&at| is_remaining[at] && trace[at].returned.is_some()) {
        Some(at) => Err(format!("operation {at} is missing")),
        None => Ok(()),
    }
}

/// Returns whether the trace is linearizable, by trying every order. Feasible for at most a dozen operations.
pub fn all_orders<M: Model>(initial: &M, trace: &Trace<M>) -> bool {
    let mut remaining: Vec<&Entry<M::Op, M::Ret>> = trace.iter().collect();
    extends(initial, &mut remaining)
}

fn extends<M: Model>(state: &M, remaining: &mut Vec<&Entry<M::Op, M::Ret>>) -> bool {
    let first_return =
        remaining.iter().filter_map(|entry| entry.returned.as_ref()).map(|(time, _)| *time).min();
    let Some(first_return) = first_return else { return true };
    for at in 0..remaining.len() {
        let entry = remaining[at];
        if entry.called > first_return {
            continue;
        }
        if let Some(next) = state.step(&entry.op, entry.returned.as_ref().map(|(_, ret)| ret)) {
            remaining.swap_remove(at);
            let is_found = extends(&next, remaining);
            remaining.push(entry);
            let end = remaining.len() - 1;
            remaining.swap(at, end);
            if is_found {
                return true;
            }
        }
    }
    false
}
