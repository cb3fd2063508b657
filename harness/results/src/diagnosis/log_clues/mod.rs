//! Chooses the log lines that may explain a failure, one of each kind, the most telling first.
//!
//! A *kind* is a [template](super::log_templates). A healthy system logs alarming words too, so a kind matters only as
//! far as it sets the failure apart from something that worked:
//!
//! - from the *baseline*, which is the time before the first fault, if it has become much more frequent since;
//! - from the failing node's peers, if that node repeats it and they do not;
//! - from [passing runs](super::log_contrast), if the failing runs have it and those lack it.
//!
//! The score of a kind is that *contrast*, times the *interest* of its line that is nearest to the failure: what the line
//! says, and when it came. A line that only reports an injected error counts as far as that fault is a suspect.

mod reaction;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;
use std::sync::Arc;

use self::reaction::Reaction;
use super::log_contrast::Contrast;
use super::log_templates::{TEMPLATES_MAX, is_warning, message, message_template, weight};
use super::mentions::{Mention, Subject};
use crate::artifacts::{Diagnosis, Effect, Event, FaultSpan, LogLine, RareLine, RunCounts, RunDir, spans};
use crate::verdict::histories::phase_ns;

/// The lines that are reported.
const LINES_MAX: usize = 8;
const TEXT_CHARS_MAX: usize = 1_000;
/// Each kind keeps a line in memory, so a longer one is cut.
const SEARCHED_BYTES_MAX: usize = 4_096;
/// The shortest window, and the shortest baseline from which a rate is derived.
const SECOND_NS: u64 = 1_000_000_000;
/// A line may arrive after the reply that it explains, above all on a busy machine.
const LOG_DELAY_NS: u64 = 200_000_000;
/// Rates vary, so a kind has risen only if it is more than this many times as frequent as in the baseline.
const RISE_MIN: f64 = 3.0;
/// The same, for a node and the peer that has logged most.
const EXCESS_MIN: f64 = 2.0;
/// A kind with less contrast is not reported.
const CONTRAST_MIN: f64 = 0.05;
/// One event often logs many lines. Of those that lie this close on one node, two are reported.
const BURST_LINES: u64 = 30;
/// A longer message is a dump of some state, which a reader cannot take in.
const READABLE_BYTES_MAX: usize = 200;
/// A line that returns within so many lines, as often as this, shows a step that ran again. More is a loop.
const REPEAT_LINES_MAX: u64 = 5;
const REPEATS_MAX: u64 = 3;
/// Such a step ranks above the usual reactions to a fault, and below a new warning that names the subject.
const REPEATED_STEP_SCORE: f64 = 9.0;
/// A kind that only the failing runs have gains up to this much, however plain its words are.
const SEPARATION_SCORE: f64 = 6.0;
/// A report of an injected error keeps this share of its score if its fault is only one of several suspects.
const POSSIBLE_REACTION_SHARE: f64 = 0.25;
/// Fewer words than this are shared by chance.
const SHARED_WORDS_MIN: usize = 4;

/// Returns the lines of a run that bear on its diagnosis.
pub(super) fn choose(
    diagnosis: &Diagnosis,
    dir: &RunDir,
    subject: &Subject,
    contrast: Option<&Contrast>,
) -> Vec<RareLine> {
    let events = dir.read_events().unwrap_or_default();
    if subject.is_of_audit {
        return choose_from_audit(diagnosis.until_ns, dir, &spans(&events));
    }
    let faults = spans(&events);
    let search = Search { contrast, ..Search::new(diagnosis, subject, dir, &events, &faults) };
    search.clues(dir.log_lines(Vec::new()))
}

/// Like [`choose`] for several anomalies of one run, each with its subject. It reads the logs once.
pub(super) fn choose_for_each(
    diagnoses: &[Diagnosis],
    subjects: &[Subject],
    dir: &RunDir,
) -> Vec<Vec<RareLine>> {
    let events = dir.read_events().unwrap_or_default();
    let faults = spans(&events);
    let search = |(diagnosis, subject)| Search::new(diagnosis, subject, dir, &events, &faults);
    clues_of_each(&Vec::from_iter(diagnoses.iter().zip(subjects).map(search)), dir.log_lines(Vec::new()))
}

