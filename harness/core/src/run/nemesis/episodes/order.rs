//! Draws the episodes of an aimed plan, and checks those of a schedule.
//!
//! A plan is a series of shuffled rounds. A slow system gets through only the start of the first, so that start
//! measures the failover time and then has one episode for each fault kind. In a system with several roles, it has
//! one for each role and kind: a kill of each role, then each other kind once, then each a second time, and so on.

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use anyhow::{bail, ensure};
use rand::RngExt;
use rand::seq::SliceRandom;
use rand_pcg::Pcg64Mcg;

use super::attacked_roles::candidates;
use super::catalogue::{self, cell_kind, find, main_kind};
use super::context::names::{ACTION_PREFIX, LONG_OUTAGE, strikes_calls};
use super::scripts::fits;
use super::search::sequence::check_sequence;
use crate::cluster::roles_of;
use crate::plan::faults::added::stop;
use crate::plan::{
    Fault, FaultKind, KILL_POINT, Options, PlannedEpisode, PlannedFault, Settings, Variation, has_episodes,
};
use crate::rng::{Stream, generator};
use crate::system::{Capabilities, NodeRole};

/// A plan has one episode for each such interval, which is more than can run.
const EPISODE_MS_MIN: u64 = 250;
/// The episodes that measure the failover time, and the one that does so if they cannot run.
const MEASURING: [&str; 2] = ["depose-leader", "paused-leader"];
const CRASH: &str = "crash-leader";
/// The number of episodes on which a run with `--vary episodes` spends its time.
const FOCUS: usize = 3;
const FIRST_ROLE_TIME: Duration = Duration::from_secs(30);
const FURTHER_ROLE_TIME: Duration = Duration::from_secs(10);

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
    // Without a failover to measure, the kills of the roles come first.
    let measures = capabilities.fails_over || roles.len() == 1;
    let mut plan = Vec::new();
    if options.varies(Variation::Episodes) && !options.auto_time {
        let kills = column(&round, "kill", &roles, settings);
        let measuring;
        (measuring, round) = focus(round, &options.first, &mut rng);
        let opening =
            measuring.filter(|_| measures).into_iter().chain(kills.into_iter().filter(|_| roles.len() > 1));
        let episode =
            |name: &str| Fault::Episode { name: name.to_owned(), seed: rng.random_range(0..1_000_000) };
        plan.extend(opening.map(episode).map(PlannedFault::untimed));
    }
    while !round.is_empty() && (plan.len() as u64) < length {
        round.shuffle(&mut rng);
        let mut entries = round.clone();
        if plan.is_empty() {
            let kinds = open(&mut round, &options.first, measures, &mut rng);
            if roles.len() > 1 {
                entries = with_cells(&round, kinds, &roles, settings);
            } else {
                entries.clone_from(&round);
            }
        }
        let faults = entries
            .iter()
            .map(|&name| Fault::Episode { name: name.to_owned(), seed: rng.random_range(0..1_000_000) });
        plan.extend(faults.map(PlannedFault::untimed));
    }
    plan
}

/// Returns the default length of a run of episodes, if the system has several roles. Each needs faults of its own.
pub fn time_for_roles(capabilities: &Capabilities) -> Option<Duration> {
    let roles =
        capabilities.roles.iter().filter(|role| role.faults.as_ref().is_none_or(|kinds| !kinds.is_empty()));
    let further = u32::try_from(roles.count()).ok()?.checked_sub(1).filter(|count| *count > 0)?;
    Some(FIRST_ROLE_TIME + further * FURTHER_ROLE_TIME)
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

/// Returns, for each role that can have a kind, the first episode of a round that injects it there.
fn column<'a>(round: &[&'a str], kind: &str, roles: &[NodeRole], settings: &Settings) -> Vec<&'a str> {
    let fills = |name: &str, role: usize| {
        let episode = find(name).filter(|episode| cell_kind(*episode) == Some(kind) && name != KILL_POINT);
        episode.is_some_and(|episode| candidates(name, episode, roles, settings).contains(&role))
    };
    (0..roles.len()).filter_map(|role| round.iter().copied().find(|name| fills(name, role))).collect()
}

