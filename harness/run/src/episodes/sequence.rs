//! Validates the explicit steps that a schedule can give an episode.

use anyhow::ensure;
use ordeal_plan::{Absence, FaultKind, KILL_POINT, KindSet, Sequence, Settings, Verb};

use super::catalogue::{has, phases};
use super::context::Property;
use super::context::names::{
    BARE_QUORUM, CATCH_UP, COMPOSE, CORRUPT_REPLICA, CRASH_POINT, INTERRUPT, RESTART, ROTATING_QUORUM,
    STEADY, TAKEOVER, WALK,
};
use super::search::interrupt;

/// The families that a step can inject. The others need a healthy cluster, and come from the episode that a sequence
/// runs `during`.
const KINDS: &[FaultKind] = &[
    FaultKind::Kill,
    FaultKind::Pause,
    FaultKind::Partition,
    FaultKind::Packets,
    FaultKind::Power,
    FaultKind::Disk,
    FaultKind::Clocks,
    FaultKind::Resources,
    FaultKind::Damage,
];

/// Checks the explicit part of an episode.
pub(super) fn check_sequence(
    name: &str,
    sequence: &Sequence,
    settings: &Settings,
    kinds: KindSet,
) -> anyhow::Result<()> {
    ensure!(
        (sequence.file.is_none() || has(name, Property::TakesFile))
            && ((sequence.during.is_none() && sequence.steps.is_empty()) || has(name, Property::TakesSteps)),
        "episode {name} cannot be followed by `{}`\n\
         hint: {CRASH_POINT}, {KILL_POINT}, {INTERRUPT} and {COMPOSE} take `during` and steps, and {CORRUPT_REPLICA} takes `file`",
        sequence.to_string().trim_start().escape_debug()
    );
    if let Some(during) = &sequence.during {
        let scripts = phases(settings).map(|episode| episode.name);
        let own = [BARE_QUORUM, CATCH_UP, TAKEOVER, ROTATING_QUORUM]
            .into_iter()
            .filter(|_| has(name, Property::StrikesCalls));
        let valid_names = match name {
            INTERRUPT => Vec::from_iter(interrupt::activities(settings)),
            _ => Vec::from_iter([STEADY, RESTART].into_iter().chain(own).chain(scripts)),
        };
        ensure!(
            valid_names.contains(&during.as_str()),
            "episode {name} cannot run during `{}`\nhint: with these settings, it can during {}",
            during.escape_debug(),
            valid_names.join(", ")
        );
    }
    let can_stop = FaultKind::Kill.graceful_form().is_some_and(|stop| kinds.can_inject(stop));
    for step in &sequence.walk {
        ensure!(
            has(name, Property::TakesWalk),
            "episode {name} cannot be followed by `steps`\nhint: only {WALK} takes them"
        );
        let lacks_stop = step.verb == Verb::Leave(Absence::Stop) && !can_stop;
        ensure!(
            step.verb.is_allowed(&settings.faults) && !lacks_stop,
            "the run has no fault for the step `{step}`\nhint: check `set faults`"
        );
    }
    for fault in sequence.faults() {
        let kind = fault.kind;
        ensure!(
            KINDS.contains(&kind.family()) && kinds.can_inject(kind),
            "a step of episode {name} cannot inject `{kind}`\n\
             hint: check `set faults`; a fault that needs the admin API needs a timed schedule"
        );
    }
    Ok(())
}
