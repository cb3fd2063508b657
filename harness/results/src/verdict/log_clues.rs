//! Chooses the log lines that may explain a failure, one of each kind, the most telling first.
//!
//! A *kind* is a [template](super::log_templates). What a node logged before the first fault is the *baseline*: a kind
//! that occurs there is routine, and any other is new.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use super::log_templates::{TEMPLATES_MAX, message, message_template, weight};
use super::mentions::{Mention, Subject};
use crate::artifacts::{FaultSpan, LogLine, RareLine};

/// The lines that are reported.
const LINES_MAX: usize = 8;
const TEXT_CHARS_MAX: usize = 1_000;
/// A routine kind with more lines outside the window says nothing about it.
const OUTSIDE_MAX: u64 = 12;
/// Without a fault, a kind is new only if it first appeared this shortly before the failure.
const RECENT_NS: u64 = 1_000_000_000;
/// One event often logs many lines. Of those that lie this close on one node, two are reported.
const BURST_LINES: u64 = 30;
/// A longer message is a dump of some state, which a reader cannot take in.
const READABLE_BYTES_MAX: usize = 200;
/// A line that returns within so many lines, as often as this, shows a step that ran again. More is a loop.
const REPEAT_LINES_MAX: u64 = 5;
const REPEATS_MAX: u64 = 3;
/// Fewer words than this are shared by chance.
const SHARED_WORDS_MIN: usize = 4;

/// The known facts of a failure.
pub(super) struct Search<'a> {
    pub(super) subject: &'a Subject,
    /// The time in which the cause lies. Lines without a time all count as inside.
    pub(super) from_ns: u64,
    pub(super) until_ns: u64,
    /// All faults of the run.
    pub(super) faults: &'a [FaultSpan],
    /// Whether the subject's node disagreed with the others, so that what sets it apart matters.
    pub(super) is_node_odd: bool,
}

/// The lines of one template.
#[derive(Default)]
struct Kind<'a> {
    inside: u64,
    outside: u64,
    first_ns: Option<u64>,
    /// The lines that name the subject, up to the end of the window.
    mentions: u64,
    example: Option<Example<'a>>,
    baseline: BTreeMap<Arc<str>, Baseline>,
}

/// The line that stands for its kind.
struct Example<'a> {
    line: LogLine,
    mention: Option<Mention<'a>>,
    is_inside: bool,
}

/// The lines of one kind in the baseline of one node.
struct Baseline {
    count: u64,
    last: LogLine,
    /// Whether each closely followed an equal one.
    is_repeated: bool,
}

impl<'a> Search<'a> {
    /// Returns the lines that matter among the `lines` of a run, which come in the order of their times.
    pub(super) fn clues(&self, lines: impl Iterator<Item = LogLine>) -> Vec<RareLine> {
        let mut kinds = HashMap::<String, Kind<'a>>::new();
        let baseline_ns = self.baseline_ns();
        for line in lines {
            let Some(template) = message_template(&line) else { continue };
            if kinds.len() < TEMPLATES_MAX || kinds.contains_key(&template) {
                self.add(kinds.entry(template).or_default(), line, baseline_ns);
            }
        }
        let mut ranked = Vec::from_iter(kinds.values().filter_map(|kind| self.rank(kind)));
        if self.is_node_odd {
            ranked.extend(self.repeated_step(&kinds));
        }
        // Of equals, the later one is nearer to the failure.
        let order = |clue: &RareLine| (clue.line.at_ns, clue.line.node.clone(), clue.line.number);
        ranked.sort_by(|one, other| {
            other.0.total_cmp(&one.0).then_with(|| order(&other.1).cmp(&order(&one.1)))
        });

        let mut chosen: Vec<RareLine> = Vec::new();
        for (_, clue) in ranked {
            let is_near =
                |it: &&RareLine| it.line.distance(&clue.line).is_some_and(|lines| lines < BURST_LINES);
            let is_known = chosen.iter().any(|it| says_the_same(&it.line, &clue.line));
            if !is_known && chosen.iter().filter(is_near).count() < 2 {
                chosen.push(clue);
            }
            if chosen.len() == LINES_MAX {
                break;
            }
        }
        chosen
    }

    /// Returns when the baseline ends: at the first fault, or else shortly before the failure.
    fn baseline_ns(&self) -> u64 {
        let first_ns = self.faults.iter().map(FaultSpan::asked_ns).filter(|ns| *ns <= self.until_ns).min();
        first_ns.unwrap_or(self.from_ns.max(self.until_ns.saturating_sub(RECENT_NS)))
    }