/// Returns the lines that matter to each search among the `lines` of a run, which come in the order of their times.
fn clues_of_each(searches: &[Search<'_>], lines: impl Iterator<Item = LogLine>) -> Vec<Vec<RareLine>> {
    let mut templates = HashMap::<String, usize>::new();
    let mut surveys = Vec::from_iter(searches.iter().map(Survey::new));
    for mut line in lines {
        let Some(node) = line.node.clone() else { continue };
        if line.marks_start() {
            for survey in &mut surveys {
                survey.add_start(&node, line.at_ns);
            }
        } else if let Some(template) = message_template(&line)
            && (templates.len() < TEMPLATES_MAX || templates.contains_key(&template))
        {
            let next = templates.len();
            let kind = *templates.entry(template).or_insert(next);
            line.text.truncate(line.text.floor_char_boundary(SEARCHED_BYTES_MAX));
            line.text.shrink_to_fit();
            let line = Rc::new(line);
            for survey in &mut surveys {
                survey.add(kind, &node, &line);
            }
        }
    }
    surveys.iter().map(|survey| survey.clues(&templates)).collect()
}

/// Compares the audit's restart, on the disks as they were at `at_ns`, with the run's baseline. The restart has no place
/// on the run's clock, so its lines get that time.
fn choose_from_audit(at_ns: u64, dir: &RunDir, faults: &[FaultSpan]) -> Vec<RareLine> {
    let first_fault_ns = faults.iter().map(FaultSpan::asked_ns).min().unwrap_or(u64::MAX);
    let baseline = dir.log_lines(Vec::new()).take_while(|line| line.at_ns < Some(first_fault_ns));
    let baseline = baseline.map(|line| LogLine { at_ns: Some(0), ..line });
    let restart = dir.audit_log_lines().map(|line| LogLine { at_ns: Some(at_ns), ..line });
    let search = Search {
        subject: &Subject::default(),
        failing: Vec::new(),
        peers: Vec::new(),
        clients_ns: 0,
        from_ns: at_ns,
        until_ns: at_ns,
        faults: &[],
        suspects_ns: &[],
        contrast: None,
    };
    search.clues(baseline.chain(restart))
}

/// The known facts of a failure.
struct Search<'a> {
    subject: &'a Subject,
    /// The nodes that have failed, and the others of their roles.
    failing: Vec<String>,
    peers: Vec<String>,
    /// When the clients began.
    clients_ns: u64,
    /// The *window*, in which the cause most likely lies. It ends at the failure.
    from_ns: u64,
    until_ns: u64,
    /// All faults of the run.
    faults: &'a [FaultSpan],
    /// When the suspects among them began.
    suspects_ns: &'a [u64],
    contrast: Option<&'a Contrast>,
}

/// The lines that one search has seen.
struct Survey<'s, 'a> {
    search: &'s Search<'a>,
    baseline_ns: u64,
    /// By the number of their template.
    kinds: Vec<Kind<'a>>,
    restarts: Restarts,
}

/// The lines of one template.
#[derive(Default)]
struct Kind<'a> {
    /// Those of the whole run. The other fields end at the failure.
    count: u64,
    first_ns: Option<u64>,
    /// By the node that wrote them, or else by the failing node that they name.
    nodes: BTreeMap<Arc<str>, Tally>,
    example: Option<Example<'a>>,
}

/// The lines of one kind and one node.
#[derive(Default)]
struct Tally {
    baseline: u64,
    later: u64,
    /// The last line of the baseline, as long as each has closely followed an equal one.
    repeated: Option<Rc<LogLine>>,
}

/// The line that stands for its kind.
struct Example<'a> {
    line: Rc<LogLine>,
    mention: Option<Mention<'a>>,
    reaction: Reaction,
}

/// How often each node has started again between the baseline and the failure.
type Restarts = BTreeMap<Arc<str>, u64>;

struct Ranked {
    score: f64,
    clue: RareLine,
}

impl<'s, 'a> Survey<'s, 'a> {
    fn new(search: &'s Search<'a>) -> Self {
        Survey { search, baseline_ns: search.baseline_ns(), kinds: Vec::new(), restarts: Restarts::new() }
    }

    fn add_start(&mut self, node: &Arc<str>, at_ns: Option<u64>) {
        if at_ns.is_some_and(|ns| (self.baseline_ns..=self.search.until_ns).contains(&ns)) {
            *self.restarts.entry(Arc::clone(node)).or_default() += 1;
        }
    }

    /// `kind` is the number of the line's template. A new template has the next one.
    fn add(&mut self, kind: usize, writer: &Arc<str>, line: &Rc<LogLine>) {
        if kind == self.kinds.len() {
            self.kinds.push(Kind::default());
        }
        self.search.add(&mut self.kinds[kind], writer, line, self.baseline_ns);
    }

