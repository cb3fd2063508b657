//! Parses, prints and validates schedule files. docs/faults.md has the syntax.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use super::lexer::unquoted;
use super::names::check_allowed;
use super::settings::invalid;
use super::{
    Fault, FaultKind, MembersChange, Options, Overrides, PlannedFault, Settings, SettingsError, Source,
    TIME_MS_MAX, TIME_MS_MIN, Trigger, Words,
};
use crate::lab::clocks::Speed;
use crate::node_id::NodeId;
use crate::plan::NodeNames;
use crate::system::Capabilities;
use crate::text::one_line;
use crate::units::millis;

/// The pause between the rounds of timed faults, the shortest round, and the most faults that repetition makes.
const RECOVERY_MS: u64 = 1_000;
const ROUND_MS_MIN: u64 = 250;
const REPEATED_MAX: u64 = 100_000;

/// A schedule.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Script {
    /// The values of the `set` lines.
    pub asked: Overrides,
    /// The faults, by ascending time.
    pub faults: Vec<PlannedFault>,
}

/// An invalid line of a schedule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}\nhint: {hint}")]
pub struct ScriptError {
    /// The line number, from 1.
    line: usize,
    message: String,
    /// The message of a syntax error without the position of its word.
    reason: Option<String>,
    hint: String,
}

impl ScriptError {
    /// Returns the message without the number of the line or the word.
    pub(crate) fn without_position(&self) -> &str {
        self.reason.as_ref().unwrap_or(&self.message)
    }
}

/// Returns the kinds of these faults, sorted and without duplicates.
#[must_use]
pub fn kinds(faults: &[PlannedFault]) -> Vec<FaultKind> {
    BTreeSet::from_iter(faults.iter().map(|planned| planned.fault.kind())).into_iter().collect()
}

/// Returns the length of one round of faults that are repeated.
#[must_use]
pub fn round_ms(faults: &[PlannedFault]) -> u64 {
    // An episode ends with a cluster that serves, but other faults need time for that.
    let pause_ms = if super::has_episodes(faults) { 0 } else { RECOVERY_MS };
    (faults.iter().map(PlannedFault::until_ms).max().unwrap_or(0) + pause_ms).max(ROUND_MS_MIN)
}

/// Returns as many rounds of the faults as fit into `time_ms`, and at least one.
#[must_use]
pub fn repeated(faults: &[PlannedFault], time_ms: u64) -> Vec<PlannedFault> {
    let round_ms = round_ms(faults);
    let rounds = (time_ms / round_ms).min(REPEATED_MAX / faults.len().max(1) as u64).max(1);
    let copy = |round: u64, planned: &PlannedFault| match round == 0 || planned.is_untimed_episode() {
        true => planned.clone(),
        false => planned.moved_to(planned.at_ms + round * round_ms),
    };
    (0..rounds).flat_map(|round| faults.iter().map(move |planned| copy(round, planned))).collect()
}

/// Converts the faults and the time of a schedule to another speed, so that they mean the same on the nodes' clocks.
pub fn rescale(faults: &mut [PlannedFault], time: Option<&mut Duration>, from: Speed, to: Speed) {
    if from == to {
        return;
    }
    // Rounds up, because a duration of zero has a meaning of its own.
    let scale = |ms: u64| ms.saturating_mul(from.factor().into()).div_ceil(to.factor().into());
    for planned in faults {
        let (at_ms, until_ms) = (scale(planned.at_ms), scale(planned.until_ms()));
        let for_ms = (until_ms - at_ms).max(planned.for_ms.min(1));
        *planned = PlannedFault { for_ms, ..planned.moved_to(at_ms) };
    }
    if let Some(time) = time {
        *time = Duration::from_millis(scale(millis(*time)).clamp(TIME_MS_MIN, TIME_MS_MAX));
    }
}

/// Checks that the nodes and groups that faults and triggers name exist with these settings.
///
/// # Errors
/// The first node or group that does not exist.
pub fn check_written(faults: &[PlannedFault], settings: &Settings) -> Result<(), SettingsError> {
    check_written_for(faults, settings, &settings.node_ids())
}

/// Like [`check_written`], for a cluster whose nodes need not count from `n1`.
pub fn check_written_for(
    faults: &[PlannedFault],
    settings: &Settings,
    cluster: &[NodeId],
) -> Result<(), SettingsError> {
    for planned in faults {
        let (named, valid_nodes) = match &planned.fault {
            Fault::Members { change: MembersChange::Joins(node) } => {
                (vec![*node], Vec::from_iter(settings.spare()))
            }
            Fault::Transfer { order } => (order.clone(), cluster.to_vec()),
            fault => {
                let steps = planned.episode().into_iter().flat_map(|episode| episode.sequence.steps);
                let mut named = Vec::new();
                for step in steps.map(|(_, step)| step).chain([fault.clone()]) {
                    named.extend(step.victims().iter().flat_map(|victims| victims.named()));
                    named.extend(step.between().into_iter().flat_map(|between| between.others));
                }
                (named, cluster.to_vec())
            }
        };
        check_trigger(planned, settings, cluster)?;
        if let Some(unknown_node) = named.iter().find(|node| !valid_nodes.contains(node)) {
            let valid_nodes: Vec<String> = valid_nodes.iter().map(NodeId::to_string).collect();
            let hint = format!("with {} nodes, the choices are {}", settings.nodes, valid_nodes.join(", "));
            return invalid(format!("`{planned}` cannot target {unknown_node}"), hint);
        }
    }
    Ok(())
}

