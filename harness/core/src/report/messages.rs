//! The sections of a Maelstrom test: the messages around a violation, and links to the nodes' logs.

use std::collections::{BTreeSet, VecDeque};
use std::fmt::Write;

use ordeal_history::{History, OpId, Operation};

use super::markup::{self, cell};
use super::sequence::{Arrow, Diagram, moment};
use crate::artifacts::{RunDir, Summary};
use crate::lab::router::journal::{self, DELIVERED, DUPLICATED, Record};
use crate::plan::maelstrom::Parameters;

/// The operations of a counterexample whose messages are shown.
const OPERATIONS_MAX: usize = 4;
/// The messages of an operation's node that are shown before its request, and from then on.
const BEFORE_MAX: usize = 3;
const AFTER_MAX: usize = 10;
/// The messages that are shown on each side of a time.
const AROUND_MAX: usize = 30;
/// How far from a time its messages may be.
const REACH_NS: u64 = 2_000_000_000;
const PARTICIPANTS_MAX: usize = 12;
const LABEL_CHARS: usize = 72;

/// Collects the messages around one time.
struct Focus<'a> {
    at_ns: u64,
    /// The operation that began then, and the name of its client.
    operation: Option<(&'a Operation, String)>,
    limits: (usize, usize),
    own: Vec<Arrow>,
    before: VecDeque<Arrow>,
    after: Vec<Arrow>,
}

/// Writes the messages around `around_ns`, or else around the first anomaly, or else around the first
/// operation.
pub(super) fn diagram(page: &mut String, summary: &Summary, history: &History, around_ns: Option<u64>) {
    let blamed =
        summary.anomalies.iter().take(1).filter(|_| around_ns.is_none()).flat_map(|it| &it.operations);
    let blamed = blamed.filter_map(|&id| history.operation(OpId(id))).take(OPERATIONS_MAX);
    let mut foci =
        Vec::from_iter(blamed.map(|it| Focus::new(it.invoked_ns, Some(it), (BEFORE_MAX, AFTER_MAX))));
    let is_open = !foci.is_empty() || around_ns.is_some() || history.operations.is_empty();
    let title = if foci.is_empty() {
        let at_ns = around_ns.or(history.operations.first().map(|first| first.invoked_ns)).unwrap_or(0);
        foci.push(Focus::new(at_ns, None, (AROUND_MAX, AROUND_MAX)));
        format!("Messages around {}", moment(at_ns))
    } else {
        "Messages around the violation".to_owned()
    };
    let (around_ns, until_ns) = (foci[0].at_ns, foci.iter().map(Focus::until_ns).max().unwrap_or(0));
    journal::scan(summary.run_dir().path(), |record| {
        foci.iter_mut().for_each(|focus| focus.offer(record));
        record.ended_ns <= until_ns
            && foci.iter().any(|it| it.operation.is_some() || it.after.len() < it.limits.1)
    });
    let (participants, arrows) = select(foci);
    let _ = writeln!(
        page,
        "<details id=\"messages\"{}><summary>{title}</summary>",
        if is_open { " open" } else { "" }
    );
    markup::note(
        page,
        match arrows.is_empty() {
            true => "No messages are logged for that time. Only the last 64 to 128 MiB of the log are kept.",
            false => {
                "Time runs downwards, and rows are not evenly spaced in it. Bold: the requests and replies of the \
                 counterexample, each with a few messages of its node. Dashed, with ✗: dropped. messages.log has them \
                 all, and `ordeal report RUN --again --around 12.5s` shows another time."
            }
        },
    );
    if !arrows.is_empty() {
        let diagram = Diagram { participants, arrows: &arrows, around_ns, label_chars: LABEL_CHARS };
        *page += &diagram.draw("messages between clients, nodes and services, time downwards");
    }
    page.push_str("</details>\n");
}

/// Writes a link to the stderr of each node.
pub(super) fn logs(page: &mut String, dir: &RunDir, count: u32) {
    let nodes =
        dir.read_options().ok().and_then(|options| Parameters::read(&options.set).ok()?.nodes(count).ok());
    let links =
        nodes.iter().flatten().map(|(id, name)| format!("<a href=\"nodes/{id}/log\">{}</a>", cell(name)));
    let _ = writeln!(
        page,
        "<p id=\"logs\">The stderr of {}. All messages: <a href=\"messages.log\">messages.log</a>.</p>",
        Vec::from_iter(links).join(", ")
    );
}

