//! The interface of an episode, and the built-in episodes that follow a fixed script.

pub(super) mod admin;
pub(super) mod elections;
pub(super) mod general;
pub(super) mod growth;
pub(super) mod reads;
pub(super) mod removal;
pub(super) mod replication;
pub(super) mod services;
pub(super) mod storage;

use ordeal_plan::definition::Planned;
use ordeal_plan::{FaultKind, KindSet, Settings};

use super::context::{Context, Property, Step};

/// A sequence of faults. It starts from a serving cluster, and the cluster is healed when it returns.
///
/// A run repeats its episodes until its time is over, and stores their names and seeds in its schedule.
pub trait Nemesis: Send + Sync {
    /// Returns the name by which `--nemesis` and schedules refer to it.
    fn name(&self) -> &str;

    /// Returns the faults that it needs: at least one kind of each list must be allowed.
    fn needs(&self) -> &[&[FaultKind]];

    /// Returns the smallest cluster on which it can run.
    fn nodes_min(&self) -> u32 {
        1
    }

    /// Returns its number of copies in one round of a plan.
    fn weight(&self) -> usize {
        1
    }

    /// Runs it once.
    ///
    /// # Errors
    /// Passes on the errors of the context: the cluster did not reach a goal, or a fault failed.
    fn run(&self, context: &mut Context<'_>) -> Step;
}

/// A row of the catalogue.
pub(crate) struct Episode {
    pub(super) name: &'static str,
    weight: usize,
    nodes_min: u32,
    needs: &'static [&'static [FaultKind]],
    pub(super) planned: Planned,
    pub(super) properties: &'static [Property],
    /// The base kind that it counts as, although `needs` has a choice.
    pub(super) main_kind: Option<FaultKind>,
    /// The kind that it exists to inject, if `needs` cannot name that.
    pub(super) own_kind: Option<FaultKind>,
    /// Such a kind that it only uses on the way to its goal.
    pub(super) helper_kind: Option<FaultKind>,
    pub(super) run: fn(&mut Context<'_>) -> Step,
}

pub(super) const fn episode(
    name: &'static str,
    weight: usize,
    nodes_min: u32,
    needs: &'static [&'static [FaultKind]],
    run: fn(&mut Context<'_>) -> Step,
) -> Episode {
    Episode {
        name,
        weight,
        nodes_min,
        needs,
        planned: Planned::Always,
        properties: &[],
        main_kind: None,
        own_kind: None,
        helper_kind: None,
        run,
    }
}

impl Episode {
    pub(super) const fn with(self, properties: &'static [Property]) -> Episode {
        Episode { properties, ..self }
    }

    pub(super) const fn planned(self, planned: Planned) -> Episode {
        Episode { planned, ..self }
    }

    pub(super) const fn counting_as(self, kind: FaultKind) -> Episode {
        Episode { main_kind: Some(kind), ..self }
    }

    pub(super) const fn injecting(self, kind: FaultKind) -> Episode {
        Episode { own_kind: Some(kind), ..self }
    }

    pub(super) const fn using(self, kind: FaultKind) -> Episode {
        Episode { helper_kind: Some(kind), ..self }
    }

    pub(super) fn has(&self, property: Property) -> bool {
        self.properties.contains(&property)
    }
}

impl Nemesis for Episode {
    fn name(&self) -> &str {
        self.name
    }

    fn needs(&self) -> &[&[FaultKind]] {
        self.needs
    }

    fn nodes_min(&self) -> u32 {
        self.nodes_min
    }

    fn weight(&self) -> usize {
        self.weight
    }

    fn run(&self, context: &mut Context<'_>) -> Step {
        (self.run)(context)
    }
}

/// Returns whether an episode can run. The settings have the base kinds that it may inject, and `kinds` the others.
pub(super) fn fits(episode: &dyn Nemesis, settings: &Settings, kinds: KindSet) -> bool {
    let is_allowed = |needed: &&[FaultKind]| {
        needed
            .iter()
            .any(|&kind| if kind.is_base() { settings.faults.contains(&kind) } else { kinds.contains(kind) })
    };
    settings.nodes >= episode.nodes_min() && episode.needs().iter().all(is_allowed)
}