    fn add(&self, kind: &mut Kind<'a>, mut line: LogLine, baseline_ns: u64) {
        let is_inside = line.at_ns.is_none_or(|at_ns| (self.from_ns..=self.until_ns).contains(&at_ns));
        *(if is_inside { &mut kind.inside } else { &mut kind.outside }) += 1;
        kind.first_ns = kind.first_ns.or(line.at_ns);
        if line.at_ns > Some(self.until_ns) {
            return;
        }
        let mention = self.subject.find_in(&line.text);
        kind.mentions += u64::from(mention.is_some());
        if let Some((end, _)) = line.text.char_indices().nth(TEXT_CHARS_MAX) {
            line.text.truncate(end);
            line.text.shrink_to_fit();
        }
        if line.at_ns.is_some_and(|at_ns| at_ns < baseline_ns) {
            kind.add_to_baseline(&line);
        }
        // The example names the subject if any line does, and is otherwise the first of the window.
        let merit = (mention, is_inside, self.is_suspect(&line));
        let is_better = |old: &Example<'_>| merit > (old.mention, old.is_inside, self.is_suspect(&old.line));
        if (is_inside || mention.is_some()) && kind.example.as_ref().is_none_or(is_better) {
            kind.example = Some(Example { line, mention, is_inside });
        }
    }

    /// Returns the score and the example of a kind, unless it has no bearing on the failure.
    fn rank(&self, kind: &Kind<'_>) -> Option<(f64, RareLine)> {
        let Example { line, mention, is_inside } = kind.example.as_ref()?;
        let is_new = kind.baseline.is_empty() && kind.first_ns.is_some();
        let is_frequent = kind.outside > OUTSIDE_MAX;
        let mut score = weight(&line.text);

        // Naming the subject counts most, except in a kind that is logged for every request.
        let routine: u64 = kind.baseline.values().map(|it| it.count).sum();
        let is_access_log = match kind.first_ns {
            Some(_) => routine > REPEATS_MAX && kind.inside + kind.outside > OUTSIDE_MAX,
            None => kind.inside > OUTSIDE_MAX,
        };
        let mention = match mention {
            Some(Mention::Value(value)) if is_access_log => {
                score += 1.0;
                Some(value)
            }
            Some(Mention::Key(_)) if is_access_log => return None,
            Some(mention @ (Mention::Key(term) | Mention::Value(term))) => {
                score += if matches!(mention, Mention::Value(_)) { 7.0 } else { 5.0 };
                score += (kind.mentions as f64).ln().min(4.0) / 2.0;
                Some(term)
            }
            None if is_frequent && !is_new => return None,
            None => {
                // Without that, a kind says less the more often it occurs.
                score -= (kind.outside as f64).ln_1p() + (kind.inside as f64).ln() / 2.0;
                None
            }
        };
        // A new kind shows that something has changed, above all if it is new in the window.
        let is_new_inside = is_new && kind.first_ns >= Some(self.from_ns);
        if is_new {
            score += if is_new_inside { 3.0 } else { 2.0 };
        }
        if !is_inside {
            score -= 3.0;
        }
        if self.is_suspect(line) {
            score += 1.0;
        }
        if message(&line.text).len() > READABLE_BYTES_MAX {
            score -= 1.0;
        }

        // A fault before the window would only mislead, unless the line ties it to the subject.
        let has_cause = is_new_inside || (is_new && mention.is_some());
        let earlier = self.faults.iter().filter(|fault| has_cause && Some(fault.asked_ns()) <= kind.first_ns);
        let clue = RareLine {
            line: line.clone(),
            count: kind.inside + kind.outside,
            mentions: mention.map(|term| (*term).to_owned()),
            first_after: earlier.max_by_key(|fault| fault.asked_ns()).map(|fault| fault.name.clone()),
            repeats: None,
        };
        Some((score, clue))
    }

    /// Finds a step that the odd node took again before any fault, and that another node took only once. A fault may
    /// only expose what such a start has broken. Of several, the last says where the step ended.
    fn repeated_step(&self, kinds: &HashMap<String, Kind<'_>>) -> Option<(f64, RareLine)> {
        let node = self.subject.node.as_deref()?;
        let steps = kinds.values().filter_map(|kind| {
            let own = kind.baseline.get(node)?;
            let is_odd = own.is_repeated && kind.baseline.values().any(|other| other.count == 1);
            (is_odd && (2..=REPEATS_MAX).contains(&own.count)).then_some((kind, own))
        });
        let (kind, own) = steps.max_by_key(|(_, own)| own.last.number)?;
        let (line, count) = (own.last.clone(), kind.inside + kind.outside);
        // It ranks above the usual reactions to a fault, and below a new line that names the subject.
        Some((6.0, RareLine { line, count, mentions: None, first_after: None, repeats: Some(own.count) }))
    }

