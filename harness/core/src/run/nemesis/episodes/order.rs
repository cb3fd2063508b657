//! Draws the episodes of an aimed plan, and checks those of a schedule.
//!
//! A plan is a series of shuffled rounds. A slow system gets through only the start of the first, so that start
//! measures the failover time and then has one episode for each fault kind.

use anyhow::{bail, ensure};
use rand::RngExt;
use rand::seq::SliceRandom;
use rand_pcg::Pcg64Mcg;

use super::attacked_roles::candidates;
use super::catalogue::{self, find, main_kind};
use super::context::names::{ACTION_PREFIX, LONG_OUTAGE, strikes_calls};
use super::scripts::fits;
use super::search::sequence::check_sequence;
use crate::cluster::roles_of;
use crate::plan::{
    Fault, FaultKind, KILL_POINT, Options, PlannedEpisode, PlannedFault, Settings, Variation, has_episodes,
};
use crate::rng::{Stream, generator};
use crate::system::Capabilities;

/// A plan has one episode for each such interval, which is more than can run.
const EPISODE_MS_MIN: u64 = 250;
/// The episodes that measure the failover time, and the one that does so if they cannot run.
const MEASURING: [&str; 2] = ["depose-leader", "paused-leader"];
const CRASH: &str = "crash-leader";
/// The number of episodes on which a run with `--vary episodes` spends its time.
const FOCUS: usize = 3;

/// Draws rounds of the episodes that `--nemesis` names, or else of all that the settings allow and of the actions.
/// `kill_points` adds the episode `kill-point`, if kills are allowed.
pub fn draw(
    settings: &Settings,
    options: &Options,
    capabilities: &Capabilities,
    kill_points: bool,
) -> Vec<PlannedFault> {
    let mut rng = generator(settings.seed, Stream::Episodes);
    let roles = roles_of(capabilities, &settings.node_ids());
    let defaults = match roles[0].name.is_empty() && roles[0].serves_clients {
        // On fewer nodes, the episodes that fit only stop the one that serves.
        true => Vec::from_iter(catalogue::defaults(capabilities.fails_over || settings.nodes < 3)),
        false => catalogue::defaults_with_roles().collect(),
    };
    let allowed = defaults.into_iter().filter(|it| !candidates(it.name, *it, &roles, settings).is_empty());
    let allowed = allowed.map(|episode| episode.name.to_owned());
    let all = allowed.chain(capabilities.actions.iter().map(|name| format!("{ACTION_PREFIX}{name}")));
    let all =
        all.chain((kill_points && settings.faults.contains(&FaultKind::Kill)).then(|| KILL_POINT.to_owned()));
    let names = if options.nemesis.is_empty() { all.collect() } else { options.nemesis.clone() };
    // `validate` reports a name that is unknown.
    let mut round = Vec::from_iter(
        names.iter().flat_map(|name| [name.as_str()].repeat(find(name).map_or(1, |it| it.weight().max(1)))),
    );
    let mut length = settings.time_ms / EPISODE_MS_MIN;
    if options.auto_time {
        round.dedup();
        length = Options::EPISODES_MIN as u64;
    }
    let mut plan = Vec::new();
    if options.varies(Variation::Episodes) && !options.auto_time {
        let opening;
        (opening, round) = focus(round, &options.first, &mut rng);
        let episode =
            |name: &str| Fault::Episode { name: name.to_owned(), seed: rng.random_range(0..1_000_000) };
        plan.extend(opening.map(episode).map(PlannedFault::untimed));
    }
    while !round.is_empty() && (plan.len() as u64) < length {
        round.shuffle(&mut rng);
        if plan.is_empty() {
            open(&mut round, &options.first, &mut rng);
        }
        let faults = round
            .iter()
            .map(|&name| Fault::Episode { name: name.to_owned(), seed: rng.random_range(0..1_000_000) });
        plan.extend(faults.map(PlannedFault::untimed));
    }
    plan
}

