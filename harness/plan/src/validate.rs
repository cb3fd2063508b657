//! Checks the entries of a plan against a system, before anything starts.

use ordeal_client::wire::NodeId;
use ordeal_history::display::counted;
use ordeal_output::failure::invalid;

use super::injectable::Topology;
use super::{AdminChange, Entry, NodeNames, Settings, SettingsError, Source, Trigger};

/// Checks that the nodes and groups that faults and triggers name exist.
pub fn check_nodes(entries: &[Entry], settings: &Settings, cluster: &[NodeId]) -> Result<(), SettingsError> {
    for entry in entries {
        check_trigger(entry, settings, cluster)?;
        if let Some(episode) = entry.episode() {
            let walked: Vec<NodeId> = episode.sequence.walk.iter().map(|step| step.node).collect();
            check_targets(entry, &walked, cluster, settings)?;
        }
        for fault in entry.faults() {
            // Only the spare can join, and no other fault can name it.
            if let Some(&AdminChange::Add { node }) = fault.parameters() {
                check_targets(entry, &[node], settings.spare().as_slice(), settings)?;
            }
            check_targets(entry, &fault.mentioned_nodes(), cluster, settings)?;
        }
    }
    Ok(())
}

/// Refuses a fault whose parameters can never work on the system, such as the number of a process that no node has.
pub fn check_parameters(entries: &[Entry], topology: &Topology<'_>) -> Result<(), SettingsError> {
    for fault in entries.iter().flat_map(Entry::faults) {
        if let Err(reason) = fault.check(topology) {
            let message =
                NodeNames::of(topology.system).in_own_text(&format!("`{fault}` cannot work: {reason}"));
            return invalid(message, "correct the schedule; docs/faults.md has the parameters of each kind");
        }
    }
    Ok(())
}

fn check_targets(
    entry: &Entry,
    named: &[NodeId],
    valid: &[NodeId],
    settings: &Settings,
) -> Result<(), SettingsError> {
    for node in named {
        if !valid.contains(node) {
            let choices: Vec<String> = valid.iter().map(NodeId::to_string).collect();
            let hint = format!(
                "with {}, the choices are {}",
                counted(settings.nodes as usize, "node"),
                choices.join(", ")
            );
            return invalid(format!("`{entry}` cannot target {node}"), hint);
        }
    }
    Ok(())
}

/// A trigger that names a missing node or group would never fire.
fn check_trigger(entry: &Entry, settings: &Settings, cluster: &[NodeId]) -> Result<(), SettingsError> {
    if let Some(Trigger::Leads { group, .. }) = entry.trigger
        && group > settings.groups
    {
        let hint = format!("its groups are g0 to g{}", settings.groups);
        return invalid(format!("`{entry}` cannot wait for g{group}"), hint);
    }
    let mut awaited = match &entry.trigger {
        Some(Trigger::Leads { node, .. } | Trigger::BeforeSync { node, .. }) => vec![*node],
        Some(Trigger::Messages { link, .. }) => vec![link.from, link.to],
        Some(Trigger::Answered(_) | Trigger::Event(_)) | None => Vec::new(),
    };
    for trigger in entry.event_triggers() {
        if let Source::Nodes(nodes) = &trigger.source {
            awaited.extend(nodes);
        }
    }
    for node in awaited {
        if !cluster.contains(&node) && settings.spare() != Some(node) {
            let hint = format!("its nodes are {} to {}", cluster[0], cluster[cluster.len() - 1]);
            return invalid(format!("`{entry}` cannot wait for {node}"), hint);
        }
    }
    Ok(())
}