impl<'a> Focus<'a> {
    fn new(at_ns: u64, operation: Option<&'a Operation>, limits: (usize, usize)) -> Self {
        let operation = operation.map(|it| (it, it.client.to_string()));
        Focus { at_ns, operation, limits, own: Vec::new(), before: VecDeque::new(), after: Vec::new() }
    }

    fn returned_ns(&self) -> u64 {
        self.operation.as_ref().and_then(|(it, _)| it.returned.as_ref()).map_or(self.at_ns, |(ns, _)| *ns)
    }

    fn until_ns(&self) -> u64 {
        self.returned_ns().saturating_add(REACH_NS)
    }

    fn offer(&mut self, record: Record<'_>) {
        if !(self.at_ns.saturating_sub(REACH_NS)..=self.until_ns()).contains(&record.sent_ns) {
            return;
        }
        let ends = [record.from, record.to];
        if let Some((operation, client)) = &self.operation {
            if ends.contains(&client.as_str()) && (self.at_ns..=self.returned_ns()).contains(&record.sent_ns)
            {
                let arrow = arrow(record);
                let own = Arrow {
                    class: "passed shows",
                    label: format!("{} {}", operation.id, arrow.label),
                    ..arrow
                };
                return self.own.extend((self.own.len() < AFTER_MAX).then_some(own));
            }
            if !operation.node.as_deref().is_some_and(|node| ends.contains(&node)) {
                return;
            }
        }
        if record.sent_ns < self.at_ns {
            self.before.push_back(arrow(record));
            self.before.drain(..self.before.len().saturating_sub(self.limits.0));
        } else if self.after.len() < self.limits.1 {
            self.after.push(arrow(record));
        }
    }
}

/// Returns the columns, clients first, and the messages that fit into them, in the order of sending.
fn select(mut foci: Vec<Focus<'_>>) -> (Vec<String>, Vec<Arrow>) {
    let own = Vec::from_iter(foci.iter_mut().flat_map(|focus| std::mem::take(&mut focus.own)));
    let others = foci.into_iter().flat_map(|focus| focus.after.into_iter().chain(focus.before));
    let (mut names, mut seen, mut arrows) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for arrow in own.into_iter().chain(others) {
        let new = [&arrow.from, &arrow.to].into_iter().filter(|name| !names.contains(*name)).count();
        if names.len() + new <= PARTICIPANTS_MAX && seen.insert(arrow.tooltip.clone()) {
            names.extend([arrow.from.clone(), arrow.to.clone()]);
            arrows.push(arrow);
        }
    }
    arrows.sort_by_key(|arrow| arrow.sent_ns);
    let mut names = Vec::from_iter(names);
    names.sort_by_key(|name| (!name.starts_with('c'), name.contains('-'), name.len()));
    (names, arrows)
}

fn arrow(Record { sent_ns, ended_ns, from, to, outcome, body }: Record<'_>) -> Arrow {
    let (class, progress) = match outcome {
        DELIVERED => ("passed", 1.0),
        DUPLICATED => ("odd", 1.0),
        _ => ("gone", 0.7),
    };
    let label = if outcome == DELIVERED { label(body) } else { format!("({outcome}) {}", label(body)) };
    let tooltip = format!("{:.6} s, {from} to {to}, {outcome}: {body}", sent_ns as f64 / 1e9);
    Arrow {
        from: from.to_owned(),
        to: to.to_owned(),
        sent_ns,
        arrived_ns: ended_ns,
        class,
        progress,
        label,
        tooltip,
    }
}

/// Abbreviates a body, which may be cut short: its type, and then its fields without message ids or quotes.
fn label(body: &str) -> String {
    let text = body.replace("\": ", ":").replace(", ", ",").replace('"', "");
    let text = text.strip_prefix('{').unwrap_or(&text);
    let mut parts = Vec::from_iter(text.strip_suffix('}').unwrap_or(text).split(','));
    let kind =
        parts.iter().position(|part| part.starts_with("type:")).map(|at| &parts.remove(at)["type:".len()..]);
    parts.retain(|part| !part.starts_with("msg_id:") && !part.starts_with("in_reply_to:"));
    format!("{} {}", kind.unwrap_or_default(), parts.join(",")).trim().to_owned()
}