    /// Returns the lines that matter, given the number of each template.
    fn clues(&self, templates: &HashMap<String, usize>) -> Vec<RareLine> {
        let kinds =
            Vec::from_iter(templates.iter().map(|(template, &kind)| (template.as_str(), &self.kinds[kind])));
        let mut ranked = Vec::from_iter(self.search.repeated_step(&kinds));
        for (template, kind) in kinds {
            ranked.extend(self.search.rank(template, kind, &self.restarts));
        }
        // Of equals, the later one is nearer to the failure.
        let order =
            |Ranked { clue, .. }: &Ranked| (clue.line.at_ns, clue.line.node.clone(), clue.line.number);
        ranked.sort_by(|one, other| {
            other.score.total_cmp(&one.score).then_with(|| order(other).cmp(&order(one)))
        });

        let mut chosen: Vec<RareLine> = Vec::new();
        for Ranked { clue, .. } in ranked {
            let is_near =
                |other: &&RareLine| other.line.distance(&clue.line).is_some_and(|lines| lines < BURST_LINES);
            let is_known = chosen.iter().any(|other| says_the_same(&other.line, &clue.line));
            if !is_known && chosen.iter().filter(is_near).count() < 2 {
                chosen.push(clue);
            }
            if chosen.len() == LINES_MAX {
                break;
            }
        }
        chosen
    }
}

