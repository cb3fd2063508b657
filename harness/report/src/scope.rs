//! The scope of a run that passed, for the default summary: what it tested, what it did not, and the next step.
//!
//! The rows use no term that the tutorial does not explain. [`Coverage::rows`] has the detail for `-v`.

use std::collections::BTreeSet;

use ordeal_plan::{FaultKind, seconds};
use ordeal_results::artifacts::{Coverage, RunResult};

/// The label of advice.
pub(super) const NEXT: &str = "next";
const TESTED: &str = "tested";
const NOT_TESTED: &str = "not tested";
/// A shorter time without writes is an ordinary failover.
const HIDDEN_OUTAGE_MS_MIN: u64 = 5_000;

/// A row of the default summary.
pub(super) struct Row {
    pub(super) label: &'static str,
    pub(super) value: String,
    /// A summary that is too long drops the lowest first, and never a row without one.
    pub(super) priority: Option<u8>,
}

impl Row {
    pub(super) fn new(label: &'static str, value: String) -> Row {
        Row { label, value, priority: None }
    }

    fn optional(self, priority: u8) -> Row {
        Row { priority: Some(priority), ..self }
    }
}

/// The distinct episodes of a plan, by whether they reached their goal in any turn.
struct Episodes {
    reached: BTreeSet<String>,
    missed: BTreeSet<String>,
}

impl Episodes {
    fn of(run: &RunResult, coverage: &Coverage) -> Episodes {
        let entries = run.dir.read_plan().map(|plan| plan.entries).unwrap_or_default();
        let planned = entries.iter().filter_map(|entry| Some(entry.episode()?.name.clone()));
        let all = planned.chain(coverage.episodes.iter().map(|episode| episode.name.clone()));
        let has_reached =
            |name: &String| coverage.episodes.iter().any(|turn| turn.reached && turn.name == *name);
        let (reached, missed) = all.partition(has_reached);
        Episodes { reached, missed }
    }
}

/// Lists the exits that were no crashes.
pub(super) fn excused(run: &RunResult) -> Option<Row> {
    let exits = &run.coverage.as_ref()?.excused_exits;
    if exits.is_empty() {
        return None;
    }
    Some(Row::new("excused", run.dir.names().in_own_text(&exits.join(", "))).optional(6))
}

/// Returns the rows `tested` and `not tested`, and `next` unless the run has more specific advice.
pub(super) fn rows(run: &RunResult, coverage: &Coverage, has_advice: bool) -> Vec<Row> {
    let episodes = Episodes::of(run, coverage);
    let mut rows = tested(coverage, &episodes);
    rows.extend(not_tested(run, coverage, &episodes));
    if !has_advice && run.summary.exit == 0 {
        rows.push(Row::new(NEXT, next_step(run, coverage, &episodes).to_owned()).optional(5));
    }
    rows.retain(|row| !row.value.is_empty());
    rows
}

/// Describes a long time without writes. That is no violation, but little was tested meanwhile.
pub(super) fn outage(run: &RunResult) -> Option<Row> {
    let coverage = run.coverage.as_ref()?;
    let write_ms = coverage.write_outage_ms?;
    // It is long if it took a third of the run, or if the reads that went on would hide it.
    let is_hidden =
        write_ms >= HIDDEN_OUTAGE_MS_MIN && coverage.read_outage_ms.is_some_and(|ms| 2 * ms < write_ms);
    if 3 * write_ms <= run.summary.clients_ms && !is_hidden {
        return None;
    }
    let mut text = format!("no write succeeded for {}", seconds(write_ms));
    if let Some(read_ms) = coverage.read_outage_ms {
        text += &format!("; the longest time without a read was {}", seconds(read_ms));
    }
    Some(Row::new("outage", text).optional(3))
}

fn tested(coverage: &Coverage, episodes: &Episodes) -> Vec<Row> {
    let Episodes { reached, missed } = episodes;
    let leaders = match coverage.leader_changes {
        0 => counted(coverage.failovers, "inferred failover"),
        changes => counted(changes, "leader change"),
    };
    let faults = [
        (!reached.is_empty())
            .then(|| format!("{} of {} kinds of episode", reached.len(), reached.len() + missed.len())),
        leaders,
        counted(coverage.operations_during_faults, "operation").map(|text| text + " during faults"),
    ];
    let states = coverage.states.iter().map(|(name, count)| (name.as_str(), count.under_faults));
    let states = states.chain(coverage.snapshots_installed.map(|count| ("snapshot installation", count)));
    let states = states.map(|(name, count)| (count > 0).then(|| format!("{name} {count}×")));
    let audit = coverage.audit.clone().unwrap_or_default();
    let durability = [
        counted(audit.values, "written value"),
        counted(audit.crash_states_restarted, "restart").map(|text| text + " from a simulated crash"),
    ];
    let steps = match coverage.steps.values().filter(|hits| **hits > 0).count() {
        0 => String::new(),
        taken => format!("walks: {taken} of {} distinct steps", coverage.steps.len()),
    };
    vec![
        Row::new(TESTED, listed("", faults)),
        Row::new(TESTED, steps).optional(2),
        Row::new(TESTED, listed("rare states: ", states)).optional(4),
        Row::new(TESTED, listed("assertions: ", [Some(coverage.assertion_counts())])).optional(6),
        Row::new(TESTED, listed("durability: ", durability)).optional(2),
    ]
}