/// Replaces the episodes in the range `kinds` of a round, one for each kind, by one for each role and kind.
fn with_cells<'a>(
    round: &[&'a str],
    kinds: Range<usize>,
    roles: &[NodeRole],
    settings: &Settings,
) -> Vec<&'a str> {
    let mut names = vec!["kill", stop::NAME, "partition"];
    for kind in round.iter().filter_map(|name| cell_kind(find(name)?)) {
        if !names.contains(&kind) {
            names.push(kind);
        }
    }
    let mut columns = Vec::from_iter(names.iter().map(|kind| column(round, kind, roles, settings)));
    let kills = columns.remove(0);
    let turn = |turn: usize| columns.iter().filter_map(move |column| column.get(turn).copied());
    let cells = kills.into_iter().chain((0..roles.len()).flat_map(turn));
    let cells = Vec::from_iter(cells);
    // An episode that only this range had must keep its turn.
    let rest = round[kinds.clone()].iter().filter(|name| !cells.contains(name)).chain(&round[kinds.end..]);
    round[..kinds.start].iter().chain(&cells).chain(rest).copied().collect()
}

/// Moves the episodes that must come early to the start of a shuffled round. Returns the range that has one for each kind.
fn open(round: &mut [&str], first: &[String], measures: bool, rng: &mut Pcg64Mcg) -> Range<usize> {
    let kind = |name: &str| find(name).and_then(main_kind);
    let mut kinds = Vec::from_iter(FaultKind::ALL);
    kinds.shuffle(rng);
    let placed = Cell::new(0);
    let mut place = |is_wanted: &dyn Fn(&str) -> bool| {
        let at = round.iter().position(|name| is_wanted(name));
        if let Some(at) = at.filter(|at| *at >= placed.get()) {
            round[placed.get()..=at].rotate_right(1);
            placed.set(placed.get() + 1);
        }
        at.is_some()
    };
    // A crash needs no timing, so it can precede the measurement.
    if rng.random_ratio(1, 3) && measures {
        place(&|name| name == CRASH);
    }
    if measures && !place(&|name| MEASURING.contains(&name)) {
        place(&|name| name == CRASH);
    }
    for wanted in first {
        place(&|name| is_named(name, wanted));
    }
    let start = placed.get();
    for wanted in kinds {
        if !(wanted == FaultKind::Power && place(&strikes_calls)) {
            place(&|name| kind(name) == Some(wanted));
        }
        if wanted == FaultKind::Kill {
            place(&|name| find(name).and_then(cell_kind) == Some(stop::NAME));
        }
    }
    let end = placed.get();
    if rng.random() {
        place(&|name| name == LONG_OUTAGE);
    }
    start..end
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
    use crate::node_id::NodeId;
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
            let opening = &names[..FaultKind::ALL.len() + 3];
            assert!(
                opening.iter().any(|name| cell_kind(find(name).unwrap()) == Some(stop::NAME)),
                "{names:?}"
            );
            let kinds = Vec::from_iter(opening.iter().filter_map(|it| main_kind(find(it)?)));
            assert!(FaultKind::ALL.iter().all(|kind| kinds.contains(kind)), "{names:?}");
            firsts.push(names[0].clone());
        }
        assert_eq!(std::collections::BTreeSet::from_iter(firsts).len(), 3);
    }

    #[test]
    fn a_plan_for_roles_kills_each_and_then_has_every_kind_for_each() {
        let role = |(name, id): (&str, u32)| NodeRole {
            name: name.into(),
            nodes: vec![NodeId(id)],
            ..NodeRole::default()
        };
        let mut roles = Vec::from([("api", 1), ("db", 2), ("worker", 3)].map(role));
        roles[0].serves_clients = true;
        let capabilities = Capabilities { roles, fails_over: false, ..Capabilities::default() };
        let faults = vec![FaultKind::Kill, FaultKind::Pause, FaultKind::Partition, FaultKind::Packets];
        for seed in 0..20 {
            let settings = Settings { nodes: 3, ..Overrides::default().settings(seed, faults.clone()) };
            let kinds = |options: &Options| {
                let plan = draw(&settings, options, &capabilities, true);
                Vec::from_iter(plan.iter().map(|it| cell_kind(find(&it.episode().unwrap().name).unwrap())))
            };
            let all = kinds(&Options::default());
            let focused = kinds(&Options { vary: vec![Variation::All], ..Options::default() });
            assert_eq!([&all[..3], &focused[..3]], [[Some("kill"); 3]; 2]);
            for turn in all[3..15].chunks(4) {
                let turn = std::collections::BTreeSet::from_iter(turn.iter().flatten().copied());
                assert_eq!(turn, ["packets", "partition", "pause", "stop"].into());
            }
        }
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