impl<'a> Search<'a> {
    fn new(
        diagnosis: &'a Diagnosis,
        subject: &'a Subject,
        dir: &RunDir,
        events: &[Event],
        faults: &'a [FaultSpan],
    ) -> Search<'a> {
        // A node may react to a suspect fault at once, long before the write.
        let suspects_ns = diagnosis.suspects_ns.iter().copied();
        let from_ns = diagnosis.from_ns.min(diagnosis.until_ns.saturating_sub(SECOND_NS));
        // Data that is lost everywhere says nothing against the node that was asked for it.
        let is_node_odd = diagnosis.effect != Some(Effect::Lost) && !diagnosis.observations.is_empty();
        let failing = if is_node_odd { Vec::from_iter(subject.node.clone()) } else { subject.failed.clone() };
        Search {
            subject,
            peers: peers(dir, &failing),
            failing,
            clients_ns: phase_ns(events, "clients").unwrap_or(0),
            from_ns: suspects_ns.clone().fold(from_ns, u64::min),
            until_ns: suspects_ns.fold(diagnosis.until_ns, u64::max),
            faults,
            suspects_ns: &diagnosis.suspects_ns,
            contrast: None,
        }
    }

    /// Returns the lines that matter among the `lines` of a run, which come in the order of their times.
    fn clues(&self, lines: impl Iterator<Item = LogLine>) -> Vec<RareLine> {
        clues_of_each(std::slice::from_ref(self), lines).swap_remove(0)
    }

    /// Returns when the baseline ends: at the first fault, or else at the window. The first start always belongs to it.
    fn baseline_ns(&self) -> u64 {
        let first_ns = self.faults.iter().map(FaultSpan::asked_ns).filter(|ns| *ns <= self.until_ns).min();
        first_ns.unwrap_or(self.from_ns.max(self.clients_ns.min(self.until_ns)))
    }

    fn add(&self, kind: &mut Kind<'a>, writer: &Arc<str>, line: &Rc<LogLine>, baseline_ns: u64) {
        kind.count += 1;
        if line.at_ns > Some(self.until_ns.saturating_add(LOG_DELAY_NS)) {
            return;
        }
        kind.first_ns = kind.first_ns.or(line.at_ns);
        let mention = self.subject.find_in(&line.text).or_else(|| self.subject.find_node_in(line));

        // Why a node is stuck is often known only to the peers that turn it away.
        let node = if let Some(Mention::Node(node)) = mention { node.into() } else { Arc::clone(writer) };
        let tally = kind.nodes.entry(node).or_default();
        if line.at_ns.is_some_and(|at_ns| at_ns < baseline_ns) {
            tally.add_to_baseline(line);
        } else {
            tally.later += 1;
        }

        // The example is the last of the lines that have most to do with the subject.
        let merit = |Example { line, mention, reaction }: &Example<'a>| {
            let is_own = line.node.as_deref() == self.subject.node.as_deref();
            (
                *mention,
                *reaction != Reaction::Unrelated,
                line.at_ns <= Some(self.until_ns),
                self.is_in_window(line),
                is_own,
            )
        };
        let reaction = Reaction::of(line, self.faults, self.suspects_ns, self.from_ns);
        let example = Example { line: Rc::clone(line), mention, reaction };
        if kind.example.as_ref().is_none_or(|old| merit(&example) >= merit(old)) {
            kind.example = Some(example);
        }
    }

    /// Returns the score and the example of a kind, unless nothing sets it apart.
    fn rank(&self, template: &str, kind: &Kind<'_>, restarts: &Restarts) -> Option<Ranked> {
        let example = kind.example.as_ref()?;
        let own = kind.most_of(&self.failing, restarts);
        let on_peers = kind.most_of(&self.peers, restarts);
        // A single line is no repetition.
        let excess = share_above(own as f64, EXCESS_MIN * on_peers as f64 + 1.0);
        let mut contrast = self.rise(kind, restarts) + excess / 2.0;
        let runs = self.contrast.and_then(|contrast| contrast.runs_with(template));
        if let Some(runs) = runs {
            contrast = with_other_runs(contrast, runs);
        }
        // Even a log of all requests shows where the value went.
        if let Some(Mention::Value(_)) = example.mention {
            contrast = contrast.max(2.0 * CONTRAST_MIN);
        }
        if contrast < CONTRAST_MIN {
            return None;
        }
        let clue = RareLine {
            line: shortened(&example.line),
            count: kind.count,
            mentions: example.mention.map(|mention| mention.term().to_owned()),
            first_after: self.first_after(kind, example),
            repeats: None,
            on_peers: (excess >= 0.5 && !self.peers.is_empty()).then_some(on_peers),
            runs,
        };
        let separation = runs.map_or(0.0, separation);
        let share = match example.reaction {
            // The line may say what became of the data, and other runs may show that the fault matters after all.
            _ if matches!(example.mention, Some(Mention::Key(_) | Mention::Value(_)))
                || separation >= 0.5 =>
            {
                1.0
            }
            Reaction::Unrelated => return None,
            Reaction::Possible => POSSIBLE_REACTION_SHARE,
            Reaction::None | Reaction::Related => 1.0,
        };
        let score = share * contrast * self.interest(example) + SEPARATION_SCORE * separation;
        Some(Ranked { score, clue })
    }

    /// Returns the share of a kind's lines since the baseline that neither its earlier rate nor restarts explain.
    fn rise(&self, kind: &Kind<'_>, restarts: &Restarts) -> f64 {
        let later: u64 = kind.nodes.values().map(|tally| tally.later).sum();
        if kind.first_ns.is_none() {
            // A log without times has no baseline. The more frequent a kind is, the more likely it was there.
            return 1.0 / (1.0 + (later as f64).ln());
        }
        let baseline_ns = self.baseline_ns();
        let before_ns = baseline_ns.saturating_sub(self.clients_ns).max(SECOND_NS);
        let times_as_long = self.until_ns.saturating_sub(baseline_ns) as f64 / before_ns as f64;
        let starts = restarts.values().max().copied().unwrap_or(0) as f64;
        let baseline: u64 = kind.nodes.values().map(|tally| tally.baseline).sum();
        share_above(later as f64, RISE_MIN * baseline as f64 * times_as_long.max(starts).max(1.0))
    }

    /// Returns how much a reader would make of a line, which is at least 1.
    fn interest(&self, Example { line, mention, .. }: &Example<'_>) -> f64 {
        let mut interest = 2.0 + weight(&line.text);
        if is_warning(&line.text) {
            interest += 2.0;
        }
        interest += match mention {
            Some(Mention::Value(_)) => 6.0,
            Some(Mention::Key(_)) => 4.0,
            Some(Mention::Node(_)) => 1.0,
            None => 0.0,
        };
        if self.is_in_window(line) {
            let distance_s = line.at_ns.map_or(0, |ns| ns.abs_diff(self.until_ns)) as f64 / SECOND_NS as f64;
            interest += 1.0 + 0.5 / (1.0 + distance_s);
        }
        if message(&line.text).len() > READABLE_BYTES_MAX {
            interest -= 1.0;
        }
        interest
    }

    /// Returns the fault after which a kind first appeared.
    fn first_after(&self, kind: &Kind<'_>, example: &Example<'_>) -> Option<String> {
        let first_ns = kind.first_ns?;
        // A fault before the window would only mislead, unless the line ties it to the subject.
        if first_ns < self.from_ns && example.mention.is_none() {
            return None;
        }
        let earlier = self.faults.iter().filter(|fault| fault.asked_ns() <= first_ns);
        earlier.max_by_key(|fault| fault.asked_ns()).map(|fault| fault.name.clone())
    }

    /// Compares the failing node with its peers within the baseline. All were treated alike then, so even a step that
    /// it took twice and a peer once counts. A fault may only expose what such a start has broken. Of several steps, the
    /// last says where the repetition ended.
    fn repeated_step(&self, kinds: &[(&str, &Kind<'_>)]) -> Option<Ranked> {
        let node = self.failing.first()?;
        let mut steps = Vec::new();
        for (template, kind) in kinds {
            let has_one =
                |peer: &String| kind.nodes.get(peer.as_str()).is_some_and(|tally| tally.baseline == 1);
            if let Some(Tally { baseline: repeats @ 2..=REPEATS_MAX, repeated: Some(line), .. }) =
                kind.nodes.get(node.as_str())
                && line.node.as_deref() == Some(node)
                && self.peers.iter().any(has_one)
            {
                steps.push(RareLine {
                    line: shortened(line),
                    count: kind.count,
                    mentions: None,
                    first_after: None,
                    repeats: Some(*repeats),
                    on_peers: None,
                    runs: self.contrast.and_then(|contrast| contrast.runs_with(template)),
                });
            }
        }
        let clue = steps.into_iter().max_by_key(|step| step.line.number)?;
        let contrast = clue.runs.map_or(1.0, |runs| with_other_runs(1.0, runs));
        Some(Ranked { score: contrast * REPEATED_STEP_SCORE, clue })
    }

    /// Lines without a time all count as inside.
    fn is_in_window(&self, line: &LogLine) -> bool {
        line.at_ns.is_none_or(|at_ns| at_ns >= self.from_ns)
    }
}

impl Kind<'_> {
    /// Returns the most lines that one of `nodes` has since the baseline, beyond those that it logs at each start.
    fn most_of(&self, nodes: &[String], restarts: &Restarts) -> u64 {
        let mut most = 0;
        for node in nodes {
            if let Some(tally) = self.nodes.get(node.as_str()) {
                let starts = restarts.get(node.as_str()).copied().unwrap_or(0);
                most = most.max(tally.later.saturating_sub(starts * tally.baseline.max(1)));
            }
        }
        most
    }
}