fn not_tested(run: &RunResult, coverage: &Coverage, episodes: &Episodes) -> Vec<Row> {
    let kinds = missing_kinds(run).into_iter().map(|kind| Some(kind.to_string()));
    let gaps = coverage.by_role.roles.iter().filter(|_| coverage.roles.len() > 1).map(|(role, cells)| {
        let missing = cells.iter().filter(|(kind, cell)| cell.faults == 0 && coverage.by_role.has(kind));
        let missing = Vec::from_iter(missing.map(|(kind, _)| kind.as_str()));
        (!missing.is_empty()).then(|| format!("{role} ({})", missing.join(", ")))
    });
    let has_peers = run.summary.settings.nodes > 1;
    let states = coverage.states.iter().map(|(name, count)| (count.under_faults == 0).then(|| name.clone()));
    let installation = has_peers && coverage.snapshots_installed == Some(0);
    let states = states.chain([installation.then(|| "snapshot installation".to_owned())]);
    let notes = coverage.audit.iter().flat_map(|audit| audit.notes.iter().cloned().map(Some));
    let actions = coverage.actions.iter().filter(|(_, count)| count.succeeded == 0);
    vec![
        Row::new(NOT_TESTED, listed("faults: ", kinds)),
        Row::new(NOT_TESTED, listed("workloads: ", coverage.unused_workloads.iter().cloned().map(Some)))
            .optional(5),
        Row::new(NOT_TESTED, listed("actions: ", actions.map(|(name, _)| Some(name.clone())))).optional(4),
        Row::new(NOT_TESTED, listed("faults on a role: ", gaps)).optional(5),
        Row::new(NOT_TESTED, listed("rare states: ", states)).optional(4),
        Row::new(
            NOT_TESTED,
            listed("assertions that never held: ", coverage.never_held().into_iter().map(Some)),
        ),
        Row::new(NOT_TESTED, listed("durability: ", notes)).optional(3),
        Row::new(NOT_TESTED, listed("episodes: ", episodes.missed.iter().cloned().map(Some))).optional(1),
    ]
}

/// Returns the kinds that were never injected, among those that the run allowed or that could hit any such cluster.
fn missing_kinds(run: &RunResult) -> Vec<FaultKind> {
    use FaultKind::{Clocks, Damage, Disk, Kill, Packets, Partition, Pause, Power, Resources};
    let summary = &run.summary;
    let applies = |kind: &FaultKind| match kind {
        Kill | Pause | Power | Disk | Clocks | Resources => true,
        Partition | Packets | Damage => summary.settings.nodes > 1,
        _ => summary.settings.faults.contains(kind),
    };
    let verified = run.verified_faults();
    let was_injected = |kind: &FaultKind| verified.iter().any(|count| count.kind == *kind);
    FaultKind::families().filter(|kind| applies(kind) && !was_injected(kind)).collect()
}

fn next_step(run: &RunResult, coverage: &Coverage, episodes: &Episodes) -> &'static str {
    let had_no_turn = |name: &String| coverage.episodes.iter().all(|turn| turn.name != *name);
    let counts_states = !coverage.states.is_empty() || coverage.snapshots_installed.is_some();
    if run.summary.settings.faults.is_empty() {
        "run it with faults"
    } else if episodes.missed.iter().any(had_no_turn) {
        "try `ordeal run --time auto`, which gives every episode a turn, and then `ordeal nightly`"
    } else if !counts_states && coverage.assertions.is_empty() {
        "count rare states, such as compactions (docs/faults.md#rare-states), and run `ordeal nightly`"
    } else {
        "`ordeal nightly` tries other seeds, faults and settings"
    }
}

/// Formats a number with its noun, unless it is zero.
fn counted(count: u64, noun: &str) -> Option<String> {
    (count > 0).then(|| format!("{count} {noun}{}", if count == 1 { "" } else { "s" }))
}

/// Joins the parts after a heading. Without parts, the text is empty.
fn listed(heading: &str, parts: impl IntoIterator<Item = Option<String>>) -> String {
    let parts = Vec::from_iter(parts.into_iter().flatten().filter(|part| !part.is_empty()));
    if parts.is_empty() { String::new() } else { format!("{heading}{}", parts.join(", ")) }
}
