//! Decides which of the allowed fault kinds a plan must have, and refuses those that it cannot.
//!
//! A plan draws the base kinds on its own. Any other kind, such as `sync-stall`, may be allowed and still never come. To
//! name such a kind is to *request* it: the plan then has it, and the run is weak without it.

use anyhow::bail;
use ordeal_lab as lab;
use ordeal_lab::{LabKind, NetChoice};
use ordeal_output::progress::say;
use ordeal_plan::{Definition, FaultKind, KindSet, can_attack};
use ordeal_results::artifacts::require::Requirement;
use ordeal_system::NodeRole;
use ordeal_system::faults::Driver;

/// The facts that decide whether a kind can be drawn.
pub(super) struct KindRules<'a> {
    /// The kinds that `--faults` and the machine allow.
    pub(super) allowed: KindSet,
    pub(super) roles: &'a [NodeRole],
    pub(super) net: NetChoice,
    /// Whether the system brings a network of its own.
    pub(super) is_routed: bool,
    pub(super) runs_episodes: bool,
}

/// Rejects a limit that applies to none of the run's faults, because it would hold vacuously.
pub fn check_measurable(limits: &[Requirement], kinds: KindSet) -> anyhow::Result<()> {
    for limit in limits {
        if !limit.applies_to_any(kinds) {
            bail!(
                "--require {limit}: the run has no such fault\nhint: its faults are {kinds}; --faults adds others"
            );
        }
    }
    Ok(())
}

impl KindRules<'_> {
    /// Returns the requested kinds, given the names in `--faults`, `--require` and `--first`.
    pub(super) fn requested(
        &self,
        named: KindSet,
        limits: &[Requirement],
        first: &[String],
    ) -> anyhow::Result<KindSet> {
        // 1. A kind that `--faults` or `--require` names must be possible.
        let limited: KindSet = limits.iter().filter_map(|limit| limit.kind).collect();
        let mut requested = named.union(limited).intersection(self.allowed).filter(needs_request);
        for kind in requested.iter() {
            if let Some(reason) = self.obstacle(kind) {
                bail!(
                    "fault `{kind}` is unavailable: {reason}\nhint: leave `{kind}` out of --faults and --require"
                );
            }
        }

        // 2. `--first` orders only what the run can have. A night gives the same names to runs with different faults.
        for name in first {
            let Some(kind) = FaultKind::find(name) else { continue };
            match self.obstacle(kind) {
                None => requested.insert(kind),
                // Inside the namespaces, the flags are being read for the second time.
                Some(_) if lab::is_inside() => {}
                Some(reason) => say(&format!("warning: --first {kind} has no effect: {reason}")),
            }
        }

        // 3. A role's list applies to every run of its system, so it too yields to the run.
        for role in self.roles {
            for kind in role.listed_kinds().iter() {
                if self.obstacle(kind).is_none() {
                    requested.insert(kind);
                }
            }
        }
        Ok(requested.filter(needs_request))
    }

    /// Returns those of some kinds that a plan can have.
    pub(super) fn possible(&self, kinds: KindSet) -> KindSet {
        kinds.filter(|kind| self.obstacle(kind).is_none())
    }

    /// Returns those of some kinds that at least one node takes.
    pub(super) fn taken_by_roles(&self, kinds: KindSet) -> KindSet {
        kinds.filter(|kind| self.roles.iter().any(|role| role.kinds().can_inject(kind)))
    }

    /// Returns the kinds that take turns in the slots of a uniform plan.
    pub(super) fn of_uniform_plan(&self, requested: KindSet) -> KindSet {
        let mut kinds = requested;
        for kind in self.allowed.iter() {
            let is_drawn =
                kind.is_base() || (kind.is_graceful() && self.allowed.needs_graceful(kind.family()));
            if is_drawn && self.obstacle(kind).is_none() {
                kinds.insert(kind);
            }
        }
        kinds
    }

    /// Refuses the kinds of a written schedule that the network backend cannot inject.
    pub(super) fn check_network(&self, kinds: KindSet) -> anyhow::Result<()> {
        for kind in kinds.iter() {
            if self.lacks_network_for(kind) {
                bail!(
                    "fault `{kind}` needs the kernel network\nhint: use --net kernel, or see `ordeal doctor`"
                );
            }
        }
        Ok(())
    }

    /// Returns the reason if a plan cannot have a kind.
    fn obstacle(&self, kind: FaultKind) -> Option<String> {
        if !self.allowed.can_inject(kind) {
            return Some("it is not among the run's --faults".to_owned());
        }
        if kind.driver() == Driver::Script && !self.runs_episodes {
            return Some("only an episode injects it, which needs --strategy aimed".to_owned());
        }
        if self.lacks_network_for(kind) {
            return Some("it needs the kernel network".to_owned());
        }
        if !self.roles.iter().any(|role| role.kinds().can_inject(kind)) {
            return Some("no node takes it; see `faults` in the system file".to_owned());
        }
        if let Some(episode) = &Definition::of(kind).episode
            && !self.roles.iter().any(|role| can_attack(kind, role))
        {
            return Some(format!("it needs {}", episode.suitable_role));
        }
        None
    }

    fn lacks_network_for(&self, kind: FaultKind) -> bool {
        if !kind.needs_kernel_network() {
            return false;
        }
        // If the backend is unavailable, the run itself reports why.
        self.is_routed || lab::choose(self.net).is_ok_and(|choice| choice.kind != LabKind::Kernel)
    }
}

fn needs_request(kind: FaultKind) -> bool {
    !kind.is_base() && !kind.is_background()
}
