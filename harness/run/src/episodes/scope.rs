//! Decides which episodes a run can have, and which roles each can attack. That depends only on the settings and on what
//! the system declares, so it is known before the run.

use anyhow::{bail, ensure};
use ordeal_cluster::roles_of;
use ordeal_plan::definition::KindEpisode;
use ordeal_plan::{Definition, Entry, FaultKind, KindSet, PlannedEpisode, Settings, has_episodes};
use ordeal_system::{Capabilities, NodeRole};

use super::catalogue::{self, further_needs, has};
use super::context::Property;
use super::context::names::{ACTION_PREFIX, CUT_ROLES};
use super::context::roles::{script_settings, settings_of};
use super::scripts::{Nemesis, fits};
use super::sequence::check_sequence;

/// The settings, the fault kinds and the roles of a run.
pub(super) struct Scope<'a> {
    pub(super) settings: &'a Settings,
    pub(super) kinds: KindSet,
    pub(super) roles: &'a [NodeRole],
}

/// Checks that the episodes of a plan exist and can run.
pub(crate) fn validate(
    entries: &[Entry],
    settings: &Settings,
    kinds: KindSet,
    system: &Capabilities,
) -> anyhow::Result<()> {
    if !has_episodes(entries) {
        return Ok(());
    }
    let roles = roles_of(system, &settings.node_ids());
    let scope = Scope { settings, kinds, roles: &roles };
    let actions = action_episodes(system);
    for entry in entries {
        let (Some(planned), None) = (entry.episode(), &entry.trigger) else {
            bail!(
                "`{entry}` cannot run in a schedule of episodes\nhint: use either episodes, or timed faults and triggers"
            );
        };
        let name = &planned.name;
        match catalogue::find(name) {
            Some(episode) if episode.name() == name || actions.contains(name) => {
                scope.check(planned, episode)?;
            }
            _ => {
                let names: Vec<String> = catalogue::names().map(str::to_owned).chain(actions).collect();
                bail!(
                    "unknown episode `{}`\nhint: the episodes are {}",
                    name.escape_debug(),
                    names.join(", ")
                );
            }
        }
    }
    Ok(())
}

/// Returns the names of the episodes that run a system's actions.
pub(super) fn action_episodes(system: &Capabilities) -> Vec<String> {
    system.actions.iter().map(|name| format!("{ACTION_PREFIX}{name}")).collect()
}

impl Scope<'_> {
    /// Returns the positions of the roles that an episode can attack.
    pub(super) fn candidates(&self, name: &str, episode: &dyn Nemesis) -> Vec<usize> {
        let mut positions = Vec::new();
        for (position, role) in self.roles.iter().enumerate() {
            if self.suits(name, position) && self.is_allowed(name, episode, role) {
                positions.push(position);
            }
        }
        positions
    }

    /// Returns whether an episode makes sense for the role at a position.
    fn suits(&self, name: &str, position: usize) -> bool {
        let role = &self.roles[position];
        // The plan for a system without roles was drawn for that system.
        if role.name.is_empty() && role.serves_clients {
            return true;
        }
        // A kind says which roles suit it. A fault without victims needs only one role's turns.
        if let Some(declared) = declared_by_kind(name) {
            return (declared.suits)(role) && (declared.has_victims || position == 0);
        }
        if name == CUT_ROLES {
            return self.roles.len() > 1;
        }
        // Only the first role has an admin API.
        if name.starts_with(ACTION_PREFIX) {
            return position == 0;
        }
        // A role gets either the episodes that seek a failover, or their replacements. On fewer than three nodes, the
        // former only take away the node that serves.
        let has_failover = if role.nodes.len() >= 3 { role.fails_over } else { role.serves_clients };
        !has(name, if has_failover { Property::ReplacesFailover } else { Property::NeedsFailover })
    }

    /// Returns whether a role has the nodes for an episode, and both it and the run allow the episode's faults.
    fn is_allowed(&self, name: &str, episode: &dyn Nemesis, role: &NodeRole) -> bool {
        let mut settings = settings_of(role, self.settings, self.kinds);
        // A node that is alone in its role still has links.
        if has(name, Property::OfLinks) || declared_by_kind(name).is_some() {
            settings.nodes = self.settings.nodes;
        }
        // A fault that hits no node needs only some role to allow it.
        let mut permitted = role.kinds();
        if let Some(KindEpisode { has_victims: false, .. }) = declared_by_kind(name) {
            for other in self.roles {
                permitted = permitted.union(other.kinds());
            }
        }
        fits(episode, &settings, self.kinds.intersection(permitted))
            && self.has_further_needs(episode)
            && further_needs(episode).difference(permitted).is_empty()
    }

    /// To ask for the episode of an opt-in kind is to ask for that kind.
    fn has_further_needs(&self, episode: &dyn Nemesis) -> bool {
        further_needs(episode).difference(self.kinds).iter().all(FaultKind::is_opt_in)
    }

    fn check(&self, planned: &PlannedEpisode, episode: &dyn Nemesis) -> anyhow::Result<()> {
        let name = &planned.name;
        let settings = script_settings(self.settings, self.kinds);
        ensure!(
            fits(episode, &settings, self.kinds) && self.has_further_needs(episode),
            "episode {name} needs {} or more nodes and these faults: {}\n\
             hint: check --nodes and --faults, or their `set` lines; `ordeal doctor` shows what this machine supports",
            episode.nodes_min(),
            describe_needs(episode)
        );
        if let Some(role) = &planned.sequence.conditions.role {
            let mut possible = Vec::new();
            for position in self.candidates(name, episode) {
                possible.push(self.roles[position].name.as_str());
            }
            let hint = if possible.concat().is_empty() {
                "leave out `role=`".to_owned()
            } else {
                format!("it can attack {}", possible.join(", "))
            };
            ensure!(
                possible.contains(&role.as_str()),
                "episode {name} cannot attack a role {role:?}\nhint: {hint}"
            );
        }
        check_sequence(name, &planned.sequence, &settings, self.kinds)
    }
}

fn declared_by_kind(name: &str) -> Option<&'static KindEpisode> {
    Definition::of(FaultKind::find(name)?).episode.as_ref()
}

/// Lists the kinds that an episode needs: `kill, packets or partition`.
fn describe_needs(episode: &dyn Nemesis) -> String {
    let mut needs = Vec::new();
    for alternatives in episode.needs() {
        needs.push(Vec::from_iter(alternatives.iter().map(ToString::to_string)).join(" or "));
    }
    for kind in further_needs(episode).iter() {
        if !kind.is_opt_in() {
            needs.push(kind.to_string());
        }
    }
    needs.join(", ")
}
