//! The fast path for keys with only reads and appends, where no appended text is a prefix of another.
//!
//! A value then splits into appends in one way only. The longest read gives their order, each read follows
//! the last append that it shows, and acknowledged appends that no read shows come last. The order is forced,
//! so only real time can contradict it.

use super::Fast;
use crate::check::problem::View;
use crate::linear::groups::merge_groups;
use crate::operation::{Answer, Call};

/// An appended text and the position of its append.
type Text<'a> = (&'a str, u32);

/// Decides a key, or returns `None` if this fast path does not apply.
pub(super) fn decide(views: &[View<'_>]) -> Option<Fast> {
    let texts = texts_of(views)?;
    let mut longest: Option<(&str, u32)> = None;
    for (at, view) in views.iter().enumerate() {
        if let Some((_, Answer::Value(Some(value)))) = view.answer()
            && longest.is_none_or(|(other, _)| other.len() < value.len())
        {
            longest = Some((value.as_str(), index(at)));
        }
    }
    let (value, blamed) = longest.unwrap_or(("", 0));
    let Some((appends, ends)) = split_value(value, &texts) else { return Some(Fast::NoOrder(vec![blamed])) };
    let mut is_shown = vec![false; views.len()];
    appends.iter().for_each(|&at| is_shown[at as usize] = true);
    // The reads, grouped by the number of appends that they show.
    let mut reads: Vec<Vec<u32>> = vec![Vec::new(); appends.len() + 1];
    let mut unseen = Vec::new();
    for (at, view) in views.iter().enumerate() {
        let Some((_, answer)) = view.answer() else { continue };
        match answer {
            Answer::Value(None) => reads[0].push(index(at)),
            Answer::Value(Some(seen)) => match ends.binary_search(&seen.len()) {
                Ok(length) if value.starts_with(seen.as_str()) => reads[length + 1].push(index(at)),
                Ok(_) | Err(_) => return Some(Fast::NoOrder(vec![index(at), blamed])),
            },
            _ if is_shown[at] => {}
            _ => unseen.push(index(at)),
        }
    }
    let mut groups = Vec::with_capacity(2 * appends.len() + 2);
    for (length, reads) in reads.into_iter().enumerate() {
        groups.extend(length.checked_sub(1).map(|append| vec![appends[append]]));
        groups.push(reads);
    }
    groups.push(unseen);
    Some(check_real_time(views, groups))
}

fn index(at: usize) -> u32 {
    u32::try_from(at).expect("the caller limits operations to 2^32")
}

/// Returns the appended texts in sorted order. Returns `None` if one is empty or a prefix of another, or if
/// there are calls other than reads and appends.
fn texts_of<'a>(views: &[View<'a>]) -> Option<Vec<Text<'a>>> {
    let mut texts: Vec<Text<'a>> = Vec::with_capacity(views.len() / 2);
    for (at, view) in views.iter().enumerate() {
        match &view.operation.call {
            Call::Read => {}
            Call::Append(text) if !text.is_empty() => texts.push((text.as_str(), index(at))),
            Call::Append(_) | Call::Write(_) | Call::Cas { .. } | Call::Delete | Call::Txn(_) => return None,
        }
    }
    texts.sort_unstable();
    // If a text is a prefix of any other, it is a prefix of its successor in sorted order.
    texts.windows(2).all(|pair| !pair[1].0.starts_with(pair[0].0)).then_some(texts)
}

/// Splits a value into its appends, with the length after each. Returns `None` if that is impossible or uses
/// an append twice.
fn split_value(value: &str, texts: &[Text<'_>]) -> Option<(Vec<u32>, Vec<usize>)> {
    let (mut appends, mut ends) = (Vec::new(), Vec::new());
    let mut is_used = vec![false; texts.len()];
    let mut end = 0;
    while end < value.len() {
        let rest = &value[end..];
        // No text is a prefix of another, so only the last text that is at most `rest` can be its prefix.
        let at = texts.partition_point(|(text, _)| *text <= rest).checked_sub(1)?;
        let (text, append) = texts[at];
        if !rest.starts_with(text) || std::mem::replace(&mut is_used[at], true) {
            return None;
        }
        end += text.len();
        appends.push(append);
        ends.push(end);
    }
    Some((appends, ends))
}

/// Checks the forced sequence of groups against real time.
fn check_real_time(views: &[View<'_>], groups: Vec<Vec<u32>>) -> Fast {
    let called = |at: u32| views[at as usize].operation.invoked_ns;
    let returned = |at: u32| views[at as usize].answer().map_or(u64::MAX, |(ns, _)| ns);
    match merge_groups(groups, called, returned) {
        Ok(order) => Fast::Order(order),
        Err((before, at)) => Fast::NoOrder(vec![before, at]),
    }
}