    fn is_suspect(&self, line: &LogLine) -> bool {
        line.node.as_deref() == self.subject.node.as_deref()
    }
}

impl Kind<'_> {
    fn add_to_baseline(&mut self, line: &LogLine) {
        let Some(node) = &line.node else { return };
        let Some(known) = self.baseline.get_mut(node) else {
            self.baseline
                .insert(Arc::clone(node), Baseline { count: 1, last: line.clone(), is_repeated: true });
            return;
        };
        let is_close = known.last.distance(line).is_some_and(|lines| lines <= REPEAT_LINES_MAX);
        known.is_repeated = known.is_repeated && is_close && message(&known.last.text) == message(&line.text);
        known.count += 1;
        if known.is_repeated {
            known.last = line.clone();
        }
    }
}

/// Returns whether one line has the reason or nearly all words of the other, as an error does that is logged again as a cause.
fn says_the_same(one: &LogLine, other: &LogLine) -> bool {
    let words = |line: &LogLine| -> BTreeSet<String> {
        let template = message_template(line).unwrap_or_default();
        template
            .split(|letter: char| !letter.is_alphabetic())
            .filter(|it| !it.is_empty())
            .map(str::to_owned)
            .collect()
    };
    let [reason, other_reason] = [one, other].map(|line| line.text.rsplit(": ").next().unwrap_or_default());
    if reason == other_reason && reason.split(' ').count() >= SHARED_WORDS_MIN {
        return true;
    }
    let (one, other) = (words(one), words(other));
    let fewest = one.len().min(other.len());
    one == other || (fewest >= SHARED_WORDS_MIN && 5 * one.intersection(&other).count() >= 4 * fewest)
}

#[cfg(test)]
mod tests {
    use ordeal_plan::FaultKind;

    use super::*;
    use crate::verdict::fault_context::tests::span;

    /// Searches a log with a line every millisecond, by turns of n1 and n2. A kill begins at 300 ms, and n1 has missed
    /// a value of `q1` between 400 and 700 ms.
    fn clues(is_node_odd: bool, text: impl Fn(u64) -> String) -> Vec<RareLine> {
        let lines = (0..1_000).map(|at| LogLine {
            node: Some(format!("n{}", 1 + at % 2).into()),
            number: at / 2,
            ..LogLine::new(at * 1_000_000, text(at))
        });
        let subject = Subject::new(["q1".to_owned()], [], Some("n1"));
        let faults = [span(FaultKind::Kill, "kill n2", 300, 350)];
        Search {
            subject: &subject,
            from_ns: 400_000_000,
            until_ns: 700_000_000,
            faults: &faults,
            is_node_odd,
        }
        .clues(lines)
    }

    #[test]
    fn a_frequent_new_line_that_names_the_key_outranks_rare_and_routine_ones() {
        let found = clues(false, |at| match at {
            5 => "only before the window".to_owned(),
            7 | 410 => "listening".to_owned(),
            420 => "FATAL: the database is starting up".to_owned(),
            421 => "Caused by: Exception: FATAL: the database is starting up".to_owned(),
            500..600 => format!("WARN - duplicate for queue://q{}, redirecting {at}", at % 4),
            600 => "\tat a stack frame of q1".to_owned(),
            800 => "corrupt q1, after the failure".to_owned(),
            _ => format!("error {at} in a request for q1"),
        });
        let summary =
            Vec::from_iter(found.iter().map(|clue| (clue.line.at_ns.unwrap() / 1_000_000, clue.count)));
        assert_eq!(summary, [(501, 100), (420, 1), (410, 2)]);
        assert_eq!(
            (found[0].mentions.as_deref(), found[0].first_after.as_deref()),
            (Some("q1"), Some("kill n2"))
        );
        assert_eq!(found[2].first_after, None);
    }

    #[test]
    fn a_step_that_only_the_odd_node_repeated_is_found_before_the_faults() {
        let text = |at| match at {
            10 | 11 | 14 => "entering standby mode".to_owned(),
            20..=23 => "both nodes do this twice".to_owned(),
            30..=32 => format!("added peer {at}"),
            500 => "peer has a newer term".to_owned(),
            _ => "tick".to_owned(),
        };
        let texts = |is_node_odd| {
            Vec::from_iter(clues(is_node_odd, text).into_iter().map(|it| (it.line.text, it.repeats)))
        };
        let reaction = ("peer has a newer term".to_owned(), None);
        assert_eq!(texts(true), [("entering standby mode".to_owned(), Some(2)), reaction.clone()]);
        assert_eq!(texts(false), [reaction]);
    }
}
