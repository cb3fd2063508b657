//! Draws a timeline as SVG, with a lane for each path. Its steps are in order, and not to scale.

use maud::{Html, html};
use ordeal_output::escape::tail;
use ordeal_report::markup::Text;

use super::timeline::{Step, StepKind};

const LABEL_CHARS_MAX: usize = 36;
/// Sizes in pixels.
const CHAR_WIDTH: usize = 7;
const LANE_HEIGHT: usize = 26;
const TOP: usize = 24;
const STEPS_WIDTH: usize = 900;
const STEP_WIDTH_MIN: usize = 14;
const STEP_WIDTH_MAX: usize = 64;
const END_WIDTH: usize = 40;
const LEGEND: [(StepKind, &str); 8] = [
    (StepKind::Write, "write"),
    (StepKind::Sync, "sync"),
    (StepKind::Create, "create"),
    (StepKind::Rename, "rename"),
    (StepKind::Remove, "remove"),
    (StepKind::Metadata, "size or attributes"),
    (StepKind::Failed, "failed call"),
    (StepKind::Acknowledgement, "acknowledgement"),
];

/// Returns the drawing, its legend and its steps as a table. `end` labels the line after the last step.
pub(super) fn draw(steps: &[Step], end: &str) -> Html {
    html! {
        div.lanes tabindex="0" { (drawing(steps, end)) }
        (legend(steps))
        details {
            summary { "These steps as a table" }
            table {
                tr { th { "Call" } th { "Step" } }
                @for step in steps {
                    tr class=[step.lost.then_some("shows")] {
                        td { (numbers(step)) }
                        td { (Text(&step.text)) @if step.lost { ": lost" } }
                    }
                }
            }
        }
    }
}

fn drawing(steps: &[Step], end: &str) -> Html {
    let mut paths: Vec<&str> = Vec::new();
    for path in steps.iter().flat_map(|step| step.from.iter().chain(&step.path)) {
        paths.extend((!paths.contains(&path.as_str())).then_some(path.as_str()));
    }
    let labels = Vec::from_iter(
        paths.iter().map(|path| tail(path, LABEL_CHARS_MAX)).chain(["acknowledged".to_owned()]),
    );
    let middle = |lane: usize| TOP + lane * LANE_HEIGHT + LANE_HEIGHT / 2;
    let y_of = |path: Option<&String>| {
        middle(paths.iter().position(|other| Some(*other) == path.map(String::as_str)).unwrap_or(paths.len()))
    };
    // Most characters beyond ASCII are twice as wide.
    let columns =
        |label: &String| label.chars().map(|letter| if letter.is_ascii() { 1 } else { 2 }).sum::<usize>();
    let left = (labels.iter().map(columns).max().unwrap_or(0) + 2) * CHAR_WIDTH;
    let step_width = (STEPS_WIDTH / steps.len().max(1)).clamp(STEP_WIDTH_MIN, STEP_WIDTH_MAX);
    let right = left + steps.len() * step_width + END_WIDTH / 2;
    let (width, height) = (right + END_WIDTH, TOP + labels.len() * LANE_HEIGHT);
    let mut marks = Vec::new();
    let mut free_from = left.saturating_sub(END_WIDTH);
    for (at, step) in steps.iter().enumerate() {
        let x = left + at * step_width + step_width / 2;
        if let Some((first, _)) = step.calls {
            let half = (first.to_string().len() + 1) * CHAR_WIDTH / 2;
            if x >= free_from + half && x + half + END_WIDTH / 2 <= right {
                marks.push(html! { text.time x=(x) y="12" { (first) } });
                free_from = x + half;
            }
        }
        let y = y_of(step.path.as_ref());
        marks.push(html! {
            g class=(class(step.kind, step.lost)) {
                title { (Text(caption(step))) }
                @if matches!(step.kind, StepKind::Acknowledgement | StepKind::Mark | StepKind::Gap) {
                    path.through d=(format!("M{x} {TOP}V{height}")) {}
                }
                @if step.from.is_some() { path d=(format!("M{x} {}V{y}", y_of(step.from.as_ref()))) {} }
                path d=(format!("M{x} {y}{}", shape(step.kind))) {}
            }
        });
    }
    let style = format!("max-width:{}px;min-width:{}px", width * 5 / 4, width * 3 / 4);
    html! {
        svg role="img" aria-label="The calls in their order" viewBox={ "0 0 " (width) " " (height) } style=(style) {
            @for (lane, label) in labels.iter().enumerate() {
                @let y = middle(lane);
                text x="2" y=(y + 4) { (Text(label)) }
                path.rule d=(format!("M{left} {y}H{right}")) {}
            }
            @for mark in marks { (mark) }
            path class={ "end " (end) } d=(format!("M{right} 16V{height}")) {}
            text.time.name x=(right) y="12" { (end) }
        }
    }
}

fn legend(steps: &[Step]) -> Html {
    let has = |kind| steps.iter().any(|step| step.kind == kind);
    let kinds = LEGEND.into_iter().filter(|(kind, _)| has(*kind)).map(|(kind, name)| (kind, false, name));
    let lost = steps.iter().find(|step| step.lost).map(|step| (step.kind, true, "lost in the crash"));
    html! {
        p.lanes.legend {
            @for (kind, is_lost, name) in kinds.chain(lost) {
                span {
                    svg viewBox="0 0 20 20" {
                        g class=(class(kind, is_lost)) { path d={ "M10 10" (shape(kind)) } {} }
                    }
                    (name)
                }
            }
            @if has(StepKind::Gap) { span { "A grey bar stands for calls that are left out." } }
        }
    }
}

/// Returns a path that begins at the centre of the mark.
fn shape(kind: StepKind) -> &'static str {
    match kind {
        StepKind::Write => "m-4-4h8v8h-8z",
        StepKind::Sync => "m-1.5-9h3v18h-3z",
        StepKind::Create => "m-4 0a4 4 0 1 0 8 0a4 4 0 1 0-8 0z",
        StepKind::Rename => "m-4-5l9 5l-9 5z",
        StepKind::Remove | StepKind::Failed => "m-4-4l8 8m0-8l-8 8",
        StepKind::Metadata => "m-4-1.5h8v3h-8z",
        StepKind::Acknowledgement => "m0-6l5 6l-5 6l-5-6z",
        StepKind::Mark | StepKind::Gap => "",
    }
}

fn class(kind: StepKind, is_lost: bool) -> &'static str {
    match kind {
        _ if is_lost => "lost",
        StepKind::Sync => "sync",
        StepKind::Acknowledgement => "acknowledged",
        StepKind::Failed => "unknown",
        StepKind::Gap => "gap",
        _ => "kept",
    }
}

fn numbers(step: &Step) -> String {
    match step.calls {
        Some((first, last)) if first == last => first.to_string(),
        Some((first, last)) => format!("{first} to {last}"),
        None => String::new(),
    }
}

fn caption(step: &Step) -> String {
    let lost = if step.lost { " (lost)" } else { "" };
    if step.calls.is_some() { format!("{}: {}{lost}", numbers(step), step.text) } else { step.text.clone() }
}