/// Returns whether `--first` accepts a name.
pub fn can_come_first(name: &str) -> bool {
    find(name).is_some() || FaultKind::ALL.iter().any(|kind| kind.to_string() == name)
}

/// Narrows a round to a few episodes, of which one is from `first`. Also returns the one that measures the failover time.
fn focus<'a>(
    mut round: Vec<&'a str>,
    first: &[String],
    rng: &mut Pcg64Mcg,
) -> (Option<&'a str>, Vec<&'a str>) {
    round.shuffle(rng);
    let find_any = |names: &[&str]| round.iter().copied().find(|name| names.contains(name));
    let opening = find_any(&MEASURING).or_else(|| find_any(&[CRASH]));
    let is_wanted = |name: &&str| first.iter().any(|wanted| is_named(name, wanted));
    let mut chosen = Vec::from_iter(round.iter().copied().find(is_wanted));
    // An episode with more weight is more likely to be chosen.
    for &name in &round {
        if chosen.len() < FOCUS && !chosen.contains(&name) {
            chosen.push(name);
        }
    }
    (opening, chosen)
}

/// Returns whether `wanted` is the name of an episode, or that of its fault kind.
fn is_named(episode: &str, wanted: &str) -> bool {
    episode == wanted || find(episode).and_then(main_kind).is_some_and(|kind| kind.to_string() == wanted)
}

/// Moves the episodes that must come early to the start of a shuffled round.
fn open(round: &mut [&str], first: &[String], rng: &mut Pcg64Mcg) {
    let kind = |name: &str| find(name).and_then(main_kind);
    let mut kinds = Vec::from_iter(FaultKind::ALL);
    kinds.shuffle(rng);
    let mut placed = 0;
    let mut place = |is_wanted: &dyn Fn(&str) -> bool| {
        let at = round.iter().position(|name| is_wanted(name));
        if let Some(at) = at.filter(|at| *at >= placed) {
            round[placed..=at].rotate_right(1);
            placed += 1;
        }
        at.is_some()
    };
    // A crash needs no timing, so it can precede the measurement.
    if rng.random_ratio(1, 3) {
        place(&|name| name == CRASH);
    }
    if !place(&|name| MEASURING.contains(&name)) {
        place(&|name| name == CRASH);
    }
    for wanted in first {
        place(&|name| is_named(name, wanted));
    }
    for wanted in kinds {
        if !(wanted == FaultKind::Power && place(&strikes_calls)) {
            place(&|name| kind(name) == Some(wanted));
        }
    }
    if rng.random() {
        place(&|name| name == LONG_OUTAGE);
    }
}

