//! The lines with which a run says what it is about to do.

use ordeal_base::text::printable;
use ordeal_lab::Choice;
use ordeal_plan::{FaultKind, FaultSelection, Options, has_episodes, seconds};
use ordeal_system::NodeRole;

use crate::memory;
use crate::session::Session;
use crate::spec::TestSpec;
use crate::transport::Transport;

/// Prints them. Returns the description of the run's conditions, if they were drawn.
pub(crate) fn introduce(
    session: &Session<'_>,
    spec: &TestSpec,
    transport: &dyn Transport,
    choice: &Choice,
    roles: &[NodeRole],
) -> Option<String> {
    let TestSpec { settings, options, .. } = spec;
    let (seed, path) = (settings.seed, session.dir.path().display());
    let run = format!("seed {seed} (--seed {seed} repeats the plan), run {path}");
    let kinds = describe_kinds(spec);
    let mut lines = transport.introduce(spec, choice, &kinds, run);
    let conditions = spec.describe_conditions(&kinds);
    if let Some(conditions) = &conditions {
        lines.push(printable(&format!("conditions: {conditions}")));
    }
    if let Some(free) = memory::free_bytes() {
        lines.extend(memory::low_memory_warning(&memory::expected(settings, &options.until), free));
    }
    lines.extend(describe_roles(roles));
    if options.auto_time {
        let (count, minutes) = (spec.entries.len(), Options::AUTO_TIME_MAX.as_secs() / 60);
        lines.push(format!("time: until {count} episodes have run, at most {minutes} minutes"));
    }
    if !options.until.is_empty() {
        let goals = Vec::from_iter(options.until.iter().map(ToString::to_string)).join(" and ");
        lines.push(format!("time: until {goals}, at most {}", seconds(settings.time_ms)));
    }
    let speed = options.speed();
    if speed.is_fast() {
        lines.push(format!("speed: the nodes' clocks run {speed} times faster; all times shown are real"));
    }
    for line in &lines {
        session.screen.say(line);
    }
    conditions
}

/// Lists the kinds of a run. Of those that another includes, episodes list only the ones that were named or left out.
fn describe_kinds(spec: &TestSpec) -> String {
    if !has_episodes(&spec.entries) {
        return spec.kinds.to_string();
    }
    let FaultSelection { named, excluded, .. } = FaultSelection::exactly(spec.kinds);
    let listed = named.union(spec.requested);
    if excluded.is_empty() { listed.to_string() } else { format!("{listed}, but no {excluded}") }
}

/// Returns the lines that name the roles, and those that disk faults cannot reach.
fn describe_roles(roles: &[NodeRole]) -> Vec<String> {
    let named = Vec::from_iter(roles.iter().filter(|role| !role.name.is_empty()).map(ToString::to_string));
    let without_disk =
        roles.iter().filter(|role| !role.has_disk && role.allows(FaultKind::Kill)).map(|role| {
            let subject = if role.name.is_empty() { "the image" } else { &role.name };
            format!(
                "note: {subject} has no volume of its own, so it gets no power or disk faults; see `volumes`"
            )
        });
    let roles = (!named.is_empty()).then(|| format!("roles: {}", named.join("; ")));
    roles.into_iter().chain(without_disk).collect()
}