impl Tally {
    fn add_to_baseline(&mut self, line: &Rc<LogLine>) {
        let is_repetition = self.repeated.as_ref().is_some_and(|last| {
            last.distance(line).is_some_and(|lines| lines <= REPEAT_LINES_MAX)
                && message(&last.text) == message(&line.text)
        });
        self.repeated = (self.baseline == 0 || is_repetition).then(|| Rc::clone(line));
        self.baseline += 1;
    }
}

/// Returns a line as a diagnosis stores it.
fn shortened(line: &LogLine) -> LogLine {
    LogLine { text: line.text.chars().take(TEXT_CHARS_MAX).collect(), node: line.node.clone(), ..*line }
}

/// Returns the nodes that share a role with the first of the `failing` ones, and have not failed.
fn peers(dir: &RunDir, failing: &[String]) -> Vec<String> {
    let mut peers = dir.logged_nodes();
    for role in dir.read_coverage().unwrap_or_default().roles {
        let members = Vec::from_iter(role.nodes.iter().map(ToString::to_string));
        if failing.first().is_some_and(|node| members.contains(node)) {
            peers = members;
        }
    }
    peers.retain(|node| !failing.contains(node));
    peers
}

/// Returns the share of `count` that exceeds `usual`.
fn share_above(count: f64, usual: f64) -> f64 {
    if count > usual { 1.0 - usual / count } else { 0.0 }
}

/// Corrects the contrast that one run shows by what other runs show. They count the more, the more there are.
fn with_other_runs(contrast: f64, runs: RunCounts) -> f64 {
    let failing_share = (f64::from(runs.failing_with) + 1.0) / (f64::from(runs.failing) + 1.0);
    let passing_share = f64::from(runs.passing_with) / (f64::from(runs.passing) + 0.5);
    // A cause need not lead to a failure each time, so a kind that all runs have keeps a part of its contrast.
    contrast * failing_share * (1.0 - 0.9 * passing_share) + 2.0 * separation(runs)
}

/// Returns how surely a kind tells failing runs from passing ones, from 0 to 1.
fn separation(runs: RunCounts) -> f64 {
    let [failing_with, failing, passing_with, passing] =
        [runs.failing_with, runs.failing, runs.passing_with, runs.passing].map(f64::from);
    let difference = (failing_with / failing - passing_with / passing).max(0.0);
    difference * failing / (failing + 1.0) * passing / (passing + 1.0)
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
    let one = words(one);
    let other = words(other);
    let fewest = one.len().min(other.len());
    one == other || (fewest >= SHARED_WORDS_MIN && 5 * one.intersection(&other).count() >= 4 * fewest)
}

#[cfg(test)]
mod tests;