/// Checks that the episodes of a schedule exist and can run.
pub fn validate(
    faults: &[PlannedFault],
    settings: &Settings,
    capabilities: &Capabilities,
) -> anyhow::Result<()> {
    if !has_episodes(faults) {
        return Ok(());
    }
    let actions = Vec::from_iter(capabilities.actions.iter().map(|name| format!("{ACTION_PREFIX}{name}")));
    for planned in faults {
        let (Some(PlannedEpisode { name, sequence, .. }), None) = (&planned.episode(), &planned.anchor)
        else {
            bail!(
                "`{planned}` cannot run in a schedule of episodes\nhint: use either episodes, or timed faults and triggers"
            );
        };
        let Some(episode) = find(name).filter(|it| it.name() == name || actions.iter().any(|it| it == name))
        else {
            let names = Vec::from_iter(catalogue::names().map(str::to_owned).chain(actions));
            bail!("unknown episode `{}`\nhint: the episodes are {}", name.escape_debug(), names.join(", "));
        };
        let either =
            |kinds: &&[FaultKind]| Vec::from_iter(kinds.iter().map(ToString::to_string)).join(" or ");
        ensure!(
            fits(episode, settings),
            "episode {name} needs {} or more nodes and these faults: {}\n\
             hint: check `set nodes` and `set faults`; `ordeal doctor` shows what this machine supports",
            episode.nodes_min(),
            Vec::from_iter(episode.needs().iter().map(either)).join(", ")
        );
        if let Some(role) = &sequence.conditions.role {
            let roles = roles_of(capabilities, &settings.node_ids());
            let names = Vec::from_iter(
                candidates(name, episode, &roles, settings).into_iter().map(|at| &*roles[at].name),
            );
            ensure!(
                names.contains(&&**role),
                "episode {name} cannot attack a role {role:?}\nhint: {}",
                if names.concat().is_empty() {
                    "leave out `role=`".to_owned()
                } else {
                    format!("it can attack {}", names.join(", "))
                }
            );
        }
        check_sequence(name, sequence, settings)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Overrides, Script};

    #[test]
    fn every_fault_kind_alone_has_a_plan_that_survives_printing() {
        for kind in FaultKind::ALL {
            let settings = Overrides::default().settings(1, vec![kind]);
            let script = Script {
                faults: draw(&settings, &Options::default(), &Capabilities::default(), true),
                ..Script::default()
            };
            assert!(!script.faults.is_empty(), "{kind}");
            validate(&script.faults, &settings, &Capabilities::default()).unwrap();
            assert_eq!(script.to_string().parse(), Ok(script));
        }
    }

    #[test]
    fn a_plan_opens_with_a_measurement_the_preferred_episodes_and_every_kind() {
        let (options, mut firsts) =
            (Options { first: vec!["swap-quorum".to_owned()], ..Options::default() }, Vec::new());
        for seed in 0..50 {
            let mut settings = Overrides::default().settings(seed, FaultKind::ALL.to_vec());
            settings.seed = seed;
            let names =
                Vec::from_iter(draw(&settings, &options, &Capabilities::default(), false).into_iter().map(
                    |planned| match planned.fault {
                        Fault::Episode { name, .. } => name,
                        fault => panic!("{fault} is not an episode"),
                    },
                ));
            assert!(names[..2].iter().any(|name| MEASURING.contains(&name.as_str())), "{names:?}");
            assert!(names[..3].contains(&options.first[0]), "{names:?}");
            let kinds = Vec::from_iter(
                names[..FaultKind::ALL.len() + 2].iter().filter_map(|it| main_kind(find(it)?)),
            );
            assert!(FaultKind::ALL.iter().all(|kind| kinds.contains(kind)), "{names:?}");
            firsts.push(names[0].clone());
        }
        assert_eq!(std::collections::BTreeSet::from_iter(firsts).len(), 3);
    }

    #[test]
    fn a_focused_plan_measures_once_and_then_repeats_three_episodes() {
        let options =
            Options { vary: vec![Variation::All], first: vec!["figure-8".to_owned()], ..Options::default() };
        let mut sets = std::collections::BTreeSet::new();
        for seed in 0..20 {
            let settings = Overrides::default().settings(seed, FaultKind::ALL.to_vec());
            let plan = draw(&settings, &options, &Capabilities::default(), false);
            let names = Vec::from_iter(plan.iter().map(|planned| planned.episode().unwrap().name));
            let set = std::collections::BTreeSet::from_iter(names[1..].iter().cloned());
            assert!(
                MEASURING.contains(&&*names[0]) && set.len() == FOCUS && set.contains("figure-8"),
                "{set:?}"
            );
            sets.insert(set);
        }
        assert!(sets.len() > 10, "{sets:?}");
    }

    #[test]
    fn impossible_schedules_are_refused() {
        for (text, expected) in [
            ("episode figure-9", "unknown episode"),
            ("episode action-compact", "unknown episode"),
            ("episode figure-8", "packets"),
            ("episode crash-leader on ack: kill it", "cannot be followed"),
            ("episode compose during figure-8", "steady, restart"),
            ("episode interrupt during transfer", "catch-up, snapshot"),
            ("episode compose on ack: pause it", "cannot inject `pause`"),
            ("episode restart-all\n1 kill n1 for 1", "kill n1"),
        ] {
            let faults = text.parse::<Script>().unwrap().faults;
            let error = validate(
                &faults,
                &Overrides::default().settings(1, vec![FaultKind::Kill]),
                &Capabilities::default(),
            )
            .unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