/// A trigger that names a missing node or group would never fire.
fn check_trigger(
    planned: &PlannedFault,
    settings: &Settings,
    cluster: &[NodeId],
) -> Result<(), SettingsError> {
    let events = planned.event_triggers();
    let nodes = match &planned.anchor {
        _ if !events.is_empty() => events
            .iter()
            .flat_map(|it| if let Source::Nodes(nodes) = &it.source { nodes.clone() } else { Vec::new() })
            .collect(),
        None | Some(Trigger::Answered(_)) => return Ok(()),
        Some(Trigger::Leads { node, group }) => {
            if *group > settings.groups {
                let hint = format!("its groups are g0 to g{}", settings.groups);
                return invalid(format!("`{planned}` cannot wait for g{group}"), hint);
            }
            vec![*node]
        }
        Some(Trigger::Passed { link, .. }) => vec![link.from, link.to],
        Some(Trigger::BeforeSync { node, .. }) => vec![*node],
    };
    let valid_nodes: Vec<NodeId> = cluster.iter().copied().chain(settings.spare()).collect();
    match nodes.iter().find(|node| !valid_nodes.contains(node)) {
        None => Ok(()),
        Some(unknown_node) => invalid(
            format!("`{planned}` cannot wait for {unknown_node}"),
            format!("its nodes are {} to {}", cluster[0], cluster[cluster.len() - 1]),
        ),
    }
}

impl FromStr for Script {
    type Err = ScriptError;

    fn from_str(text: &str) -> Result<Script, ScriptError> {
        Script::with_options(text).map(|(script, _)| script)
    }
}

impl Script {
    /// Parses a schedule, including the `set` lines that are [`Options`].
    ///
    /// # Errors
    /// The first invalid line.
    pub fn with_options(text: &str) -> Result<(Script, Options), ScriptError> {
        Script::for_system(text, &Capabilities::default())
    }

    /// Like [`Script::with_options`], and faults may use the names that a system gives its nodes.
    pub(crate) fn for_system(text: &str, system: &Capabilities) -> Result<(Script, Options), ScriptError> {
        let names = NodeNames::of(system);
        Script::parse(text, |line| read_fault(line, &names, system).map(Some))
    }

    /// Parses only the `set` lines, which say whose names the faults use.
    pub(crate) fn without_faults(text: &str) -> Result<(Script, Options), ScriptError> {
        Script::parse(text, |_| Ok(None))
    }

    fn parse(
        text: &str,
        read_fault: impl Fn(&str) -> Result<Option<PlannedFault>, LineError>,
    ) -> Result<(Script, Options), ScriptError> {
        let (mut script, mut options) = (Script::default(), Options::default());
        let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n");
        for (at, line) in text.lines().enumerate() {
            let mut words = Words::of(line);
            let line_error = |message: String, hint: &str| {
                // The message quotes the file, which must not control the terminal.
                let message =
                    message.replace(|letter: char| letter.is_control() && letter != '\n', "\u{fffd}");
                ScriptError { line: at + 1, message, reason: None, hint: hint.to_owned() }
            };
            if words.peek().is_none() {
                continue;
            }
            if words.take("set") {
                let hint =
                    "`set nodes 5` stands for the flag `--nodes 5` of `ordeal run`, whose --help lists them";
                let invalid = |message: String| line_error(message, hint);
                let name = words.next("the name of a flag").map_err(|error| invalid(error.to_string()))?;
                let rest = line.trim_start().strip_prefix("set");
                let value = rest.and_then(|rest| unquoted(rest.trim_start().strip_prefix(name)?));
                let value = value.ok_or_else(|| invalid(words.error("its value").to_string()))?;
                match Options::read(name, &value) {
                    Some(option) => options = option.map_err(invalid)?.or(options),
                    None => script.asked = Overrides::read(name, &value).map_err(invalid)?.or(script.asked),
                }
                continue;
            }
            let invalid = |error: LineError| ScriptError {
                reason: error.reason.map(|reason| one_line(&reason)),
                ..line_error(error.message, &error.hint)
            };
            script.faults.extend(read_fault(line).map_err(invalid)?);
        }
        script.faults.sort_by_key(|planned| planned.at_ms);
        Ok((script, options))
    }
}

/// The reason why a fault's line is invalid.
struct LineError {
    message: String,
    reason: Option<String>,
    hint: String,
}

fn read_fault(line: &str, names: &NodeNames, system: &Capabilities) -> Result<PlannedFault, LineError> {
    match PlannedFault::read(&mut Words::of(line)) {
        Ok(planned) => return Ok(planned),
        Err(error) if names.is_empty() => {
            let hint = "a fault is like `1.5 kill leader for 2.0`; `ordeal run --dry-run` prints many";
            return Err(LineError {
                message: error.to_string(),
                reason: Some(error.reason()),
                hint: hint.to_owned(),
            });
        }
        Err(_) => {}
    }
    let planned = PlannedFault::read_named(line, names).map_err(|error| LineError {
        message: error.to_string(),
        reason: Some(error.reason()),
        hint: format!("a fault is like `1.5 kill NAME for 2.0`; the names are {}", names.listing()),
    })?;
    check_allowed(&planned.fault, names, &system.roles).map_err(|message| LineError {
        message,
        reason: None,
        hint: "see `faults` and `volumes` of its role".to_owned(),
    })?;
    Ok(planned)
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.asked)?;
        self.faults.iter().try_for_each(|planned| writeln!(f, "{planned}"))
    }
}
